// The editor for one key's value and TTL. Every write is a compare-and-swap,
// so that a concurrent change is never overwritten silently.

import { signIn } from "./actions.js";
import { Unreachable } from "./cluster.js";
import { Directory } from "./directory.js";
// `h(tag, attributes, ...children)` creates an HTML element.
import { NUMBER, confirm, h, setText } from "./dom.js";
import { bytes, duration, integer, parseTtl, plural, remainingSeconds } from "./measure.js";
import { copyOrRename, exportFile, importFile } from "./transfer.js";
import { KeyHistory } from "./history.js";
import { USE_KUBECTL, isOwned } from "./kubernetes.js";
import { Manifest } from "./manifest.js";
import { isRemoval } from "./tree.js";
import { planUndo, showPointInTime } from "./undo.js";
import { Value } from "./value.js";

// An Editor shows one key, and saves or deletes it.
export class Editor {
  // `api` is V2Keys or V3Keys. `go(key, dir)` opens another key, and `leave(key)` returns to the
  // tree, at `key` unless that is null.
  constructor(root, api, { go, leave, create }) {
    Object.assign(this, { root, api, go, leave, create, node: null, saving: false });
    // Holds the events that arrive during a write. Only its response tells which is its own.
    this.deferred = [];
    // Settles when all requests whose responses change the editor have been handled.
    this.pending = null;
    this.#build();
    setInterval(() => this.#updateCountdown(), 500);
  }

  #build() {
    const button = (text, kind, onclick, more) =>
      h("button", { class: kind, onclick, ...more }, text);
    this.title = h("h2", { class: "path", tabindex: "-1" });
    this.metadata = h("dl", { class: "metadata" });
    this.countdown = h("span", { class: "countdown", role: "timer" });
    this.value = new Value({ edited: () => this.#updateControls(), save: () => this.save() });
    this.manifest = new Manifest(this.api, () => this.history.draw());
    this.ttl = h("input", {
      id: `ttl-${this.api.name}`,
      ...NUMBER,
      placeholder: "unchanged",
      oninput: () => this.#updateControls(),
    });
    this.editButton = button("Edit", "primary writes", () => this.edit(), { title: "e" });
    this.copyButton = button("Copy or rename", "quiet writes", () => this.#copyOrRename());
    this.cancelButton = button("Cancel", "quiet", () => this.#cancelEdit());
    this.saveButton = button("Save", "primary writes", () => this.save(), { title: "Ctrl Enter" });
    this.message = h("div", { class: "message", role: "status" });
    this.conflict = h("div", { class: "conflict", role: "alert", hidden: true });
    this.viewing = h(
      "div",
      { class: "buttons" },
      button("Delete", "quiet danger-text writes", () => this.remove()),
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
    this.form = h(
      "div",
      { class: "value" },
      this.value.element,
      this.manifest.element,
      this.conflict,
      this.viewing,
      this.editing,
    );
    this.table = new Directory(this.api, this.go);
    this.deleteDirectoryButton = button(
      this.api.isV2 ? "Delete directory" : "Delete folder",
      "quiet danger-text writes",
      () => this.remove(),
    );
    this.copyDirectoryButton = button("Copy or rename", "quiet writes", () => this.#copyOrRename());
    this.directory = h(
      "div",
      {},
      h(
        "div",
        { class: "row" },
        this.deleteDirectoryButton,
        this.copyDirectoryButton,
        button("Point in time", "quiet", () => showPointInTime(this.api, this.node.key)),
        button("Import", "quiet writes", () => importFile(this.api)),
        button("Export", "quiet", () =>
          exportFile(this.api, this.node.key).catch((error) =>
            this.#showMessage(error.message, "bad"),
          ),
        ),
        button("New key here", "primary writes", () => this.create()),
      ),
      this.table.element,
    );
    this.card = h(
      "div",
      { class: "card", hidden: true },
      button("← Keys", "quiet back", () => this.leave(null)),
      this.title,
      this.metadata,
      this.message,
      this.form,
      this.directory,
    );
    this.history = new KeyHistory(this.api, this);
    this.card.append(this.history.element);
    this.root.append(this.card);
  }

  // Returns whether there are unsaved changes.
  get dirty() {
    return this.value.editing && (this.value.changed || this.ttl.value !== "");
  }

  // Asks before an edit with unsaved changes is discarded. Returns false if the user keeps it.
  async confirmLeave() {
    await this.pending;
    if (!this.dirty) return true;
    this.question ??= confirm(
      "Discard your changes?",
      [`The value of ${this.api.show(this.node.key)} is not saved.`],
      "Discard changes",
    );
    const isDiscarded = Boolean(await this.question);
    this.question = null;
    if (isDiscarded && this.dirty) this.#cancelEdit();
    return isDiscarded;
  }

  // Keeps the editor on its key until `promise` settles, so that no response is applied to another.
  #stayUntil(promise) {
    this.pending = Promise.allSettled([this.pending, promise]).then(() => null);
    return promise;
  }

  // Returns whether this key, or with `dir` this directory, is shown. In v3 both can have one name.
  shows(key, dir) {
    return this.node?.key === key && (this.api.isV2 || Boolean(this.node.dir) === Boolean(dir));
  }

  // Reads `key` from the server and shows it, or says why it cannot. `dir` selects a v3 folder.
  // Returns false if the editor stays as it is.
  async open(key, dir = false) {
    const mayLeave = () => this.shows(key, dir) || this.confirmLeave();
    if (!(await mayLeave())) return false;
    const attempt = (this.opening = {});
    const found = await this.#read(key, { dir });
    const isWanted = () => attempt === this.opening;
    // During a slow read, the user may have begun another edit or save.
    if (!found || !isWanted() || !(await mayLeave()) || !isWanted()) return false;
    if (!this.shows(key, dir)) this.#stopEditing();
    // An edit stays based on the revision at which it began.
    else if (this.dirty) return true;
    this.#showMessage("");
    this.#hideConflict();
    if (found.is === "ok") this.#show(found.node);
    else
      this.#clear(
        key,
        { missing: "There is no such key.", forbidden: "You may not read this key." }[found.is] ??
          found.text,
      );
    return true;
  }

  // Ignores the response to an `open` that is in flight.
  abandonOpening() {
    this.opening = null;
  }

  async #read(key, options) {
    try {
      const found = await this.api.read(key, options);
      this.offset = found.offset;
      return found;
    } catch (error) {
      this.#showMessage(error.message, "bad");
      return null;
    }
  }

  // Shows only a message in place of `key`.
  #clear(key, text, kind = "bad") {
    this.#stopEditing();
    this.node = null;
    this.history.show(key);
    this.card.hidden = false;
    this.form.hidden = this.directory.hidden = true;
    setText(this.title, this.api.show(key));
    this.metadata.replaceChildren();
    this.#showMessage(text, kind);
  }

  // Closes the current key and shows the top-level listing.
  close() {
    this.#stopEditing();
    this.#showMessage("");
    this.history.show(null);
    this.#hideConflict();
    this.#show(this.api.tree.top);
  }

  #show(node) {
    this.node = { ...node };
    // `gone` becomes true if the key is deleted or expires while it is shown.
    this.gone = false;
    this.card.hidden = false;
    setText(this.title, this.api.show(this.node.key) || "All keys");
    this.form.hidden = Boolean(node.dir);
    this.directory.hidden = !node.dir;
    this.deleteDirectoryButton.hidden = !this.isDeletable;
    this.copyDirectoryButton.hidden = !this.isDeletable || !this.api.isV2;
    this.table.show(node.dir ? this.node.key : null);
    if (!node.dir) {
      this.value.show(this.node);
      if (node.escaped) this.#showMessage("The value is not plain text: \\xNN stands for a byte.");
      const owned = isOwned(this.node);
      if (owned) this.#showMessage(USE_KUBECTL);
      this.manifest.show(owned ? this.node : null);
      for (const part of [this.value.element, this.editButton, this.copyButton]) part.hidden = owned;
    }
    this.history.show(node.dir ? null : node.key);
    this.#renderMetadata();
    this.#updateControls();
    this.#updateCountdown();
  }

  // Returns whether the shown node can be deleted, which the root cannot.
  get isDeletable() {
    return this.api.isDeletable(this.node);
  }

  // Returns whether the shown node is a v3 prefix, which is not stored itself.
  get #isPrefix() {
    return Boolean(this.node.dir) && !this.api.isV2;
  }

  #renderMetadata() {
    const { node } = this;
    const metadata = node.dir ? [] : [["Size", bytes(node.bytes)]];
    if (node.modifiedIndex)
      metadata.push(
        ["Modified", integer(node.modifiedIndex)],
        ["Created", integer(node.createdIndex)],
      );
    if (node.version) metadata.push(["Version", integer(node.version)]);
    const { kind, namespace, name, api_version: version, summary } = node.object ?? {};
    const object = kind
      ? { Kind: `${kind} (${version})`, Namespace: namespace, Name: name }
      : { Object: summary };
    metadata.unshift(...Object.entries(object).filter(([, text]) => text));
    this.metadata.hidden = !this.isDeletable || this.#isPrefix;
    this.metadata.replaceChildren(
      ...[...metadata, ["Expires", this.countdown]].map(([label, value]) =>
        h("div", {}, h("dt", {}, label), h("dd", {}, value)),
      ),
    );
  }

  #updateCountdown() {
    if (!this.node) return;
    const secondsLeft = remainingSeconds(this.node, this.offset ?? 0);
    const expires = secondsLeft === null ? "never" : `in ${duration(secondsLeft)}`;
    setText(this.countdown, this.gone ? "deleted" : expires);
    this.countdown.classList.toggle("soon", secondsLeft !== null && secondsLeft < 10);
  }

  // Updates the countdown, because keep-alives extend a lease.
  renew({ expiration }) {
    this.node.expiration = expiration;
    this.#updateCountdown();
  }

  async #copyOrRename() {
    const key = await copyOrRename(this.api, this.node);
    if (key) this.go(key);
  }

  edit() {
    if (!this.node || this.node.dir || this.value.editing || isOwned(this.node)) return;
    this.value.edit();
    this.#updateControls();
    this.value.field.focus();
  }

  #stopEditing() {
    this.value.stop();
    this.restoredLease = null;
    this.ttl.value = "";
  }

  // Discards the edit and shows the stored value again.
  #cancelEdit() {
    const node = this.theirs ?? this.node;
    this.#stopEditing();
    if (this.gone) return this.#updateControls();
    this.#hideConflict();
    this.#show(node);
    return this.editButton.focus();
  }

  #updateControls() {
    this.saveButton.disabled = this.saving || (!this.dirty && !this.gone);
    // The response to a pending write would undo any choice that is made before it.
    for (const choice of [this.cancelButton, ...this.conflict.querySelectorAll("button")])
      choice.disabled = this.saving;
    this.viewing.hidden = this.value.editing;
    this.editing.hidden = !this.value.editing;
    this.history.draw();
  }

  #showMessage(text, kind = "") {
    setText(this.message, text);
    this.message.className = `message ${kind}`;
  }

  // Handles a change event.
  event(event) {
    this.table.apply(event);
    this.#applyChange(event);
  }

  // Shows a change of the open key, or a conflict if the change would lose an edit.
  #applyChange({ action, node }) {
    if (
      !this.node ||
      !this.isDeletable ||
      this.#isPrefix ||
      (node.key !== this.node.key &&
        !(this.api.parent(this.node.key) && this.node.key.startsWith(`${node.key}/`)))
    )
      return;
    if (this.saving) {
      this.deferred.push({ action, node });
      return;
    }
    const isShown = (shown) => shown && node.modifiedIndex <= shown.modifiedIndex;
    if (isShown(this.node) || isShown(this.theirs)) return;
    const removed = isRemoval(action);
    if (node.key !== this.node.key && !removed) return;
    if (this.node.dir) {
      this.node.expiration = removed ? null : node.expiration;
      if (removed) this.#clear(this.node.key, `Removed: ${action}.`);
      return;
    }
    if (removed) this.#showDeleted(action === "expire" ? "expired" : "was deleted");
    else if (this.dirty) this.#showConflictWith(node);
    else {
      this.#show(node);
      this.#showMessage(`Changed just now: ${action}.`);
    }
  }

  #showDeleted(how) {
    this.gone = true;
    this.history.show(this.node.key);
    this.#updateControls();
    this.#updateCountdown();
    this.#showConflict([
      h("p", {}, `The key ${how}. The value above is no longer stored.`),
      h(
        "div",
        { class: "buttons" },
        h(
          "button",
          { class: "quiet", onclick: () => this.leave(this.api.parent(this.node.key)) },
          "Dismiss",
        ),
        h(
          "button",
          {
            class: "writes",
            hidden: isOwned(this.node),
            onclick: () => {
              if (!this.value.editing) this.value.edit();
              this.save();
            },
          },
          "Create it again",
        ),
      ),
    ]);
  }

  // Shows a conflict between the edit and a concurrent write. Both survive until the user
  // chooses.
  #showConflictWith(theirs) {
    const overwrite = () => {
      this.#hideConflict();
      this.#show(theirs);
      this.save();
    };
    this.value.show({ ...theirs, key: this.node.key });
    this.#showConflict(
      [
        h(
          "p",
          {},
          `Another client changed this key while you edited it (${this.api.counter} ${integer(this.node.modifiedIndex)} → ${integer(theirs.modifiedIndex)}). The diff above compares their value with yours.`,
        ),
        h(
          "div",
          { class: "buttons" },
          h("button", { class: "quiet", onclick: () => this.#cancelEdit() }, "Use their value"),
          h("button", { class: "writes", onclick: overwrite }, "Overwrite with mine"),
        ),
      ],
      theirs,
    );
  }

  #showConflict(parts, theirs = null) {
    this.theirs = theirs;
    this.conflict.replaceChildren(...parts);
    this.conflict.hidden = false;
  }
  #hideConflict() {
    this.theirs = null;
    this.conflict.hidden = true;
    this.conflict.replaceChildren();
  }

  // Takes the key back to the revision `then`, unless it has changed since the revision `seen`.
  async restore(key, then, seen) {
    if (!(await this.confirmLeave())) return;
    const { writes, omissions } = await planUndo(this.api, key, { then }).catch((error) => ({
      writes: [],
      omissions: [error.message],
    }));
    if (key !== this.history.key) return;
    const wanted = writes[0]?.wanted;
    if (!wanted) return this.#showMessage(omissions[0] ?? "The key has this value already.", "warn");
    if (isOwned(wanted)) return this.#restoreObject(writes[0], seen);
    if (!this.node) {
      this.#show({ ...wanted, modifiedIndex: then, lease: null, expiration: null });
      this.#showDeleted("was deleted");
    } else this.node.modifiedIndex = seen;
    this.value.edit(wanted);
    this.ttl.value = wanted.ttl;
    this.restoredLease = wanted.lease;
    await this.save();
  }

  // Bypasses the text field, in which a conflict would leave a Kubernetes object open for editing.
  async #restoreObject({ key, now, wanted }, seen) {
    const writing = now
      ? this.api.write({ key, modifiedIndex: seen }, wanted)
      : this.api.create(key, wanted);
    const { is, node, text } = await writing.catch((error) => ({ text: error.message }));
    if (is !== "ok") {
      const isConflict = is === "changed" || is === "missing";
      return this.#showMessage(isConflict ? "Not saved: another client changed the key." : text, "bad");
    }
    this.#hideConflict();
    this.#show(node);
    this.#showMessage(`Saved: ${this.api.counter} ${integer(node.modifiedIndex)}.`, "good");
  }

  async save() {
    if (!this.node || this.node.dir || this.saving || (!this.dirty && !this.gone)) return;
    if (isOwned(this.node)) return this.#showMessage(USE_KUBECTL, "bad");
    let ttl;
    try {
      ttl = parseTtl(this.ttl.value);
    } catch (error) {
      return this.#showMessage(error.message, "bad");
    }
    if (this.gone && (this.node.expiration || this.node.lease) && !ttl && !this.restoredLease)
      return this.#showMessage("The key was temporary. Enter a TTL, or 0 for none.", "warn");
    const wanted = { raw: this.value.raw, ttl, lease: this.restoredLease, offset: this.offset ?? 0 };
    await this.#stayUntil(this.#write(wanted));
  }

  async #write(wanted) {
    this.#setSaving(true);
    const submitted = this.value.field.value;
    try {
      const saved = await (this.gone
        ? this.api.create(this.node.key, wanted)
        : this.api.write(this.node, wanted));
      this.#setSaving(false);
      if (saved.is !== "ok") return await this.#handleRejection(saved, wanted.raw);
      this.offset = saved.offset;
      this.#hideConflict();
      // Stay in edit mode if the user typed more while the request was in flight.
      if (this.value.field.value === submitted) this.#stopEditing();
      this.#show(saved.node);
      this.#showMessage(`Saved: ${this.api.counter} ${integer(saved.node.modifiedIndex)}.`, "good");
    } catch (error) {
      this.#setSaving(false);
      if (!(error instanceof Unreachable)) throw error;
      await this.#resolveUnknownOutcome(wanted.raw);
    } finally {
      this.#setSaving(false);
      for (const event of this.deferred.splice(0)) this.#applyChange(event);
    }
    return undefined;
  }

  #setSaving(saving) {
    this.saving = saving;
    this.#updateControls();
  }

  async #handleRejection({ is, node, text }, raw) {
    if (is === "forbidden") {
      this.#showMessage("You may not write this key.", "bad");
      if (await signIn(this.api.cluster, this.api.name)) await this.save();
    } else if (is === "changed") {
      // A browser repeats a request whose connection breaks, so the other write may be this one.
      if (node.raw === raw && raw !== this.node.raw)
        this.#showMessage("The key already has this value, from this write or another.", "warn");
      else this.#showMessage("Not saved: another client changed the key.", "bad");
      if (!node.dir) {
        this.gone = false;
        this.#showConflictWith(node);
      }
    } else if (is === "missing") {
      this.#showMessage("Not saved.", "bad");
      this.#showDeleted("was deleted");
    } else this.#showMessage(`Not saved: ${text}`, "bad");
  }

  // Handles a write without a definite result. Only reading the key shows whether it was applied.
  async #resolveUnknownOutcome(raw) {
    const { key, modifiedIndex } = this.node;
    this.#showMessage("The write was not confirmed. Checking whether the value was saved…", "warn");
    const current = await this.#read(key, { sure: true });
    if (!current) return;
    const changed = current.is === "ok" && current.node.modifiedIndex !== modifiedIndex;
    if (current.is === "failed")
      this.#showMessage(`It is not known yet whether it was saved: ${current.text}`, "bad");
    else if (changed && current.node.raw === raw) {
      this.#stopEditing();
      this.#show(current.node);
      this.#showMessage("The write was not confirmed, but the value is saved.", "good");
    } else if (changed) this.#showConflictWith(current.node);
    else
      this.#showMessage(
        "Not saved yet, but the write may still be applied. It is safe to save again: the write is conditional.",
        "warn",
      );
  }

  // Deletes the keys of a v3 folder, and offers to undo that.
  async #removeFolder(prefix) {
    const { api } = this;
    const { count, revision, isPartial } = await this.#stayUntil(api.count(prefix));
    if (isPartial) throw new Error("you may not read all keys of this folder.");
    if (!count) throw new Error("the folder has no keys.");
    const texts = [`The folder is deleted with its ${plural(count, "key")}.`];
    if (prefix.startsWith("/registry/"))
      texts.push("Kubernetes keeps its objects here. It is safer to delete them with kubectl.");
    if (!(await confirm(`Delete ${api.show(prefix)}?`, texts, `Delete ${plural(count, "key")}`)))
      return;
    const { is, text, deleted, before } = await this.#stayUntil(api.removeFolder(prefix, revision));
    if (is === "forbidden" && (await signIn(api.cluster, api.name))) return this.remove();
    if (is !== "ok") throw new Error(is === "changed" ? "another client has added keys." : text);
    this.history.show(null);
    // A browser repeats a request whose connection breaks. The first one's revision is unknown.
    if (!deleted)
      return this.#clear(prefix, "The keys are already deleted, by this request or another.", "warn");
    this.#clear(prefix, `Deleted ${plural(deleted, "key")}.`, "good");
    const undo = async () => {
      if (await showPointInTime(api, prefix, before)) this.go(prefix, true);
    };
    this.message.append(" ", h("button", { class: "small writes", onclick: undo }, "Undo"));
  }

  async remove() {
    if (!this.node || !this.isDeletable) return;
    if (this.#isPrefix)
      return this.#removeFolder(this.node.key).catch(({ message, sent }) =>
        this.#showMessage(sent ? message : `Not deleted: ${message}`, "bad"),
      );
    // Events replace `this.node` while the question is open, so only this copy is deleted.
    const { key, dir, modifiedIndex } = this.node;
    const current = dir ? await this.#stayUntil(this.#read(key)) : {};
    if (!current) return;
    if (dir && !current.node?.dir) return this.go(key);
    const confirmed = await confirm(
      `Delete ${this.api.show(key)}?`,
      [
        dir
          ? `The directory is deleted with its ${plural(current.node.count, "entry", "entries")} and everything below.`
          : `The key is deleted if it is still at ${this.api.counter} ${integer(modifiedIndex)}.`,
      ],
      dir ? "Delete everything" : "Delete",
    );
    if (!confirmed) return;
    try {
      const removal = this.api.remove({ key, dir, modifiedIndex });
      const { is, node, text } = await this.#stayUntil(removal);
      if (is === "ok" || is === "missing") {
        this.#stopEditing();
        this.node = null;
        if (dir) this.leave(this.api.parent(key));
        else this.#clear(key, "Deleted.", "good");
      } else if (is === "forbidden" && (await signIn(this.api.cluster, this.api.name)))
        await this.remove();
      else if (is === "changed") {
        this.#show(node);
        this.#showMessage(
          "Not deleted: another client changed the key. Its current value is shown.",
          "bad",
        );
      } else this.#showMessage(`Not deleted: ${text}`, "bad");
    } catch (error) {
      this.#showMessage(error.message, "bad");
    }
  }
}
