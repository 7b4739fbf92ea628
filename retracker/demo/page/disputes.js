// Asking about the labels that were changed both here and in DeepLabCut or SLEAP.

import { call } from "./api.js";
import { $, ignoreRepeats, renew } from "./dom.js";

export class Disputes {
  // Callbacks in `on`: visit(session, t), catchUp(), failed(error)
  constructor(videos, on) {
    Object.assign(this, { videos, on });
    this.isBusy = false; // until the next label is shown, a click would decide one that was not seen
    ignoreRepeats([$("dispute-ours"), $("dispute-theirs")]);
    $("dispute-show").addEventListener("click", () => this.visit().catch(on.failed));
    $("dispute-ours").addEventListener("click", () => this.decide(false).catch(on.failed));
    $("dispute-theirs").addEventListener("click", () => this.decide(true).catch(on.failed));
  }

  async visit() {
    const { dispute } = this.videos;
    if (dispute) await this.on.visit(dispute.session, dispute.t);
  }

  async decide(takesTheirs) {
    if (this.isBusy) return;
    this.isBusy = true;
    try {
      const { session, t, individual, part } = this.videos.dispute;
      await call("POST", "api/workspace/dispute", {
        session,
        t,
        individual,
        part,
        theirs: takesTheirs,
        all: $("dispute-all").checked,
      });
      await Promise.all([this.videos.refresh(), this.on.catchUp()]);
      await this.visit();
    } finally {
      this.isBusy = false;
    }
  }

  // Returns what the stage draws of the other program's label, if it lies in the frame that is shown.
  show(session, t) {
    const { dispute, list } = this.videos;
    $("dispute").hidden = !dispute;
    if (!dispute) return null;
    const { name, program, xy, count } = dispute;
    const video = list.find((one) => one.session === dispute.session).name;
    const words = `The label of ${name} in frame ${dispute.t} of ${video} ${xy ? "is different" : "was changed here, and removed"} in ${program}.`;
    const isShown = dispute.session === session && dispute.t === t;
    renew($("dispute-words"), words, () => [words]);
    $("dispute-show").hidden = isShown;
    $("dispute-theirs").textContent = xy ? `Take ${program}'s` : "Remove it";
    $("dispute-all-row").hidden = count < 2;
    $("dispute-count").textContent = count;
    return isShown && xy ? { x: xy[0], y: xy[1], words: `${name} in ${program}` } : null;
  }
}
