// What a setup says of the animals, to settle the table's numbers: beside the note that asks for it, and in a list.

import { call } from "./api.js";
import { counted, make } from "./dom.js";
import { submittedNumber } from "./numbers.js";

let numFields = 0; // each number field needs an id

// Each has fields, and reads from them the value of its entry. `doubted` are the points that another reading has.
const CONTROLS = {
  body_parts({ entries, parts }, doubted) {
    const boxes = checkboxes(parts, (part) => entries.body_parts?.includes(part) ?? !doubted.includes(part));
    const read = () => {
      if (!boxes.read().length) throw new Error("A body needs at least one part");
      return boxes.read();
    };
    return { title: "The body consists of", fields: boxes.fields, read };
  },
  body_ends({ entries, parts }, doubted) {
    const ends = entries.body_ends ?? (doubted.length ? doubted : [parts[0], parts.at(-1)]);
    const [front, rear] = ends.map((end, n) => choice(parts, end, n ? "Rear end" : "Front end"));
    return { title: "The body reaches from", fields: [front, "to", rear], read: () => [front.value, rear.value] };
  },
  darts({ entries }) {
    const answers = ["a dart of the animal", "an error of tracking"];
    const title = "A jump of the whole body is";
    const field = choice(answers, entries.darts === undefined ? "" : answers[entries.darts ? 0 : 1], title);
    const read = () => {
      if (!field.value) throw new Error("Choose what a jump is");
      return field.value === answers[0];
    };
    return { title, fields: [field], read };
  },
  hides({ entries: { zones } }) {
    const names = [...new Set(zones.map(({ name }) => name))];
    const boxes = checkboxes(names, (name) => zones.some((zone) => zone.name === name && zone.hides));
    return { title: "These zones hide the animal, and no others:", ...boxes };
  },
  num_animals({ entries }) {
    const title = "Animals in each video:";
    const id = `num-animals-${numFields++}`;
    const field = make("input", { id, type: "text", className: "number", ariaLabel: title, required: true });
    field.value = entries.num_animals ?? "";
    Object.assign(field.dataset, { min: 1, step: 1, whole: "" });
    return { title, fields: [field], read: () => submittedNumber(id) ?? undefined };
  },
  trial: () => ({ title: "The trial is the whole video", fields: [], read: () => ({ start_s: 0 }) }),
};
const LISTED = ["body_parts", "body_ends", "darts", "hides", "num_animals"]; // the trial has its own form

export class Statements {
  // Callbacks in `on`: changed() after an edit of setups, failed(error)
  constructor(on) {
    this.on = on;
    this.groups = new Map(); // of videos with the same parts, zones and statements, which get a new one together
    this.element = make("details", { id: "summary-statements", hidden: true });
  }

  clear() {
    this.groups.clear();
    this.element.hidden = true;
  }

  // `video` is missing if it could not be measured.
  add({ entries, ...names }, video) {
    const parts = video?.parts ?? [...new Set([...(entries.body_parts ?? []), ...(entries.body_ends ?? [])])];
    const key = JSON.stringify([entries, parts]);
    if (!this.groups.has(key)) this.groups.set(key, { entries, parts, videos: [] });
    this.groups.get(key).videos.push({ ...names, doubts: video?.doubts ?? {}, landmarks: video?.landmarks ?? [] });
  }

  // The controls for the note on a doubt.
  settling(doubt) {
    if (!CONTROLS[doubt]) return [];
    const groups = [...this.groups.values()].filter(({ videos }) => videos.some(({ doubts }) => doubt in doubts));
    return groups.map((group) => this.control(doubt, group));
  }

  show() {
    const groups = [...this.groups.values()];
    const count = LISTED.filter((kind) => groups.some((group) => isStated(kind, group))).length;
    const title = `About the animals: ${count ? counted(count, "statement") : "nothing is stated"}`;
    const blocks = groups.flatMap((group) => [
      ...(groups.length > 1 ? [make("p", { className: "note" }, `In ${videosOf(group)}:`)] : []),
      ...LISTED.filter((kind) => isOffered(kind, group)).map((kind) => this.control(kind, group)),
    ]);
    this.element.replaceChildren(make("summary", {}, title), ...blocks);
    this.element.hidden = !groups.length;
  }

  control(kind, group) {
    const { videos } = group;
    const doubted = videos.flatMap(({ doubts }) => doubts[kind] ?? []);
    const landmarks = videos.flatMap((video) => video.landmarks);
    const { title, fields, read } = CONTROLS[kind](
      group,
      kind === "body_parts" ? [...doubted, ...landmarks] : doubted.slice(0, 2),
    );
    const button = (words, value) =>
      make("button", { type: "button", title: videosOf(group), press: () => this.state(kind, group, value) }, words);
    const buttons = [button(`Use for ${counted(videos.length, "video")}`, read)];
    if (isStated(kind, group)) buttons.push(button("Take back", () => null));
    const control = make("span", { className: "statement" }, title, ...fields, ...buttons);
    control.dataset.entry = kind;
    return control;
  }

  async state(kind, { entries, videos }, read) {
    const sessions = new Map(videos.map(({ camera, session }) => [camera, session]));
    try {
      const value = read();
      if (value === undefined) return; // its field has said why
      const zoneOf = ({ name }, index) => ({ index, name, hides: value?.includes(name) ?? null });
      const change = kind === "hides" ? { zones: entries.zones.map(zoneOf) } : { [kind]: value };
      for (const session of sessions.values()) await call("PUT", `api/sessions/${session}/measuring`, change);
    } catch (error) {
      this.on.failed(error);
      return;
    }
    this.on.changed();
  }
}

function isStated(kind, { entries }) {
  return kind === "hides" ? entries.zones.some(({ hides }) => hides !== null) : kind in entries;
}

function isOffered(kind, group) {
  if (kind === "hides") return group.entries.zones.length > 0;
  return !kind.startsWith("body_") || group.parts.length > 1 || isStated(kind, group);
}

function videosOf({ videos }) {
  return videos.length > 1 ? `${videos[0].name} and ${videos.length - 1} more` : videos[0].name;
}

function checkboxes(names, isChecked) {
  const boxes = names.map((name) => make("input", { type: "checkbox", checked: isChecked(name) }));
  const fields = boxes.map((box, n) => make("label", {}, box, names[n]));
  return { fields, read: () => names.filter((_, n) => boxes[n].checked) };
}

function choice(options, value, ariaLabel) {
  const field = make("select", { ariaLabel }, ...options.map((option) => new Option(option, option)));
  field.value = value;
  return field;
}
