// Positions, velocities, accelerations and angles in the ruler's unit, as the server measures them.

import { own } from "./api.js";

export const MOST_NAMED = 12; // curves that a saved plot has. Of more points, a selected one is plotted alone
const MOST = 100; // curves at once; of a long video, the server sends fewer
const PAUSE_MS = 700; // between two requests while points are tracked
const PER_TIME = { speed: "/s", vx: "/s", vy: "/s", angular_velocity: "/s", ax: "/s²", ay: "/s²", acceleration: "/s²" };

export const isRate = (quantity) => quantity in PER_TIME;
export const isOfAngles = (quantity) => quantity === "angle" || quantity === "angular_velocity";
export const isOfGroups = (quantity) => isOfAngles(quantity) || quantity === "distance";

export class Motion {
  // Callbacks in `on`: measured() when there are new curves, failed(error)
  constructor(on) {
    this.on = on;
    this.clear();
  }

  clear() {
    this.curves = { unit: "px", first: 0, points: {}, angles: [] };
    this.ids = [];
    this.stamp = "";
    this.asked = 0;
    this.request = null;
  }

  // Ask for what is `plotted` of these points, and for the angles, unless `state` says that they are those known.
  async want(points, selected, plotted, state, tracking) {
    this.ids = points.length > MOST_NAMED && selected !== null ? [selected] : points.slice(0, MOST).map((point) => point.id);
    const query = new URLSearchParams({ points: this.ids, ...plotted });
    const stamp = `${query} ${state}`;
    if (this.request || stamp === this.stamp || (tracking && performance.now() - this.asked < PAUSE_MS)) return;
    const request = own("GET", `/motion?${query}`).catch((error) => this.on.failed(error));
    [this.request, this.stamp, this.asked] = [request, stamp, performance.now()];
    const curves = await request;
    if (this.request !== request) return; // another video was opened meanwhile
    if (curves) this.curves = { ...curves, plotted };
    this.request = null;
    this.on.measured();
  }

  unitOf(quantity) {
    return (isOfAngles(quantity) ? "°" : this.curves.unit) + (PER_TIME[quantity] ?? "");
  }

  // The values of a point, or of the angle or the distance between some points, from the first chosen frame on.
  curve(owner, quantity) {
    const groups = quantity === "distance" ? this.curves.distances : this.curves.angles;
    const curves = Array.isArray(owner) ? groups?.find(({ points }) => `${points}` === `${owner}`) : this.curves.points[owner];
    return curves?.[quantity] ?? [];
  }

  // The indices of the plotted curve's values that rest on doubtful positions.
  doubtful(owner) {
    return this.curves.doubtful?.[owner] ?? [];
  }

  at(owner, quantity, t) {
    return this.curve(owner, quantity)[t - this.curves.first] ?? null;
  }
}

// Three digits or more: what a video can resolve.
export function written(value, unit = "") {
  if (value === null) return "–";
  const size = Math.abs(value);
  const digits = size >= 100 ? value.toFixed(0) : size < 1e-9 ? "0" : value.toPrecision(3);
  return `${digits}${!unit || unit.startsWith("°") ? "" : " "}${unit}`;
}

export function summary(values) {
  const known = values.filter((value) => value !== null);
  if (!known.length) return null;
  const [least, most, sum] = [Math.min, Math.max, (one, other) => one + other].map((join) => known.reduce((one, other) => join(one, other)));
  return { least, most, mean: sum / known.length };
}

// A curve's least and greatest value in words. One that is doubtful is followed by that of the other values.
export function writtenExtremes({ values, doubtful }) {
  const sure = [...values];
  for (const i of doubtful) sure[i] = null;
  const [all, rest] = [values, sure].map(summary);
  const remark = (end) => (all[end] === rest?.[end] ? "" : ` (doubtful${rest ? `; else ${written(rest[end])}` : ""})`);
  return `min ${written(all.least)}${remark("least")} · max ${written(all.most)}${remark("most")}`;
}
