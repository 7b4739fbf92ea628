// Labelling: each click answers for the next part, and the last answer leads to the next frame.

import { own } from "./api.js";
import { $, make, renew } from "./dom.js";
import { mayLoseKeyframes } from "./losses.js";
import { NO_ANIMAL, SchemeForm } from "./scheme.js";

const HIDDEN = "hidden";
const LINGER_MS = 200; // the last label of a frame is seen before the next frame comes
const MORE_FRAMES = 5;

export class Labelling {
  // Callbacks in `on`: change(ask) makes an edit, visit(session, t), hasArrived(), catchUp(), render(), toast(text, options)
  constructor(videos, on) {
    Object.assign(this, { videos, on });
    this.view = {}; // what show() was given last
    this.chosen = null; // the name of the point that comes next, if not the first without an answer
    this.joining = null; // while the skeleton is drawn: the ends of the line so far
    this.history = []; // what was there before each label, { session, t, answers }, or line of the skeleton, { edges }
    this.suggesting = false;
    this.queue = Promise.resolve();
    this.form = new SchemeForm({ submit: (scheme, count) => this.inTurn(() => this.name(scheme, count)), closed: on.render });
    const clicks = {
      "label-hidden": () => this.hide(),
      "label-back": () => this.takeBack(),
      "label-next": () => this.proceed(),
      "label-more": () => this.suggestMore(),
      "label-names": () => this.form.open(videos.scheme, []),
      "label-skeleton": () => { this.joining = this.joining ? null : []; },
    };
    for (const [id, act] of Object.entries(clicks)) {
      $(id).addEventListener("click", () => {
        act();
        on.render();
      });
    }
  }

  // Clicks may come faster than the server answers.
  inTurn(act) {
    this.queue = this.queue.then(act).catch((error) => this.on.toast(error.message, { bad: true })).then(this.on.render);
  }

  // The same, unless another frame is on its way, or is shown by then.
  inThisFrame(act) {
    const { session, t } = this.view;
    if (this.isReady && this.on.hasArrived()) this.inTurn(() => session === this.view.session && t === this.view.t && act());
  }

  get isReady() {
    return !this.form.isOpen && !this.suggesting;
  }

  // The scheme's points, each with what this frame has of it.
  get entries() {
    const { points, t } = this.view;
    const byName = new Map(points.map((point) => [point.name.normalize(), point]));
    return this.videos.scheme.points.map((entry) => {
      const point = byName.get(entry.name) ?? points.find(({ individual, part }) => individual === entry.individual && part === entry.part);
      const place = point && [point.x[t], point.y[t]];
      const answer = point?.occluded.has(t) ? HIDDEN : point?.placedFrames.has(t) && !point.isWrong(t) ? place : null;
      return { ...entry, point, answer, guess: !answer && point?.visible(t) ? place : null };
    });
  }

  get next() {
    const { entries } = this;
    return entries.find(({ name }) => name === this.chosen) ?? entries.find(({ answer }) => !answer);
  }

  get waiting() {
    return this.videos.frames.filter(({ suggested, done }) => suggested && !done);
  }

  // ---- names and frames

  async name(scheme, count) {
    const { isNew } = this.form;
    this.suggesting = isNew; // a poll may bring the names first, and no label is asked for until there are frames
    try {
      await this.videos.change("PUT", "scheme", scheme);
      this.form.isOpen = false;
      this.history = [];
      await Promise.all([this.on.catchUp(), isNew && this.suggest(count)]);
    } finally {
      this.suggesting = false;
    }
  }

  suggestMore() {
    this.inTurn(() => this.suggest(MORE_FRAMES));
  }

  async suggest(count) {
    const before = this.videos.frames.length;
    this.suggesting = true;
    this.on.render();
    try {
      await this.videos.change("POST", "suggestions", { count });
      if (this.videos.frames.length === before) this.on.toast("There are no other frames");
      else await this.resume();
    } finally {
      this.suggesting = false;
    }
  }

  // With work that was opened: go to a frame that waits, or else to a labelled one.
  begin() {
    const [first] = [...this.waiting, ...this.videos.frames];
    if (first) this.inTurn(() => this.on.visit(first.session, first.t));
    else if (this.videos.scheme.points.length) this.inTurn(() => this.suggest(Number($("scheme-count").defaultValue)));
  }

  async resume() {
    const [first] = this.waiting;
    if (first) await this.on.visit(first.session, first.t);
  }

  // Go to the nearest of these frames in a direction. Returns whether there is one.
  async step(direction, frames = this.videos.frames) {
    const rank = this.videos.list.findIndex(({ session }) => session === this.view.session);
    const frame = frames.filter((one) => Math.sign(one.rank - rank || one.t - this.view.t) === direction).at(direction > 0 ? 0 : -1);
    if (frame) await this.on.visit(frame.session, frame.t);
    return Boolean(frame);
  }

  async advance() {
    if (!(await this.step(1, this.waiting))) await this.resume();
  }

  // ---- answers

  click({ x, y }, point) {
    if (this.joining) this.join(point && this.entries.find((entry) => entry.point === point));
    else this.inThisFrame(() => this.next && this.answer([[this.next.name, [x, y]]]));
  }

  drag(id, { x, y }) {
    const entry = this.entries.find(({ point }) => point?.id === id);
    if (entry) this.inThisFrame(() => this.record([[entry.name, [x, y]]]));
  }

  hide({ wholeAnimal = false } = {}) {
    this.inThisFrame(() => {
      const { next } = this;
      const rest = wholeAnimal ? this.entries.filter(({ individual, answer }) => individual === next?.individual && !answer) : [];
      return next && this.answer([next, ...rest].map(({ name }) => [name, HIDDEN]));
    });
  }

  // Accept the guesses if there are any, and else leave this frame.
  proceed() {
    this.inThisFrame(async () => {
      const { width, height } = this.view.size;
      const inside = ([x, y]) => [Math.min(width, Math.max(0, x)), Math.min(height, Math.max(0, y))];
      const guesses = this.entries.filter(({ guess }) => guess).map(({ name, guess }) => [name, inside(guess)]);
      if (guesses.length) await this.answer(guesses);
      else await (this.waiting.length ? this.advance() : this.step(1));
    });
  }

  async answer(answers) {
    const { session, t } = this.view;
    const wasDone = this.entries.every(({ answer }) => answer);
    if (!(await this.record(answers)) || session !== this.view.session || t !== this.view.t) return;
    const { entries } = this;
    const later = entries.slice(entries.findIndex(({ name }) => name === answers.at(-1)[0]));
    this.chosen = later.find(({ answer }) => !answer)?.name;
    if (wasDone || this.next) return;
    await Promise.all([this.videos.refresh(), new Promise((resolve) => setTimeout(resolve, LINGER_MS))]);
    await this.advance();
  }

  async record(answers) {
    const { session, t } = this.view;
    const emptied = answers.filter(([, answer]) => !Array.isArray(answer)).map(([name]) => name);
    if (!mayLoseKeyframes(this.entries.filter(({ name }) => emptied.includes(name)).map(({ point }) => point), t)) return null;
    const before = new Map(this.entries.map(({ name, answer }) => [name, answer]));
    const changed = await this.send(t, answers);
    if (changed) this.history.push({ session, t, answers: answers.map(([name]) => [name, before.get(name)]) });
    return changed;
  }

  send(t, answers, { back = false } = {}) {
    return this.on.change(() => own("PUT", "/labels", { t, answers: Object.fromEntries(answers), back }));
  }

  takeBack() {
    const isJoining = Boolean(this.joining);
    if (this.joining?.length) {
      this.join(null);
      return;
    }
    this.inTurn(async () => {
      if (isJoining && !this.history.at(-1)?.edges) return this.on.toast("No line to take back. To remove an earlier one, click its two parts");
      const last = this.history.pop();
      if (last?.edges) return this.videos.change("PUT", "scheme", last);
      if (!last) return this.on.toast("No label to take back. To remove an earlier one, choose it in the list and press Delete");
      await this.on.visit(last.session, last.t);
      await this.send(last.t, last.answers, { back: true });
      this.chosen = last.answers.find(([, answer]) => !answer)?.[0];
      return this.videos.refresh();
    });
  }

  remove() {
    this.inThisFrame(() => this.next?.answer && this.record([[this.next.name, null]]));
  }

  choose(steps) {
    this.inThisFrame(() => {
      const names = this.entries.map(({ name }) => name);
      const now = this.next ? names.indexOf(this.next.name) : Math.min(0, -steps);
      this.chosen = names.at((now + steps) % names.length);
    });
  }

  // The second part joins the first, or parts from it.
  join(entry) {
    this.joining = entry && entry.part !== this.joining[0]?.part ? [...this.joining, entry] : [];
    if (this.joining.length === 2) {
      const ends = this.joining.splice(0).map(({ part }) => part);
      this.inTurn(async () => {
        const { edges } = this.videos.scheme;
        const others = edges.filter((edge) => !ends.every((part) => edge.includes(part)));
        await this.videos.change("PUT", "scheme", { edges: others.length < edges.length ? others : [...edges, ends] });
        this.history.push({ edges });
      });
    }
    this.on.render();
  }

  cancel() {
    this.joining = this.chosen = null;
    this.on.render();
  }

  // ---- rendering

  titleOf({ individual, part }) {
    return this.videos.scheme.animals.length > 1 && individual !== NO_ANIMAL ? `${part} of ${individual}` : part;
  }

  get task() {
    if (this.form.isOpen) return this.form.isNew ? "Name the body parts on the right" : "";
    if (this.suggesting) return "Choosing frames …";
    if (this.joining?.length) return `Click the part to join to ${this.joining[0].part}`;
    if (this.joining) return `Click two parts to add or remove a line (${this.videos.scheme.edges.length} so far). Esc ends`;
    const { next } = this;
    if (!next) return this.waiting.length ? "This frame is labelled. Enter goes on" : "All frames are labelled. Next: Learn";
    return `Click ${this.titleOf(next)}${next.guess ? ", or drag what is wrong and press Enter" : ""}`;
  }

  // What the stage draws, and how it takes clicks.
  get overlay() {
    const next = this.isReady && !this.joining && this.next;
    return {
      labelling: true,
      trail: 0,
      hidden: false,
      prompt: next ? this.titleOf(next) : "",
      placing: Boolean(this.joining),
      takesPoints: true,
      picked: this.joining?.map(({ point }) => point).filter(Boolean),
    };
  }

  // `view`: { session, t, size, points, isAtHand }
  show(view) {
    if (view.session !== this.view.session || view.t !== this.view.t) this.chosen = null;
    this.view = view;
    const { scheme, frames } = this.videos;
    if (!view.isAtHand || (scheme.points.length && this.form.isNew)) this.form.isOpen = false;
    if (!view.isAtHand) return;
    if (!scheme.points.length && !this.form.isOpen) this.form.open(scheme, view.points);
    $("scheme").hidden = !this.form.isOpen;
    $("labelling").hidden = this.form.isOpen;

    const { entries, next } = this;
    const total = frames.length;
    const done = total - this.waiting.length;
    $("label-count").textContent = `${done} of ${total}`;
    $("label-bar").value = done / Math.max(1, total);
    $("label-next").firstChild.textContent = entries.some(({ guess }) => guess) ? "Accept the guesses " : next ? "Skip this frame " : "Next frame ";
    $("label-skeleton").ariaPressed = String(Boolean(this.joining));
    $("label-hidden").disabled = !next;
    $("label-back").disabled = !this.history.length;
    $("label-more").disabled = this.suggesting;

    const current = this.joining ? this.joining[0] : next;
    const rows = entries.map(({ name, individual, part, colour, point, answer, guess }) => ({
      name,
      individual,
      part,
      rgb: point?.rgb ?? colour?.join(" "),
      state: answer === HIDDEN ? HIDDEN : answer ? "placed" : guess ? "guessed" : "",
      isCurrent: name === current?.name,
    }));
    if (renew($("parts"), rows, () => rows.map((row, n) => this.rowOf(row, rows[n - 1])))) {
      $("parts").querySelector("[aria-current=true]")?.scrollIntoView({ block: "nearest" });
    }
  }

  rowOf({ name, individual, part, rgb, state, isCurrent }, above) {
    const swatch = make("span", { className: "swatch" });
    if (rgb) swatch.style.background = `rgb(${rgb})`;
    const press = () => {
      if (this.joining) this.join(this.entries.find((entry) => entry.name === name));
      else this.inThisFrame(() => { this.chosen = name; });
    };
    const button = make("button", { className: state, ariaCurrent: String(isCurrent), press }, swatch, make("span", {}, part), make("small", {}, state));
    const heading = individual && individual !== above?.individual ? make("h3", {}, individual === NO_ANIMAL ? "Landmarks" : individual) : "";
    return make("li", {}, heading, button);
  }
}
