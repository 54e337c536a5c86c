// Shows how far an action on many keys has come, and lets the user stop it.

import { button, h, setText } from "./dom.js";
import { integer } from "./measure.js";

export const STOPPED = "You have stopped it.";

const running = new Set();

// Returns whether leaving the page would cut an action off.
export const isInProgress = () => running.size > 0;

// A Progress follows one action through its phases. It is hidden until the first one begins.
export class Progress extends EventTarget {
  isStopped = false;

  constructor() {
    super();
    this.bar = h("progress", { "aria-label": "Progress" });
    this.text = h("span");
    this.button = button("Stop", "small", () => this.stop(), { title: "Esc" });
    this.element = h("span", { class: "progress row", hidden: true }, this.bar, this.text, this.button);
  }

  // Returns the result of `action(progress)`, and removes the element afterwards.
  async run(action) {
    running.add(this);
    try {
      return await action(this);
    } finally {
      running.delete(this);
      this.element.remove();
    }
  }

  // Begins a phase of `total` steps. `label` follows their count, as in "keys copied".
  begin(label, total) {
    Object.assign(this, { label, total, done: 0 });
    this.element.hidden = false;
    this.advance(0);
    this.element.scrollIntoView({ block: "nearest" });
  }

  // Counts finished steps, and dispatches "change".
  advance(steps = 1) {
    this.done += steps;
    Object.assign(this.bar, { max: this.total || 1, value: this.done });
    setText(this.text, this.count);
    this.dispatchEvent(new Event("change"));
  }

  get count() {
    return `${integer(this.done)} of ${integer(this.total)} ${this.label}`;
  }

  // Asks the action to begin no further step. Requests that are under way still complete.
  stop() {
    this.isStopped = this.button.disabled = true;
    setText(this.button, "Stopping…");
  }

  // Throws if the user has stopped the action. It is for the time before the first write of a key.
  throwIfStopped() {
    if (this.isStopped) throw new Error("Stopped; nothing was written.");
  }
}
