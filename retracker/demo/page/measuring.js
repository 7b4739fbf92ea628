// Measuring: the tools for the scale, the axes, zones, angles, distances, fixed points and wrong stretches, their settings, and the plot.

import { downloadPlot, own } from "./api.js";
import { Axes } from "./axes.js";
import { Camera } from "./camera.js";
import { $ } from "./dom.js";
import { mayLose } from "./losses.js";
import { isOfGroups, isRate, MOST_NAMED, Motion, summary, written, writtenExtremes } from "./motion.js";
import { numberIn } from "./numbers.js";
import { Plot } from "./plot.js";
import { Ruler } from "./ruler.js";
import { Summary } from "./summary.js";
import { Zones } from "./zones.js";

const PICK_PAIR = ["Click the first of the two points", "Click the second point"];
const PICK = [
  "Click the first of the angle's three points",
  "Click the point at the angle's vertex",
  "Click the third point, or press Enter for the direction of these two",
];

export class Measuring {
  // Callbacks in `on`: change(ask) makes an edit, catchUp(), render(), go(t), toast(text, options), timeOf(t) of playback, visit(session, t)
  constructor(on) {
    this.on = on;
    this.view = null; // what show() was given last
    this.entries = []; // of the list of angles and wrong stretches
    this.picked = null; // the ids of an angle or a distance that is being added
    this.picksPair = false; // it is a distance
    this.fixing = false; // the next click makes a fixed point
    this.marking = null; // { id, t } of a wrong stretch that has no end yet
    const failed = (error) => on.toast(error.message, { bad: true });
    this.motion = new Motion({ measured: on.render, failed });
    this.plot = new Plot($("plot"), on.go);
    this.ruler = new Ruler({ changed: on.render, set: (answer) => this.edit("/ruler", answer, "speed") });
    this.axes = new Axes({ changed: on.render, set: (axes) => this.edit("/measuring", { axes }, "y") });
    this.zones = new Zones({ changed: on.render, begin: (start) => this.begin(start), set: (shapes) => on.change(() => own("PUT", "/measuring", shapes)) });
    this.camera = new Camera({ ...on, changed: on.render, begin: (start) => this.begin(start) });
    this.summary = new Summary((session, t) => on.visit(session, t).catch(failed));
    const clicks = {
      measure: () => this.begin(() => this.ruler.begin(this.chosen.scale)),
      axes: () => this.begin(() => this.axes.begin(this.chosen.axes, this.view.points.get(this.chosen.axes?.origin), this.placed(this.chosen.axes)?.origin)),
      fix: () => this.begin(() => { this.fixing = true; }),
      angle: () => this.begin(() => { [this.picked, this.picksPair] = [[], false]; }),
      distance: () => this.begin(() => { [this.picked, this.picksPair] = [[], true]; }),
      wrong: () => this.markWrong(),
      "plot-save": () => this.savePlot().catch(failed),
    };
    for (const [id, act] of Object.entries(clicks)) $(id).addEventListener("click", act);
    $("measures").addEventListener("click", ({ target }) => {
      const entry = this.entries[[...$("measures").children].indexOf(target.parentElement)];
      if (target.matches("button")) entry[target.nextElementSibling ? "open" : "remove"]();
    });
    for (const id of ["against", "fit", "fit-first", "fit-last"]) $(id).addEventListener("change", () => on.render());
    $("fps").addEventListener("change", () => this.edit("/measuring", { fps: numberIn("fps") }));
    $("smoothing").addEventListener("change", () => this.edit("/measuring", { smoothing: numberIn("smoothing") }, "speed"));
  }

  get chosen() {
    return this.view.work.measuring;
  }

  get quantity() {
    return $("quantity").value || "confidence";
  }

  // The ids of each distance if these are plotted, and else of each angle.
  get groups() {
    return this.quantity === "distance" ? this.chosen.distances : this.chosen.angles;
  }

  // What the plot has on its horizontal axis.
  get against() {
    return isOfGroups(this.quantity) || $("plot-box").hidden ? "t" : $("against").value || "t";
  }

  // The points with curves: fixed ones and the origin only if they are selected, or alone.
  get moving() {
    const { points, selected } = this.view;
    const moving = points.list.filter(({ id, kind }) => id === selected || (kind !== "fixed" && id !== this.chosen.axes?.origin));
    return moving.length ? moving : points.list;
  }

  // The id of the point, or the index of the angle, that is fitted: the selected or the only one.
  get subject() {
    const { selected } = this.view;
    if (!isOfGroups(this.quantity)) return selected ?? (this.moving.length === 1 ? this.moving[0].id : null);
    return this.groups.length ? Math.max(0, this.groups.findIndex((ids) => ids.includes(selected))) : null;
  }

  // What the server is asked for.
  get plotted() {
    const { quantity, against, subject } = this;
    if (!$("fit").value || subject === null || $("plot-box").hidden) return { quantity, against };
    const frames = ["fit-first", "fit-last"].map((id, end) => numberIn(id) ?? this.view.work.span[end]);
    return { quantity, against, fit: $("fit").value, subject, frames };
  }

  // Axes with their origin as a position in the frame that is shown.
  placed(axes) {
    if (!axes || Array.isArray(axes.origin)) return axes;
    const { points, t } = this.view;
    const point = points.get(axes.origin);
    if (!point) return null;
    const frame = point.known(t) ? t : (point.anchors[0]?.t ?? t);
    return { ...axes, origin: [point.x[frame], point.y[frame]] };
  }

  // Whether the file or the user has stated a frame rate.
  get isTimed() {
    return this.view.clip.has_fps || Boolean(this.chosen.fps);
  }

  // When a frame was taken, s; its number if that is not known.
  timeOf(t) {
    if (!this.isTimed) return t;
    return this.chosen.fps ? t / this.chosen.fps : this.on.timeOf(t) / this.view.clip.slowdown;
  }

  // ---- tools

  get task() {
    if (this.picked) return (this.picksPair ? PICK_PAIR : PICK)[this.picked.length];
    if (this.fixing) return "Click a place that stays still, or a point to hold it there";
    if (this.marking) return `Go to the other end of the wrong stretch of ${this.view.points.get(this.marking.id)?.title}, and press W`;
    return this.ruler.task || this.axes.task || this.zones.task || this.camera.task;
  }

  begin(start) {
    this.cancel();
    start();
    this.on.render();
  }

  // Put down the tool that is in use; returns whether there was one.
  cancel() {
    const inUse = Boolean(this.ruler.ends || this.axes.placing || this.zones.placing || this.picked || this.marking || this.fixing || this.camera.isMoving);
    this.fixing = false;
    this.picked = this.marking = null;
    if (this.ruler.ends) this.ruler.close();
    if (this.axes.placing) this.axes.close();
    if (this.zones.placing) this.zones.close();
    if (this.camera.isMoving) this.camera.close();
    return inUse;
  }

  // Enter; returns whether a tool took it.
  confirm() {
    if (this.axes.placing) this.axes.finish();
    else if (this.zones.placing) this.zones.finish();
    else if (this.camera.isMoving) this.camera.close();
    else if (this.picked?.length === 2) this.addPicked();
    else return Boolean(this.picked);
    return true;
  }

  // A click in frame t, perhaps on a point. An angle gets a new point where there is none.
  async place(xy, point, t) {
    if (this.camera.isMoving) return undefined;
    if (this.ruler.placing) return this.ruler.click(xy);
    if (this.axes.placing) return this.axes.click(xy, this.view.clip.pixel_aspect, point);
    if (this.zones.placing) return this.zones.click(xy);
    if (this.fixing) return this.fix(point ? { x: point.x[t], y: point.y[t] } : xy, point, t);
    const id = point?.id ?? (await this.on.change(() => own("POST", "/points", { t, points: [[xy.x, xy.y]] })))?.[0];
    return id === undefined || this.pick(id);
  }

  async fix({ x, y }, point, t) {
    this.fixing = false;
    if (point && !mayLose([point], `Hold ${point.title} still?`)) return this.on.render();
    await this.on.change(() => own(point ? "PUT" : "POST", point ? `/points/${point.id}/fixed` : "/points/fixed", { t, xy: [x, y] }));
    this.on.render();
  }

  // Returns whether an angle is being added, and so takes the point.
  pick(id) {
    if (!this.picked) return false;
    if (!this.picked.includes(id)) this.picked.push(id);
    if (this.picked.length === (this.picksPair ? 2 : 3)) this.addPicked();
    this.on.render();
    return true;
  }

  addPicked() {
    $("quantity").value = this.picksPair ? "distance" : "angle";
    const groups = [...this.groups, this.picked];
    this.picked = null;
    this.edit("/measuring", this.picksPair ? { distances: groups } : { angles: groups });
  }

  // The first call begins a stretch in the frame that is shown, and the second ends it.
  markWrong() {
    const { points, focus, t } = this.view;
    const [start, point] = [this.marking?.t, points.get(this.marking?.id)];
    if (point) {
      this.marking = null;
      this.edit(`/points/${point.id}/wrong`, { stretches: [...point.wrong, [Math.min(start, t), Math.max(start, t)]] });
    } else if (focus) this.begin(() => { this.marking = { id: focus.id, t }; });
    else this.on.toast("Select the point that is wrong first");
  }

  savePlot() {
    const points = this.moving.map(({ id }) => id).filter((id) => this.motion.ids.includes(id));
    if (points.length > MOST_NAMED && !isOfGroups(this.quantity)) {
      this.on.toast(`A saved plot has room for the first ${MOST_NAMED} points. To save another one's curve, select it`);
    }
    return downloadPlot(new URLSearchParams({ points: points.slice(0, MOST_NAMED), ...this.plotted }));
  }

  // Make an edit; if nothing is plotted yet, plot a quantity that shows its effect.
  async edit(path, body, quantity = "confidence") {
    const done = await this.on.change(() => own("PUT", path, body));
    if (done && this.quantity === "confidence") $("quantity").value = quantity;
    this.on.render();
  }

  // ---- rendering

  // `view`: { clip, work, points, selected, focus: the selected or the only point, t, locked, recorded }
  show(view) {
    this.view = view;
    const { clip, work, points, selected, locked, recorded } = view;
    $("plot-box").hidden = !clip || this.quantity === "confidence";
    if (!clip) return;
    if (this.picked) this.picked = this.picked.filter((id) => points.get(id));
    if (!points.get(this.marking?.id)) this.marking = null;
    if (!$("plot-box").hidden || this.chosen.angles.length || this.chosen.distances.length) {
      this.motion.want([...new Set([...this.moving, ...points.list])], selected, this.plotted, `${work.revision} ${recorded}`, locked);
    }
    this.showControls();
    this.zones.show(this.chosen, clip.pixel_aspect, locked);
    this.camera.show(view);
    this.showList();
    const lines = this.lines();
    $("strip-label").textContent = $("strip-label").title = this.legend(lines);
    this.showFit();
    if (!$("plot-box").hidden) this.showPlot(lines);
  }

  showControls() {
    const { clip, points, locked, t } = this.view;
    const filed = clip.fps * clip.slowdown;
    const fps = this.chosen.fps ?? filed;
    const rate = fps === clip.fps ? `${rounded(fps)} frames/s` : `filmed at ${rounded(fps)} frames/s, played at ${rounded(clip.fps)}`;
    $("clip-facts").textContent = `${clip.width} × ${clip.height} px · ${clip.num_frames} frames · ${this.isTimed ? rate : "rate unknown"}`;
    $("time").textContent = `· ${this.timeOf(t).toFixed(Math.max(2, Math.min(9, Math.ceil(Math.log10(fps)))))} s`;
    $("time").hidden = !this.isTimed;
    $("measure").textContent = this.chosen.scale ? "Change scale" : "Set scale";
    $("axes").textContent = this.chosen.axes ? "Edit axes" : "Set axes";
    $("wrong").textContent = this.marking ? "Wrong up to here" : "Mark wrong";
    for (const id of ["measure", "axes", "angle", "distance", "zone", "arena", "fix", "fps", "smoothing"]) $(id).disabled = locked;
    $("wrong").disabled = locked || !points.map.size;
    $("views").classList.toggle("beside", $("plot-large").checked);
    $("rate-missing").hidden = !clip.lacks_rate || this.chosen.fps !== null;
    $("rate-unknown").hidden = this.isTimed;
    $("fps").placeholder = clip.has_fps ? rounded(filed) : "";
    $("smoothing").placeholder = $("plot-box").hidden ? "auto" : (this.motion.curves.smoothing ?? "auto");
    if (document.activeElement !== $("fps")) $("fps").value = this.chosen.fps ? Number(this.chosen.fps.toPrecision(7)) : "";
    if (document.activeElement !== $("smoothing")) $("smoothing").value = this.chosen.smoothing ?? "";
  }

  // The server's fit, unless it is that of another plot.
  get fit() {
    const { fit, plotted } = this.motion.curves;
    return JSON.stringify(plotted) === JSON.stringify(this.plotted) ? fit : undefined;
  }

  showFit() {
    const { fit } = this;
    $("fit-row").hidden = $("plot-box").hidden;
    $("against").disabled = isOfGroups(this.quantity);
    $("fit-frames").hidden = !$("fit").value;
    [$("fit-first").placeholder, $("fit-last").placeholder] = this.view.work.span;
    const hint = this.subject === null ? "Select the point to fit" : "";
    const words = fit?.lines?.map((line, n) => (n ? line.replaceAll(" ", "\u00a0") : line)).join("; ") ?? fit?.error ?? hint;
    if ($("fit-text").textContent !== words) $("fit-text").textContent = words; // it may be selected, to be copied
    $("fit-text").hidden = $("plot-box").hidden || !$("fit").value;
  }

  // The angles, the fixed points and the wrong stretches, below the points.
  showList() {
    const { points, t, locked } = this.view;
    const entries = [
      ...this.chosen.angles.map((ids) => ({
        words: `${ids.length === 3 ? "angle" : "direction"} ${this.nameOf(ids)}`,
        value: written(this.motion.at(ids, "angle", t), "°"),
        open: () => { $("quantity").value = "angle"; this.on.render(); },
        remove: () => this.edit("/measuring", { angles: this.chosen.angles.filter((other) => `${other}` !== `${ids}`) }),
      })),
      ...this.chosen.distances.map((ids) => ({
        words: `distance ${this.nameOf(ids)}`,
        value: written(this.motion.at(ids, "distance", t), this.motion.unitOf("distance")),
        open: () => { $("quantity").value = "distance"; this.on.render(); },
        remove: () => this.edit("/measuring", { distances: this.chosen.distances.filter((other) => `${other}` !== `${ids}`) }),
      })),
      ...points.list.filter(({ kind }) => kind === "fixed").map((point) => ({
        words: `${point.title} is fixed`,
        value: "",
        open: () => this.on.go(point.anchors[0].t),
        remove: () => this.on.change(() => own("DELETE", `/points/${point.id}/fixed`)),
      })),
      ...points.list.flatMap((point) => point.wrong.map(([first, last]) => ({
        words: `${point.title} is wrong in`,
        value: first === last ? `${first}` : `${first} – ${last}`,
        open: () => this.on.go(first),
        remove: () => this.edit(`/points/${point.id}/wrong`, { stretches: point.wrong.filter(([other]) => other !== first) }),
      }))),
    ];
    this.entries = entries;
    const list = $("measures");
    while (list.children.length > entries.length) list.lastChild.remove();
    while (list.children.length < entries.length) list.append($("measure-row").content.firstElementChild.cloneNode(true));
    entries.forEach(({ words, value }, i) => {
      const [name, number, cross] = list.children[i].children;
      if (name.textContent !== words) name.textContent = name.title = words;
      number.textContent = value;
      Object.assign(cross, { disabled: locked, ariaLabel: `Remove: ${words} ${value}` });
    });
  }

  nameOf(ids) {
    return ids.map((id) => this.view.points.get(id).title).join(" – ");
  }

  // The curves of the chosen quantity. Those that have nothing to do with the selected point are faint.
  lines() {
    const { points, selected } = this.view;
    const owners = isOfGroups(this.quantity) ? this.groups : this.moving.map((point) => point.id);
    const lines = owners.map((owner) => {
      const ids = [owner].flat();
      const vertex = points.get(ids.at(-2) ?? owner);
      const values = this.motion.curve(owner, this.quantity);
      const across = this.against === "t" ? null : this.motion.curve(owner, this.against);
      return { owner, across, name: this.nameOf(ids), colour: (alpha) => vertex.colour(alpha), values, doubtful: this.motion.doubtful(owner), concerned: ids.includes(selected) };
    });
    const some = lines.some((line) => line.concerned);
    return lines.filter(({ values, across }) => values.length && (!across || across.length)).map((line) => ({ ...line, faint: some && !line.concerned }));
  }

  showPlot(lines) {
    const { work, t } = this.view;
    const { quantity, motion } = this;
    const toAdd = quantity === "distance" ? "Press Add distance, and click two points" : "Press Add angle, and click three points";
    const toTrack = isRate(quantity) && !this.isTimed ? "Enter the camera's rate under Measure" : "Track a point to see its curve";
    this.plot.show({
      title: `${quantity.replace("_", " ")} (${motion.unitOf(quantity)})`,
      across: this.against === "t" ? null : `${this.against} (${motion.unitOf(this.against)})`,
      lines,
      fit: this.fit?.values && this.fit,
      first: motion.curves.first,
      withZero: isRate(quantity),
      wrong: this.wrongStretches,
      span: work.span,
      t,
      timeOf: (frame) => this.timeOf(frame),
      isTimed: this.isTimed,
      hint: isOfGroups(quantity) && !this.groups.length ? toAdd : toTrack,
    });
    $("plot-save").disabled = !lines.length || Boolean(this.fit?.error);
  }

  // Those of the point in focus, and the one that is being marked.
  get wrongStretches() {
    const { focus, t } = this.view;
    const draft = this.marking ? [[Math.min(this.marking.t, t), Math.max(this.marking.t, t)]] : [];
    return [...(focus?.wrong ?? []), ...draft];
  }

  legend(lines) {
    const { points, focus, t } = this.view;
    const { quantity, motion } = this;
    if (quantity === "confidence" && focus) return `of ${focus.title}, mean ${focus.mean.toFixed(2)}`;
    if (isRate(quantity) && !this.isTimed) return "needs the camera's rate, under Measure";
    const line = isOfGroups(quantity) ? lines.find(({ faint }) => !faint) : lines.find(({ owner }) => owner === this.subject);
    const isCut = quantity !== "confidence" && lines.length > 0 && lines.length < this.moving.length;
    const which = isCut ? `the first ${lines.length} of ${this.moving.length}` : "all";
    if (!line) return points.map.size && !focus && !isOfGroups(quantity) ? `of ${which} points; select one for its numbers` : "";
    const all = summary(line.values);
    if (!all) return `of ${line.name}: not tracked yet`;
    const now = `${line.name}: ${written(motion.at(line.owner, quantity, t), motion.unitOf(quantity))}`;
    if (quantity === "path") return now;
    return `${now} · ${isRate(quantity) ? `mean ${written(all.mean)} · ` : ""}${writtenExtremes(line)}`;
  }

  // What the list of points shows in place of the confidence: { title, value(point) }, or null.
  get column() {
    const { quantity, motion } = this;
    if (!this.view.clip || quantity === "confidence" || isOfGroups(quantity)) return null;
    return { title: `${quantity}, ${motion.unitOf(quantity)}`, value: (point) => written(motion.at(point.id, quantity, this.view.t)) };
  }

  // What the stage draws over the frame, and whether its clicks are for a tool.
  get overlay() {
    const { clip, points, t } = this.view;
    if (!clip) return {};
    const plotted = this.quantity !== "confidence";
    const { camera } = this;
    const showsRuler = camera.isMoving || (plotted && !isOfGroups(this.quantity) && !this.ruler.ends);
    const ruler = showsRuler && this.chosen.scale?.ends ? this.chosen.scale : null;
    const ends = this.ruler.ends ?? ruler?.ends.map((xy) => (this.chosen.camera.keeps_scale ? xy : camera.moved(...xy)));
    const drawZones = (context, place, pointer) => this.zones.draw(context, (x, y) => place(...camera.moved(x, y)), pointer);
    const angles = this.chosen.angles.map((ids) => ({ points: ids.map((id) => points.get(id)), degrees: this.motion.at(ids, "angle", t) }));
    return {
      drawZones: document.body.dataset.step === "measure" ? drawZones : null,
      slide: camera.isMoving ? (...drag) => camera.drag(...drag) : null,
      placing: camera.isMoving || this.zones.placing || this.ruler.placing || this.axes.placing || this.picked !== null || this.fixing,
      takesPoints: this.axes.placing || this.picked !== null || this.fixing,
      picked: this.picked?.map((id) => points.get(id)),
      ends: ends?.map(([x, y]) => ({ x, y })),
      length: ruler ? `${ruler.length} ${ruler.unit}` : "",
      axes: this.placed(this.axes.draft ?? (plotted ? this.chosen.axes : null)),
      tilt: this.chosen.axes?.tilt ?? 0,
      angles: angles.filter(({ degrees }) => degrees !== null),
    };
  }
}

function rounded(fps) {
  return Number(fps >= 1 ? fps.toFixed(2) : fps.toPrecision(3));
}
