// Limits the length of a list. A list that is cut says so, and offers the rest.

import { h, setText } from "./dom.js";
import { integer } from "./measure.js";

const GROWTH_FACTOR = 5;

// A Limit holds how many items a list shows, as `value`, and the line that ends a list that is cut.
export class Limit {
  // `raised()` is called when the user has asked for more, of which there can be `max` in all.
  constructor(initial, raised, max = Infinity) {
    Object.assign(this, { initial, max, value: initial });
    const raise = () => {
      this.value = Math.min(max, this.value * GROWTH_FACTOR);
      raised();
    };
    this.text = h("span", { class: "dim" });
    this.button = h("button", { type: "button", class: "quiet small", onclick: raise }, "Show more");
    this.element = h("p", { class: "row limit", hidden: true }, this.text, this.button);
  }

  reset() {
    this.value = this.initial;
    this.say("");
  }

  // Says that the list is cut, or for an empty text that it is not.
  say(text) {
    const isAtMax = this.value === this.max;
    this.element.hidden = !text;
    this.button.hidden = isAtMax;
    setText(this.text, text && isAtMax ? `${text} Search for the others.` : text);
  }

  // Says how many of `total` items are shown, unless all are. `noun` is in the plural.
  count(total, noun) {
    const text = `${integer(this.value)} of ${integer(total)} ${noun} are shown.`;
    this.say(total > this.value ? text : "");
  }
}
