// The panel that shows one key or directory, and keeps it current from events. draft.js changes a
// key's value, and deletion.js deletes.

import { copyOrRename } from "./copy.js";
import { deleteShown } from "./deletion.js";
import { Directory } from "./directory.js";
import { button, confirm, h, setText } from "./dom.js";
import { Draft } from "./draft.js";
import { directoryOf } from "./dump.js";
import { KeyHistory } from "./history.js";
import { Metadata } from "./metadata.js";
import { outcomeOf } from "./outcome.js";
import { exportFile, importFile } from "./transfer.js";
import { isRemoval } from "./tree.js";
import { showPointInTime } from "./undo.js";

const REASONS = { missing: "There is no such key.", forbidden: "You may not read this key." };

// An Editor shows `node`. If that is null, it shows a message about `absent`, which has its
// `key` and `dir`.
export class Editor {
  // `api` is V2Keys or V3Keys. `go(key, dir)` opens another key, and `leave(key)` returns to the
  // tree, at `key` unless that is null.
  constructor(root, api, { go, leave, create }) {
    Object.assign(this, { api, go, leave, node: null, absent: null, offset: 0 });
    // Settles when all requests whose responses change the editor have been handled.
    this.pending = null;
    this.title = h("h2", { class: "path", tabindex: "-1" });
    this.metadata = new Metadata(this);
    this.message = h("div", { class: "message", role: "status" });
    this.history = new KeyHistory(api, this);
    this.draft = new Draft(this);
    this.table = new Directory(api, go);
    this.directory = h("div", {}, this.#directoryButtons(create), this.table.element);
    const lookBack = () => this.#pointInTime(api.isV2 ? this.absent.key : directoryOf(this.absent.key));
    this.past = h("div", { class: "row" }, button("Point in time", "quiet", lookBack));
    this.card = h(
      "div",
      { class: "card", hidden: true },
      button("← Keys", "quiet back", () => leave(null)),
      this.title,
      this.metadata.element,
      this.message,
      this.draft.element,
      this.directory,
      this.past,
      this.history.element,
    );
    root.append(this.card);
  }

  #directoryButtons(create) {
    const { api } = this;
    const label = api.isV2 ? "Delete directory" : "Delete folder";
    // The root has neither of these.
    this.ownButtons = [
      button(label, "quiet danger-text writes", () => this.remove()),
      button("Copy or rename", "quiet writes", () => this.copyOrRename()),
    ];
    const save = () => exportFile(api, this.node.key).catch((error) => this.say(error.message, "bad"));
    return h(
      "div",
      { class: "row" },
      this.ownButtons,
      button("Point in time", "quiet", () => this.#pointInTime(this.node.key)),
      button("Import", "quiet writes", () => importFile(api)),
      button("Export", "quiet", save),
      button("New key here", "primary writes", create),
    );
  }

  // Returns whether there are unsaved changes.
  get dirty() {
    return this.draft.dirty;
  }

  // Asks before an edit with unsaved changes is discarded. Returns false if the user keeps it.
  async confirmLeave() {
    await this.pending;
    if (!this.dirty) return true;
    this.question ??= confirm(
      "Discard your changes?",
      [`Your changes to ${this.api.show(this.node.key)} are lost, unless a save is still under way.`],
      "Discard changes",
    );
    const isDiscarded = Boolean(await this.question);
    this.question = null;
    if (isDiscarded && this.dirty) this.draft.cancel();
    return isDiscarded;
  }

  // Keeps the editor on its key until `promise` settles, so that no response is applied to another.
  stayUntil(promise) {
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
    const found = await outcomeOf(() => this.api.read(key, { dir, isShown: true }));
    const isWanted = () => attempt === this.opening;
    // During a slow read, the user may have begun another edit or save.
    if (!isWanted() || !(await mayLeave()) || !isWanted()) return false;
    if (!this.shows(key, dir)) this.draft.stop();
    // An edit stays based on the revision at which it began.
    else if (this.dirty) return true;
    // What was said about this very state, such as "Saved", still holds.
    if (!this.shows(key, dir) || found.node?.modifiedIndex !== this.node.modifiedIndex) this.say("");
    if (found.is === "ok") this.show(found.node, found.offset);
    else this.clear({ key }, REASONS[found.is] ?? found.text);
    return true;
  }

  // Ignores the response to an `open` that is in flight.
  abandonOpening() {
    this.opening = null;
  }

  // Reads what is shown again, after a gap in the events or a change of the user.
  async refresh() {
    const shown = this.node ?? this.absent;
    if (!shown || this.dirty) return;
    if (shown.isDeleted) await this.#showIfCreated(shown);
    else if (this.api.isDeletable(shown)) await this.open(shown.key, shown.dir);
    else this.close();
  }

  // Closes the current key and shows the top-level listing.
  close() {
    this.draft.stop();
    this.say("");
    this.show(this.api.tree.top);
  }

  // Shows a node. An edit in progress is kept, and is based on this node from now on.
  show(node, offset = this.offset) {
    // `gone` becomes true if the key is deleted or expires while it is shown.
    Object.assign(this, { node: { ...node }, absent: null, gone: false, offset });
    const isDeletable = this.api.isDeletable(node);
    this.card.hidden = false;
    setText(this.title, this.api.show(node.key) || "All keys");
    this.directory.hidden = !node.dir;
    this.past.hidden = true;
    for (const own of this.ownButtons) own.hidden = !isDeletable;
    this.table.show(node.dir ? node.key : null);
    this.draft.show(node.dir ? null : this.node);
    this.history.show(node.dir ? null : node.key);
    this.metadata.show(this.#isStored ? node : null);
  }

  // Shows only a message in place of a key, or with `dir` of a directory.
  clear({ key, dir }, text, kind = "bad") {
    this.draft.stop();
    Object.assign(this, { node: null, absent: { key, dir, isDeleted: kind === "good" } });
    this.card.hidden = false;
    setText(this.title, this.api.show(key));
    this.directory.hidden = true;
    // A name that does not exist may have been a directory or a folder.
    this.past.hidden = dir === false;
    this.table.show(null);
    this.draft.show(null);
    this.history.show(dir ? null : key);
    this.metadata.show(null);
    this.say(text, kind);
  }

  say(text, kind = "") {
    setText(this.message, text);
    this.message.className = `message ${kind}`;
  }

  // Returns whether the shown node is stored itself, unlike the root or a v3 folder.
  get #isStored() {
    return !this.node.dir || (this.api.isV2 && this.api.isDeletable(this.node));
  }

  // Updates the countdown, because keep-alives extend a lease.
  renew({ expiration }) {
    this.node.expiration = expiration;
    this.metadata.updateCountdown();
  }

  async copyOrRename() {
    const { dir } = this.node;
    const key = await copyOrRename(this.api, this.node);
    if (key) this.go(key, dir);
  }

  async #pointInTime(key) {
    if ((await showPointInTime(this.api, key)) && !this.node) this.go(key, true);
  }

  remove() {
    if (this.node && this.api.isDeletable(this.node)) deleteShown(this);
  }

  // Handles a change event.
  event(event) {
    const { action, node } = event;
    const isBelow = (key, above) => this.api.isV2 && key.startsWith(`${above}/`);
    this.table.apply(event);
    if (!this.node) {
      const key = this.absent?.key;
      if (key && !isRemoval(action) && (node.key === key || isBelow(node.key, key)))
        this.#showIfCreated(this.absent);
    } else if (
      this.#isStored &&
      (node.key === this.node.key || (isRemoval(action) && isBelow(this.node.key, node.key)))
    ) {
      if (!this.node.dir) this.draft.apply(event);
      else if (node.modifiedIndex <= this.node.modifiedIndex) return;
      else if (isRemoval(action)) this.clear(this.node, `Removed: ${action}.`);
      else this.renew(node);
    }
  }

  // Reads the key, because an event may be older than the message that the key does not exist. A
  // deleted directory keeps its "Undo".
  async #showIfCreated(absent) {
    if (absent.dir && (absent.isDeleted || !this.api.isV2)) return;
    const read = () => outcomeOf(() => this.api.read(absent.key, { sure: true }));
    // Of the events that arrive during a read, one leads to another read.
    if (absent.isQueued) return;
    absent.isQueued = true;
    await absent.reading;
    absent.isQueued = false;
    const found = await (absent.reading = read());
    if (found.is !== "ok" || absent !== this.absent) return;
    this.say("Created just now.");
    this.show(found.node, found.offset);
  }
}
