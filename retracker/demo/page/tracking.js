// The server's tracking, watched: asked again and again for what was found since.

import { own } from "./api.js";

const PAUSE_MS = 120;

export class Tracking {
  // Callbacks in `on`: found(answers) as they come, ended(progress) once
  constructor(on) {
    this.on = on;
    this.watched = 0; // which job is watched: an older one's answers are no longer wanted
    this.active = false;
    this.isCancelling = false;
    this.bar = document.getElementById("bar");
    this.pace = document.getElementById("pace");
  }

  stop() {
    this.watched += 1;
    this.active = false;
    this.show({ condition: "done", done: 0, total: 0 });
  }

  // From the answer to the request that started a job, or the one that opened a session.
  async watch(progress) {
    this.watched += 1;
    const mine = this.watched;
    const running = (one) => one.condition === "running" || one.condition === "waiting" || one.found.length > 0;
    this.active = progress.condition === "running" || progress.condition === "waiting";
    if (!this.active) return;
    this.show(progress);
    try {
      while (running(progress)) {
        if (progress.found.length) this.on.found(progress.found);
        else await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
        if (mine !== this.watched) return;
        progress = await own("GET", `/progress?since=${progress.next}`);
        if (mine !== this.watched) return;
        this.show(progress);
      }
    } catch (error) {
      progress = { ...progress, condition: "failed", error: error.message };
      this.show(progress);
    }
    this.active = false;
    this.on.ended(progress);
  }

  show(progress) {
    const { condition, done, total } = progress;
    this.isCancelling = Boolean(progress.is_cancelling);
    const share = total ? done / total : 0;
    this.bar.firstElementChild.style.width = `${100 * share}%`;
    this.bar.setAttribute("aria-valuenow", share.toFixed(3));
    this.bar.hidden = this.pace.hidden = condition === "done" && !total;
    this.bar.classList.toggle("waiting", condition === "waiting");
    this.pace.classList.toggle("bad", condition === "failed");
    this.pace.textContent = this.isCancelling ? cancellingWords(progress) : words(progress);
  }
}

function cancellingWords({ activity }) {
  return activity === "compiling" ? "Cancelling as soon as the tracker is compiled …" : "Cancelling …";
}

// A frame may be tracked in several passes; it is counted once.
function words({ condition, activity, pass, frames_tracked: count, per_second: rate, seconds_left: left }) {
  const frames = `${count} ${count === 1 ? "frame" : "frames"}`;
  if (condition === "waiting") return "Starting";
  if (condition === "failed") return "Tracking stopped";
  if (condition === "cancelled") return `Cancelled after ${frames}, which are kept`;
  if (condition !== "running") return count ? `${frames} tracked` : "";
  if (activity === "compiling") return "Compiling the tracker for this processor: only the first run does";
  const doing = `${activity[0].toUpperCase()}${activity.slice(1)}`;
  if (!pass[1]) return doing;
  const speed = rate ? ` · ${rate.toFixed(1)}/s · ${time(left)} left` : "";
  return `${doing}: ${pass[0]} of ${pass[1]} frames${speed}`;
}

function time(seconds) {
  const whole = Math.ceil(seconds);
  return whole < 100 ? `${whole} s` : `${Math.round(whole / 60)} min`;
}
