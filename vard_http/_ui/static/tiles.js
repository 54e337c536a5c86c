// Shows a row of headline numbers.

import { h, setText } from "./dom.js";

// Tiles is one row of tiles, in the order in which they were first set.
export class Tiles {
  element = h("dl", { class: "tiles", hidden: true });
  #parts = new Map();

  // Sets a tile's value, the note beside it, and the CSS class of the value.
  set(name, value, note = "", kind = "") {
    if (!this.#parts.has(name)) {
      const parts = [h("b"), h("span", { class: "dim" })];
      this.#parts.set(name, parts);
      this.element.append(h("div", {}, h("dt", {}, name), h("dd", {}, parts)));
    }
    const [strong, dim] = this.#parts.get(name);
    setText(strong, value);
    setText(dim, note);
    strong.className = kind;
    this.element.hidden = false;
  }
}
