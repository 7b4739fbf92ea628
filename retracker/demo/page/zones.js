// Zones and the arena: drawing a polygon or a circle by clicks, their list, and their outlines on a canvas.

import { $, bindFormKeys, make, renew } from "./dom.js";
import { text } from "./marks.js";

const COLOUR = "#7dffb0";
const ARENA_COLOUR = "#8fd3ff";

export class Zones {
  // Callbacks in `on`: changed() at each step, begin(start) takes up the tool, set({ zones } or { arena }) resolves to whether it worked
  constructor(on) {
    this.on = on;
    this.zones = [];
    this.arena = null;
    this.isArena = false; // that is what is being drawn
    this.aspect = 1; // a pixel's width by its height
    this.clicks = null; // of the zone that is being drawn
    this.edited = null; // the index of the zone that it replaces
    $("zone").addEventListener("click", () => this.begin(null));
    $("arena").addEventListener("click", () => this.begin(null, { isArena: true }));
    $("zone-set").addEventListener("click", () => this.finish());
    $("zone-cancel").addEventListener("click", () => this.close());
    $("zone-back").addEventListener("click", () => this.setClicks(this.clicks.slice(0, -1)));
    $("zone-shape").addEventListener("change", () => this.setClicks([]));
    bindFormKeys($("zone-form"), this);
  }

  get placing() {
    return this.clicks !== null;
  }

  get isCircle() {
    return $("zone-shape").value === "circle";
  }

  get isWhole() {
    return this.clicks.length ? this.clicks.length >= (this.isCircle ? 2 : 3) : this.edited !== null;
  }

  // The server is told only which zones stay: it may have placed them elsewhere by now.
  get kept() {
    return this.zones.map(({ name }, index) => ({ name, index }));
  }

  get task() {
    if (!this.placing) return "";
    if (this.isArena && this.isWhole) return this.isCircle ? "Press Enter" : "Click more corners, or press Enter";
    if (this.isArena && !this.isCircle) return "Click the corners of all that the animal can reach, walls included";
    if (this.edited !== null && !this.clicks.length) return "Rename the zone, or click to draw it anew";
    if (!this.isCircle)
      return this.isWhole ? "Click more corners, or type a name and press Enter" : "Click the zone's corners in turn";
    return ["Click the circle's centre", "Click a place on its edge", "Type its name, and press Enter"][
      this.clicks.length
    ];
  }

  begin(edited, { isArena = false } = {}) {
    this.on.begin(() => {
      this.edited = edited;
      this.isArena = isArena;
      $("zone-name").value = isArena ? "arena" : (this.zones[edited]?.name ?? "");
      $("zone-name").readOnly = isArena;
      if (edited !== null) $("zone-shape").value = this.zones[edited].corners ? "polygon" : "circle";
      $("zone-form").hidden = false;
      this.setClicks([]);
    });
  }

  click({ x, y }) {
    this.setClicks([...(this.isCircle ? this.clicks.slice(0, 1) : this.clicks), [x, y]]);
  }

  setClicks(clicks) {
    this.clicks = clicks;
    $("zone-set").disabled = !this.isWhole;
    $("zone-back").disabled = !clicks.length;
    $("zone-name").focus(); // so that typing names the zone, and sets off no shortcuts
    this.on.changed();
  }

  shapeOf(clicks) {
    if (!this.isCircle) return { corners: clicks };
    const [centre, edge = centre] = clicks;
    return { centre, radius: Math.hypot((edge[0] - centre[0]) * this.aspect, edge[1] - centre[1]) };
  }

  async finish() {
    if (!this.isWhole) return;
    let number = 1;
    while (this.zones.some(({ name }) => name === `zone${number}`)) number += 1;
    const shape = this.clicks.length ? this.shapeOf(this.clicks) : { index: this.edited };
    const named = { ...shape, name: $("zone-name").value.trim() || `zone${number}` };
    named.hides = this.zones[this.edited]?.hides; // a zone that is drawn anew still does
    const zones = this.kept;
    zones[this.edited ?? zones.length] = named;
    if (await this.on.set(this.isArena ? { arena: named } : { zones })) this.close();
  }

  close() {
    this.clicks = this.edited = null;
    $("zone-name").blur();
    $("zone-form").hidden = true;
    this.on.changed();
  }

  show({ zones, arena }, aspect, disabled) {
    const isShifted = this.edited !== null && zones.length !== this.zones.length; // its index may be another's now
    this.zones = zones;
    if (isShifted) this.close();
    this.arena = arena;
    this.aspect = aspect;
    const entry = (zone) => {
      const isArena = zone === arena;
      const index = zones.indexOf(zone);
      const edit = () => this.begin(isArena ? null : index, { isArena });
      const remove = () => this.on.set(isArena ? { arena: null } : { zones: this.kept.toSpliced(index, 1) });
      const title = isArena ? "Draw the arena anew" : "Rename this zone, or draw it anew";
      const name = make("button", { disabled, title, press: edit }, zone.name);
      const ariaLabel = isArena ? "Remove the arena" : `Remove the zone ${zone.name}`;
      const cross = make("button", { disabled, ariaLabel, press: remove }, "✕");
      return make("li", { className: isArena ? "arena" : "" }, name, cross);
    };
    renew($("zone-list"), [zones, arena, disabled], () => [arena, ...zones].filter(Boolean).map(entry));
  }

  // `place(x, y)` leads from the video to the canvas.
  draw(context, place, pointer) {
    if (this.arena) drawZone(context, this.arena, place, { isArena: true });
    for (const zone of this.zones) {
      drawZone(context, zone, place);
      const [x, y] = zone.corners?.[0] ?? [zone.centre[0], zone.centre[1] - zone.radius];
      const at = place(x, y);
      text(context, zone.name, at.x + 6, at.y + 12, COLOUR);
    }
    if (!this.clicks?.length) return;
    const next = pointer && !this.isWhole ? [[pointer.x, pointer.y]] : [];
    drawZone(context, this.shapeOf([...this.clicks, ...next]), place, { isArena: this.isArena });
    context.fillStyle = COLOUR;
    for (const { x, y } of this.clicks.map((xy) => place(...xy))) context.fillRect(x - 3, y - 3, 6, 6);
  }
}

export function drawZone(context, { corners, centre, radius }, place, { isArena = false } = {}) {
  const outline = new Path2D();
  if (corners) {
    for (const { x, y } of corners.map((xy) => place(...xy))) outline.lineTo(x, y);
  } else {
    const { x, y } = place(...centre);
    const edge = place(centre[0], centre[1] + radius);
    outline.arc(x, y, Math.hypot(edge.x - x, edge.y - y), 0, 2 * Math.PI);
  }
  outline.closePath();
  Object.assign(context, { fillStyle: `${COLOUR}18`, strokeStyle: "#0009", lineWidth: 3.5, lineJoin: "round" });
  if (!isArena) context.fill(outline, "evenodd");
  context.stroke(outline);
  Object.assign(context, { strokeStyle: isArena ? ARENA_COLOUR : COLOUR, lineWidth: 1.5 });
  context.stroke(outline);
}
