// How points, their trails and the marks of measuring are drawn: a dark rim for light footage, a light one for dark.

const INK = "rgb(8 10 14 / .72)";
const PAPER = "rgb(255 255 255 / .95)";
const [AXES, ARC, WRONG] = ["#f2a6ff", "#ffd65c", "#ff8a80"];
const ARROW = 64; // px, the length of an axis' arrow
const ARC_RADIUS = 34; // px
const MANY = 120; // points, from where on marks are small and trails plain
const NAMED = 60; // points, up to which all names are shown
const CLEAR = 30; // px around the point in question, in which no name stands
const LINE = 14; // px, the height of a name
const FONT = "600 12px system-ui, 'DejaVu Sans', sans-serif";

export function drawPoints(context, look, { place, inside, hover, dragged, room }) {
  const { points, t, selected, trail, hidden, bones, animals, labelling, asked, circled } = look;
  const many = points.length > MANY;
  const radius = many || labelling || bones.length ? 3.4 : 5.2;
  const at = (point, frame) => place(point.x[frame], point.y[frame]);
  const known = points.filter((point) => point.known(t) && point.id !== dragged?.id);
  for (const point of known) drawTrail(context, point, t, trail, at, many);
  for (const [from, to] of bones.filter((ends) => ends.every((point) => point.visible(t)))) {
    const ends = [from, to].map((point) => (point.id === dragged?.id ? place(dragged.x, dragged.y) : at(point, t)));
    segment(context, ...ends, 3.6, INK);
    segment(context, ...ends, 2, from.rgb === to.rgb ? from.colour() : PAPER);
  }
  const shown = known.filter((point) => inside({ x: point.x[t], y: point.y[t] })); // beyond, it means little
  for (const point of shown) {
    if (point.isWrong(t)) cross(context, at(point, t), radius);
    else if (!point.visible(t) && (hidden || point.id === selected)) ring(context, at(point, t), radius, point);
  }
  const selectedLast = [...shown].sort((one, other) => (one.id === selected) - (other.id === selected));
  for (const point of selectedLast.filter((one) => one.visible(t))) {
    if (labelling && !point.placedFrames.has(t)) ring(context, at(point, t), radius + 2, point); // a guess
    else dot(context, at(point, t), radius, point);
  }
  for (const point of shown.filter((one) => circled.includes(one.id) && one.visible(t))) circle(context, at(point, t), radius + 6, PAPER);
  // The hint names the point in question. Its right place is probably near, so no name stands there.
  const taken = shown.filter((point) => point.id === selected).map((point) => (point.id === asked ? ask(context, at(point, t), radius) : mark(context, at(point, t), radius, point, { t, room })));
  taken.push(...shown.filter((point) => circled.includes(point.id)).map((point) => square(at(point, t), radius + 5)));
  if (points.length <= NAMED) {
    taken.push(...shown.map((point) => square(at(point, t), radius)));
    const named = new Set(); // an animal's name stands at its first point, and its colour at the others
    for (const point of shown.filter((one) => one.name && one.id !== selected && (hidden || one.visible(t)))) {
      const isFirst = animals.length > 1 && animals.includes(point.individual) && !named.has(point.individual);
      named.add(point.individual);
      tag(context, at(point, t), radius, point, { room, taken, words: isFirst ? `${point.individual}: ${point.part}` : point.part });
    }
  }
  const near = shown.find((point) => point.id === hover && point.id !== selected);
  if (near) label(context, at(near, t), radius, near, { room, avoid: taken[0] });
  const held = points.find((point) => point.id === dragged?.id);
  if (held) drag(context, at(held, t), place(dragged.x, dragged.y), radius, held);
}

// What the next click places, beside the pointer.
export function drawPrompt(context, { x, y }, words) {
  text(context, words, x + 16, y + 20);
}

// Where another program has a label.
export function drawRival(context, place, words) {
  circle(context, place, 8, ARC);
  text(context, words, place.x + 12, place.y + 20);
}

// A line with a tick at each end, and how long it is.
export function drawRuler(context, ends, words, place) {
  const [from, to] = ends.map(({ x, y }) => place(x, y));
  const length = Math.hypot(to.x - from.x, to.y - from.y) || 1;
  const [dx, dy] = [(-7 * (to.y - from.y)) / length, (7 * (to.x - from.x)) / length];
  for (const [width, colour] of [[4.5, INK], [1.8, PAPER]]) {
    segment(context, from, to, width, colour);
    for (const end of [from, to]) segment(context, { x: end.x - dx, y: end.y - dy }, { x: end.x + dx, y: end.y + dy }, width, colour);
  }
  if (!words) return;
  context.font = FONT;
  const side = dy > 0 ? -2.2 : 2.2; // above the line
  const middle = { x: (from.x + to.x) / 2 + side * dx, y: (from.y + to.y) / 2 + side * dy };
  text(context, words, middle.x - (dx * side < 0 ? context.measureText(words).width : dx ? 0 : -8), middle.y);
}

// Both axes as thin lines of this length each way, with an arrow in the direction in which they count.
export function drawAxes(context, origin, { tilt, flip_y: flipped }, length) {
  for (const [name, degrees] of [["x", tilt], ["y", tilt + (flipped ? -90 : 90)]]) {
    const turn = (-degrees * Math.PI) / 180; // the canvas counts clockwise
    const tip = away(origin, turn, ARROW);
    context.globalAlpha = 0.6;
    segment(context, away(origin, turn, -length), away(origin, turn, length), 1, AXES);
    context.globalAlpha = 1;
    for (const [width, colour] of [[4.5, INK], [2, AXES]]) {
      for (const from of [origin, away(tip, turn + 0.45, -10), away(tip, turn - 0.45, -10)]) segment(context, from, tip, width, colour);
    }
    const { x, y } = away(tip, turn + 1.9, name === "x" ? 14 : -14);
    text(context, name, x - 4, y);
  }
}

// The angle at the second of three places, or between the x axis and the line through two.
export function drawAngle(context, places, degrees, tilt) {
  const [first, vertex, last] = places.length === 3 ? places : [away(places[0], (-tilt * Math.PI) / 180, ARROW), ...places];
  drawArms(context, [first, vertex, last]);
  const [start, end] = [first, last].map(({ x, y }) => Math.atan2(y - vertex.y, x - vertex.x));
  const sweep = Math.atan2(Math.sin(end - start), Math.cos(end - start));
  const radius = Math.min(ARC_RADIUS, ...[first, last].map(({ x, y }) => 0.6 * Math.hypot(x - vertex.x, y - vertex.y)));
  context.beginPath();
  context.arc(vertex.x, vertex.y, radius, start, start + sweep, sweep < 0);
  for (const [width, colour] of [[4.5, INK], [2, ARC]]) {
    context.lineWidth = width;
    context.strokeStyle = colour;
    context.stroke();
  }
  const words = `${degrees.toFixed(0)}°`;
  const middle = start + sweep / 2;
  const { x, y } = away(vertex, middle, Math.cos(middle) > 0.5 ? -30 : radius + 20); // the vertex has its name on the right
  context.font = FONT;
  text(context, words, x - context.measureText(words).width / 2, y, ARC);
}

export function drawArms(context, places) {
  for (const [width, colour] of [[4, INK], [1.6, PAPER]]) {
    places.slice(1).forEach((to, i) => segment(context, places[i], to, width, colour));
  }
}

function away({ x, y }, turn, length) {
  return { x: x + length * Math.cos(turn), y: y + length * Math.sin(turn) };
}

function cross(context, at, radius) {
  for (const [width, colour] of [[4.5, INK], [2, WRONG]]) {
    for (const turn of [Math.PI / 4, -Math.PI / 4]) segment(context, away(at, turn, -1.4 * radius), away(at, turn, 1.4 * radius), width, colour);
  }
}

export function text(context, words, x, y, colour = PAPER) {
  context.font = FONT;
  context.textBaseline = "middle";
  context.lineJoin = "round";
  context.lineWidth = 3.5;
  context.strokeStyle = INK;
  context.strokeText(words, x, y);
  context.fillStyle = colour;
  context.fillText(words, x, y);
}

function drawTrail(context, point, t, length, at, plain) {
  context.lineCap = "round";
  for (let frame = Math.max(1, t - length + 1); frame <= t; frame += 1) {
    if (!point.visible(frame) || !point.visible(frame - 1) || point.anchored(frame)) continue;
    const fade = 1 - (t - frame) / (length + 1);
    const [from, to] = [at(point, frame - 1), at(point, frame)];
    if (!plain) segment(context, from, to, 4.2, `rgb(8 10 14 / ${0.4 * fade})`);
    segment(context, from, to, plain ? 1.6 : 2.2, point.colour(0.9 * fade));
  }
}

function segment(context, from, to, width, colour) {
  context.beginPath();
  context.moveTo(from.x, from.y);
  context.lineTo(to.x, to.y);
  context.lineWidth = width;
  context.strokeStyle = colour;
  context.stroke();
}

function disc(context, { x, y }, radius) {
  context.beginPath();
  context.arc(x, y, radius, 0, 2 * Math.PI);
}

function dot(context, at, radius, point) {
  disc(context, at, radius + 2.2);
  context.fillStyle = INK;
  context.fill();
  disc(context, at, radius + 1.1);
  context.fillStyle = PAPER;
  context.fill();
  disc(context, at, radius);
  context.fillStyle = point.colour();
  context.fill();
}

function ring(context, at, radius, point) {
  disc(context, at, radius + 0.4);
  context.lineWidth = 3.4;
  context.strokeStyle = "rgb(8 10 14 / .45)";
  context.stroke();
  context.lineWidth = 1.6;
  context.strokeStyle = point.colour(0.9);
  context.stroke();
}

function circle(context, at, radius, colour) {
  for (const [width, style] of [[4, INK], [1.8, colour]]) {
    disc(context, at, radius);
    context.lineWidth = width;
    context.strokeStyle = style;
    context.stroke();
  }
}

function square({ x, y }, radius) {
  return { left: x - radius, top: y - radius, width: 2 * radius, height: 2 * radius };
}

// The point in question. Returns the box that stays free.
function ask(context, at, radius) {
  circle(context, at, radius + 12, ARC);
  return square(at, CLEAR);
}

// The selected point: a circle, its number, and a diamond where somebody has put it.
function mark(context, at, radius, point, { t, room }) {
  circle(context, at, radius + 6, PAPER);
  const note = point.isWrong(t) ? " · marked as wrong" : point.occluded.has(t) ? " · hidden" : point.kind === "fixed" ? " · fixed" : point.placedFrames.has(t) ? (point.born === t ? " · start" : " · corrected") : point.anchored(t) ? " · predicted" : "";
  return label(context, at, radius + 5, point, { room, note });
}

// A name beside its point, in the first place that is not `taken`. Where none is free, it shows on hovering.
function tag(context, at, radius, point, { room, taken, words }) {
  context.font = FONT;
  const width = context.measureText(words).width;
  const sides = [at.x + radius + 6, at.x - radius - 6 - width].filter((left) => left >= 0 && left + width <= room);
  const boxes = [0, -LINE, LINE].flatMap((down) => sides.map((left) => ({ left, top: at.y + down - LINE / 2, width, height: LINE })));
  const box = boxes.find((one) => !taken.some((other) => overlap(one, other)));
  if (!box) return;
  taken.push(box);
  text(context, words, box.left, box.top + LINE / 2, point.colour());
}

function overlap(one, other) {
  return one.left < other.left + other.width && other.left < one.left + one.width && one.top < other.top + other.height && other.top < one.top + one.height;
}

// Returns the box that it covers.
function label(context, at, radius, point, { room, note = "", avoid = null }) {
  const words = `${point.title}${note}`;
  context.font = FONT;
  const width = context.measureText(words).width + 10;
  const left = at.x + radius + 6 + width > room ? at.x - radius - 6 - width : at.x + radius + 6;
  const above = Math.max(2, at.y - radius - 14);
  const top = avoid && overlap({ left, top: above, width, height: 19 }, avoid) ? avoid.top + avoid.height + 1 : above;
  context.beginPath();
  context.roundRect(left, top, width, 19, 5);
  context.fillStyle = "rgb(14 16 20 / .85)";
  context.fill();
  context.fillStyle = point.colour();
  context.textBaseline = "middle";
  context.fillText(words, left + 5, top + 10);
  return { left, top, width, height: 19 };
}

function drag(context, from, to, radius, point) {
  context.setLineDash([4, 4]);
  segment(context, from, to, 1.6, PAPER);
  context.setLineDash([]);
  ring(context, from, radius, point);
  for (const [dx, dy] of [[1, 0], [-1, 0], [0, 1], [0, -1]]) {
    const near = { x: to.x + dx * 4, y: to.y + dy * 4 };
    const far = { x: to.x + dx * 15, y: to.y + dy * 15 };
    segment(context, near, far, 3.6, INK);
    segment(context, near, far, 1.5, PAPER);
  }
  disc(context, to, 2.2);
  context.fillStyle = point.colour();
  context.fill();
}
