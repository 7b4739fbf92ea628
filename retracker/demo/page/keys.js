// What each key does: one list, for the key handler and for the help dialog.

import { make } from "./dom.js";
import { textBefore } from "./numbers.js";

const SHOWN = { ArrowLeft: "←", ArrowRight: "→", ArrowUp: "↑", ArrowDown: "↓", " ": "Space", Escape: "Esc", "-": "−" };
const REPEATING = /^(Arrow.*|[-+,.]|Control\+[zy])$/; // any other key acts once, however long it is held
// Keys that what has the focus needs itself; all others mean the video.
const NEEDED = [
  ["input.number", /^([-+.,\d]|Arrow.*|Home|End|Delete|Backspace)$/],
  ["#trail, #min-confidence, .bound, select", /^(Arrow.*|Home|End)$/],
  ["#ruler-unit", /^.$/], // typing chooses a unit
  ["button, input[type=checkbox], select, summary", /^( |Enter)$/],
];

// `groups`: [title, [[keys, words, act(event, key)], ...]], ...; a key may be written "Control+z".
// An act that returns false leaves its key to the next row that has it.
export function listen(groups, ready) {
  const rows = groups.flatMap(([, own]) => own);
  document.addEventListener("keydown", (event) => {
    const { target } = event;
    const key = event.key.length === 1 ? event.key.toLowerCase() : event.key; // whatever Caps Lock says
    const control = event.ctrlKey || event.metaKey;
    if (!ready() || (event.altKey && !key.startsWith("Arrow"))) return;
    const types = target.matches("input[type=text]:not([readonly], #frame, #grid-size)");
    if (types && key === "Escape") target.value = textBefore(target);
    if ((types && key === "Escape") || (target.matches("input[type=text]") && key === "Enter")) {
      target.blur(); // which fires its change event
      event.preventDefault();
      if (target.id === "grid-size") document.getElementById("grid").click();
      return;
    }
    if (types && !(control && key === "s")) return; // also undoing what was typed
    if (!control && NEEDED.some(([kind, needed]) => target.matches(kind) && needed.test(key))) return;
    const pressed = control ? `Control+${key}` : key;
    const isSpent = event.repeat && !REPEATING.test(pressed);
    if (rows.some(([keys, , act]) => keys.includes(pressed) && (isSpent || act(event, key) !== false))) event.preventDefault();
  });
}

// Write the list into an element.
export function describe(groups, element) {
  element.replaceChildren(...groups.flatMap(([title, rows]) => {
    const list = make("dl");
    for (const [keys, words, , shown] of rows) {
      const names = (shown ?? keys).map((key) => make("kbd", {}, SHOWN[key] ?? (key.length === 1 ? key.toUpperCase() : key)));
      list.append(make("dt", {}, ...names), make("dd", {}, words));
    }
    return make("section", {}, make("h3", {}, title), list);
  }));
}
