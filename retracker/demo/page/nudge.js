// A point moved by keys: shown at once, and taken as one correction after a pause.

const PAUSE_MS = 600;

export class Nudge {
  // Callbacks in `on`: moved() at each step, correct(id, xy, t) after a pause, ended(held)
  constructor(on) {
    this.on = on;
    this.held = null; // { id, t, x, y, moved }
  }

  // Start moving the point from where it is in frame t.
  take(point, t) {
    this.held = { id: point.id, title: point.title, t, x: point.x[t], y: point.y[t], moved: false };
    this.on.moved();
  }

  by(x, y, { width, height }) {
    const { held } = this;
    held.x = Math.min(width, Math.max(0, held.x + x));
    held.y = Math.min(height, Math.max(0, held.y + y));
    held.moved = true;
    clearTimeout(this.waiting);
    this.waiting = setTimeout(() => this.keep(), PAUSE_MS);
    this.on.moved();
  }

  // Correct the point now; it can be moved further.
  async keep() {
    clearTimeout(this.waiting);
    const { held } = this;
    if (!held?.moved) return;
    held.moved = false;
    await this.on.correct(held.id, { x: held.x, y: held.y }, held.t);
  }

  async end() {
    const { held } = this;
    const kept = this.keep();
    this.held = null;
    this.on.moved();
    await kept;
    this.on.ended(held);
  }
}
