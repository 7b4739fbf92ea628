// The first and the last frame to track: two handles on the strip under the frame's slider.

const $ = (id) => document.getElementById(id);

export class Span {
  // Callbacks in `on`: moving(first, last) while a handle is held, set({ first } or { last }) when it is let go
  constructor(on) {
    this.on = on;
    this.open(1);
    for (const id of ["first", "final"]) {
      $(id).addEventListener("input", () => this.on.moving(...this.read(id)));
      $(id).addEventListener("change", () => this.on.set(this.choice(id)));
    }
  }

  open(numFrames) {
    this.numFrames = numFrames;
    for (const id of ["first", "final"]) $(id).max = numFrames - 1;
  }

  // The handle that moves stops at the other.
  read(id) {
    const [first, last] = [Number($("first").value), Number($("final").value)];
    if (first > last) $(id).value = id === "first" ? last : first;
    return [Number($("first").value), Number($("final").value)];
  }

  // A handle that is pushed back to its end chooses nothing.
  choice(id) {
    const [first, last] = this.read(id);
    return id === "first" ? { first: first || null } : { last: last === this.numFrames - 1 ? null : last };
  }

  show({ span: [first, last], chosen }, locked) {
    [$("first").value, $("final").value] = [first, last];
    $("first").disabled = $("final").disabled = locked;
    $("span-label").textContent = `frames ${first} – ${last}  ✕`;
    $("span-label").hidden = chosen.every((t) => t === null);
    $("span-label").disabled = locked;
  }
}
