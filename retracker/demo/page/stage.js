// The frame on its canvas: zoom and pan, and clicking and dragging points.

import { drawAngle, drawArms, drawAxes, drawPoints, drawPrompt, drawRival, drawRuler } from "./marks.js";

const MARGIN = 12; // px around the frame that fits
const REACH = 12; // px: a click this close to a point means that point
const GRIP = 7; // px: likewise for a drag while labelling, when parts may lie close together
const MIN_DRAG = 4; // px: a shorter drag is a click
const MOST_ZOOM = 40;
const FILL = 0.55; // of the view, for an animal: a part that was missed may lie beyond the others
const MOST_FRAMING = 5; // zoom
const SHOW_PIXELS = 5; // px of the screen per px of the picture, from where on its pixels stay sharp

export class Stage {
  // Callbacks in `on`: add(xy), place(xy, point, t) for a tool, correct(id, xy), select(id or null), look(xy or null), zoomed(zoom)
  constructor(canvas, on) {
    this.canvas = canvas;
    this.on = on;
    this.look = { points: [], t: 0, selected: null, asked: null, trail: 20, hidden: true, locked: false };
    this.size = { width: 1, height: 1 };
    this.aspect = 1;
    this.room = { width: canvas.clientWidth, height: canvas.clientHeight }; // px of the screen
    this.picture = null;
    this.press = null;
    this.clicked = null; // a press that has ended where it began, until the browser tells whether it repeats a click
    this.hover = null;
    this.fit();
    new ResizeObserver(() => this.measure()).observe(canvas);
    canvas.addEventListener("pointerdown", (event) => this.down(event));
    canvas.addEventListener("pointermove", (event) => this.move(event));
    canvas.addEventListener("pointerup", (event) => this.up(event));
    canvas.addEventListener("click", (event) => this.click(event));
    canvas.addEventListener("pointercancel", () => this.release());
    canvas.addEventListener("pointerleave", () => this.leave());
    canvas.addEventListener("contextmenu", (event) => event.preventDefault());
    canvas.addEventListener("wheel", (event) => this.wheel(event), { passive: false });
  }

  // `aspect`: a pixel's width by its height
  open(width, height, aspect) {
    this.size = { width, height };
    this.aspect = aspect;
    this.picture = null;
    delete this.canvas.dataset.frame;
    this.fit();
  }

  show(picture, look) {
    this.picture = picture ?? this.picture;
    if (look.t !== this.look.t) this.hover = null; // the point has left the pointer
    Object.assign(this.look, look);
    this.redraw();
  }

  fit() {
    this.zoom = 1;
    this.centre = { x: this.size.width / 2, y: this.size.height / 2 };
    this.on.zoomed(1);
    this.redraw();
  }

  // Zoom so that what lies under `at` (px of the canvas; its middle if none is given) stays there.
  zoomBy(factor, at = { x: this.room.width / 2, y: this.room.height / 2 }) {
    const before = this.toVideo(at);
    this.zoom = Math.min(MOST_ZOOM, Math.max(1, this.zoom * factor));
    const after = this.toVideo(at);
    this.panBy(before.x - after.x, before.y - after.y);
    this.on.zoomed(this.zoom);
  }

  // Pan to a position of the video, if it is out of view.
  reveal(xy) {
    const { x, y } = this.toCanvas(xy);
    if (x < 0 || y < 0 || x > this.room.width || y > this.room.height) this.panBy(xy.x - this.centre.x, xy.y - this.centre.y);
  }

  // Zoom to some positions of the video, or fit the frame without any.
  zoomTo(places) {
    this.fit();
    const inside = places.filter((place) => this.inside(place));
    if (!inside.length) return;
    const [[left, right], [top, bottom]] = ["x", "y"].map((axis) => [Math.min, Math.max].map((end) => end(...inside.map((place) => place[axis]))));
    const filling = Math.min(this.room.width / (this.scale.x * (right - left)), this.room.height / (this.scale.y * (bottom - top)));
    this.zoomBy(Math.min(MOST_FRAMING, FILL * filling));
    this.panBy((left + right) / 2 - this.centre.x, (top + bottom) / 2 - this.centre.y);
  }

  panBy(x, y) {
    this.centre.x = this.kept(this.centre.x + x, this.size.width);
    this.centre.y = this.kept(this.centre.y + y, this.size.height);
    this.redraw();
  }

  // What fits stands in the middle; else some part of it stays there.
  kept(centre, length) {
    return this.zoom === 1 ? length / 2 : Math.min(length, Math.max(0, centre));
  }

  // px of the canvas per px of the video
  get scale() {
    const { width, height } = this.room;
    const wide = this.size.width * this.aspect;
    const fitting = Math.min((width - 2 * MARGIN) / wide, (height - 2 * MARGIN) / this.size.height);
    const y = Math.max(1e-3, fitting) * this.zoom;
    return { x: y * this.aspect, y };
  }

  toVideo({ x, y }) {
    const { scale, room, centre } = this;
    return { x: (x - room.width / 2) / scale.x + centre.x, y: (y - room.height / 2) / scale.y + centre.y };
  }

  toCanvas({ x, y }) {
    const { scale, room, centre } = this;
    return { x: (x - centre.x) * scale.x + room.width / 2, y: (y - centre.y) * scale.y + room.height / 2 };
  }

  inside({ x, y }) {
    return x >= 0 && y >= 0 && x <= this.size.width && y <= this.size.height;
  }

  // The nearest point that is drawn within reach; the selected one wins over others.
  pointAt(at, reach = REACH) {
    const { points, t, selected, hidden } = this.look;
    let best = null;
    let least = reach;
    for (const point of points) {
      if (!point.known(t) || !(hidden || point.visible(t) || point.id === selected)) continue;
      const place = this.toCanvas({ x: point.x[t], y: point.y[t] });
      const distance = Math.hypot(place.x - at.x, place.y - at.y) - (point.id === selected ? 3 : 0);
      if (distance < least) [best, least] = [point, distance];
    }
    return best;
  }

  get grip() {
    return this.look.labelling && !this.look.placing ? GRIP : REACH;
  }

  down(event) {
    if (!this.picture) return;
    document.activeElement?.blur(); // keys now mean the video
    this.canvas.setPointerCapture(event.pointerId);
    const at = { x: event.offsetX, y: event.offsetY };
    const point = event.button === 0 && !event.shiftKey && !this.look.placing ? this.pointAt(at, this.grip) : null;
    const isAsking = this.look.labelling || this.look.asked !== null; // then a click answers, whatever lies there
    this.press = { start: at, at, point, isAsking, moved: false, button: event.button, shift: event.shiftKey, t: this.look.t };
    if (point && !isAsking) this.on.select(point.id);
  }

  move(event) {
    const at = { x: event.offsetX, y: event.offsetY };
    const press = this.press;
    this.at = at;
    if (!press) {
      const point = this.look.placing && !this.look.takesPoints ? null : this.pointAt(at, this.grip);
      const here = this.toVideo(at);
      this.pointer = here;
      this.hover = point?.id ?? null;
      this.canvas.style.cursor = point && !this.look.prompt ? (this.look.locked || this.look.picked ? "pointer" : "move") : "crosshair";
      this.on.look(this.inside(here) ? here : null);
      this.redraw();
      return;
    }
    press.moved ||= Math.hypot(at.x - press.start.x, at.y - press.start.y) > MIN_DRAG;
    if (press.moved && this.look.slide && press.button === 0) {
      this.slide(press, at, false);
    } else if (press.moved && !press.point) {
      this.canvas.style.cursor = "grabbing";
      this.panBy((press.at.x - at.x) / this.scale.x, (press.at.y - at.y) / this.scale.y);
    }
    press.at = at;
    if (this.dragged) this.on.look(this.dragged);
    this.redraw();
  }

  // Where the dragged point is, px of the video; null if none is being moved.
  get dragged() {
    const press = this.press;
    if (!press?.point || !press.moved || this.look.locked) return null;
    const { point, t } = press;
    const x = point.x[t] + (press.at.x - press.start.x) / this.scale.x;
    const y = point.y[t] + (press.at.y - press.start.y) / this.scale.y;
    return { x: Math.min(this.size.width, Math.max(0, x)), y: Math.min(this.size.height, Math.max(0, y)) };
  }

  up(event) {
    const press = this.press;
    this.clicked = null;
    if (!press) return;
    const dragged = this.dragged;
    this.release();
    if (press.moved && this.look.slide && press.button === 0) {
      this.slide(press, press.at, true);
    } else if (dragged) {
      this.on.correct(press.point.id, dragged, press.t);
    } else if (!press.moved && press.button === 0 && (!press.point || press.isAsking)) {
      const at = { x: event.offsetX, y: event.offsetY };
      this.clicked = { ...press, at, here: this.toVideo(at) };
    }
  }

  // The second click of a double click would answer the next question, or label the next part.
  click(event) {
    const { clicked } = this;
    this.clicked = null;
    if (!clicked || event.detail > 1) return;
    const { at, here, shift, t } = clicked;
    if (this.look.placing || this.look.labelling) this.inside(here) && this.on.place(here, this.pointAt(at), t);
    else if (!this.inside(here)) this.on.select(null);
    else if (shift && this.look.selected !== null) this.on.correct(this.look.selected, here, t);
    else this.on.add(here, t);
  }

  // A tool that takes drags gets them in place of panning.
  slide(press, at, isDone) {
    this.look.slide(this.toVideo(press.start), this.toVideo(at), { turns: press.shift, isDone });
  }

  release() {
    this.press = null;
    this.canvas.style.cursor = "crosshair";
    this.redraw();
  }

  leave() {
    this.hover = this.at = null;
    this.on.look(null);
    this.redraw();
  }

  wheel(event) {
    event.preventDefault();
    const lines = event.deltaMode === 1 ? 16 : 1;
    this.zoomBy(Math.exp(-event.deltaY * lines * 0.0016), { x: event.offsetX, y: event.offsetY });
  }

  redraw() {
    this.waiting ??= requestAnimationFrame(() => {
      this.waiting = null;
      this.draw();
    });
  }

  draw() {
    const { canvas } = this;
    const ratio = window.devicePixelRatio || 1;
    const [width, height] = [Math.round(this.room.width * ratio), Math.round(this.room.height * ratio)];
    if (canvas.width !== width || canvas.height !== height) Object.assign(canvas, { width, height });
    const context = canvas.getContext("2d");
    context.setTransform(ratio, 0, 0, ratio, 0, 0);
    context.clearRect(0, 0, this.room.width, this.room.height);
    if (!this.picture) return;
    const corner = this.toCanvas({ x: 0, y: 0 });
    const [w, h] = [this.size.width * this.scale.x, this.size.height * this.scale.y];
    context.imageSmoothingEnabled = (w * ratio) / this.picture.naturalWidth < SHOW_PIXELS;
    context.imageSmoothingQuality = "high";
    context.drawImage(this.picture, corner.x, corner.y, w, h);
    context.save();
    context.beginPath();
    context.rect(corner.x - MARGIN, corner.y - MARGIN, w + 2 * MARGIN, h + 2 * MARGIN);
    context.clip();
    const { ends, axes, angles, picked, tilt, rival, t } = this.look;
    const placed = (points) => points.map((point) => this.toCanvas({ x: point.x[t], y: point.y[t] }));
    this.look.drawZones?.(context, (x, y) => this.toCanvas({ x, y }), this.pointer);
    if (axes) drawAxes(context, this.toCanvas({ x: axes.origin[0], y: axes.origin[1] }), axes, w + h);
    for (const { points, degrees } of angles ?? []) drawAngle(context, placed(points), degrees, tilt);
    if (picked && this.pointer) drawArms(context, [...placed(picked.filter((point) => point.known(t))), this.toCanvas(this.pointer)]);
    if (ends?.length) drawRuler(context, [...ends, this.pointer].slice(0, 2), this.look.length, (x, y) => this.toCanvas({ x, y }));
    drawPoints(context, this.look, {
      place: (x, y) => this.toCanvas({ x, y }),
      inside: (xy) => this.inside(xy),
      hover: this.hover,
      dragged: this.dragged ? { id: this.press.point.id, ...this.dragged } : this.look.held,
      room: Math.min(this.room.width, corner.x + w + MARGIN),
    });
    if (rival) drawRival(context, this.toCanvas(rival), rival.words);
    context.restore();
    if (this.look.prompt && this.at && !this.press) drawPrompt(context, this.at, this.look.prompt);
    canvas.dataset.frame = this.look.t;
  }

  measure() {
    this.room = { width: this.canvas.clientWidth, height: this.canvas.clientHeight };
    this.panBy(0, 0); // stay inside
  }
}
