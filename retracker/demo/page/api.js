// Requests to the server, by relative addresses: a proxy may put the page into a folder.
// A refusal becomes an Error with the server's message.

const FAILED = "The server failed; its terminal says more";
let session = null;

export function use(key) {
  session = key;
}

export async function call(method, path, body) {
  const options = { method };
  if (body !== undefined) {
    options.body = JSON.stringify(body);
    options.headers = { "content-type": "application/json" };
  }
  return answer(await fetchOrFail(path, options));
}

export function own(method, path = "", body = undefined) {
  return call(method, `api/sessions/${session}${path}`, body);
}

export function framePath(t, key = session) {
  return `api/sessions/${key}/frames/${t}`;
}

export async function download(kind, { trail, hidden, measured, minConfidence, all }) {
  const query = `spread=1&all=${Number(all)}&trail=${trail}&hidden=${Number(hidden)}&measured=${Number(measured)}&min_confidence_percent=${Math.round(100 * minConfidence)}`;
  await saveWithRemarks(await fetchOrFail(`api/sessions/${session}/download/${kind}?${query}`, {}), kind);
}

async function saveWithRemarks(reply, kind) {
  await saveAs(reply, kind);
  const remarks = JSON.parse(reply.headers.get("retracker-remarks") ?? "[]");
  if (remarks.length) alert(remarks.join("\n\n"));
}

export async function downloadLabels() {
  await saveWithRemarks(await fetchOrFail("api/workspace/deeplabcut", {}), "zip");
}

export async function downloadPlot(query) {
  await saveAs(await fetchOrFail(`api/sessions/${session}/plot?${query}`, {}), "png");
}

export async function downloadSetup() {
  await saveAs(await fetchOrFail(`api/sessions/${session}/camera/file`, {}), "yaml");
}

export async function downloadDetector() {
  await saveAs(await fetchOrFail("api/detector/file", {}), "safetensors");
}

// Returns whether the videos are in it.
export async function saveProject(settings, film) {
  const headers = { "content-type": "application/json" };
  const body = JSON.stringify({ settings, film });
  const reply = await fetchOrFail(`api/sessions/${session}/project`, { method: "POST", headers, body });
  await saveAs(reply, "retracker");
  return reply.headers.get("retracker-film") === "1";
}

// Yields the lines of JSON of a long answer as they arrive.
export async function* stream(path, body, signal) {
  const reply = await fetchOrFail(path, { method: "POST", body: JSON.stringify(body), signal });
  if (!reply.ok) await answer(reply);
  const reader = reply.body.pipeThrough(new TextDecoderStream()).getReader();
  let begun = "";
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    const lines = piece.value.split("\n");
    lines[0] = begun + lines[0];
    begun = lines.pop();
    for (const line of lines) yield JSON.parse(line);
  }
}

// Send a file as it is.
export async function send(method, path, file) {
  return answer(await fetchOrFail(`${path}?name=${encodeURIComponent(file.name)}`, { method, body: file }));
}

export function sendOwn(method, path, file) {
  return send(method, `api/sessions/${session}${path}`, file);
}

// Let the browser save an answer under its name.
async function saveAs(reply, kind) {
  if (!reply.ok) await answer(reply);
  const named = /filename="([^"]+)"/.exec(reply.headers.get("content-disposition") ?? "");
  const encoded = /filename\*=utf-8''([^;]+)/i.exec(reply.headers.get("content-disposition") ?? "");
  const link = document.createElement("a");
  link.href = URL.createObjectURL(await reply.blob());
  link.download = encoded ? decodeURIComponent(encoded[1]) : (named?.[1] ?? `tracks.${kind}`);
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

// XMLHttpRequest, because fetch does not tell how much of an upload is done.
export function upload(file, onShare) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("POST", `api/sessions?name=${encodeURIComponent(file.name)}`);
    request.responseType = "json";
    request.upload.onprogress = (event) => onShare(event.loaded / Math.max(1, event.total));
    request.onerror = () => reject(new Error("The upload broke off: is the server still running?"));
    request.onload = () =>
      request.status < 400 ? resolve(request.response) : reject(refusal(request.response, request.status));
    request.send(file);
  });
}

async function fetchOrFail(path, options) {
  try {
    return await fetch(path, options);
  } catch {
    throw new Error("The server does not answer: is it still running?");
  }
}

async function answer(reply) {
  const body = await reply.json().catch(() => ({}));
  if (!reply.ok) throw refusal(body, reply.status);
  return body;
}

function refusal(body, status) {
  return Object.assign(new Error(body?.error ?? FAILED), { status });
}
