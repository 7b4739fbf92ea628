// Speeds, paths and positions of points in the ruler's unit, as the server measures them.

import { own } from "./api.js";

const MOST = 12; // curves at once
const PAUSE_MS = 700; // between two requests while points are tracked

export class Motion {
  // Callbacks in `on`: measured() when there are new curves, failed(error)
  constructor(on) {
    this.on = on;
    this.clear();
  }

  clear() {
    this.curves = { unit: "px", first: 0, points: {} };
    this.stamp = "";
    this.asked = 0;
    this.busy = false;
  }

  // Ask for the curves of these points unless `state` says that they are those known.
  async want(points, selected, state, tracking) {
    const some = points.length > MOST && selected !== null ? [selected] : points.slice(0, MOST).map((point) => point.id);
    const stamp = `${some} ${state}`;
    if (this.busy || stamp === this.stamp || (tracking && performance.now() - this.asked < PAUSE_MS)) return;
    [this.busy, this.stamp, this.asked] = [true, stamp, performance.now()];
    try {
      this.curves = await own("GET", `/motion?points=${some}`);
    } catch (error) {
      this.on.failed(error);
    }
    this.busy = false;
    this.on.measured();
  }

  unitOf(quantity) {
    return quantity === "speed" ? `${this.curves.unit}/s` : this.curves.unit;
  }

  // The values of a point, from the first chosen frame on.
  curve(id, quantity) {
    return this.curves.points[id]?.[quantity] ?? [];
  }

  at(id, quantity, t) {
    return this.curve(id, quantity)[t - this.curves.first] ?? null;
  }
}

// Three digits or more: what a video can resolve.
export function written(value) {
  if (value === null) return "–";
  const size = Math.abs(value);
  return value.toFixed(size >= 100 ? 0 : size >= 10 ? 1 : size >= 1 || size === 0 ? 2 : 3);
}

export function summary(values) {
  const known = values.filter((value) => value !== null);
  if (!known.length) return null;
  const sum = known.reduce((one, other) => one + other, 0);
  return { least: Math.min(...known), most: Math.max(...known), mean: sum / known.length };
}
