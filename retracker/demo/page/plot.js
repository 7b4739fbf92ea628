// Measured curves over time or against another quantity, and a fitted one. A click goes to the nearest frame.

import { summary } from "./motion.js";
import { WRONG_BAND } from "./points.js";

const MARGIN = { left: 62, right: 24, top: 36, bottom: 26 }; // px
const TICK_GAP = { x: 90, y: 42 }; // px, roughly
const DOT_GAP = 6; // px between frames, from where on each gets a dot
const [GRID, AXIS, LABEL] = ["#222731", "#59616f", "#9da6b5"];
const DOUBT = "#f0a35e";
const CROSS = 3.5; // px, half the width of the mark of a doubtful value
const PIECES = 1000; // of a long curve: about one for each px
const outlines = new WeakMap(); // by the values of a curve

export class Plot {
  constructor(canvas, seek) {
    this.canvas = canvas;
    this.look = null;
    const go = (event) => event.buttons & 1 && this.look && seek(this.look.across ? this.frameNear(event.offsetX, event.offsetY) : this.frameAt(event.offsetX));
    canvas.addEventListener("pointerdown", (event) => {
      canvas.setPointerCapture(event.pointerId);
      go(event);
    });
    canvas.addEventListener("pointermove", go);
    new ResizeObserver(() => this.draw()).observe(canvas);
  }

  // `look`: { title, lines: [{ name, colour(alpha), values, doubtful: indices, faint }], first: the frame of their first values,
  //   withZero, wrong: [[first, last]], span, t, timeOf(frame), isTimed: whether that is in s, hint: what to say if there is no curve,
  //   across: the title of the horizontal axis unless that is time; lines then have values `across`, too,
  //   fit: { across, values } }
  show(look) {
    this.look = look;
    this.draw();
  }

  // The ends of the horizontal axis.
  get ends() {
    if (this.look.across) return rangeOf(extremes(this.look.lines, "across"), false);
    const [start, end] = this.look.span.map(this.look.timeOf);
    return [start, end > start ? end : start + 1];
  }

  xOf(time) {
    const [start, end] = this.ends;
    return MARGIN.left + ((time - start) / (end - start)) * (this.canvas.clientWidth - MARGIN.left - MARGIN.right);
  }

  frameAt(x) {
    const at = (frame) => this.xOf(this.look.timeOf(frame));
    let [before, after] = this.look.span;
    while (after - before > 1) {
      const middle = (before + after) >> 1;
      if (at(middle) < x) before = middle;
      else after = middle;
    }
    return x - at(before) < at(after) - x ? before : after;
  }

  frameNear(x, y) {
    const { lines, first, t } = this.look;
    let nearest = { distance: Infinity, frame: t };
    for (const { across, values } of lines.filter(({ faint }) => !faint)) {
      values.forEach((value, i) => {
        const distance = value === null ? Infinity : Math.hypot(this.scales.x(across[i]) - x, this.scales.y(value) - y);
        if (distance < nearest.distance) nearest = { distance, frame: first + i };
      });
    }
    return nearest.frame;
  }

  draw() {
    const ratio = window.devicePixelRatio || 1;
    const { clientWidth: width, clientHeight: height } = this.canvas;
    if (!this.look || !width) return;
    Object.assign(this.canvas, { width: Math.round(width * ratio), height: Math.round(height * ratio) });
    const context = this.canvas.getContext("2d");
    context.scale(ratio, ratio);
    context.font = "12px system-ui, 'DejaVu Sans', sans-serif";
    context.textBaseline = "middle";
    const { lines, first, span, t, timeOf, withZero } = this.look;
    const box = { left: MARGIN.left, right: width - MARGIN.right, top: MARGIN.top, bottom: height - MARGIN.bottom };
    const whole = extremes(lines, "values");
    const [least, most] = rangeOf(whole, withZero);
    const [start, end] = this.ends;
    const xOf = (value) => box.left + ((value - start) / (end - start)) * (box.right - box.left);
    const x = (frame) => xOf(timeOf(frame));
    const y = (value) => box.bottom - ((value - least) / (most - least)) * (box.bottom - box.top);
    this.scales = { x: xOf, y };

    this.drawHorizontalAxis(context, box);
    for (const { value, words } of whole ? ticks(least, most, (box.bottom - box.top) / TICK_GAP.y) : []) {
      context.fillStyle = value === 0 ? AXIS : GRID;
      context.fillRect(box.left, Math.round(y(value)), box.right - box.left, 1);
      write(context, words, box.left - 8, y(value), "right");
    }
    this.drawTitle(context, box);
    if (!whole) write(context, this.look.hint, (box.left + box.right) / 2, (box.top + box.bottom) / 2, "center");

    context.beginPath();
    context.rect(box.left - 5, box.top - 5, box.right - box.left + 10, box.bottom - box.top + 10);
    context.clip();
    context.fillStyle = WRONG_BAND;
    for (const [from, to] of this.look.across ? [] : this.look.wrong) context.fillRect(x(from) - 2, box.top, x(to) - x(from) + 4, box.bottom - box.top);
    const dotted = (box.right - box.left) / (span[1] - span[0]) >= DOT_GAP;
    for (const line of [...lines].sort((one, other) => other.faint - one.faint)) {
      const xAt = (i) => (line.across ? xOf(line.across[i]) : x(first + i));
      drawLine(context, line, xAt, y, { dotted, now: t - first });
      if (!line.faint) drawDoubts(context, line, xAt, y);
    }
    if (this.look.fit) {
      const { across, values } = this.look.fit;
      context.setLineDash([7, 4]);
      drawLine(context, { colour: () => "#fff", values }, (i) => xOf(across[i]), y, { dotted: false, now: -1 });
    }
    if (this.look.across) return;
    context.fillStyle = "rgb(255 255 255 / .8)";
    context.fillRect(x(t) - 0.5, box.top, 1, box.bottom - box.top);
  }

  drawHorizontalAxis(context, box) {
    for (const { value, words } of ticks(...this.ends, (box.right - box.left) / TICK_GAP.x)) {
      context.fillStyle = GRID;
      context.fillRect(Math.round(this.xOf(value)), box.top, 1, box.bottom - box.top + 4);
      write(context, this.look.across || !this.look.isTimed ? words : `${words} s`, this.xOf(value), box.bottom + 14, "center");
    }
    write(context, this.look.across ?? (this.look.isTimed ? "time" : "frame"), 4, box.bottom + 14, "left");
  }

  // The quantity, then the names of as many lines as fit before the buttons.
  drawTitle(context, box) {
    const room = this.canvas.nextElementSibling.offsetLeft - 8;
    const key = this.look.lines.some(({ doubtful, faint }) => doubtful.length && !faint) ? [{ name: "× doubtful", colour: () => DOUBT }] : [];
    let left = 10;
    for (const { name, colour, faint } of [{ name: this.look.title, colour: () => "#e8eaee" }, ...key, ...this.look.lines]) {
      const { width } = context.measureText(name);
      if (left + width > room) return;
      write(context, name, left, box.top / 2, "left", colour(faint ? 0.55 : 1));
      left += width + 14;
    }
  }
}

function extremes(lines, key) {
  return summary(lines.flatMap(({ [key]: values }) => outline(values).map((i) => values[i])));
}

// With zero in view, a constant rate does not look like noise.
function rangeOf(whole, withZero) {
  if (!whole) return [0, 1];
  const least = withZero ? Math.min(0, whole.least) : whole.least;
  const most = withZero ? Math.max(0, whole.most) : whole.most;
  const air = most - least > 1e-9 ? 0.06 * (most - least) : 1;
  return [least - air, most + air];
}

// About `count` round numbers between two bounds.
function ticks(least, most, count) {
  const rough = (most - least) / Math.max(2, count);
  const decade = 10 ** Math.floor(Math.log10(rough));
  const step = decade * [1, 2, 5, 10].find((factor) => factor * decade >= 0.75 * rough);
  const digits = Math.min(12, Math.max(0, -Math.floor(Math.log10(step) + 1e-9)));
  const first = Math.ceil(least / step - 1e-9);
  const length = Math.floor(most / step + 1e-9) - first + 1;
  return Array.from({ length }, (_, i) => (first + i) * step).map((value) => ({ value, words: value.toFixed(digits) }));
}

function write(context, words, x, y, align, colour = LABEL) {
  context.textAlign = align;
  context.fillStyle = colour;
  context.fillText(words, x, y);
}

function drawLine(context, { colour, values, faint }, x, y, { dotted, now }) {
  context.strokeStyle = context.fillStyle = colour(faint ? 0.3 : 1);
  context.lineWidth = 1.7;
  context.lineJoin = "round";
  context.beginPath();
  const drawn = outline(values);
  const isGap = (n) => (values[drawn[n]] ?? null) === null;
  drawn.forEach((i, n) => !isGap(n) && context[isGap(n - 1) ? "moveTo" : "lineTo"](x(i), y(values[i])));
  context.stroke();
  const dots = drawn.filter((_, n) => dotted || (isGap(n - 1) && isGap(n + 1))); // no line would show those alone
  for (const i of new Set([...dots, now])) {
    if ((values[i] ?? null) === null) continue;
    context.beginPath();
    context.arc(x(i), y(values[i]), i === now ? 4.5 : 2.2, 0, 2 * Math.PI);
    context.fill();
  }
}

// A cross on each doubtful value that the line shows.
function drawDoubts(context, { values, doubtful }, x, y) {
  const isDoubtful = new Set(doubtful);
  context.strokeStyle = DOUBT;
  context.lineWidth = 1.4;
  context.beginPath();
  for (const i of outline(values).filter((one) => isDoubtful.has(one))) {
    for (const side of [-CROSS, CROSS]) {
      context.moveTo(x(i) - CROSS, y(values[i]) - side);
      context.lineTo(x(i) + CROSS, y(values[i]) + side);
    }
  }
  context.stroke();
}

// The indices of the values to draw: of a long curve, the least and the greatest in each of its pieces.
function outline(values) {
  if (outlines.has(values)) return outlines.get(values);
  const length = Math.ceil(values.length / PIECES);
  const indices = [];
  for (let start = 0; start < values.length; start += length) {
    let [least, most] = [start, start];
    for (let i = start; i < Math.min(values.length, start + length); i += 1) {
      if (values[i] === null) continue;
      if (values[least] === null || values[i] < values[least]) least = i;
      if (values[most] === null || values[i] > values[most]) most = i;
    }
    indices.push(...new Set([Math.min(least, most), Math.max(least, most)]));
  }
  outlines.set(values, indices);
  return indices;
}
