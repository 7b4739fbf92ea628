// The list of open videos with their labelled frames, and the scheme that they share.

import { call, downloadLabels, own } from "./api.js";
import { $, counted, make, renew } from "./dom.js";

const isBusy = ({ condition }) => condition === "waiting" || condition === "running";
const GONE = "The app has ended, or its server does not answer, so further changes are not saved. Start it again, and reload this page.";
const CLOSED = "This video was closed, or the app was started again: reload this page.";
const STATES = {
  untracked: "not tracked",
  partly: "partly tracked",
  done: "tracked",
  corrected: "tracked, corrected since",
  outdated: "tracked by an earlier detector",
  in_app: "tracked, without a result file",
  checking: "checking",
};

export class Videos {
  // Callbacks in `on`: visit(session, t), close(video), toast(text, options), render()
  constructor(on) {
    this.on = on;
    this.list = [];
    this.scheme = { parts: [], animals: [], landmarks: [], edges: [], points: [] };
    this.autosave = null;
    this.sent = this.taken = 0; // count requests: an earlier one's answer is out of date
    this.isStudy = false; // a folder or several videos, which are tracked in the background
    this.secondsLeft = null;
    this.session = undefined; // of the video that is shown
    const complain = (error) => on.toast(error.message, { bad: true });
    $("video-order").addEventListener("change", () => {
      $("video-order").blur();
      on.render();
      $("video-list").scrollTop = 0;
    });
    $("camera").addEventListener("click", () => this.shareScale().catch(complain));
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
    const { videos: list, scheme, autosave, is_study: isStudy, seconds_left: secondsLeft } = reply;
    const isGone = session && session === this.session && !list.some((video) => video.session === session);
    warn(isGone ? CLOSED : autosave?.error);
    const state = { list, scheme, autosave, isStudy, secondsLeft };
    if (Object.entries(state).every(([key, value]) => JSON.stringify(value) === JSON.stringify(this[key]))) return;
    Object.assign(this, state);
    this.on.render();
  }

  async change(method, path, body) {
    const reply = await call(method, `api/workspace/${path}`, body);
    await this.refresh();
    return reply;
  }

  async shareScale() {
    const named = prompt("Which videos are of this camera? Type a part of their name or folder, or nothing for all of this frame size.", "");
    if (named === null) return;
    const { count, names, settings } = await own("POST", "/camera", { named });
    if (!count) throw new Error("No other video has such a name and this frame size");
    const what = settings.join(" and the ");
    if (!confirm(`Use the ${what} of this video for ${counted(count, "other video")} (${names}), in place of their own?`)) return;
    await own("POST", "/camera", { named, apply: true });
    this.on.toast(`Copied the ${what} to ${counted(count, "other video")}`);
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

  show(session, t, withFrames) {
    const { autosave, busy } = this;
    const list = [...this.list];
    if ($("video-order").value === "doubt") list.sort((one, other) => (other.doubtful ?? -1) - (one.doubtful ?? -1));
    this.session = session;
    const isBegun = list.some((video) => video.state !== "untracked");
    $("video-order").hidden = list.length < 2 || !isBegun;
    $("camera-row").hidden = list.length < 2;
    $("batch-pace").hidden = !busy.length;
    $("batch-pace").textContent = `${counted(busy.length, "video")} to track${this.secondsLeft ? `: about ${duration(this.secondsLeft)}` : ""}`;
    $("videos").hidden = !this.isStudy && !withFrames;
    $("videos-count").textContent = list.length;
    $("autosave").textContent = autosave ? savingWords(autosave) : "";
    $("autosave").classList.toggle("bad", Boolean(autosave?.error));
    const warning = list.find((video) => video.session === session)?.warning ?? "";
    renew($("video-warning"), warning, () => (warning ? [warning] : []));

    renew($("video-list"), list.map((video) => video.session), () => list.map(() => make("li")));
    list.forEach((video, n) => {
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
    const status = make("small", { className: warning && !isBusy(video) ? "warning" : "" }, statusOf(video, withState));
    return [
      make("button", { className: "video", title: warning || name, press: () => this.on.visit(session) }, make("span", {}, name), status),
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

function statusOf(video, withState) {
  if (video.condition === "running") return `tracking, ${Math.floor(100 * video.share)} %`;
  if (["waiting", "failed"].includes(video.condition)) return video.condition;
  return [
    withState && STATES[video.state],
    video.is_detected && video.has_marks && "edited in the app",
    video.doubtful !== null && `${(100 * video.doubtful).toFixed(1)} % doubtful`,
    video.num_labelled && `${video.num_labelled} labelled`,
    video.warning && "unlike the labelled videos",
  ].filter(Boolean).join(" · ");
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
