// The one reader of all number fields. They are text fields, because a browser's number field drops what it cannot read.
// A field is an <input type="text" class="number">, with these attributes where they apply:
//   data-min, data-max   its range
//   data-clamps          a number beyond the range means the range's end, and is not refused
//   data-positive        it takes only numbers above 0
//   data-step            of the arrow keys, counted from data-min
//   data-whole           it takes whole numbers only
//   data-fraction        it also takes a fraction, such as 1/30
//   required             a button reads it, with submittedNumber(). Any other field is read with numberIn(), and
//                        its listeners never hear of a change to a refused text.

import { $ } from "./dom.js";

const REFUSAL_MS = 8000;
const NUMBER = /^[-+]?(\d+[.,]?\d*|[.,]\d+)(e[-+]?\d+)?$/i;
const MAY_BE_THOUSANDS = /^([-+]?[1-9]\d{0,2})([.,])(\d{3})$/;
const WRITES_DECIMAL_COMMA = [undefined, ...navigator.languages].some((language) =>
  (0.5).toLocaleString(language).includes(","),
);

const edits = new WeakMap(); // of a field: { typed: the text, before: the one that it replaces }
let fading = 0;

/** The number in a field, or null if it is empty or its text is refused. */
export function numberIn(id) {
  return read($(id)).number ?? null;
}

/** The number in a required field. If there is none, the user is told why, and the result is null. */
export function submittedNumber(id) {
  const { number = null, refusal } = read($(id));
  if (refusal) {
    explain($(id), refusal);
    $(id).focus();
    $(id).select();
  }
  return number;
}

/** What a field held before it was typed into. */
export function textBefore(field) {
  if (!field.matches(".number")) return field.defaultValue;
  const { typed, before = "" } = edits.get(field) ?? {};
  return typed === field.value ? before : field.value;
}

// Returns { number } or { refusal }, and neither for a field that may be empty and is.
function read(field) {
  const text = field.value.normalize("NFKC").replaceAll("−", "-").trim();
  if (!text && !field.required) return {};
  const terms = text.split("/").map((term) => term.trim());
  const takesFraction = "fraction" in field.dataset;
  const [above, below = 1] = terms.map((term) => (NUMBER.test(term) ? Number(term.replace(",", ".")) : NaN));
  const number = above / below;
  const isWhole = "whole" in field.dataset;
  if (!Number.isFinite(number) || terms.length > (takesFraction ? 2 : 1)) {
    const examples = isWhole ? "25 or 1000" : `2.5 or 1000${takesFraction ? ", or a fraction such as 1/30" : ""}`;
    return { refusal: `Write a number such as ${examples}, without a unit or separators of thousands.` };
  }
  const ambiguous = edits.get(field)?.typed === field.value && terms.find(isAmbiguous); // the page's own text is not
  if (ambiguous) return { refusal: bothReadings(ambiguous, isWhole) };
  if (isWhole && !Number.isInteger(number)) return { refusal: "Write a whole number." };
  if ("positive" in field.dataset && number <= 0) return { refusal: "Write a number above 0." };
  const inRange = clamped(field, number);
  return inRange === number || "clamps" in field.dataset ? { number: inRange } : { refusal: rangeOf(field) };
}

// 23.976 is clear to someone who never writes a decimal comma, but 1.000 is a thousand to many with an English browser.
function isAmbiguous(term) {
  const [, , separator, digits] = MAY_BE_THOUSANDS.exec(term) ?? [];
  return Boolean(separator) && (separator === "," || digits === "000" || WRITES_DECIMAL_COMMA);
}

function bothReadings(term, isWhole) {
  const [, whole, , digits] = MAY_BE_THOUSANDS.exec(term);
  const decimal = digits.endsWith("0") ? Number(`${whole}.${digits}`) : `${whole}.${digits}0`;
  return `${term} can be read in two ways: write ${whole}${digits}${isWhole && digits !== "000" ? "" : ` or ${decimal}`}.`;
}

function clamped({ dataset: { min = -Infinity, max = Infinity } }, number) {
  return Math.min(max, Math.max(min, number));
}

function rangeOf({ dataset: { min, max } }) {
  return max === undefined ? `Write a number of at least ${min}.` : `Write a number from ${min} to ${max}.`;
}

// Beside the field, and in the top layer, since the field may be in a dialog.
function explain(field, refusal) {
  const note = $("refusal");
  note.textContent = refusal;
  note.togglePopover(false);
  note.togglePopover(true);
  const { left, top, bottom } = field.getBoundingClientRect();
  const [width, height] = [note.offsetWidth, note.offsetHeight];
  note.style.left = `${Math.max(0, Math.min(left, innerWidth - width - 8))}px`;
  note.style.top = `${bottom + height + 6 < innerHeight ? bottom + 6 : top - height - 6}px`;
  clearTimeout(fading);
  fading = setTimeout(() => note.togglePopover(false), REFUSAL_MS);
}

function stepBy(field, direction) {
  const { number = 0, refusal } = read(field);
  if (refusal && field.value) return explain(field, refusal);
  const [origin, step] = [Number(field.dataset.min ?? 0), Number(field.dataset.step)];
  const steps = Number(((number - origin) / step).toFixed(9)); // 0.6 / 0.05 is not quite 12
  const next = step ? origin + step * (direction * Math.floor(direction * steps) + direction) : number + direction;
  field.value = clamped(field, Number(next.toPrecision(12)));
  for (const kind of ["input", "change"]) field.dispatchEvent(new Event(kind, { bubbles: true }));
  edits.delete(field);
}

// These come before the fields' own listeners.
const LISTENERS = {
  beforeinput(field) {
    if (edits.get(field)?.typed !== field.value) edits.set(field, { typed: field.value, before: field.value });
  },
  input(field, event) {
    $("refusal").togglePopover(false);
    if (event.isTrusted) edits.set(field, { ...edits.get(field), typed: field.value });
  },
  change(field, event) {
    if (field.required) return;
    const { number, refusal } = read(field);
    if (refusal) {
      event.stopImmediatePropagation();
      explain(field, refusal);
    }
    field.value = refusal ? textBefore(field) : (number ?? "");
    edits.delete(field);
  },
  keydown(field, event) {
    const direction = { ArrowUp: 1, ArrowDown: -1 }[event.key];
    if (!direction || "fraction" in field.dataset) return;
    event.preventDefault();
    stepBy(field, direction);
  },
};
for (const [kind, act] of Object.entries(LISTENERS)) {
  document.addEventListener(kind, (event) => event.target.matches("input.number") && act(event.target, event), true);
}
document.addEventListener("pointerdown", () => $("refusal").togglePopover(false));
