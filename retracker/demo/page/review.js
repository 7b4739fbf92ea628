// The ranked list of doubtful stretches, and the one that is being looked at.

import { own } from "./api.js";

const $ = (id) => document.getElementById(id);
const keyOf = ({ point, first, last }) => `${point} ${first} ${last}`;
const framesOf = ({ first, last }) => (first === last ? `${first}` : `${first} – ${last}`);

export class Review {
  // Callbacks in `on`: visit(stretch), renewed(), failed(error)
  constructor(on) {
    this.on = on;
    this.clear();
    $("stretches").addEventListener("click", (event) => {
      const row = event.target.closest("li");
      if (row) this.visit(this.stretches[row.dataset.rank]);
    });
  }

  clear() {
    Object.assign(this, { stretches: [], count: 0, revision: -1, wanted: -1, request: null, drawn: null });
    this.current = null; // the stretch that was gone to, until the user turns to something else
    this.waits = false; // a correction is about to be tracked: a list of the state before that is of no use
    this.visited = new Set();
  }

  // Ask for the list, unless it is that of this revision or a later one.
  async want(revision) {
    const asked = (this.wanted = Math.max(this.wanted, revision));
    if (this.request || asked <= this.revision) return;
    const request = (this.request = own("GET", "/review").catch((error) => this.on.failed(error)));
    const reply = await request;
    if (this.request !== request) return; // another video was opened meanwhile
    Object.assign(this, { request: null, revision: reply?.revision ?? asked, stretches: reply?.stretches ?? [], count: reply?.count ?? 0 });
    this.on.renewed();
  }

  // Go to the worst stretch that has not been looked at, or with -1 up the list. Returns whether there is one.
  async step(direction) {
    while (this.request) await this.request;
    const rank = this.stretches.findIndex((one) => this.isCurrent(one));
    const stretch = direction > 0 ? this.stretches.find((one) => !this.visited.has(keyOf(one))) : this.stretches[rank - 1];
    if (stretch) this.visit(stretch);
    else if (direction > 0) this.visited.clear();
    return Boolean(stretch);
  }

  visit(stretch) {
    this.current = stretch;
    this.visited.add(keyOf(stretch));
    this.on.visit(stretch);
    $("stretches").querySelector(".selected")?.scrollIntoView({ block: "nearest" });
  }

  isCurrent(stretch) {
    return this.current !== null && keyOf(stretch) === keyOf(this.current);
  }

  // The hint over the frame.
  task(points) {
    if (!this.current) return null;
    if (!this.stretches.some((one) => this.isCurrent(one))) return this.count ? "Press U for the next doubtful stretch" : null;
    return `Shift+click where ${points.get(this.current.point)?.title} belongs, or press Y if it is right`;
  }

  // The first and the last frames of the stretches of a point, or of all with null.
  bands(id) {
    return this.stretches.filter(({ point }) => id === null || point === id).map(({ first, last }) => [first, last]);
  }

  show(points, locked) {
    $("review").hidden = !points.list.some((point) => point.count > 1);
    $("review").setAttribute("aria-busy", String(locked || this.wanted > this.revision));
    $("review-count").textContent = this.count > this.stretches.length ? `${this.stretches.length} of ${this.count}` : this.count || "none";
    if (this.drawn !== this.stretches) {
      this.drawn = this.stretches;
      $("stretches").replaceChildren(...this.stretches.map((stretch, rank) => makeRow(stretch, rank, points.get(stretch.point))));
    }
    this.stretches.forEach((stretch, rank) => {
      const { classList } = $("stretches").children[rank];
      classList.toggle("selected", this.isCurrent(stretch));
      classList.toggle("visited", this.visited.has(keyOf(stretch)));
    });
  }
}

function makeRow(stretch, rank, point) {
  const row = $("stretch-row").content.firstElementChild.cloneNode(true);
  const [swatch, name, frames, why] = row.firstElementChild.children;
  row.dataset.rank = rank;
  swatch.style.background = point?.colour();
  name.textContent = point?.title;
  frames.textContent = framesOf(stretch);
  why.textContent = stretch.why;
  row.title = `${point?.title}, frames ${framesOf(stretch)}: ${stretch.why}`;
  return row;
}
