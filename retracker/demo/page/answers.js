// The answers of a review. Each is one edit, and the last one to a question leads to the next question.

import { own } from "./api.js";
import { mayLoseKeyframes } from "./losses.js";

export class Answers {
  // Callbacks in `on`: view() gives { points, selected, t }; hasArrived(); change(ask) makes an edit; select(id); next(); mend(); render()
  constructor(review, on) {
    this.review = review;
    this.on = on;
    this.edits = new Set(); // that the server has yet to confirm
    this.turning = null; // a promise of the next question: a key must not answer one that is not shown yet
  }

  get isBusy() {
    return this.turning !== null || this.edits.size > 0;
  }

  // Confirm the touch or the open parts of the question, or else the selected point.
  right() {
    const { points, selected, t } = this.on.view();
    const { current, open } = this.review;
    if (current?.other && selected === null) {
      const touch = { t: current.best_frame, point: current.point, other: current.other };
      return this.give([], t, () => own("POST", "/review/touch", touch));
    }
    if (!points.get(selected)?.known(t)) return false;
    const others = this.review.asks(selected) ? open.filter((id) => id !== selected) : [];
    // The guess for a hidden part becomes a label only if that very part is asked for.
    return this.send("right", [selected, ...others.filter((id) => points.get(id).visible(t))], t);
  }

  // Confirm all named points that are visible.
  wholeFrame() {
    const { points, t } = this.on.view();
    const isNew = (point) => point.name && point.kind !== "fixed" && point.visible(t) && !point.placedFrames.has(t);
    const ids = points.list.filter(isNew).map((point) => point.id);
    return ids.length > 0 && this.send("right", ids, t);
  }

  // Say that the selected point, or all open parts of the question, cannot be seen.
  hidden({ all = false } = {}) {
    const { points, selected, t } = this.on.view();
    if (selected === null) return false;
    if (points.get(selected).occluded.has(t) && !this.review.asks(selected)) return null;
    const ids = all && this.review.asks(selected) ? this.review.open : [selected];
    const hidden = ids.map((id) => points.get(id));
    return mayLoseKeyframes(hidden, t) && this.send("hidden", ids, t);
  }

  place(id, { x, y }, t) {
    return this.give([id], t, () => own("PUT", `/points/${id}`, { t, xy: [x, y] }));
  }

  send(answer, ids, t) {
    const parts = ids.map((id) => this.review.partAt(id, t));
    return this.give(ids, t, () => own("POST", `/review/${answer}`, { t, parts }));
  }

  // Make the edit that answers for these points in frame t, or for a touch without any.
  async give(ids, t, ask) {
    if (this.turning || !this.on.hasArrived()) return null;
    const { review } = this;
    const { current: question, open } = review;
    const { points } = this.on.view();
    const edit = this.on.change(ask);
    this.edits.add(edit);
    // The next question does not wait for the server, unless the answer decides which it is.
    const isKnown = review.upcoming.length > 0 || open.some((id) => !ids.includes(id));
    const isEarly = isKnown && ids.every((id) => points.get(id).kind === "detected");
    if (isEarly) await this.proceed(ids, t);
    const changed = await edit;
    this.edits.delete(edit);
    this.on.mend();
    if (changed && !isEarly && question === review.current) await this.proceed(ids, t);
    if (!changed && isEarly && question && points === this.on.view().points) await review.visit(question, open);
    return changed;
  }

  async proceed(ids, t) {
    if (!this.review.answer(ids, t)) return;
    this.on.select(this.review.open[0] ?? null); // so that a key too many changes nothing
    if (!this.review.current) await this.turn();
  }

  // Go to the next question.
  turn() {
    this.turning ??= this.on.next().finally(() => {
      this.turning = null;
      this.on.render();
    });
    return this.turning;
  }
}
