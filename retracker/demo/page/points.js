// The points as the page knows them. Positions are px of the video; its upper-left corner is (0, 0).

const KNOWN = 1;
const VISIBLE = 2;
const STALE = 4; // known, but to be tracked again from a later correction
export const LOW = 0.5; // confidence: below, a visible point is uncertain
export const WRONG_BAND = "rgb(255 138 128 / .3)"; // over frames that are marked as wrong

export class Point {
  constructor(data, numFrames) {
    this.id = data.id;
    this.name = data.name;
    this.rgb = data.colour.join(" ");
    this.anchors = data.anchors.map(([t, x, y]) => ({ t, x, y }));
    this.wrong = data.wrong; // [first, last] of each stretch that is marked as wrong
    this.x = new Float32Array(numFrames);
    this.y = new Float32Array(numFrames);
    this.confidence = new Float32Array(numFrames);
    this.flags = new Uint8Array(numFrames);
    this.sum = 0;
    this.count = 0;
    data.t.forEach((t, i) => this.put(t, data.xy[i], data.visible[i], data.confidence[i]));
    for (const t of data.stale) this.flags[t] |= STALE;
  }

  put(t, [x, y], visible, confidence) {
    if (this.flags[t] & KNOWN) {
      this.sum -= this.confidence[t];
      this.count -= 1;
    }
    this.x[t] = x;
    this.y[t] = y;
    this.confidence[t] = confidence;
    this.flags[t] = KNOWN | (visible ? VISIBLE : 0);
    this.sum += confidence;
    this.count += 1;
  }

  known(t) {
    return (this.flags[t] & KNOWN) !== 0;
  }

  visible(t) {
    return (this.flags[t] & VISIBLE) !== 0 && !this.isWrong(t);
  }

  isWrong(t) {
    return this.wrong.some(([first, last]) => first <= t && t <= last);
  }

  // What it is called where people read it.
  get title() {
    return this.name || `#${this.id}`;
  }

  get born() {
    return this.anchors[0].t;
  }

  get mean() {
    return this.count ? this.sum / this.count : 0;
  }

  anchored(t) {
    return this.anchors.some((anchor) => anchor.t === t);
  }

  open([first, last], backward) {
    const start = backward ? first : Math.max(first, this.born);
    for (let t = start; t <= last; t += 1) if ((this.flags[t] & (KNOWN | STALE)) !== KNOWN) return true;
    return false;
  }

  // What is new and uncertain about frame t, in words; empty if nothing is.
  doubt(t) {
    if (!this.known(t) || this.anchored(t) || this.isWrong(t)) return "";
    const before = t > 0 && this.known(t - 1) && !this.isWrong(t - 1);
    if (before && this.visible(t) !== this.visible(t - 1)) return this.visible(t) ? "is seen again" : "is hidden";
    const unsure = (frame) => this.visible(frame) && this.confidence[frame] < LOW;
    return unsure(t) && !(before && unsure(t - 1)) ? `is uncertain (${this.confidence[t].toFixed(2)})` : "";
  }

  colour(alpha = 1) {
    return `rgb(${this.rgb} / ${alpha})`;
  }
}

export class Points {
  constructor(numFrames) {
    this.numFrames = numFrames;
    this.map = new Map();
  }

  take({ order, changed }) {
    const renewed = new Map(changed.map((data) => [data.id, new Point(data, this.numFrames)]));
    this.map = new Map(order.map((id) => [id, renewed.get(id) ?? this.map.get(id)]));
    return [...renewed.keys()];
  }

  record(found) {
    found.ids.forEach((id, i) => {
      this.map.get(id)?.put(found.t, found.xy[i], found.visible[i], found.confidence[i]);
    });
  }

  get list() {
    return [...this.map.values()];
  }

  get(id) {
    return this.map.get(id);
  }

  numOpen(span, backward) {
    return this.list.filter((point) => point.open(span, backward)).length;
  }
}

// The next frame from t on, forwards (1) or back (-1) within the span, in which a point gets uncertain; null if none does.
export function nextUncertain(points, t, direction, [first, last]) {
  for (let frame = t + direction; frame >= first && frame <= last; frame += direction) {
    const uncertain = points.filter((point) => point.doubt(frame));
    const rest = uncertain.length > 1 ? `, and ${uncertain.length - 1} more` : "";
    if (uncertain.length) return { t: frame, words: `${uncertain[0].title} ${uncertain[0].doubt(frame)}${rest}` };
  }
  return null;
}
