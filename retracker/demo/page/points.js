// The points as the page knows them. Positions are px of the video; its upper-left corner is (0, 0).

import { NO_ANIMAL } from "./scheme.js";

const KNOWN = 1;
const VISIBLE = 2;
const STALE = 4; // known, but to be tracked again from a later correction
const ENTRY_BYTES = 16; // of a frame in a packed track: x, y, visible, confidence, known, stale, settled
export const LOW = 0.5; // confidence: below, a visible point is uncertain
export const WRONG_BAND = "rgb(255 138 128 / .3)"; // over frames that are marked as wrong

export class Point {
  constructor(data, numFrames) {
    this.id = data.id;
    this.name = data.name;
    this.kind = data.kind; // tracked, detected or fixed
    this.individual = data.individual;
    this.part = data.part;
    this.occluded = new Set(data.occluded); // frames in which the user says that it is hidden
    this.anchors = data.anchors.map(([t, x, y]) => ({ t, x, y }));
    this.anchorFrames = new Set(data.anchors.map(([t]) => t));
    this.placedFrames = new Set([...this.anchorFrames].filter((t) => !data.predicted.includes(t))); // by a person
    this.wrong = data.wrong; // [first, last] of each stretch that is marked as wrong
    this.x = new Float32Array(numFrames);
    this.y = new Float32Array(numFrames);
    this.confidence = new Float32Array(numFrames);
    this.flags = new Uint8Array(numFrames);
    this.sum = 0;
    this.count = 0;
    this.isStale = false; // in any frame
    this.unpack(data.first, atob(data.packed));
  }

  unpack(first, text) {
    const bytes = new Uint8Array(text.length);
    for (let i = 0; i < text.length; i += 1) bytes[i] = text.charCodeAt(i);
    const view = new DataView(bytes.buffer);
    for (let at = 0, t = first; at < bytes.length; at += ENTRY_BYTES, t += 1) {
      if (!bytes[at + 13]) continue;
      this.put(t, view.getFloat32(at, true), view.getFloat32(at + 4, true), bytes[at + 8], view.getFloat32(at + 9, true));
      if (bytes[at + 14]) this.flags[t] |= STALE;
      this.isStale ||= bytes[at + 14] > 0;
    }
  }

  put(t, x, y, visible, confidence) {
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
    this.remembered = null;
  }

  known(t) {
    return (this.flags[t] & KNOWN) !== 0;
  }

  visible(t) {
    return (this.flags[t] & VISIBLE) !== 0 && !this.isWrong(t) && !this.occluded.has(t);
  }

  // Whether it has a label in frame t that has yet to spread to the frames around it.
  spreadsFrom(t) {
    return this.kind === "detected" && (this.flags[t] & STALE) !== 0;
  }

  isWrong(t) {
    return this.wrong.some(([first, last]) => first <= t && t <= last);
  }

  // What it is called where people read it.
  get title() {
    return this.name || `#${this.id}`;
  }

  // The frame of its query; only a tracked point has one.
  get born() {
    return this.kind === "tracked" ? this.anchors[0].t : -1;
  }

  get hasTrack() {
    return this.count > this.anchors.length;
  }

  get mean() {
    return this.count ? this.sum / this.count : 0;
  }

  anchored(t) {
    return this.anchorFrames.has(t);
  }

  // In some frames: whether it is yet to be tracked (open), is ever hidden (gaps), and ends hidden (lost).
  status([first, last], backward) {
    const start = backward ? first : Math.max(first, this.born);
    if (this.remembered?.start === start && this.remembered.last === last) return this.remembered;
    const flags = this.flags.subarray(start, last + 1);
    const open = flags.some((flag) => (flag & (KNOWN | STALE)) !== KNOWN);
    this.remembered = { start, last, open, gaps: flags.includes(KNOWN), lost: flags.at(-1) === KNOWN };
    return this.remembered;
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

  take({ order, changed, colours }) {
    const renewed = new Map(changed.map((data) => [data.id, new Point(data, this.numFrames)]));
    this.map = new Map(order.map((id) => [id, renewed.get(id) ?? this.map.get(id)]));
    this.list.forEach((point, n) => { point.rgb = colours[n].join(" "); });
    return [...renewed.keys()];
  }

  record(found) {
    found.ids.forEach((id, i) => {
      this.map.get(id)?.put(found.t, ...found.xy[i], found.visible[i], found.confidence[i]);
    });
  }

  get list() {
    return [...this.map.values()];
  }

  get(id) {
    return this.map.get(id);
  }

  get animals() {
    return [...new Set(this.list.map((point) => point.individual))].filter((name) => name && name !== NO_ANIMAL);
  }

  // Whether a detected point has a label that has yet to spread to the frames around it.
  get areSpreading() {
    return this.list.some((point) => point.kind === "detected" && point.hasTrack && point.isStale);
  }

  // Where some points are in frame t, and the visible parts of their animals; nothing if the animals are lost.
  placesAround(ids, t) {
    const animals = ids.map((id) => this.get(id).individual);
    const parts = this.list.filter((point) => point.kind === "detected" && animals.includes(point.individual) && point.known(t));
    const shown = parts.filter((point) => point.visible(t) || ids.includes(point.id));
    const isFound = parts.filter((point) => point.visible(t)).length > 1;
    return isFound ? shown.map((point) => ({ x: point.x[t], y: point.y[t] })) : [];
  }

  // The pairs of points that a skeleton joins, within each animal.
  bones(edges) {
    const byRole = new Map(this.list.map((point) => [`${point.individual ?? ""}\n${point.part}`, point]));
    const pairs = ["", NO_ANIMAL, ...this.animals].flatMap((animal) => edges.map((edge) => edge.map((part) => byRole.get(`${animal}\n${part}`))));
    return pairs.filter(([one, other]) => one && other);
  }

  // The points that the tracker has yet to track in some frames.
  toTrack(span, backward) {
    return this.list.filter((point) => point.kind === "tracked" && point.status(span, backward).open);
  }

  // Whether there are points of a detector, and frames that have none of them.
  awaitDetector([first, last]) {
    const detected = this.list.filter((point) => point.kind === "detected");
    if (!detected.length || detected.some((point) => !point.status([first, last], false).open)) return false;
    for (let t = first; t <= last; t += 1) if (!detected.some((point) => point.known(t))) return true;
    return false;
  }
}
