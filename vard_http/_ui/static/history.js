// Shows a key's lease and its history: which user changed it and when, with a diff and
// a button that restores an old value.

import { difference, rendered } from "./diff.js";
import { button, h, onPress, setProblem, setText, syncChildren } from "./dom.js";
import { describeObject, isOwned } from "./kubernetes.js";
import { renderLease } from "./leases.js";
import { bytes, integer } from "./measure.js";
import { isRevealed, masked, maskedYaml, preview, reveal } from "./secrets.js";
import { valueFields } from "./text.js";
import { planUndo } from "./undo.js";

const LEASE_REFRESH_INTERVAL_MS = 2000;
// Limits the reloads of the history of a key that changes constantly.
const RELOAD_DELAY_MS = 200;
const ONLY_ROOT = "Only root may see this old value.";
// Formats a time. The Swedish locale gives the form YYYY-MM-DD HH:MM:SS.
const moment = (ms) => (ms ? new Date(ms).toLocaleString("sv-SE") : "an earlier time");
// For the oldest change, only the value may be known.
const author = ({ at, by, manager }) => manager || by || (at ? "the cluster" : "an unknown client");

// A KeyHistory lists the past changes of the key that the editor shows.
export class KeyHistory {
  // `api` is V2Keys or V3Keys. `editor` shows the key and writes restored values.
  constructor(api, editor) {
    Object.assign(this, { api, editor, key: null, changes: [], rows: new Map() });
    this.lease = h("p", { class: "lease", hidden: true });
    this.list = h("ol", { class: "revisions", "aria-label": "History" });
    this.more = h(
      "button",
      {
        class: "quiet small",
        hidden: true,
        onclick: () => this.#load(this.changes[this.changes.length - 1].revision),
      },
      "Load older changes",
    );
    this.problem = h("p", { class: "dim", hidden: true });
    this.change = h("div", { class: "change", hidden: true });
    this.element = h(
      "section",
      { class: "past", hidden: true },
      this.lease,
      h("h3", {}, "History"),
      this.problem,
      this.list,
      this.more,
      this.change,
    );
    onPress(this.list, "li", ({ change }) => this.#choose(change));
    setInterval(() => {
      if (this.element.offsetParent && !document.hidden) this.#refreshLease();
    }, LEASE_REFRESH_INTERVAL_MS);
  }

  // Shows the history of an existing or deleted key, or nothing if `key` is null.
  show(key) {
    const isOtherKey = key !== this.key;
    this.element.hidden = key === null;
    if (isOtherKey) {
      Object.assign(this, { key, changes: [], chosen: null });
      this.change.hidden = this.more.hidden = this.problem.hidden = true;
      this.draw();
    }
    if (key === null) return;
    // The lease is refreshed periodically anyway, so do not fetch it for every change of the
    // key.
    if (this.known && this.known.ID === this.editor.node?.lease) this.editor.renew(this.known);
    else this.#refreshLease();
    this.#load();
  }

  async #refreshLease() {
    const { key, editor } = this;
    const id = this.api.lease && editor.node?.lease;
    this.lease.hidden = !id || editor.gone;
    if (this.lease.hidden) return;
    const lease = await this.api.lease(id).catch(() => null);
    if (!lease || key !== this.key || editor.node?.lease !== id) return;
    this.known = lease;
    editor.renew(lease);
    renderLease(this.lease, this.api, lease);
  }

  // Loads the latest changes, or those before a revision. At most one more load is queued while a
  // request is in flight.
  async #load(before) {
    if (this.loading) {
      this.again = { before };
      return;
    }
    this.loading = true;
    const { key } = this;
    const page = await this.api.history(key, before).catch((error) => ({ error }));
    this.loading = false;
    if (key === this.key) setProblem(this.problem, page.error ? `Not read: ${page.error.message}` : "");
    if (!page.error && key === this.key) {
      const firstKnown = page.changes.findIndex(
        ({ revision }) => revision === this.changes[0]?.revision,
      );
      if (before) this.changes.push(...page.changes);
      else
        this.changes =
          firstKnown < 0 ? page.changes : [...page.changes.slice(0, firstKnown), ...this.changes];
      if (before || firstKnown < 0) this.more.hidden = !page.more;
      this.draw();
    }
    if (this.again) setTimeout(({ before: next }) => this.#load(next), RELOAD_DELAY_MS, this.again);
    this.again = null;
  }

  // Returns a text that differs whenever the chosen change must be drawn again: its buttons depend
  // on the key's current value, and a diff with revealed secrets must not outlast that.
  get #state() {
    const { node, gone } = this.editor;
    return String([isRevealed(this.key), node?.modifiedIndex, gone, this.changes[0]?.revision]);
  }

  // The user may have been about to restore when another client wrote, so that write still leads to
  // a conflict. The user's own does not, nor does one that has enabled the button.
  #chooseAgain() {
    const { node, draft } = this.editor;
    const isSeen = !this.canRestore || node?.modifiedIndex === draft.savedIndex;
    this.#choose(this.chosen, this.withNow, isSeen ? undefined : this.seen);
  }

  draw() {
    if (this.chosen && this.drawnFor !== this.#state) this.#chooseAgain();
    const rows = new Map(
      this.changes.map((change) => [
        change.revision,
        this.rows.get(change.revision) ?? this.#row(change),
      ]),
    );
    this.rows = rows;
    for (const [revision, row] of rows) {
      row.firstChild.setAttribute("aria-pressed", String(revision === this.chosen?.revision));
      setText(row.firstChild.lastChild, this.#summary(row.change));
    }
    syncChildren(this.list, [...rows.values()]);
  }

  #summary(change) {
    if (change.withheld) return ONLY_ROOT;
    const raw = atob(change.value ?? "");
    return change.deleted
      ? change.action
      : preview({
          key: this.key,
          ...valueFields(raw, change.bytes),
          object: change.object,
        });
  }

  #row(change) {
    const by = author(change);
    const row = h(
      "li",
      {},
      h(
        "button",
        { class: "quiet", title: `${moment(change.at)}, by ${change.by || by}` },
        h("b", {}, integer(change.revision)),
        h("span", { class: "dim" }, moment(change.at)),
        h("span", { class: "dim by" }, by),
        h("span", { class: change.deleted ? "bad" : "preview" }),
      ),
    );
    row.change = change;
    return row;
  }

  // Returns the texts of two nodes as they are `compared` and as they are `shown`, and whether
  // secrets are `hidden`.
  async #texts(nodes) {
    const { key } = this;
    const object = nodes.find((node) => node && isOwned(node))?.object;
    const revisions = nodes.map((node) => node?.modifiedIndex);
    const compared = object
      ? await this.api.render(key, revisions).catch((error) => [undefined, error.message])
      : nodes.map((node) => node?.value);
    const shown = compared.map((text) => (object ? maskedYaml(key, object, text) : masked(key, text)));
    const isMaskedSecret = object?.kind === "Secret" && !isRevealed(key);
    const hidden = isMaskedSecret || shown.some((text, at) => text !== compared[at]);
    return { compared, shown, hidden };
  }

  // Takes the key back to `old`, which it was at the revision `then`, unless it has changed since
  // the revision `seen`.
  async #restore(old, then, seen) {
    const { api, editor, key } = this;
    if (!(await editor.confirmLeave())) return;
    const { writes, omissions, hasEnded } = await planUndo(api, key, { then }).catch((error) => ({
      writes: [],
      omissions: [error.message],
    }));
    if (key !== this.key) return;
    const wanted = writes.find(({ dir }) => !dir)?.wanted;
    if (wanted) return editor.draft.restore(wanted, then, seen);
    editor.say(omissions.join(" ") || "The key has this value already.", "warn");
    const restoreForGood = async () => {
      if (await editor.confirmLeave()) editor.draft.restore({ ...old, ttl: "0" }, then, seen);
    };
    if (hasEnded)
      editor.message.append(" ", button("Restore it without a TTL", "small writes", restoreForGood));
  }

  // Shows the diff of a change or, with `withNow`, the diff from that change to the current
  // value. A restore is refused if the key has changed since the revision `seen`, which is null
  // for an absent key.
  async #choose(change, withNow = false, seen = this.editor.node?.modifiedIndex ?? null) {
    Object.assign(this, { chosen: change, withNow, seen, drawnFor: this.#state });
    const choosing = (this.choosing = {});
    const isOutdated = () => choosing !== this.choosing || this.chosen !== change;
    this.draw();
    const { key } = this;
    const { revision, deleted } = change;
    const node = (record) =>
      record && "value" in record
        ? {
            key,
            ...valueFields(atob(record.value)),
            object: this.api.isV2 ? null : describeObject(atob(record.value)),
            modifiedIndex: record.revision,
          }
        : undefined;
    const page = await this.api.history(key, revision + 1, true).catch(() => null);
    if (!page?.changes.length || isOutdated()) return;
    const [own, earlier] = page.changes;
    if (own.withheld || (deleted && earlier?.withheld))
      return this.change.replaceChildren(h("p", { class: "dim" }, ONLY_ROOT));
    const hasDiff = !earlier?.withheld;
    withNow ||= !hasDiff;
    const [after, before] = [node(page.changes[0]), node(page.changes[1])];
    const old = deleted ? before : after;
    const now = this.editor.gone ? undefined : this.editor.node;
    const revealed = isRevealed(key);
    const { compared, shown, hidden } = await this.#texts(withNow ? [old, now] : [before, after]);
    if (isOutdated() || revealed !== isRevealed(key)) return;
    const lines = difference(...shown);
    const showSecrets = () => {
      reveal(key);
      this.editor.draft.value.refresh();
      this.editor.draft.manifest.refresh();
      this.#choose(change, withNow);
    };
    const toggle = (text, since) =>
      h(
        "button",
        {
          class: "small",
          "aria-pressed": String(withNow === since),
          onclick: () => this.#choose(change, since),
        },
        text,
      );
    const title = `${deleted ? "Deleted" : `${bytes(change.bytes)} written`} at ${moment(change.at)} by ${author(change)}`;
    const same = old && now && old.raw === now.raw;
    // Restoring the latest change would do nothing, so the button undoes it instead.
    const undo = !deleted && before && revision === now?.modifiedIndex;
    // A value can be older than the history, so it is named by the last revision at which it held.
    const next = undo || deleted ? change : this.changes.findLast((each) => each.revision > revision);
    const then = next ? next.revision - 1 : revision;
    const differs = lines.some(([sign]) => "+-".includes(sign));
    const placeholder =
      compared[0] === compared[1] ? "No difference." : "Only a masked part differs.";
    const restoreLabel = deleted ? "Restore deleted value" : "Restore this value";
    this.canRestore = Boolean(undo || (old && !same));
    this.change.replaceChildren(
      h(
        "div",
        { class: "head" },
        h("h3", {}, title),
        h(
          "div",
          { class: "group" },
          ...(hasDiff ? [toggle("This change", false)] : []),
          toggle("Compare with current", true),
        ),
      ),
      differs ? rendered(lines) : h("p", { class: "dim" }, placeholder),
      h(
        "div",
        { class: "buttons" },
        hidden ? h("button", { class: "quiet", onclick: showSecrets }, "Reveal secrets") : null,
        h(
          "button",
          {
            class: "primary writes",
            disabled: !this.canRestore,
            onclick: () =>
              this.#restore(undo ? before : old, then, seen).then(() => this.#choose(change, withNow)),
          },
          undo ? "Undo this change" : restoreLabel,
        ),
      ),
    );
    this.change.hidden = false;
  }
}
