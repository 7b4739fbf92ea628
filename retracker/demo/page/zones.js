// Zones: drawing a polygon or a circle by clicks, their list, and their outlines on a canvas.

import { $, bindFormKeys, make, renew } from "./dom.js";
import { text } from "./marks.js";

const COLOUR = "#7dffb0";

export class Zones {
  // Callbacks in `on`: changed() at each step, begin(start) takes up the tool, set(zones) resolves to whether it worked
  constructor(on) {
    this.on = on;
    this.zones = [];
    this.aspect = 1; // a pixel's width by its height
    this.clicks = null; // of the zone that is being drawn
    this.edited = null; // the zone that it replaces
    $("zone").addEventListener("click", () => this.begin(null));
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

  get task() {
    if (!this.placing) return "";
    if (this.edited && !this.clicks.length) return "Rename the zone, or click to draw it anew";
    if (!this.isCircle)
      return this.isWhole ? "Click more corners, or type a name and press Enter" : "Click the zone's corners in turn";
    return ["Click the circle's centre", "Click a place on its edge", "Type its name, and press Enter"][
      this.clicks.length
    ];
  }

  begin(edited) {
    this.on.begin(() => {
      this.edited = edited;
      $("zone-name").value = edited?.name ?? "";
      if (edited) $("zone-shape").value = edited.corners ? "polygon" : "circle";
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
    const shape = this.clicks.length ? this.shapeOf(this.clicks) : this.edited;
    const zones = [...this.zones];
    const place = zones.findIndex(({ name }) => name === this.edited?.name);
    zones[place < 0 ? zones.length : place] = { ...shape, name: $("zone-name").value.trim() || `zone${number}` };
    if (await this.on.set(zones)) this.close();
  }

  close() {
    this.clicks = this.edited = null;
    $("zone-name").blur();
    $("zone-form").hidden = true;
    this.on.changed();
  }

  show(zones, aspect, disabled) {
    this.zones = zones;
    this.aspect = aspect;
    const entry = (zone) => {
      const edit = () => this.begin(zone);
      const remove = () => this.on.set(zones.filter((other) => other !== zone));
      const name = make("button", { disabled, title: "Rename this zone, or draw it anew", press: edit }, zone.name);
      const cross = make("button", { disabled, ariaLabel: `Remove the zone ${zone.name}`, press: remove }, "✕");
      return make("li", {}, name, cross);
    };
    renew($("zone-list"), [zones, disabled], () => zones.map(entry));
  }

  // `place(x, y)` leads from the video to the canvas.
  draw(context, place, pointer) {
    for (const zone of this.zones) {
      drawZone(context, zone, place);
      const [x, y] = zone.corners?.[0] ?? [zone.centre[0], zone.centre[1] - zone.radius];
      const at = place(x, y);
      text(context, zone.name, at.x + 6, at.y + 12, COLOUR);
    }
    if (!this.clicks?.length) return;
    const next = pointer && !this.isWhole ? [[pointer.x, pointer.y]] : [];
    drawZone(context, this.shapeOf([...this.clicks, ...next]), place);
    context.fillStyle = COLOUR;
    for (const { x, y } of this.clicks.map((xy) => place(...xy))) context.fillRect(x - 3, y - 3, 6, 6);
  }
}

export function drawZone(context, { corners, centre, radius }, place) {
  const outline = new Path2D();
  if (corners) {
    for (const { x, y } of corners.map((xy) => place(...xy))) outline.lineTo(x, y);
  } else {
    const { x, y } = place(...centre);
    outline.arc(x, y, place(centre[0], centre[1] + radius).y - y, 0, 2 * Math.PI);
  }
  outline.closePath();
  Object.assign(context, { fillStyle: `${COLOUR}18`, strokeStyle: "#0009", lineWidth: 3.5, lineJoin: "round" });
  context.fill(outline, "evenodd");
  context.stroke(outline);
  Object.assign(context, { strokeStyle: COLOUR, lineWidth: 1.5 });
  context.stroke(outline);
}
