// What is remembered of the view: by a project, for each video, and across a reload.

import { $ } from "./dom.js";

const FIT_RANGE = ["fit-first", "fit-last"];
const VALUES = ["trail", "quantity", "against", "fit", ...FIT_RANGE];
const TICKS = ["hidden", "backward", "plot-large"];
const propertyOf = (id) => (TICKS.includes(id) ? "checked" : "value");

export class View {
  // place() gives the { step, t } that is shown
  constructor(place) {
    const isReload = performance.getEntriesByType("navigation")[0]?.type === "reload";
    this.beforeReload = (isReload && JSON.parse(storage("sessionStorage").view ?? null)) || {};
    this.fitRanges = this.beforeReload.fitRanges ?? {}; // by session, since frames belong to one video
    this.session = null;
    this.applied = null; // the settings of the project that was opened last
    addEventListener("pagehide", () => {
      this.keepFitRange();
      storage("sessionStorage").view = JSON.stringify({ ...place(), session: this.session, fitRanges: this.fitRanges });
    });
  }

  // The video that this browser has shown last: a tab that was closed leads back to it.
  get lastSession() {
    return storage("localStorage").session;
  }

  // What a project stores.
  get settings() {
    return Object.fromEntries([...VALUES, ...TICKS].map((id) => [id, $(id)[propertyOf(id)]]));
  }

  // Turn to a video. All videos of a project bring its settings, which must not undo what was chosen since.
  open({ session, settings }) {
    this.keepFitRange();
    const stored = [...VALUES, ...TICKS].filter((id) => id in settings);
    if (stored.length && JSON.stringify(settings) !== this.applied) {
      this.applied = JSON.stringify(settings);
      for (const id of stored) $(id)[propertyOf(id)] = settings[id];
      $("quantity").value ||= "confidence";
      if (session === this.session) delete this.fitRanges[session];
    }
    for (const id of FIT_RANGE) $(id).value = (this.fitRanges[session] ?? settings)[id] ?? "";
    this.session = storage("localStorage").session = session;
  }

  keepFitRange() {
    if (this.session) this.fitRanges[this.session] = Object.fromEntries(FIT_RANGE.map((id) => [id, $(id).value]));
  }
}

// Some browsers forbid it.
function storage(kind) {
  try {
    return window[kind];
  } catch {
    return {};
  }
}
