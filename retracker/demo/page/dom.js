// Making elements and words. Users' text only ever becomes text nodes.

export const $ = (id) => document.getElementById(id);
export const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;

// `press` is called at a click.
export function make(kind, { press, ...properties } = {}, ...children) {
  const element = Object.assign(document.createElement(kind), properties);
  if (press) element.addEventListener("click", press);
  element.append(...children);
  return element;
}

const shown = new WeakMap();

// Give an element new children only if their data have changed, so that a click on one is not lost. Returns whether it did.
export function renew(element, data, children) {
  const key = JSON.stringify(data);
  if (shown.get(element) === key) return false;
  shown.set(element, key);
  element.replaceChildren(...children());
  return true;
}

/** Let a double click on these buttons, or a key that is held on one, count once. */
export function ignoreRepeats(buttons) {
  for (const button of buttons) {
    button.addEventListener("click", (event) => event.detail > 1 && event.stopImmediatePropagation(), true);
    button.addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
  }
}

/** Within a tool's form, Enter finishes the tool and Escape closes it. */
export function bindFormKeys(form, tool) {
  form.addEventListener("keydown", (event) => {
    if (event.key === "Escape") tool.close();
    else if (event.key === "Enter" && !event.target.matches("button")) tool.finish();
    else return;
    event.preventDefault();
    event.stopPropagation();
  });
}
