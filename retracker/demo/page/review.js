// The ranked list of questions, and the one that is asked. Each is a doubtful stretch with its `parts`: [id, first, last].

import { own } from "./api.js";
import { $, renew } from "./dom.js";

const MENUS = ["exchange-one", "exchange-other"];
const AHEAD = 2; // questions whose frames are fetched before they are asked
const keyOf = ({ point, other, first, last }) => `${point} ${other} ${first} ${last}`;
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
    this.open = []; // the ids of its parts that have no answer yet
    this.answered = []; // { stretch, open, ids, t } of each answer, for taking it back
    this.recent = []; // the parts of answers whose whole effect the list may not show yet
    this.visited = new Set();
  }

  // Ask for the list, unless it is that of this revision or a later one.
  async want(revision, { areSpreading = false } = {}) {
    const asked = (this.wanted = Math.max(this.wanted, revision));
    if (this.request || asked <= this.revision) return;
    const numFinished = areSpreading ? 0 : this.recent.length;
    const request = (this.request = own("GET", "/review").catch((error) => this.on.failed(error)));
    const reply = await request;
    if (this.request !== request) return; // another video was opened meanwhile
    Object.assign(this, { request: null, revision: reply?.revision ?? asked, stretches: reply?.stretches ?? [], count: reply?.count ?? 0 });
    this.recent.splice(0, numFinished);
    this.on.renewed();
  }

  // Go to the worst stretch that has not been looked at, or with -1 up the list. Returns whether there is one.
  async step(direction) {
    while (this.request && !this.upcoming.length) await this.request;
    const rank = this.stretches.findIndex((one) => this.isCurrent(one));
    const stretch = direction > 0 ? this.upcoming[0] : this.stretches[rank - 1];
    if (stretch) await this.visit(stretch);
    else if (direction > 0) this.visited.clear();
    return Boolean(stretch);
  }

  // What is left of an answered question waits until the answer has spread.
  get upcoming() {
    const waits = ([id, first, last]) => this.recent.some(([other, from, to]) => id === other && first <= to && from <= last);
    return this.stretches.filter((one) => !this.visited.has(keyOf(one)) && (one.other || !one.parts.some(waits))).slice(0, AHEAD);
  }

  async visit(stretch, open = stretch.other ? [] : stretch.parts.map(([id]) => id)) {
    this.current = stretch;
    this.open = open;
    this.visited.add(keyOf(stretch));
    await this.on.visit(stretch);
    $("stretches").querySelector(".selected")?.scrollIntoView({ block: "nearest" });
  }

  // Note an answer for some points in frame t, or for a touch without any. Returns whether it was asked for.
  answer(ids, t) {
    const { current: stretch, open } = this;
    if (!stretch || (stretch.other ? ids.length : !ids.some((id) => open.includes(id)))) return false;
    this.answered.push({ stretch, open, ids, t });
    this.recent.push(...stretch.parts.filter(([id]) => ids.includes(id)));
    this.open = open.filter((id) => !ids.includes(id));
    if (!this.open.length) this.current = null;
    return true;
  }

  // Ask the last question again if its answer was undone.
  reopen(points) {
    if (!this.answered.length) return;
    const { stretch, open, ids, t } = this.answered.at(-1);
    const concerned = stretch.other ? points.list : ids.map((id) => points.get(id));
    if (concerned.some((point) => !point || point.anchored(t) || point.occluded.has(t))) return;
    this.answered.pop();
    this.visit(stretch, open);
  }

  // The doubtful stretch of a point around frame t, or else that frame alone.
  partAt(id, t) {
    const parts = [this.current, ...this.stretches].flatMap((one) => (one && !one.other ? one.parts : []));
    return parts.find(([point, first, last]) => point === id && first <= t && t <= last) ?? [id, t, t];
  }

  isCurrent(stretch) {
    return this.current !== null && keyOf(stretch) === keyOf(this.current);
  }

  // The hint over the frame.
  task(points, selected, t) {
    if (this.current.other) return "Step through the touch. E: the colours swap here. Y: they are right";
    if (!this.asks(selected)) return "Select a circled point, or press U for the next question";
    const count = this.open.filter((id) => id === selected || points.get(id).visible(t)).length;
    return `Click where ${points.get(selected).title} belongs. Y: ${count > 1 ? `the ${count} circled are` : "it is"} right. H: it is hidden`;
  }

  // Whether a plain click answers for this point.
  asks(id) {
    return this.current !== null && this.open.includes(id);
  }

  // A point of each of the two animals that are to be exchanged.
  pair(points) {
    const [point, other] = MENUS.map((id) => points.list.find(({ individual }) => individual === $(id).value)?.id);
    return { point, other };
  }

  // The first and the last frames of the stretches of a point, or of all with null.
  bands(id) {
    return this.stretches.flatMap(({ parts }) => parts).filter(([point]) => id === null || point === id).map(([, ...frames]) => frames);
  }

  show(points, locked) {
    const { animals } = points;
    const hasTracks = points.list.some((point) => point.hasTrack);
    $("review-empty").hidden = hasTracks;
    $("exchange-row").hidden = animals.length < 2 || !hasTracks;
    $("exchange").disabled = locked;
    $("exchange").firstChild.textContent = animals.length === 2 ? "Exchange the animals from here on " : "Exchange ";
    MENUS.forEach((id, place) => {
      $(id).hidden = animals.length === 2;
      renew($(id), animals, () => animals.map((name, n) => new Option(name, name, false, n === place)));
      if (this.current?.other && this.current !== this.offered) $(id).value = points.get(place ? this.current.other : this.current.point)?.individual;
    });
    this.offered = this.current;
    $("review").setAttribute("aria-busy", String(locked || this.wanted > this.revision));
    $("review-count").textContent = this.count > this.stretches.length ? `${this.stretches.length} of ${this.count}` : this.count || "none";
    if (this.drawn !== this.stretches) {
      this.drawn = this.stretches;
      $("stretches").replaceChildren(...this.stretches.map((stretch, rank) => makeRow(stretch, rank, points)));
    }
    this.stretches.forEach((stretch, rank) => {
      const { classList } = $("stretches").children[rank];
      classList.toggle("selected", this.isCurrent(stretch));
      classList.toggle("visited", this.visited.has(keyOf(stretch)));
    });
  }
}

function titleOf({ point, other, parts }, points) {
  if (other) return [point, other].map((id) => points.get(id)?.individual).join(" and ");
  return (parts.length > 1 ? `${parts.length}: ` : "") + parts.map(([id]) => points.get(id)?.title).join(", ");
}

function makeRow(stretch, rank, points) {
  const row = $("stretch-row").content.firstElementChild.cloneNode(true);
  const [swatch, name, frames, why] = row.firstElementChild.children;
  row.dataset.rank = rank;
  swatch.style.background = points.get(stretch.point)?.colour();
  name.textContent = titleOf(stretch, points);
  frames.textContent = framesOf(stretch);
  why.textContent = stretch.why;
  row.title = `${name.textContent}, frames ${framesOf(stretch)}: ${stretch.why}`;
  return row;
}
