// The setup that the videos of a camera share: giving it to others, its place in this video, and its rules.

import { downloadSetup, own, sendOwn } from "./api.js";
import { $, counted } from "./dom.js";
import { numberIn } from "./numbers.js";

const SHARED = "A change of this setup reaches all videos of its camera.";
const STATES = {
  waiting: "Its place in this video is yet to be found.",
  resized: "This video's frames have another size, and the setup has been scaled to it.",
  moved: "The camera has moved here, and the setup has followed it.",
  box_moved: "The box has moved here. The zones have followed it, and the scale has stayed.",
  bumped: "The camera or the box moves in the middle of this video. With I and O, you can choose one side.",
  other_box: "The box has another size here.",
  mirrored: "This video is mirrored or upside down. For zones, give it a setup of its own.",
  lost: "This video's background does not match.",
  repaired: "You have moved or confirmed it in this video.",
};
const WITHHELD = "Its numbers are left empty until you confirm the setup or move it.";
const SAME_CAMERA = "If the file was saved from this camera, that changes all of its videos.";
const UNMOVED = [1, 0, 0, 0];
const RULE_FIELDS = ["trial-begins", "trial-start", "trial-duration", "rest-speed", "rest-duration", "cut-off"];

export class Camera {
  // Callbacks in `on`: change(ask) makes an edit, changed() at each step, begin(start) takes up the tool, catchUp(), toast(text, options)
  constructor(on) {
    this.on = on;
    this.view = null; // { clip, work, locked }
    this.isMoving = false; // the tool for dragging is in use
    this.step = null; // of the drag that is under way
    this.asked = null; // the video and the revision in which the server was last asked to place the setup
    this.failed = (error) => on.toast(error.message, { bad: true });
    const clicks = {
      camera: () => this.share().catch(this.failed),
      "camera-leave": () => this.leave(),
      "setup-move": () => this.toggleMoving(),
      "setup-back": () => on.change(() => own("POST", "/camera/drag", { step: null })),
      "setup-confirm": () => on.change(() => own("POST", "/camera/confirm")),
      "setup-open": () => $("file").click(),
      "setup-save": () => downloadSetup().catch(this.failed),
    };
    for (const [id, act] of Object.entries(clicks)) $(id).addEventListener("click", act);
    $("placing").addEventListener("change", () => this.setPlacing($("placing").checked).catch(this.failed));
    for (const id of RULE_FIELDS) $(id).addEventListener("change", () => this.stateRules());
  }

  get isInPixels() {
    const { scale, zones, arena, axes } = this.view.work.measuring;
    return Boolean(scale || zones.length || arena || axes);
  }

  get task() {
    return this.isMoving ? "Drag the setup into its place; with Shift, turn and zoom it. Enter ends" : "";
  }

  async share() {
    const question = "Which videos are of this camera? Type a part of their name or folder, or nothing for all.";
    const named = prompt(question, "");
    if (named === null) return;
    const { count, num_named: numNamed, names, settings } = await own("POST", "/camera", { named });
    if (!numNamed) throw new Error("No other video has such a name and the shape of this frame");
    if (!count) return this.on.toast(`${counted(numNamed, "other video")} of that name had this setup already`);
    const use = `Use the setup of this video (${settings.join(", ")}) for ${counted(count, "other video")} (${names})?`;
    if (!confirm(`${use} It replaces any other setup that they have.`)) return;
    const { num_sharing: numSharing } = await own("POST", "/camera", { named, apply: true });
    await this.on.catchUp();
    this.on.toast(`This video shares its setup with ${counted(numSharing, "other video")}`);
  }

  // The setup is placed first, which may take seconds.
  async leave() {
    $("camera-leave").disabled = true;
    await this.on.change(() => own("DELETE", "/camera"));
    $("camera-leave").disabled = false;
  }

  async open(file) {
    const reach = this.view.work.measuring.camera.is_shared ? ` ${SAME_CAMERA}` : "";
    if (this.isInPixels && !confirm(`Replace the setup of this video by that of ${file.name}?${reach}`)) return;
    let reply;
    const changed = await this.on.change(async () => {
      reply = await sendOwn("PUT", "/camera/file", file);
      return reply;
    });
    if (changed) this.on.toast(reply.remark);
  }

  async setPlacing(isOn) {
    const needsPicture = isOn && !this.view.work.measuring.camera.has_background;
    const question = "Does the setup lie right in this video? It will be placed in the others by this one.";
    if (!needsPicture || confirm(question)) {
      await own("PUT", "/camera/placing", { on: isOn, from_here: needsPicture });
      await this.on.catchUp();
    }
    this.on.changed();
  }

  // A rest needs both of its numbers, and a trial at a time needs that time.
  async stateRules() {
    const begins = $("trial-begins").value;
    const start = { video: 0, arena: "in_arena", time: numberIn("trial-start") ?? 0 }[begins];
    const duration = numberIn("trial-duration");
    const trial = begins === "video" && duration === null ? null : { start_s: start, duration_s: duration };
    const speed = numberIn("rest-speed");
    const rest = speed === null ? null : { speed, duration_s: numberIn("rest-duration") ?? 1 };
    await this.on.change(() => own("PUT", "/measuring", { trial, rest, min_confidence: numberIn("cut-off") }));
    this.shownRules = null;
    this.on.changed();
  }

  // ---- dragging

  toggleMoving() {
    if (this.isMoving) return this.close();
    return this.on.begin(() => {
      this.isMoving = true;
    });
  }

  close() {
    this.isMoving = false;
    this.step = null;
    this.on.changed();
  }

  // From one position of the video to another. Turning is about the middle of the frame.
  async drag(from, to, { turns, isDone }) {
    const { width, height, pixel_aspect: aspect } = this.view.clip;
    const [middleX, middleY] = [(width * aspect) / 2, height / 2];
    const [[x0, y0], [x1, y1]] = [from, to].map(({ x, y }) => [x * aspect - middleX, y - middleY]);
    const square = Math.max(1, x0 * x0 + y0 * y0);
    const [real, imaginary] = [(x1 * x0 + y1 * y0) / square, (y1 * x0 - x1 * y0) / square];
    const shift = [middleX - real * middleX + imaginary * middleY, middleY - imaginary * middleX - real * middleY];
    this.step = turns ? [real, imaginary, ...shift] : [1, 0, x1 - x0, y1 - y0];
    if (isDone) {
      await this.on.change(() => own("POST", "/camera/drag", { step: this.step }));
      this.step = null;
    }
    this.on.changed();
  }

  // Where the drag that is under way takes a position of the video.
  moved(x, y) {
    const [real, imaginary, right, down] = this.step ?? UNMOVED;
    const aspect = this.view.clip.pixel_aspect;
    return [(real * x * aspect - imaginary * y + right) / aspect, imaginary * x * aspect + real * y + down];
  }

  // ---- rendering

  show(view) {
    this.view = view;
    const { clip, work, locked } = view;
    const { camera } = work.measuring;
    const sentences = [camera.is_shared && SHARED, this.isInPixels && STATES[camera.state], !camera.holds && WITHHELD];
    $("camera-state").textContent = sentences.filter(Boolean).join(" ");
    $("camera-state").className = camera.holds ? "note" : "warning";
    $("camera-box").hidden = !camera.is_shared && !camera.state;
    $("placing-row").hidden = $("camera-leave").hidden = !camera.is_shared;
    $("placing").checked = camera.follows;
    $("setup-move").textContent = this.isMoving ? "Done moving" : "Move setup";
    $("setup-move").disabled = locked || !this.isInPixels;
    $("setup-back").hidden = camera.state !== "repaired";
    $("setup-confirm").hidden = camera.holds;
    this.showRules();
    if (camera.is_due && document.body.dataset.step === "measure") this.place(`${clip.session} ${work.revision}`);
  }

  place(state) {
    if (this.asked === state) return;
    this.asked = state;
    own("POST", "/camera/place").then(this.on.catchUp).catch(this.failed);
  }

  // Only when they change, so that what is being typed stays.
  showRules() {
    const { clip, work, locked } = this.view;
    const { trial, rest, min_confidence: cutOff } = work.measuring;
    for (const id of RULE_FIELDS) $(id).disabled = locked;
    $("rest-unit").textContent = `${work.measuring.scale?.unit ?? "px"}/s`;
    const rules = JSON.stringify([clip.session, trial, rest, cutOff]);
    if (rules !== this.shownRules) {
      const isAtTime = trial?.start_s > 0 || (trial?.start_s === 0 && trial.duration_s === null);
      const keepsTime = trial?.start_s === 0 && $("trial-begins").value === "time";
      $("trial-begins").value = trial?.start_s === "in_arena" ? "arena" : isAtTime || keepsTime ? "time" : "video";
      const values = { "trial-start": trial?.start_s, "trial-duration": trial?.duration_s, "cut-off": cutOff };
      Object.assign(values, { "rest-speed": rest?.speed, "rest-duration": rest?.duration_s });
      for (const [id, value] of Object.entries(values)) if (document.activeElement !== $(id)) $(id).value = value ?? "";
      this.shownRules = rules;
    }
    $("trial-start-row").hidden = $("trial-begins").value !== "time";
    $("rest-duration-row").hidden = !rest;
  }
}
