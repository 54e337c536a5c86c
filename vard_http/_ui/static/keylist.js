// Renders the tree of keys, or the matches of a search, and moves through it with the keyboard.
// Only the visible rows are in the DOM.

import { h, onPress, s, setAttribute, setText, syncChildren } from "./dom.js";
import { duration, integer, remainingSeconds } from "./measure.js";
import { noKeysText } from "./nothing.js";
import { isRemoval } from "./tree.js";

const ROW_HEIGHT_PX = 28;
// This many rows are rendered above and below the visible ones.
const OVERSCAN_ROWS = 12;
// The End key loads pages of this size on its way to the last key.
const MAX_PAGE_SIZE = 25_000;
// A page that could not be loaded is tried again after this delay.
const RETRY_DELAY_MS = 2000;
const MAX_HIGHLIGHTED_KEYS = 5000;

// A KeyList is the left panel of the Keys view.
export class KeyList {
  // `openKey(key)` and `openDirectory(key)` show the row that the user has chosen in `editor`.
  constructor(api, search, editor, { openKey, openDirectory }) {
    Object.assign(this, { api, search, editor, openKey, openDirectory });
    // The index of the row that has the keyboard focus.
    this.active = 0;
    // Maps keys to the time of their last event, so that their rows are highlighted.
    this.touched = new Map();
    // Holds the row elements that are in the DOM.
    this.rendered = new Map();
    this.space = h("div", { class: "space", role: "none" });
    this.element = h(
      "div",
      { class: "tree", role: "tree", tabindex: "0", "aria-label": "Keys" },
      this.space,
    );
    onPress(this.space, ".node", ({ row }) => {
      this.active = this.rows.findIndex((other) => other.key === row.key && other.kind === row.kind);
      this.#openRow(row);
    });
    this.element.addEventListener("keydown", (event) => this.#onKeydown(event));
    for (const name of ["scroll", "focus", "blur"])
      this.element.addEventListener(name, () => this.drawSoon());
    new ResizeObserver(() => this.drawSoon()).observe(this.element);
  }

  get tree() {
    return this.api.tree;
  }

  // Highlights the row that an event concerns.
  touch({ action, node: { key } }) {
    if (this.touched.size > MAX_HIGHLIGHTED_KEYS) this.touched.clear();
    this.touched.set(isRemoval(action) ? this.api.parent(key) : key, Date.now());
  }

  scrollToTop() {
    this.element.scrollTop = this.active = 0;
  }

  #rows() {
    if (this.search.found)
      return this.search.found.map((node) => ({
        key: node.key,
        level: 1,
        kind: node.dir ? "dir" : "key",
        node,
      }));
    return this.tree.rows();
  }

  drawSoon() {
    this.planned ??= requestAnimationFrame(() => {
      this.planned = null;
      this.#draw();
    });
  }

  #draw() {
    const rows = (this.rows = this.#rows());
    this.active = Math.max(0, Math.min(this.active, rows.length - 1));
    const first = Math.max(0, Math.floor(this.element.scrollTop / ROW_HEIGHT_PX) - OVERSCAN_ROWS);
    const last = Math.min(
      rows.length,
      Math.ceil((this.element.scrollTop + this.element.clientHeight) / ROW_HEIGHT_PX) + OVERSCAN_ROWS,
    );
    this.space.style.height = `${rows.length * ROW_HEIGHT_PX}px`;
    if (!this.api.isV2 && !this.search.running) setText(this.search.note, this.api.note);
    const rendered = new Map();
    for (let i = first; i < last; i++) {
      const name = `${rows[i].kind} ${rows[i].key}`;
      const element = this.rendered.get(name) ?? this.#createRow(rows[i].kind);
      this.#fillRow(element, rows[i], i, rows.length);
      rendered.set(name, element);
      if (["more", "problem"].includes(rows[i].kind)) this.#loadMore(rows[i].of);
    }
    this.rendered = rendered;
    syncChildren(this.space, [...rendered.values()]);
    if (rows.length) this.element.setAttribute("aria-activedescendant", `row-${this.active}`);
    else this.element.removeAttribute("aria-activedescendant");
  }

  #loadMore(directory) {
    const listing = this.tree.opened.get(directory);
    const isDue = !listing?.problem || Date.now() - listing.failedAt > RETRY_DELAY_MS;
    if (listing && !listing.loading && isDue)
      this.tree.load(directory).then(() => this.drawSoon());
  }

  // Loads all open directories to their last page, until the user presses another key.
  async #loadToEnd() {
    const token = (this.reading = {});
    for (const [directory, listing] of this.tree.opened) {
      while (this.reading === token && listing.next !== null) {
        if (this.tree.opened.get(directory) !== listing) break;
        await this.tree.load(directory, MAX_PAGE_SIZE);
        if (listing.problem) break;
        this.active = this.#rows().length - 1;
        this.#draw();
        this.scrollToActive();
      }
    }
  }

  // Creates an empty row element, which is reused for as long as its key is visible.
  #createRow(kind) {
    const element = h("div", { role: "treeitem" });
    if (kind !== "dir" && kind !== "key") return element;
    const arrow = s(
      "svg",
      { viewBox: "0 0 10 10", width: 10, height: 10 },
      s("path", { d: "M3 1.5 7 5 3 8.5" }),
    );
    element.append(
      h("span", { class: "twist", "aria-hidden": "true" }, kind === "dir" ? arrow : null),
      h("span", { class: "name" }),
      h("span", { class: kind === "dir" ? "count" : "preview" }),
      h("span", { class: "ttl", title: "time to live" }),
    );
    return element;
  }

  #fillRow(element, row, i, count) {
    const { kind } = row;
    const open = kind === "dir" && !this.search.found ? this.tree.isOpen(row.key) : null;
    const fresh = Date.now() - (this.touched.get(row.key) ?? 0) < 900;
    const chosen =
      this.editor.node?.key === row.key && Boolean(this.editor.node.dir) === (kind === "dir");
    element.row = row;
    for (const [name, value] of Object.entries({
      id: `row-${i}`,
      "aria-level": row.level,
      "aria-setsize": count,
      "aria-posinset": i + 1,
      "aria-selected": chosen,
    }))
      setAttribute(element, name, String(value));
    if (open === null) element.removeAttribute("aria-expanded");
    else setAttribute(element, "aria-expanded", String(open));
    element.className = `node ${{ dir: "dir", key: "key", problem: "bad" }[kind] ?? "dim"}${i === this.active ? " active" : ""}${chosen ? " chosen" : ""}${fresh ? " fresh" : ""}`;
    element.style.top = `${i * ROW_HEIGHT_PX}px`;
    element.style.paddingLeft = `${row.level * 16 - 8}px`;
    const text = {
      more: "more…",
      before: "Previous keys…",
      empty: kind === "empty" && emptyText(this.api, row),
      problem: row.text,
    }[kind];
    if (text !== undefined) {
      setText(element, text);
      return;
    }
    const entry = row.node;
    const [, name, summary, ttl] = element.children;
    const secondsLeft = remainingSeconds(entry, this.api.cluster.view?.offset ?? 0);
    // The first level below a v3 prefix has no parent row that would show the start of its keys.
    const isWhole = this.search.found || (!this.api.isV2 && row.level === 1);
    setText(name, isWhole ? this.api.show(row.key) : this.api.short(row.key, row.of));
    setText(summary, kind === "dir" ? integer(entry.count) : this.api.preview(entry));
    const leaseLabel = entry.lease ? "lease" : "";
    setText(ttl, secondsLeft === null ? leaseLabel : duration(secondsLeft));
    ttl.classList.toggle("soon", secondsLeft !== null && secondsLeft < 10);
  }

  async #openRow(row) {
    if (row.kind === "key" || this.search.found) return this.openKey(row.key);
    if (row.kind === "before") return this.tree.restart(row.of).then(() => this.drawSoon());
    if (row.kind !== "dir") return undefined;
    await this.#toggle(row);
    await this.openDirectory(row.key);
    this.drawSoon();
    return undefined;
  }

  async #toggle(row) {
    if (this.tree.isOpen(row.key)) this.tree.close(row.key);
    else {
      this.drawSoon();
      await this.tree.load(row.key);
    }
    this.drawSoon();
  }

  // Moves the keyboard focus to the row of `key` that has this kind.
  activate(key, kind) {
    const at = this.#rows().findIndex((row) => row.key === key && row.kind === kind);
    if (at >= 0) this.active = at;
    // The list cannot scroll until drawing has given it its height.
    this.#draw();
    this.scrollToActive();
    this.drawSoon();
  }

  scrollToActive() {
    const top = this.active * ROW_HEIGHT_PX;
    if (top < this.element.scrollTop) this.element.scrollTop = top;
    else if (top + ROW_HEIGHT_PX > this.element.scrollTop + this.element.clientHeight)
      this.element.scrollTop = top + ROW_HEIGHT_PX - this.element.clientHeight;
  }

  #onKeydown(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const row = this.rows?.[this.active];
    this.reading = null;
    const page = Math.max(1, Math.floor(this.element.clientHeight / ROW_HEIGHT_PX) - 1);
    const step = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: page,
      PageUp: -page,
      Home: -Infinity,
      End: Infinity,
    }[event.key];
    if (step !== undefined)
      this.active = Math.max(0, Math.min(this.rows.length - 1, this.active + step));
    else if (!row) return;
    else if (event.key === "ArrowRight" && row.kind === "dir" && !this.search.found) {
      if (!this.tree.isOpen(row.key)) this.#toggle(row);
      else this.active++;
    } else if (event.key === "ArrowLeft" && !this.search.found) {
      if (row.kind === "dir" && this.tree.isOpen(row.key)) this.#toggle(row);
      else this.activate(row.of, "dir");
    } else if (event.key === "Enter" || event.key === " ")
      this.#openRow(row).then(() => {
        if (event.key === "Enter" && row.kind === "key" && !this.editor.draft.element.hidden)
          this.editor.draft.editButton.focus();
      });
    else return;
    if (event.key === "End") this.#loadToEnd();
    event.preventDefault();
    event.stopPropagation();
    this.scrollToActive();
    this.drawSoon();
  }
}

// Returns the text of the only row of a directory in which nothing is listed.
function emptyText(api, { of, level, count }) {
  // v2 counts hidden keys too.
  if (api.isV2 && count) return "Only hidden keys, which open by their full name.";
  return level === 1 ? noKeysText(api, of) : "empty";
}
