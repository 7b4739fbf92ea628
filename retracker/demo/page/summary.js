// The table of the study, and each video's paths over its arena. A row or a path leads to its video.

import { call, stream } from "./api.js";
import { $, counted, make } from "./dom.js";
import { numberIn } from "./numbers.js";
import { Statements } from "./statements.js";
import { drawZone } from "./zones.js";

const MOST_ROWS = 2000; // that are shown; the download has all
const ARENA_PX = 360;
const LONG_LINE = 5000; // characters of a path, which is then drawn thinly so as not to cover its arena
const PATH_COLOUR = [255, 214, 92]; // of a single animal
const DOWNLOADS = ["summary-save", "summary-visits", "summary-positions"];
const BY_NAME = new Intl.Collator(undefined, { numeric: true });

export class Summary {
  // visit(session, t) shows a video
  constructor(visit) {
    this.visit = visit;
    this.table = null; // the server's answer
    this.figures = new Map(); // by their sessions
    this.absent = new Set(); // those that stand for recordings which others have replaced
    this.order = { heading: null, sign: 1 };
    this.request = null;
    this.statements = new Statements({ changed: () => this.measure(), failed: (error) => this.say(error) });
    $("summary-jumps").after(this.statements.element);
    for (const id of ["summary-open", "download-summary"]) {
      $(id).addEventListener("click", () => {
        $("summary").showModal();
        this.measure();
      });
    }
    for (const id of ["summary-part", "summary-bin"]) $(id).addEventListener("change", () => this.measure());
    $("summary-close").addEventListener("click", () => $("summary").close());
    $("summary").addEventListener("close", () => $("summary").open || this.request.abort());
    $("summary-save").addEventListener("click", () => this.save());
    $("summary-positions").addEventListener("click", () => this.download("positions"));
    $("summary-visits").addEventListener("click", () => this.download("visits"));
  }

  async measure() {
    this.request?.abort();
    this.request = new AbortController();
    const { signal } = this.request;
    this.figures.clear();
    this.statements.clear();
    for (const id of ["summary-table", "summary-paths", "summary-notes", "summary-jumps"]) $(id).replaceChildren();
    for (const id of DOWNLOADS) $(id).disabled = true;
    Object.assign($("summary-bar"), { hidden: false, value: 0 });
    $("summary-status").textContent = "Measuring …";
    const choices = { part: $("summary-part").value || null, bin_s: numberIn("summary-bin") };
    try {
      for await (const message of stream("api/workspace/summary", choices, signal)) this.take(message);
    } catch (error) {
      if (signal.aborted) return;
      $("summary-status").textContent = "";
      $("summary-notes").textContent = error.message;
    }
    $("summary-bar").hidden = true;
    this.statements.show();
  }

  say(error) {
    $("summary-notes").prepend(make("p", {}, error.message));
  }

  take(message) {
    if (message.error) throw new Error(message.error);
    if (message.rows) {
      this.table = message;
      for (const id of DOWNLOADS) $(id).disabled = false;
      const noteOf = (note) => make("p", {}, note, ...this.statements.settling(message.doubts[note]));
      $("summary-notes").replaceChildren(...message.notes.map(noteOf));
      this.show();
      return;
    }
    const { done, total, video, stated } = message;
    if (stated) this.statements.add(stated, video);
    $("summary-bar").value = done / total;
    $("summary-status").textContent = `Measured ${done} of ${counted(total, "video")}`;
    if (!video) return;
    const figure = figureOf(video, () => this.open(video.session));
    const buttons = video.is_open && !video.is_placed ? [this.confirmButton(video)] : [];
    this.figures.set(video.session, make("div", {}, ...buttons, figure));
    if (!video.is_open) this.absent.add(video.session);
    if (video.jumps.length) $("summary-jumps").append(this.jumpsOf(video));
    const offered = new Set([...$("summary-part").options].map(({ value }) => value));
    $("summary-part").append(...video.parts.filter((part) => !offered.has(part)).map((part) => new Option(part, part)));
  }

  confirmButton({ session }) {
    const press = () =>
      call("POST", `api/sessions/${session}/camera/confirm`).then(
        () => this.measure(),
        (error) => this.say(error),
      );
    const title = "The setup could not be placed here. Confirm it if it is right as it is shown.";
    return make("button", { className: "primary", title, press }, "Setup is right");
  }

  jumpsOf({ session, name, jumps }) {
    const button = (t) => make("button", { press: () => this.open(session, t), title: `Open frame ${t}` }, `${t}`);
    return make("p", {}, `Jumps in ${name}, at frame`, ...jumps.map(button));
  }

  open(session, t) {
    if (this.absent.has(session)) {
      this.say(new Error("To open an earlier recording, put its video back and start the app again."));
      return;
    }
    $("summary").close();
    this.visit(session, t);
  }

  save() {
    const href = URL.createObjectURL(new Blob([this.table.csv], { type: "text/csv" }));
    make("a", { href, download: "summary.csv" }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  }

  // The browser writes it straight to disk, since it can be larger than the page's memory.
  download(kind) {
    make("a", { href: this.table[kind], download: `${kind}.csv` }).click();
  }

  sortBy(heading) {
    this.order = { heading, sign: this.order.heading === heading ? -this.order.sign : -1 };
    this.show();
    $("summary-table").querySelector("[aria-sort] button").focus();
  }

  show() {
    const { columns, sessions } = this.table;
    const rows = this.table.rows.map((cells, n) => ({ cells, session: sessions[n] }));
    const sorted = columns.indexOf(this.order.heading);
    if (sorted >= 0) rows.sort((one, other) => compare(one.cells[sorted], other.cells[sorted], this.order.sign));
    const shown = [...columns.keys()].filter((n) => rows.some(({ cells }) => cells[n] !== ""));
    const columnOf = (n) => rows.map(({ cells }) => cells[n]);
    const decimals = columns.map((heading, n) => decimalsOf(heading, columnOf(n)));

    const head = make("tr", {}, ...shown.map((n) => this.headingOf(columns[n], rows[0].cells[n])));
    const lines = rows
      .slice(0, MOST_ROWS)
      .map(({ cells, session }) =>
        make("tr", { press: () => this.open(session) }, ...shown.map((n) => cellOf(cells[n], decimals[n]))),
      );
    $("summary-table").replaceChildren(make("table", {}, make("thead", {}, head), make("tbody", {}, ...lines)));
    $("summary-paths").replaceChildren(...new Set(rows.map(({ session }) => this.figures.get(session))));

    const count = `${rows.length > MOST_ROWS ? `The first ${MOST_ROWS} of ` : ""}${counted(rows.length, "row")}`;
    $("summary-status").textContent = `${count}. Click a heading to sort by it, and a row or a path to open its video.`;
  }

  headingOf(heading, example) {
    const words = heading.replace(/_percent$/, " (%)").replace(/_([^_]+)_per_s$/, " ($1/s)");
    const title = /^entries_/.test(heading) ? heading : words.replace(/_([^_ ]+)$/, " ($1)");
    const button = make("button", { press: () => this.sortBy(heading) }, title.replaceAll("_", " "));
    const cell = make("th", { scope: "col", className: typeof example === "string" ? "words" : "" }, button);
    if (heading === this.order.heading) cell.ariaSort = this.order.sign > 0 ? "ascending" : "descending";
    return cell;
  }
}

// Empty cells come last in either order.
function compare(one, other, sign) {
  if (one === null || other === null) return (one === null) - (other === null);
  return sign * (typeof one === "string" ? BY_NAME.compare(one, other) : one - other);
}

// A column's numbers all have the decimals that give its largest one three digits or more.
function decimalsOf(heading, values) {
  if (heading.endsWith("_percent")) return 1;
  if (heading === "trial_start_s") return 2;
  const numbers = values.filter(Number.isFinite);
  if (numbers.every(Number.isInteger)) return 0;
  const largest = numbers.reduce((one, other) => Math.max(one, other));
  return Math.min(6, Math.max(1, 2 - Math.floor(Math.log10(largest))));
}

function cellOf(value, decimals) {
  if (typeof value === "string") return make("td", { className: "words" }, value);
  return make("td", {}, value?.toFixed(decimals) ?? "–");
}

function figureOf(video, press) {
  const { session, name, size, pixel_aspect: aspect, first, zones, arena, paths } = video;
  const [height, width] = size;
  const zoom = ARENA_PX / Math.max(height, width * aspect);
  const canvas = make("canvas", { width: width * aspect * zoom, height: height * zoom });
  const context = canvas.getContext("2d");
  context.scale(zoom, zoom);
  Object.assign(context, { lineJoin: "round", lineCap: "round" });
  for (const { colour, line } of paths) {
    context.lineWidth = (line.length > LONG_LINE ? 0.7 : 2) / zoom;
    context.strokeStyle = `rgb(${colour ?? PATH_COLOUR})`;
    context.stroke(new Path2D(line));
  }
  context.resetTransform();
  const place = (x, y) => ({ x: x * aspect * zoom, y: y * zoom });
  if (arena) drawZone(context, arena, place, { isArena: true });
  for (const zone of zones) drawZone(context, zone, place);
  const src = `api/sessions/${session}/arena?t=${first}`;
  const frame = video.is_open ? [make("img", { loading: "lazy", alt: "", src })] : [];
  return make("button", { press, title: `Open ${name}` }, make("div", {}, ...frame, canvas), name);
}
