// The server's detector: learning it, its report, and applying it.

import { call, downloadDetector, send } from "./api.js";
import { $, counted, make, renew } from "./dom.js";
import { isTracked } from "./filter.js";

const REPLACED = ["outdated", "checking"]; // states of videos whose finished tracks may change
const pixels = (value) => (value === null ? "–" : value.toFixed(1));

export class Detector {
  // Callbacks in `on`: applied(), render(), toast(text, options)
  constructor(videos, on) {
    Object.assign(this, { videos, on });
    this.state = { condition: "idle", share: 0, remarks: [], overview: null, error: null, detector: null }; // as the server has it
    this.asked = 0; // counts requests: an earlier one's answer is out of date
    this.start = null; // { time, share } when this page first saw the training move
    const clicks = {
      learn: () => this.learn({ again: false }),
      "learn-again": () => this.learn({ again: true }),
      "learn-stop": () => this.ask(call("POST", "api/detector/stop")),
      "detector-open": () => $("file").click(),
      "detector-apply": () => this.apply(),
      "detector-save": downloadDetector,
      "detector-report": () => this.showReport(),
      "apply-all": () => this.track(videos.list, ""),
      "continue-all": () => this.track(videos.list, "?continue"),
      "cancel-all": () => videos.change("POST", "cancel"),
    };
    for (const [id, act] of Object.entries(clicks)) {
      $(id).addEventListener("click", () => Promise.resolve(act()).catch((error) => on.toast(error.message, { bad: true })));
    }
  }

  get learning() {
    return ["learning", "stopping"].includes(this.state.condition);
  }

  // What becomes of a detector that is replaced.
  get fate() {
    return this.videos.autosave ? "Its file is kept with the results." : "";
  }

  poll() {
    return this.ask(call("GET", "api/detector"), { isPoll: true });
  }

  async learn({ again }) {
    const { detector } = this.state;
    if (detector && !again && !confirm(`Learn a new detector in place of ${detector.name}? ${this.fate}`)) return;
    if (detector && again) this.on.toast(`The new detector will replace ${detector.name}, unless you press Stop. ${this.fate}`);
    await this.ask(call("POST", "api/detector/learn", { again }));
  }

  async open(file, hasVideo) {
    const { detector } = this.state;
    if (detector && !confirm(`Use ${file.name} in place of ${detector.name}? ${this.fate}`)) return;
    this.on.toast(`Reading ${file.name}`);
    await this.ask(send("PUT", "api/detector", file));
    this.on.toast(hasVideo ? `Opened ${file.name}` : `Opened ${file.name}: now open a video, and press Apply`);
    if (hasVideo) await this.apply();
  }

  async apply() {
    await this.videos.refresh();
    const { list, session } = this.videos;
    await this.track(list.filter((video) => video.session === session), `?only=${session}`);
  }

  // Track those of some videos that are not done, in the background.
  async track(videos, query) {
    const count = videos.filter(({ state }) => REPLACED.includes(state)).length;
    const question = `This replaces the finished tracks of up to ${counted(count, "video")}, once the new ones are whole. `
      + "Your labels stay, and so does all that you called right, hidden or wrong. "
      + "Another detector's tracks need their own exchanges of animals, so touches are asked about again. Go on?";
    if (count && !confirm(question)) return;
    const { num_started: numStarted } = await this.videos.change("POST", `detect${query}`);
    this.on.toast(numStarted ? `Tracking ${counted(numStarted, "video")}. You can label and review meanwhile` : "There is nothing left to track");
    await this.on.applied();
  }

  async ask(request, { isPoll = false } = {}) {
    const mine = this.asked;
    const state = await request;
    if (isPoll && mine !== this.asked) return;
    if (!isPoll) this.asked += 1;
    if (JSON.stringify(state) === JSON.stringify(this.state)) return;
    const wasLearning = this.learning;
    this.state = state;
    if (!this.learning) this.start = null;
    else if (state.share > 0.1) this.start ??= { time: performance.now(), share: state.share };
    if (wasLearning && state.condition === "done") {
      this.on.toast(`The detector is learnt: ${state.detector?.report ? "look at its report, and apply it" : "apply it to your videos"}`);
    }
    this.on.render();
  }

  show(locked) {
    const { condition, share, remarks, detector, num_images: numImages = 0 } = this.state;
    const { list, busy } = this.videos;
    const labelled = list.filter((video) => video.num_labelled);
    const numOwn = labelled.reduce((sum, video) => sum + video.num_labelled, 0);
    const numFrames = numOwn + numImages;
    $("labels").textContent = [
      numOwn && `You have labelled or corrected ${counted(numOwn, "frame")} of ${counted(labelled.length, "video")}.`,
      numImages && `The project has ${counted(numImages, "labelled image")} without a video.`,
      numFrames ? "Learning them takes some minutes." : "Label about ten frames first, or open a detector.",
    ].filter(Boolean).join(" ");
    $("learn").hidden = this.learning;
    $("learn").textContent = detector ? "Start afresh" : "Learn";
    $("learn").classList.toggle("primary", !detector);
    $("learn-again").hidden = this.learning || !detector;
    $("review-learn").hidden = !detector;
    $("step-learn").classList.toggle("busy", this.learning);
    $("continue-all").hidden = !detector || busy.length > 0 || list.every(isTracked);
    $("continue-all").textContent = list.every(({ state }) => state === "untracked") ? "Track all" : "Continue";
    $("cancel-all").hidden = !busy.length;
    $("learn-stop").hidden = $("learn-bar").hidden = !this.learning;
    $("learn-stop").disabled = condition === "stopping";
    $("learn").disabled = $("learn-again").disabled = $("review-learn").disabled = !numFrames || this.learning;
    $("detector-open").disabled = this.learning;
    $("learn-bar").value = share;
    $("learn-pace").textContent = this.words();
    $("learn-pace").classList.toggle("bad", condition === "failed");
    this.showOverview();
    renew($("remarks"), remarks, () => remarks.map((remark) => make("li", {}, remark)));

    $("detector-box").hidden = !detector;
    if (!detector) return;
    $("detector-name").textContent = `${detector.name}: ${counted(detector.points.length, "point")}, from ${counted(detector.num_frames, "frame")}`;
    $("detector-apply").disabled = locked;
    $("detector-report").disabled = !detector.report;
    $("detector-report").title = detector.report ? "Its errors on labelled frames that were held out" : "No labelled frames could be set aside to test it";
    $("detector-apply").classList.toggle("primary", list.length < 2);
    $("apply-all").hidden = list.length < 2;
    $("apply-all").classList.toggle("primary", list.some((video) => video.state !== "done"));
    $("apply-all").disabled = locked || busy.length > 0;
    $("apply-all").textContent = `Apply to all ${list.length} videos`;
  }

  showOverview() {
    const { overview } = this.state;
    $("overview").hidden = !overview;
    if (!overview) return;
    renew($("overview-lines"), overview.lines, () => overview.lines.map((line) => make("li", {}, line)));
    const sheet = `api/detector/sheet?run=${encodeURIComponent(overview.run)}`;
    if ($("overview-sheet").getAttribute("src") !== sheet) $("overview-sheet").src = $("overview-link").href = sheet;
  }

  words() {
    const { condition, share, error } = this.state;
    if (condition === "failed") return error;
    if (condition === "stopping") return "Stopping";
    if (condition === "stopped") return "Stopped. With the same labels, learning goes on from here.";
    if (condition !== "learning") return "";
    if (!share) return "Reading the labels";
    const gained = this.start ? share - this.start.share : 0;
    const minutes = gained > 0.02 ? ((performance.now() - this.start.time) * (1 - share)) / gained / 60_000 : null;
    return `Learning: ${Math.floor(100 * share)} %${minutes === null ? "" : ` · ${Math.ceil(minutes)} min left`}`;
  }

  showReport() {
    const { report, number, has_picture: hasPicture } = this.state.detector;
    $("report-frames").textContent = `Held out for the first part of the training: ${report.frames.join("; ")}. ${report.caveat}`;
    $("report-rows").replaceChildren(...report.rows.map(([part, found, labelled, median, worst]) => {
      const cells = [part, `${found} of ${labelled}`, pixels(median), pixels(worst)];
      return make("tr", {}, ...cells.map((cell) => make("td", {}, cell)));
    }));
    $("report-figure").hidden = !hasPicture;
    if (hasPicture) $("report-picture").src = `api/detector/picture?number=${number}`;
    $("report").showModal();
  }
}
