// The way through the questions of a study: those of the open video, then those of the videos below it in the list.

import { call, framePath } from "./api.js";
import { isBusy } from "./filter.js";

// A video that cannot be opened is passed over: the list says what is wrong with it.
const questionsOf = (session) => call("GET", `api/sessions/${session}/review`).catch(() => ({ stretches: [] }));

export class Tour {
  // Callbacks in `on`: renew() brings the open video's questions up to date; open(session, t); isSpreading(); toast(text)
  constructor(review, videos, on) {
    this.review = review;
    this.videos = videos;
    this.on = on;
    this.turn = 0; // counts searches for a question; only the latest may show one
    this.prepared = null; // the video whose first question was fetched ahead
  }

  // The user has turned to something else.
  stop() {
    this.turn += 1;
  }

  // Ask the next question. Those that were skipped, or that a correction may yet settle, come last.
  async next() {
    const { review, on } = this;
    const turn = ++this.turn;
    if (!review.upcoming.length) await on.renew();
    if (turn !== this.turn) return;
    if (review.upcoming.length) return review.visit(review.upcoming[0]);

    if (!this.ahead.length) await this.videos.refresh();
    for (const { session, name } of this.ahead) {
      const list = await questionsOf(session);
      if (turn !== this.turn) return;
      if (!list.stretches.length) continue;
      await on.open(session, list.stretches[0].best_frame);
      if (turn !== this.turn) return;
      on.toast(`Next video: ${name}`);
      return review.visit(list.stretches[0]);
    }
    if (turn !== this.turn) return;
    if (!(await review.visitPostponed())) on.toast(this.lastWords);
    else if (review.current?.maySettle) on.toast("A correction nearby is still spreading, and may settle this, too");
  }

  // Let the server load the next video and its first frame while the last questions of this one are answered.
  async prepare() {
    const session = this.ahead[0]?.session;
    if (!session || session === this.prepared) return;
    this.prepared = session;
    const [first] = (await questionsOf(session)).stretches;
    if (first) new Image().src = framePath(first.best_frame, session);
  }

  // The other videos of the list that have questions, from the open one downward and then from the top.
  get ahead() {
    const { shown, session } = this.videos;
    const place = shown.findIndex((video) => video.session === session);
    const others = [...shown.slice(place + 1), ...shown.slice(0, Math.max(0, place))];
    return others.filter((video) => video.questions > 0 && !isBusy(video)); // a busy one is about to get new tracks
  }

  get lastWords() {
    const { list, shown, busy } = this.videos;
    if (this.on.isSpreading()) return "Corrections are still spreading, and may bring further questions";
    if (list.length < 2) return "No question is left";
    if (shown.length < list.length) return "No question is left in the videos that the filter shows";
    return `No question is left in ${busy.length ? "the videos that are tracked so far" : "any tracked video"}`;
  }
}
