// Turns the text of a field into the bytes to store. What is typed is taken literally, unless the
// field began with bytes that are not text, or the user has turned escapes on.

// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, h } from "./dom.js";
import { encoded, hasEscape, unescapeBytes } from "./text.js";

// An EscapeOption lets the user say whether \xNN in a text field is a byte or four characters. It
// is visible only while that makes a difference.
export class EscapeOption {
  // `changed()` is called when the user changes the option.
  constructor(field, changed, label = "\\xNN is a byte") {
    this.field = field;
    this.box = h("input", { type: "checkbox", onchange: changed });
    this.element = h("label", { class: "check", hidden: true }, this.box, label);
    field.addEventListener("input", () => this.set(this.box.checked));
  }

  set(isOn) {
    this.box.checked = isOn;
    this.element.hidden = this.field.readOnly || !hasEscape(this.field.value);
  }

  // Returns the bytes that `text` stands for.
  bytesOf(text) {
    return this.box.checked ? unescapeBytes(text) : encoded(text);
  }
}

// A NameField is the labelled field of a dialog in which the user names a key to write.
export class NameField {
  // `suggested` is a key as it is displayed. `changed()` is called when the name changes.
  constructor(api, { id, label, suggested, changed }) {
    this.api = api;
    this.input = h("input", { id, value: suggested, autofocus: true, ...PLAIN, oninput: changed });
    this.escapes = new EscapeOption(this.input, changed, "\\xNN in the name is a byte");
    this.escapes.set(hasEscape(suggested));
    this.elements = [h("label", { for: id }, label), this.input, this.escapes.element];
  }

  get key() {
    return this.api.parseInput(this.input.value, (text) => this.escapes.bytesOf(text));
  }
}
