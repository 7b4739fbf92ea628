// The welcome screen: a video is chosen, dropped, or taken from the example.

const $ = (id) => document.getElementById(id);

export class Welcome {
  // Callbacks in `on`: file(file), example()
  constructor(on) {
    this.hello = { max_upload_mb: 0, label_endings: [] };
    for (const id of ["open", "choose"]) $(id).addEventListener("click", () => $("file").click());
    $("example").addEventListener("click", () => on.example());
    $("file").addEventListener("change", () => {
      if ($("file").files.length) on.file($("file").files[0]);
      $("file").value = ""; // so that the same file can be chosen again
    });
    takeDrops((file) => on.file(file));
  }

  invite(title = "Drop a video here", text = "then click the points to track", { later = false } = {}) {
    document.body.classList.add("empty");
    $("welcome-title").textContent = title;
    $("welcome-text").textContent = text;
    $("limits").textContent = `Up to ${this.hello.max_upload_mb} MB. It stays on the machine that runs this page.`;
    $("welcome-buttons").hidden = $("limits").hidden = false;
    $("example").hidden = later;
    $("later").hidden = !later;
    $("upload").hidden = true;
  }

  waitFor(title, text, { share = null } = {}) {
    document.body.classList.add("empty");
    $("welcome-title").textContent = title;
    $("welcome-text").textContent = text;
    $("welcome-buttons").hidden = $("limits").hidden = true;
    $("upload").hidden = share === null;
    $("upload").value = share ?? 0;
  }

  close() {
    document.body.classList.remove("empty");
  }
}

function takeDrops(take) {
  let depth = 0; // dragenter and dragleave come for each element on the way
  const mark = () => document.body.classList.toggle("dropping", depth > 0);
  document.addEventListener("dragenter", () => { depth += 1; mark(); });
  document.addEventListener("dragleave", () => { depth -= 1; mark(); });
  document.addEventListener("dragover", (event) => event.preventDefault());
  document.addEventListener("drop", (event) => {
    event.preventDefault();
    depth = 0;
    mark();
    if (event.dataTransfer.files.length) take(event.dataTransfer.files[0]);
  });
}
