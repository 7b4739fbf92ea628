// The server's detector: learning it, its report, applying it, and the frames that are worth labelling next.

import { call, downloadDetector, own, send } from "./api.js";

const $ = (id) => document.getElementById(id);
const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const pixels = (value) => (value === null ? "–" : value.toFixed(1));

export class Detector {
  // Callbacks in `on`: change(ask) makes an edit, track(), confirm() the frame, go(t), render(), toast(text, options)
  constructor(on) {
    this.on = on;
    this.state = { condition: "idle", share: 0, remarks: [], error: null, detector: null }; // as the server has it
    this.asked = 0; // counts requests: an earlier one's answer is out of date
    this.start = null; // { time, share } when this page first saw the training move
    this.proposed = [];
    const clicks = {
      learn: () => this.ask(own("POST", "/learn", {})),
      "learn-again": () => this.ask(own("POST", "/learn", { again: true })),
      "learn-stop": () => this.ask(call("POST", "api/detector/stop")),
      "detector-open": () => $("file").click(),
      "detector-apply": () => this.apply(),
      "detector-save": downloadDetector,
      "detector-report": () => this.showReport(),
      confirm: on.confirm,
      propose: () => this.propose(),
    };
    for (const [id, act] of Object.entries(clicks)) {
      $(id).addEventListener("click", () => Promise.resolve(act()).catch((error) => on.toast(error.message, { bad: true })));
    }
    $("proposed").addEventListener("click", ({ target }) => target.matches("button") && on.go(Number(target.value)));
  }

  get learning() {
    return ["learning", "stopping"].includes(this.state.condition);
  }

  poll() {
    return this.ask(call("GET", "api/detector"), { isPoll: true });
  }

  async open(file, hasVideo) {
    this.on.toast(`Reading ${file.name}`);
    await this.ask(send("PUT", "api/detector", file));
    this.on.toast(hasVideo ? `Opened ${file.name}` : `Opened ${file.name}: now open a video, and press Apply`);
    if (hasVideo) await this.apply();
  }

  async apply() {
    if (await this.on.change(() => own("POST", "/detector", {}))) await this.on.track();
  }

  async ask(request, { isPoll = false } = {}) {
    const mine = this.asked;
    const state = await request;
    if (isPoll && mine !== this.asked) return;
    if (!isPoll) this.asked += 1;
    if (JSON.stringify(state) === JSON.stringify(this.state)) return;
    const wasLearning = this.learning;
    const isNew = state.detector?.number !== this.state.detector?.number;
    this.state = state;
    if (isNew) this.proposed = [];
    if (isNew || (this.learning && !wasLearning)) $("detector").open = true;
    if (!this.learning) this.start = null;
    else if (state.share > 0.1) this.start ??= { time: performance.now(), share: state.share };
    if (wasLearning && state.condition === "done") this.on.toast("The detector is learnt: look at its report, and apply it");
    this.on.render();
  }

  async propose() {
    this.proposed = (await own("GET", "/proposals")).frames;
    if (this.proposed.length) this.on.go(this.proposed[0]);
    this.on.toast(this.proposed.length ? "In each of these frames, correct what is wrong, and press Confirm frame" : "The detector has found nothing in these frames");
    this.on.render();
  }

  show(points, t, locked) {
    const { condition, share, remarks, detector } = this.state;
    const named = points.filter((point) => point.name && point.kind !== "fixed");
    const frames = new Set(named.flatMap((point) => [...point.placedFrames]));
    $("labels").textContent = frames.size
      ? `${counted(named.length, "named point")}, labelled in ${counted(frames.size, "frame")}`
      : "To learn points, name them and place them in about ten frames.";
    $("learn").hidden = this.learning;
    $("learn-stop").hidden = $("learn-bar").hidden = !this.learning;
    $("learn-stop").disabled = condition === "stopping";
    $("learn").disabled = $("learn-again").disabled = !frames.size || this.learning;
    $("detector-open").disabled = this.learning;
    $("confirm").disabled = locked || !named.some((point) => point.visible(t) && !point.placedFrames.has(t));
    $("learn-bar").value = share;
    $("learn-pace").textContent = this.words();
    $("learn-pace").classList.toggle("bad", condition === "failed");
    fill($("remarks"), "li", remarks);

    $("detector-box").hidden = !detector;
    if (!detector) return;
    $("detector-name").textContent = `${detector.name}: ${counted(detector.points.length, "point")}, from ${counted(detector.num_frames, "frame")}`;
    $("detector-apply").disabled = locked;
    $("detector-report").disabled = !detector.report;
    $("propose").disabled = locked || !points.some((point) => point.kind === "detected");
    fill($("proposed"), "button", this.proposed);
    this.proposed.forEach((frame, n) => {
      const isDone = frames.has(frame) && named.every((point) => point.placedFrames.has(frame) || !point.visible(frame));
      Object.assign($("proposed").children[n], { value: frame, className: isDone ? "done" : "", ariaCurrent: String(frame === t) });
    });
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
    $("report-frames").textContent = `Held out for the first part of the training: ${report.frames.join("; ")}.`;
    $("report-rows").replaceChildren(...report.rows.map(([part, found, labelled, median, worst]) => {
      const row = document.createElement("tr");
      fill(row, "td", [part, `${found} of ${labelled}`, pixels(median), pixels(worst)]);
      return row;
    }));
    $("report-figure").hidden = !hasPicture;
    if (hasPicture) $("report-picture").src = `api/detector/picture?number=${number}`;
    $("report").showModal();
  }
}

// Give an element a child for each text, unless it has those.
function fill(parent, kind, texts) {
  if ([...parent.children].map((child) => child.textContent).join("\n") === texts.join("\n")) return;
  parent.replaceChildren(...texts.map((textContent) => Object.assign(document.createElement(kind), { textContent })));
}
