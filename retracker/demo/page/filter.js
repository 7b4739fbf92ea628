// Which videos the list shows, and in which order. Rows keep their places until the user chooses anew.

import { $ } from "./dom.js";

export const isBusy = ({ condition }) => condition === "waiting" || condition === "running";
export const hasFailed = (video) => !isBusy(video) && (video.state === "failed" || video.condition === "failed");
export const isTracked = (video) => video.state === "done" && !hasFailed(video);

const HAS_STATE = {
  all: () => true,
  doubtful: (video) => video.questions > 0,
  reviewed: (video) => isTracked(video) && video.questions === 0,
  untracked: (video) => !isTracked(video),
  failed: hasFailed,
};

const folded = (text) => text.normalize("NFC").toLowerCase().replaceAll("\\", "/");

export class Filter {
  // changed() is called when the user has chosen other videos or another order.
  constructor(changed) {
    this.doubts = new Map(); // by session: the doubtful share of each video when it was first shown
    for (const id of ["video-name", "video-state", "video-order"]) {
      $(id).addEventListener("input", () => {
        this.doubts.clear();
        changed();
      });
    }
  }

  choose(videos) {
    const { doubts } = this;
    const name = folded($("video-name").value.trim());
    const hasState = HAS_STATE[$("video-state").value];
    const fits = (video) => hasState(video) && folded(video.name).includes(name);
    const chosen = videos.filter((video) => doubts.has(video.session) || fits(video));
    for (const video of chosen) {
      // New tracks get a new place.
      doubts.set(video.session, isBusy(video) ? null : (doubts.get(video.session) ?? video.doubtful));
    }
    const doubtOf = (video) => doubts.get(video.session) ?? -1;
    return $("video-order").value === "doubt" ? chosen.sort((one, other) => doubtOf(other) - doubtOf(one)) : chosen;
  }
}
