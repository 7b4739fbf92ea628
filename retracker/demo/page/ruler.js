// A length that is known in the picture: two clicks on its ends, then how long it is.

import { $, bindFormKeys } from "./dom.js";
import { submittedNumber } from "./numbers.js";

export class Ruler {
  // Callbacks in `on`: changed() at each step, set({ ends, length, unit }) in the end, or set({}) to measure in px
  constructor(on) {
    this.on = on;
    this.ends = null; // those that were clicked; null: none is wanted
    $("ruler-set").addEventListener("click", () => this.finish());
    $("ruler-remove").addEventListener("click", () => this.close({}));
    $("ruler-cancel").addEventListener("click", () => this.close());
    bindFormKeys($("ruler-form"), this);
  }

  get placing() {
    return this.ends !== null;
  }

  get task() {
    return ["Click one end of a length that you know", "Click its other end"][this.ends?.length] ?? "";
  }

  begin(known) {
    this.ends = [];
    $("ruler-form").hidden = true;
    $("ruler-remove").hidden = !known;
    if (known) [$("ruler-length").value, $("ruler-unit").value] = [known.length, known.unit];
    this.on.changed();
  }

  click({ x, y }) {
    // A further click moves the nearer end.
    const [one, other] = this.ends.map((end) => Math.hypot(end[0] - x, end[1] - y));
    this.ends[this.ends.length < 2 ? this.ends.length : Number(other < one)] = [x, y];
    if (this.ends.length === 2) {
      $("ruler-form").hidden = false;
      $("ruler-length").select();
    }
    this.on.changed();
  }

  finish() {
    const length = submittedNumber("ruler-length");
    if (length !== null) this.close({ ends: this.ends, length, unit: $("ruler-unit").value });
  }

  close(answer = null) {
    this.ends = null;
    $("ruler-form").hidden = true;
    if (answer) this.on.set(answer);
    this.on.changed();
  }
}
