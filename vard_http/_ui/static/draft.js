// Edits and saves the value and the TTL of the editor's key. Every write is a compare-and-swap, so
// that a concurrent change is never overwritten silently.

import { NUMBER, button, h } from "./dom.js";
import { USE_KUBECTL, isOwned } from "./kubernetes.js";
import { Manifest } from "./manifest.js";
import { integer, parseTtl } from "./measure.js";
import { attempt, outcomeOf, sentence } from "./outcome.js";
import { isRemoval } from "./tree.js";
import { Value } from "./value.js";

// A Draft is the editor's form for a key. It changes the editor's `node` and `gone`.
export class Draft {
  constructor(editor) {
    const { api } = editor;
    Object.assign(this, { editor, api, saving: false });
    // Holds the events that arrive during a write. Only its response tells which is its own.
    this.deferred = [];
    // Has { isOwn, typed } for each write of this edit whose outcome is not known.
    this.unconfirmed = [];
    // The index or revision of the user's last write.
    this.savedIndex = null;
    this.value = new Value({ edited: () => this.#updateControls(), save: () => this.save() });
    this.manifest = new Manifest(api, () => editor.history.draw());
    this.ttl = h("input", {
      id: `ttl-${api.name}`,
      ...NUMBER,
      placeholder: "unchanged",
      oninput: () => this.#updateControls(),
    });
    this.editButton = button("Edit", "primary writes", () => this.edit(), { title: "e" });
    this.copyButton = button("Copy or rename", "quiet writes", () => editor.copyOrRename());
    this.cancelButton = button("Cancel", "quiet", () => this.cancel());
    this.saveButton = button("Save", "primary writes", () => this.save(), { title: "Ctrl Enter" });
    this.conflict = h("div", { class: "conflict", role: "alert", hidden: true });
    this.viewing = h(
      "div",
      { class: "buttons" },
      button("Delete", "quiet danger-text writes", () => editor.remove()),
      h("span", { class: "grow" }),
      this.copyButton,
      this.editButton,
    );
    this.editing = h(
      "div",
      {},
      h(
        "div",
        { class: "row" },
        h("label", { for: this.ttl.id }, "TTL, seconds"),
        this.ttl,
        h("span", { class: "dim" }, "0: none"),
      ),
      h("div", { class: "buttons" }, this.cancelButton, this.saveButton),
    );
    this.element = h(
      "div",
      { class: "value" },
      this.value.element,
      this.manifest.element,
      this.conflict,
      this.viewing,
      this.editing,
    );
  }

  // Returns whether there are unsaved changes.
  get dirty() {
    return this.value.editing && (this.value.changed || this.ttl.value !== "");
  }

  // Returns a text that differs whenever the user has typed something else.
  get #typed() {
    return `${this.ttl.value}\n${this.value.raw}`;
  }

  // Shows a key, or nothing for null.
  show(node) {
    this.element.hidden = !node;
    this.#showConflict(null);
    const owned = Boolean(node) && isOwned(node);
    this.manifest.show(owned ? node : null);
    if (!node) return;
    this.value.show(node);
    if (owned) this.editor.say(USE_KUBECTL);
    else if (node.escaped) this.editor.say("The value is not plain text: \\xNN stands for a byte.");
    for (const part of [this.value.element, this.editButton, this.copyButton]) part.hidden = owned;
    this.#updateControls();
  }

  edit() {
    const { node, message } = this.editor;
    if (!node || node.dir || this.value.editing || isOwned(node)) return;
    // "Saved" would seem to describe the new text.
    if (message.classList.contains("good")) this.editor.say("");
    this.value.edit();
    this.#updateControls();
    this.value.field.focus();
  }

  stop() {
    this.value.stop();
    this.restoredLease = null;
    this.unconfirmed = [];
    this.ttl.value = "";
  }

  // Discards the edit and shows the stored value again.
  cancel() {
    this.stop();
    if (this.editor.gone) return this.#updateControls();
    this.editor.show(this.theirs ?? this.editor.node);
    return this.editButton.focus();
  }

  #updateControls() {
    this.saveButton.disabled = this.saving || (!this.dirty && !this.editor.gone);
    // The response to a pending write would undo any choice that is made before it.
    for (const choice of [this.cancelButton, ...this.conflict.querySelectorAll("button")])
      choice.disabled = this.saving;
    this.viewing.hidden = this.value.editing;
    this.editing.hidden = !this.value.editing;
    this.editor.history.draw();
  }

  // Handles an event that changes or removes the key.
  apply(event) {
    const { action, node } = event;
    const isShown = (shown) => shown && node.modifiedIndex <= shown.modifiedIndex;
    if (this.saving) this.deferred.push(event);
    else if (isShown(this.editor.node) || isShown(this.theirs)) return;
    else if (isRemoval(action)) this.#showDeleted(action === "expire" ? "expired" : "was deleted");
    else if (!this.meet(node)) this.editor.say(`Changed just now: ${action}.`);
  }

  // Shows a newer state of the key without losing an edit. Returns whether it is the user's write.
  meet(node) {
    const own = this.unconfirmed.findLast(({ isOwn }) => isOwn(node));
    if (own) this.#showSaved({ node, isInferred: true }, own.typed);
    else if (!this.dirty) this.editor.show(node);
    else if (node.dir) this.#showDeleted("is a directory now");
    else this.#showConflictWith(node);
    return Boolean(own);
  }

  #showDeleted(how) {
    const { editor } = this;
    editor.gone = true;
    if (editor.message.classList.contains("good")) editor.say("");
    editor.history.show(editor.node.key);
    editor.metadata.updateCountdown();
    const create = () => {
      if (!this.value.editing) this.value.edit();
      this.save();
    };
    this.#showConflict(`The key ${how}. The value above is not stored.`, [
      button("Dismiss", "quiet", () => editor.leave(this.api.parent(editor.node.key))),
      button("Create it again", "writes", create, { hidden: isOwned(editor.node) }),
    ]);
    this.#updateControls();
  }

  // Shows a conflict between the edit and a concurrent write. Both survive until the user chooses.
  #showConflictWith(theirs) {
    const { editor } = this;
    const overwrite = () => {
      editor.show(theirs);
      this.save();
    };
    editor.gone = false;
    this.value.show(theirs);
    const [from, to] = [editor.node, theirs].map(({ modifiedIndex }) => integer(modifiedIndex));
    this.#showConflict(
      `The key has changed while you edited it (${this.api.counter} ${from} → ${to}). The diff above compares its value with yours.`,
      [
        button("Use their value", "quiet", () => this.cancel()),
        button("Overwrite with mine", "writes", overwrite),
      ],
    );
    this.theirs = theirs;
  }

  // Shows a text and the user's choices, or nothing for null.
  #showConflict(text, choices) {
    this.theirs = null;
    this.conflict.hidden = !text;
    this.conflict.replaceChildren(
      ...(text ? [h("p", {}, text), h("div", { class: "buttons" }, choices)] : []),
    );
  }

  // Writes the value of the revision `then`, unless the key has changed since the revision `seen`.
  async restore(wanted, then, seen) {
    const { editor } = this;
    if (!editor.node) {
      editor.show({ ...wanted, modifiedIndex: then, lease: null });
      this.#showDeleted("was deleted");
    } else editor.node.modifiedIndex = seen ?? then;
    // A Kubernetes object bypasses the field, in which a conflict would leave it open for editing.
    if (isOwned(wanted)) return editor.stayUntil(this.#write(wanted));
    this.value.edit(wanted);
    this.ttl.value = wanted.ttl;
    this.restoredLease = wanted.lease;
    return await this.save();
  }

  async save() {
    const { editor } = this;
    const { node, gone, offset } = editor;
    if (!node || node.dir || this.saving || (!this.dirty && !gone)) return;
    if (isOwned(node)) return editor.say(USE_KUBECTL, "bad");
    const { ttl, text } = await outcomeOf(() => ({ ttl: parseTtl(this.ttl.value) }));
    if (text) return editor.say(text, "bad");
    if (gone && (node.expiration || node.lease) && !ttl && !this.restoredLease)
      return editor.say("The key was temporary. Enter a TTL, or 0 for none.", "warn");
    await editor.stayUntil(this.#write({ raw: this.value.raw, ttl, lease: this.restoredLease, offset }));
  }

  async #write(wanted) {
    const { api, editor } = this;
    const { node, gone } = editor;
    const typed = this.#typed;
    this.saving = true;
    this.#updateControls();
    editor.say("Saving…");
    const result = await attempt(api.cluster, { what: `Saving ${api.show(node.key)}`, api: api.name }, () =>
      gone ? api.create(node.key, wanted) : api.write(node, wanted),
    );
    this.saving = false;
    this.#showResult(result, typed);
    this.#updateControls();
    for (const event of this.deferred.splice(0)) editor.event(event);
  }

  #showResult(result, typed) {
    const { is, node, text, isOwn } = result;
    if (is === "ok") this.#showSaved(result, typed);
    else if (is === "unknown") {
      if (isOwn) this.unconfirmed.push({ isOwn, typed });
      const advice = "It is safe to save again, because the write is conditional.";
      this.editor.say(`It is not known whether it was saved. ${sentence(text)} ${advice}`, "warn");
    } else if (!node || !this.meet(node)) {
      if (is === "missing") this.#showDeleted("was deleted");
      this.editor.say(`Not saved: ${sentence(text)}`, "bad");
    }
  }

  // Shows the stored result of a write, for which the form held `typed`.
  #showSaved({ node, offset, isInferred }, typed) {
    const { editor, api } = this;
    // The user may have typed more while the request was in flight.
    if (this.#typed === typed) this.stop();
    this.unconfirmed = [];
    this.savedIndex = node.modifiedIndex;
    editor.show(node, offset);
    const how = isInferred ? ", by this write or an equal one" : "";
    const where = `${api.counter} ${integer(node.modifiedIndex)}`;
    if (!this.dirty) editor.say(`Saved${how}: ${where}.`, "good");
    else editor.say(`Your earlier text is stored at ${where}, but not your changes since.`, "warn");
  }
}
