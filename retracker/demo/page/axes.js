// Choosing axes: a click sets the origin, and further clicks or a number turn the x axis.

import { $, bindFormKeys } from "./dom.js";
import { numberIn, submittedNumber } from "./numbers.js";

export class Axes {
  // Callbacks in `on`: changed() at each step, set(axes) in the end, or set(null) for the lower-left corner
  constructor(on) {
    this.on = on;
    this.placing = false;
    this.origin = null;
    this.point = null; // that the origin lies on, and may follow
    $("axes-set").addEventListener("click", () => this.finish());
    $("axes-remove").addEventListener("click", () => this.close(null));
    $("axes-cancel").addEventListener("click", () => this.close());
    $("axes-form").addEventListener("input", () => this.on.changed());
    bindFormKeys($("axes-form"), this);
  }

  get task() {
    if (!this.placing) return "";
    return this.hasMoved ? "Press Enter, or click a place on the x axis to turn it" : "Click where the origin is";
  }

  // The axes as they stand while they are being chosen.
  get draft() {
    const origin = this.point && $("axes-follow").checked ? this.point.id : this.origin;
    return this.origin && { origin, tilt: numberIn("axes-tilt") ?? 0, flip_y: $("axes-flip").checked };
  }

  // With axes that are known, the form is there at once, so that they can be turned or removed.
  // `point`: the one that their origin follows, which is now at `place`.
  begin(known, point, place) {
    this.placing = true;
    this.origin = place ?? null;
    this.point = point;
    $("axes-follow").checked = Boolean(point);
    this.hasMoved = false;
    $("axes-tilt").value = known?.tilt ?? 0;
    $("axes-flip").checked = known?.flip_y ?? false;
    $("axes-remove").hidden = !known;
    this.showForm();
  }

  // `aspect`: a pixel's width by its height
  click({ x, y }, aspect, point) {
    if (this.hasMoved) {
      const turn = Math.atan2(this.origin[1] - y, (x - this.origin[0]) * aspect);
      $("axes-tilt").value = ((180 * turn) / Math.PI).toFixed(1);
    } else {
      [this.origin, this.hasMoved] = [[x, y], true];
      this.point = point?.kind === "fixed" ? null : point;
    }
    this.showForm();
  }

  showForm() {
    $("axes-form").hidden = !this.origin;
    $("axes-follow-row").hidden = !this.point;
    $("axes-followed").textContent = this.point?.title;
    this.on.changed();
  }

  finish() {
    if (this.origin && submittedNumber("axes-tilt") !== null) this.close(this.draft);
  }

  close(answer = undefined) {
    [this.placing, this.origin] = [false, null];
    $("axes-form").hidden = true;
    if (answer !== undefined) this.on.set(answer);
    this.on.changed();
  }
}
