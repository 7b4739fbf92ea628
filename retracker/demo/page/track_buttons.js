// The buttons that track: what is left to do in a video, and who can do it.

import { $, counted } from "./dom.js";

export class TrackButtons {
  // Callbacks in `on`: settle() ends the edits under way, track({ backward }) with the tracker, detect() with the detector
  constructor(on) {
    this.on = on;
    this.offer = {};
    $("track").addEventListener("click", () => this.press());
    $("track-back").addEventListener("click", () => this.press("trackBack"));
  }

  async press(chosen = null) {
    await this.on.settle(); // a correction may change the offer
    const act = chosen ?? this.offer.act;
    if (act === "detect") this.on.detect();
    else if (act) this.on.track(act === "trackBack" ? { backward: true } : {});
  }

  // `view`: { points, span, isTracking, isQueued: for the detector, hasDetector }
  show(view) {
    this.offer = view.isTracking ? { words: "Track" } : offerFor(view);
    const { words, act, isUnderWay, numBackward } = this.offer;
    Object.assign($("track"), { textContent: words, disabled: !act, hidden: view.isTracking });
    $("track").classList.toggle("primary", !isUnderWay);
    $("cancel").hidden = !view.isTracking;
    $("track-back-row").hidden = !numBackward;
    $("track-back").textContent = backwardWords(numBackward);
  }
}

function offerFor({ points, span, isQueued, hasDetector }) {
  const { list } = points;
  const hasTracks = list.some((point) => point.hasTrack);
  if (isQueued && !hasTracks) return { words: "Waiting for its tracks …" };
  if (!list.length) return { words: "Track" };

  const numOpen = points.toTrack(span, $("backward").checked).length;
  if (numOpen) return { words: `Track ${counted(numOpen, "point")}`, act: "track" };
  if (points.areSpreading) return { words: "Spreading corrections …", act: "track", isUnderWay: true };
  const late = list.filter((point) => point.born > span[0] && !point.known(span[0]));
  if (late.some((point) => point.born >= span[1])) return { words: backwardWords(late.length), act: "trackBack" };

  const rest = points.awaitDetector(span) ? detectorOffer(hasTracks, isQueued, hasDetector) : null;
  return { ...(rest ?? { words: trackedWords(list, late, span) }), numBackward: late.length };
}

function detectorOffer(hasTracks, isQueued, hasDetector) {
  if (isQueued) return { words: "Waiting for its tracks …" };
  if (hasDetector) return { words: `Track ${hasTracks ? "the rest " : ""}with the detector`, act: "detect" };
  return { words: hasTracks ? "The rest needs a detector" : "Learn a detector first" };
}

function backwardWords(count) {
  return `Track ${counted(count, "point")} backwards`;
}

function trackedWords(list, late, span) {
  const states = list.map((point) => point.status(span, $("backward").checked));
  const [lost, gaps] = ["lost", "gaps"].map((kind) => states.filter((state) => state[kind]).length);
  if (lost) return `Tracked, ${counted(lost, "point")} lost at the end`;
  if (gaps) return `Tracked, ${counted(gaps, "point")} with gaps`;
  return late.length
    ? `Tracked from frame ${Math.max(...late.map((point) => point.born))} on`
    : "This video is tracked";
}
