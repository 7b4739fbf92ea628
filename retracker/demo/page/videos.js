// The list of open videos with their labelled frames, and the scheme that they share.

import { call, downloadLabels } from "./api.js";
import { $, counted, make, renew } from "./dom.js";
import { Filter, hasFailed, isBusy, isTracked } from "./filter.js";

const GONE = "The app has ended, or its server does not answer, so further changes are not saved. Start it again, and reload this page.";
const CLOSED = "This video was closed, or the app was started again: reload this page.";
const STATES = {
  untracked: "not tracked",
  partly: "partly tracked",
  done: "tracked",
  outdated: "outdated",
  checking: "checking",
};

export class Videos {
  // Callbacks in `on`: visit(session, t), close(video), toast(text, options), render()
  constructor(on) {
    this.on = on;
    this.list = [];
    this.scheme = { parts: [], animals: [], landmarks: [], edges: [], points: [] };
    this.autosave = null;
    this.dispute = null; // the next label that another program has changed, too
    this.sent = this.taken = 0; // count requests: an earlier one's answer is out of date
    this.isStudy = false; // a folder or several videos
    this.secondsLeft = null;
    this.session = undefined; // of the video that is shown
    const complain = (error) => on.toast(error.message, { bad: true });
    this.shown = []; // those that the filter lets through, in the order of their rows
    this.filter = new Filter(() => {
      on.render();
      $("video-list").scrollTop = 0;
    });
    $("download-labels").addEventListener("click", () => downloadLabels().catch(complain));
  }

  async refresh() {
    const mine = (this.sent += 1);
    const { session } = this;
    const reply = await call("GET", "api/workspace").catch((error) => {
      if (error.status !== 500) warn(GONE);
      throw error;
    });
    if (mine < this.taken) return;
    this.taken = mine;
    const { videos: list, scheme, autosave, dispute, is_study: isStudy, seconds_left: secondsLeft } = reply;
    const isGone = session && session === this.session && !list.some((video) => video.session === session);
    warn(isGone ? CLOSED : autosave?.error);
    const state = { list, scheme, autosave, dispute, isStudy, secondsLeft };
    if (Object.entries(state).every(([key, value]) => JSON.stringify(value) === JSON.stringify(this[key]))) return;
    Object.assign(this, state);
    this.on.render();
  }

  async change(method, path, body) {
    const reply = await call(method, `api/workspace/${path}`, body);
    await this.refresh();
    return reply;
  }

  get busy() {
    return this.list.filter(isBusy);
  }

  // Those that are suggested or labelled, video by video.
  get frames() {
    return this.list.flatMap(({ session, frames }, rank) => frames.map((frame) => ({ ...frame, session, rank, done: this.isDone(frame) })));
  }

  isDone({ answers }) {
    return answers >= Math.max(1, this.scheme.points.length);
  }

  show(session, t, { withFrames, hasDetector }) {
    const { autosave, busy, list } = this;
    this.shown = this.filter.choose(list);
    this.session = session;
    const isBegun = list.some((video) => video.state !== "untracked");
    $("video-name").hidden = list.length < 2;
    $("video-state").hidden = $("video-order").hidden = list.length < 2 || !isBegun;
    $("videos-tracked").textContent = trackedWords(list);
    $("no-videos").hidden = this.shown.length > 0;
    $("camera-row").hidden = list.length < 2;
    $("batch-pace").hidden = !busy.length;
    $("batch-pace").textContent = `${counted(busy.length, "video")} to track${this.secondsLeft ? `: about ${duration(this.secondsLeft)}` : ""}`;
    $("videos").hidden = !(this.isStudy || withFrames || hasDetector);
    $("videos-count").textContent = this.shown.length < list.length ? `${this.shown.length} of ${list.length}` : list.length;
    $("autosave").textContent = autosave ? savingWords(autosave) : "";
    $("autosave").classList.toggle("bad", Boolean(autosave?.error));
    const warning = list.find((video) => video.session === session)?.warning ?? "";
    renew($("video-warning"), warning, () => (warning ? [warning] : []));

    renew($("video-list"), this.shown.map((video) => video.session), () => this.shown.map(() => make("li")));
    this.shown.forEach((video, n) => {
      const row = $("video-list").children[n];
      const isOpen = video.session === session;
      const frames = withFrames ? video.frames.map((frame) => ({ ...frame, done: this.isDone(frame), current: isOpen && frame.t === t })) : [];
      renew(row, [video, frames, list.length, isBegun], () => this.rowOf(video, frames, isBegun));
      if (isOpen && !row.className) row.scrollIntoView({ block: "nearest" });
      row.className = isOpen ? "selected" : "";
    });
  }

  rowOf(video, frames, withState) {
    const { session, name, warning } = video;
    const chips = frames.map(({ t, answers, done, current }) => make("button", {
      className: done ? "done" : answers ? "begun" : "",
      title: `Frame ${t}: ${counted(answers, "label")}`,
      ariaCurrent: String(current),
      press: () => this.on.visit(session, t),
    }, t));
    const status = [make("small", { className: hasFailed(video) ? "warning" : "" }, statusOf(video, withState))];
    if (warning && !isBusy(video) && !hasFailed(video)) status.push(make("small", { className: "warning" }, "unlike the labelled videos"));
    return [
      make("button", { className: "video", title: warning || name, press: () => this.on.visit(session) }, make("span", {}, name), ...status),
      make("button", { className: "close", ariaLabel: `Close ${name}`, hidden: this.list.length < 2, press: () => this.on.close(video) }, "✕"),
      make("div", { className: "chips" }, ...chips),
    ];
  }
}

function savingWords(autosave) {
  const path = `${autosave.folder}/${autosave.name}`;
  if (autosave.error) return autosave.error;
  if (!autosave.is_saved) return `Saving to ${path}`;
  return autosave.is_written ? `Saved in ${path}` : `Your work will be saved in ${path}`;
}

function trackedWords(videos) {
  const numFailed = videos.filter(hasFailed).length;
  const tracked = `${videos.filter(isTracked).length} of ${videos.length} tracked`;
  return numFailed ? `${tracked}, ${numFailed} failed` : tracked;
}

function statusOf(video, withState) {
  if (video.condition === "running") return `tracking, ${Math.floor(100 * video.share)} %`;
  if (isBusy(video)) return "waiting";
  if (hasFailed(video)) return "failed";
  return [withState && STATES[video.state], workWords(video)].filter(Boolean).join(" · ");
}

// How far the labelling of a video has come, or its review once it has tracks.
function workWords({ state, questions, doubtful, num_labelled: numLabelled }) {
  if (questions === null || state === "untracked" || (state === "partly" && !questions)) return numLabelled ? `${numLabelled} labelled` : "";
  if (questions === 0) return "nothing to review";
  return doubtful >= 0.001 ? `${(100 * doubtful).toFixed(1)} % doubtful` : "to review";
}

function duration(seconds) {
  const minutes = Math.ceil(seconds / 60);
  return minutes < 100 ? counted(minutes, "minute") : `${(minutes / 60).toFixed(1)} hours`;
}

// Say, above everything else, why work would not be saved.
function warn(text) {
  $("unsaved").hidden = !text;
  renew($("unsaved"), text ?? "", () => [text ?? ""]);
}
