// Implements the value field. It starts read-only, masks secrets, and shows a diff
// against the stored value during an edit.

import { difference, rendered } from "./diff.js";
import { PLAIN, h, setText } from "./dom.js";
import { EscapeOption } from "./escapes.js";
import { detectFormat } from "./formats.js";
import { isSecret, masked, reveal } from "./secrets.js";
import { decoded, valueFields } from "./text.js";

const unixLines = (text) => text.replaceAll("\r\n", "\n");

// Copies text to the clipboard. Unlike navigator.clipboard, this also works without TLS.
function copy(text) {
  document.addEventListener(
    "copy",
    (event) => {
      event.clipboardData.setData("text/plain", text);
      event.preventDefault();
    },
    { once: true },
  );
  document.execCommand("copy");
}

// A Value is the field in which the user reads and edits a key's value.
export class Value {
  // `edited()` is called when the text changes, and `save()` when the user presses Ctrl+Enter.
  constructor({ edited, save }) {
    this.stored = { key: "", ...valueFields("") };
    this.editing = false;
    this.field = h("textarea", {
      "aria-label": "Value",
      ...PLAIN,
      rows: 2,
      readonly: true,
      oninput: () => {
        this.#draw();
        edited();
      },
    });
    this.field.addEventListener("keydown", (event) => {
      if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
        event.preventDefault();
        save();
      }
    });
    this.escapes = new EscapeOption(this.field, () => {
      this.#draw();
      edited();
    });
    this.form = h("span", { class: "form", role: "status" });
    this.formatButton = h(
      "button",
      {
        class: "quiet small",
        onclick: () => {
          this.field.value = this.formatted;
          this.#draw();
          edited();
        },
      },
      "Format",
    );
    this.mask = h("button", {
      class: "quiet small",
      onclick: () => {
        reveal(this.stored.key, this.hidden);
        this.#fill(this.stored);
        edited();
      },
    });
    this.copy = h("button", {
      class: "quiet small",
      onclick: () => {
        const { raw, value } = this.stored;
        // The clipboard holds only text, which ends at a zero byte on some systems.
        copy(raw.includes("\0") ? value : (decoded(raw) ?? value));
        setText(this.copy, "Copied");
      },
    });
    this.changes = h("div", { class: "changes" });
    this.element = h(
      "div",
      {},
      this.field,
      h(
        "div",
        { class: "row under" },
        this.form,
        this.formatButton,
        this.escapes.element,
        h("span", { class: "grow" }),
        this.mask,
        this.copy,
      ),
      this.changes,
    );
  }

  // Shows the stored value. An edit in progress is preserved and compared with the new value.
  show(node) {
    const hasEdits = this.changed;
    this.stored = node;
    if (hasEdits) this.#draw();
    else this.#fill(node);
  }

  // Shows the stored value again, after its secrets were revealed elsewhere.
  refresh() {
    if (!this.editing) this.#fill(this.stored);
  }

  // Starts an edit from the value of `node`, which defaults to the stored one.
  edit(node = this.stored) {
    this.editing = true;
    this.#fill(node);
  }

  stop() {
    this.editing = false;
    this.#fill(this.stored);
  }

  // Returns the bytes that the field stands for during an edit.
  get raw() {
    const text = this.field.value;
    return this.escapes.bytesOf(this.crlf ? text.replaceAll("\n", "\r\n") : text);
  }
  get changed() {
    return this.editing && this.raw !== this.stored.raw;
  }
  // Returns whether the value has a secret that is masked, except during an edit.
  get hidden() {
    return masked(this.stored.key, this.stored.value) !== this.stored.value;
  }

  #fill({ value, escaped }) {
    // A text field has only LF. Text that is not escaped has CR only if every line ends in CRLF.
    this.crlf = value.includes("\r");
    this.field.value = unixLines(this.editing ? value : masked(this.stored.key, value));
    this.field.readOnly = !this.editing;
    this.escapes.set(escaped);
    setText(this.copy, "Copy");
    this.#draw();
  }

  #draw() {
    const { key, value } = this.stored;
    const form = this.hidden && !this.editing ? null : detectFormat(key, this.field.value);
    this.formatted = form?.formatted;
    setText(this.form, describeFormat(form));
    this.form.className = `form ${form?.problem ? "bad" : "good"}`;
    this.formatButton.hidden =
      !this.editing || !form?.formatted || form.formatted === this.field.value;
    this.mask.hidden = this.editing || !isSecret(key, value);
    this.copy.hidden = this.editing;
    setText(this.mask, this.hidden ? "Show" : "Hide");
    if (!this.changed) return this.changes.replaceChildren();
    // The diff shows the bytes that would be stored, not how they were typed.
    const lines = difference(unixLines(value), unixLines(valueFields(this.raw).value));
    return this.changes.replaceChildren(h("h3", {}, "Unsaved changes"), rendered(lines));
  }
}

// Returns the status text for a result of `detectFormat`.
function describeFormat(format) {
  if (!format) return "";
  if (format.problem) return `${format.name}: ${format.problem}`;
  return format.formatted === null ? format.name : `${format.name}, well-formed`;
}
