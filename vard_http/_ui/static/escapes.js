// Turns the text of a field into the bytes to store. What is typed is taken literally, unless the
// field began with bytes that are not text, or the user has turned escapes on. Text that only
// looks for something is tried both ways.

import { PLAIN, h } from "./dom.js";
import { encoded, hasEscape, unescapeBytes } from "./text.js";

// Returns the bytes that a text to look for can mean: itself, and then with \xNN as a byte.
export const readingsOf = (text) => [...new Set([encoded(text), unescapeBytes(text)])];

// Returns the result of `look(bytes)` for the first reading of `text` for which that `isFound`, or
// else for the last.
export async function lookUp(text, look, isFound) {
  let result;
  for (const bytes of readingsOf(text)) if (isFound((result = await look(bytes)))) break;
  return result;
}

// Returns the key or the v3 prefix that the user means by `text`. It is taken literally only if
// that names something which exists or has a history.
export async function resolveName(api, text) {
  const [literal, escaped] = [encoded, unescapeBytes].map((bytesOf) => api.parseInput(text, bytesOf));
  const isKnown = async () => (await api.exists(literal)) || (await api.history(literal)).changes.length;
  return literal !== escaped && (await isKnown().catch(() => false)) ? literal : escaped;
}

// Returns the text in which a filter looks for a displayed name. A backslash that would begin an
// escape is displayed as one, so it has the name as it was typed too.
export const withLiteral = (shown) =>
  hasEscape(shown) ? `${shown.replaceAll("\\x5c", "\\")}\n${shown}` : shown;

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
