// The ranked list of questions, and the one that is asked. Each is a doubtful stretch with its `parts`: [id, first, last].

import { own } from "./api.js";
import { $, make, renew } from "./dom.js";

const MENUS = ["exchange-one", "exchange-other"];
const AHEAD = 2; // questions whose frames are fetched before they are asked
const keyOf = ({ point, other, first, last }) => `${point} ${other} ${first} ${last}`;
const framesOf = ({ first, last }) => (first === last ? `at frame ${first}` : `in frames ${first} – ${last}`);
const VERBS = { // for the causes that cannot follow a name as they are
  "hidden or lost": "is hidden or lost",
  "low confidence": "is uncertain",
  "on another point": "is on another point",
  "keyframes contradict each other": "has contradicting keyframes",
  "animals touch": "touch",
};

export class Review {
  // Callbacks in `on`: visit(stretch), renewed(), failed(error)
  constructor(on) {
    this.on = on;
    this.answered = []; // { session, stretch, open, ids, t } of each answer in any video, for taking it back
    this.begin(null);
    $("stretches").addEventListener("click", (event) => {
      const row = event.target.closest("li");
      if (row) this.visit(this.stretches[row.dataset.rank]);
    });
  }

  begin(session) {
    Object.assign(this, { session, stretches: [], count: 0, revision: -1, wanted: -1, request: null, drawn: null });
    this.current = null; // the stretch that was gone to, until the user turns to something else
    this.open = []; // the ids of its parts that have no answer yet
    this.recent = []; // the parts of answers that are later than the list
    this.visited = new Set();
  }

  // Ask for the list, unless it is that of this revision or a later one.
  async want(revision, points) {
    const asked = (this.wanted = Math.max(this.wanted, revision));
    if (this.request || asked <= this.revision) return;
    const numFinished = this.recent.length;
    const request = (this.request = own("GET", "/review").catch((error) => this.on.failed(error)));
    const reply = await request;
    if (this.request !== request) return; // another video was opened meanwhile
    Object.assign(this, { request: null, revision: reply?.revision ?? asked, stretches: reply?.stretches ?? [], count: reply?.count ?? 0 });
    this.recent.splice(0, numFinished);
    const isBesideCorrection = ([id, first, last]) => [first - 1, last + 1].some((t) => points.get(id)?.spreadsFrom(t));
    for (const one of this.stretches) {
      const due = one.parts.filter((part) => !isBesideCorrection(part));
      if (due.length) one.due = due; // the other parts are asked for later, if the correction leaves them
      one.maySettle = !one.other && !due.length;
    }
    this.on.renewed();
  }

  // As `want`, but return only when the list is there.
  async renew(revision, points) {
    const { session } = this;
    while (this.request) await this.request;
    if (session === this.session) await this.want(revision, points);
  }

  // The worst questions that have not been looked at, without those that an answer may have settled.
  get upcoming() {
    const isAnswered = ([id, first, last]) => this.recent.some(([other, from, to]) => id === other && first <= to && from <= last);
    return this.unvisited.filter((one) => one.other || !(one.maySettle || one.parts.some(isAnswered))).slice(0, AHEAD);
  }

  get unvisited() {
    return this.stretches.filter((one) => !this.visited.has(keyOf(one)));
  }

  // Go to any question that is left, and begin again if all were skipped. Returns whether there is one.
  async visitPostponed() {
    if (!this.unvisited.length) this.visited.clear();
    const [stretch] = this.unvisited;
    if (stretch) await this.visit(stretch);
    return Boolean(stretch);
  }

  // The question above the one that is asked.
  get previous() {
    return this.stretches[this.stretches.findIndex((one) => this.isCurrent(one)) - 1];
  }

  async visit(stretch, open = stretch.other ? [] : (stretch.due ?? stretch.parts).map(([id]) => id)) {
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
    this.answered.push({ session: this.session, stretch, open, ids, t });
    this.recent.push(...stretch.parts.filter(([id]) => ids.includes(id)));
    this.open = open.filter((id) => !ids.includes(id));
    if (!this.open.length) this.current = null;
    return true;
  }

  // Ask the last question again if its answer was undone.
  reopen(points) {
    if (this.answered.at(-1)?.session !== this.session) return;
    const { stretch, open, ids, t } = this.answered.at(-1);
    const concerned = stretch.other ? points.list : ids.map((id) => points.get(id));
    if (concerned.some((point) => !point || point.anchored(t) || point.occluded.has(t))) return;
    this.answered.pop();
    if (this.current) this.visited.delete(keyOf(this.current)); // it was not skipped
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

function sentenceOf(stretch, points) {
  const { point, other, why } = stretch;
  const subject = other ? [point, other].map((id) => points.get(id)?.individual).join(" and ") : points.get(point)?.title;
  return `${subject} ${VERBS[why] ?? why} `;
}

function makeRow(stretch, rank, points) {
  const row = $("stretch-row").content.firstElementChild.cloneNode(true);
  const [swatch, sentence, more] = row.firstElementChild.children;
  row.dataset.rank = rank;
  swatch.style.background = points.get(stretch.point)?.colour();
  const others = stretch.parts.slice(1).map(([id]) => points.get(id)?.title);
  sentence.append(sentenceOf(stretch, points), make("span", { className: "frames" }, framesOf(stretch)));
  more.textContent = others.length ? `+${others.length}` : "";
  row.title = others.length ? `Also doubtful: ${others.join(", ")}` : "";
  return row;
}
