// The form in which the parts, the animals and the landmarks are named.

import { $ } from "./dom.js";
import { submittedNumber } from "./numbers.js";

export const NO_ANIMAL = "single"; // the individual of landmarks
const FIELDS = ["parts", "animals", "landmarks"];

export class SchemeForm {
  // Callbacks in `on`: submit(scheme, number of frames), closed()
  constructor(on) {
    this.isOpen = false;
    const form = $("scheme");
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      const count = this.isNew ? submittedNumber("scheme-count") : 0;
      if (count === null) return;
      document.activeElement.blur();
      const names = Object.fromEntries(FIELDS.map((field) => [field, this.names(field)]));
      if (!this.isNew && !mayRename(this.given, names)) return;
      on.submit({ ...names, look_alike: !$("scheme-distinct").checked }, count);
    });
    form.addEventListener("keydown", (event) => event.key === "Enter" && event.stopPropagation());
    form.addEventListener("input", () => this.show());
    $("scheme-cancel").addEventListener("click", () => {
      this.isOpen = false;
      on.closed();
    });
  }

  // Without a scheme, it offers the names of the video's points.
  open(scheme, points) {
    const named = points.filter((point) => point.name && point.kind !== "fixed");
    const ofAnimals = named.filter((point) => point.individual !== NO_ANIMAL);
    const each = (some, field) => [...new Set(some.map((point) => point[field]))].filter(Boolean);
    this.isNew = !scheme.points.length;
    this.given = !this.isNew ? scheme : {
      parts: each(ofAnimals, "part"),
      animals: each(ofAnimals, "individual"),
      landmarks: each(named.filter((point) => point.individual === NO_ANIMAL), "part"),
    };
    for (const field of FIELDS) $(`scheme-${field}`).value = $(`scheme-${field}`).defaultValue = this.given[field].join(", ");
    $("scheme-distinct").checked = this.given.animals.length > 1 && !scheme.look_alike;
    $("scheme-cancel").hidden = $("scheme-renaming").hidden = this.isNew;
    $("scheme-count-row").hidden = !this.isNew;
    $("scheme-set").textContent = this.isNew ? "Start labelling" : "Save names";
    this.isOpen = true;
    this.show();
    $("scheme").hidden = false;
    $("scheme-parts").focus(); // else the letters of the names would act as keys
  }

  // Whether names were typed, and not yet submitted.
  get isChanged() {
    return this.isOpen && FIELDS.some((field) => this.names(field) !== this.given[field]);
  }

  // A name from a file may hold a comma.
  names(field) {
    const { value, defaultValue } = $(`scheme-${field}`);
    return value === defaultValue ? this.given[field] : value.split(/[,;\t，、]/).map((name) => name.trim()).filter(Boolean);
  }

  show() {
    $("scheme-distinct-row").hidden = this.names("animals").length < 2;
    $("scheme-parts").required = !this.names("landmarks").length;
  }
}

// A new name takes the labels of the one in whose place it stands. Ask first if other changes may have shifted it there.
function mayRename(before, after) {
  const changes = FIELDS.flatMap((field) => {
    const pairs = before[field].map((name, n) => [name, after[field][n]]);
    const renamed = pairs.filter(([former, name]) => name && !after[field].includes(former) && !before[field].includes(name));
    return renamed.length > 1 || before[field].length !== after[field].length ? renamed : [];
  });
  const lines = changes.map(([former, name]) => `${former} → ${name}`).join("\n");
  return !lines || confirm(`Rename these, with their labels in all videos?\n\n${lines}\n\nIf not, change the names one at a time.`);
}
