// Shows a v2 directory, or one level below a v3 prefix, as a table that the user can sort
// and filter.

import { PLAIN, h, onPress, setText, syncChildren } from "./dom.js";
import { withLiteral } from "./escapes.js";
import { Limit } from "./limit.js";
import { bytes, duration, integer, remainingSeconds } from "./measure.js";
import { Tree } from "./tree.js";

// The table loads this many entries, in at most this many pages, until the user presses "Read all".
const INITIAL_ENTRIES = 1000;
const INITIAL_PAGES = 5;
const INITIAL_ROWS = 500;
// Events cause at most one redraw in this interval.
const REDRAW_INTERVAL_MS = 500;

// Maps each column to its sort key. For a directory, the size is its number of entries.
const COLUMNS = {
  Name: (entry) => entry.key,
  Value: (entry) => entry.value ?? "",
  Size: (entry) => entry.count ?? entry.bytes,
  TTL: (entry) => (entry.expiration ? Date.parse(entry.expiration) : Infinity),
  Changed: (entry) => entry.modifiedIndex ?? 0,
};

// A Directory is the table of one directory's entries.
export class Directory {
  // `api` is V2Keys or V3Keys, and `open(key, dir)` shows an entry.
  constructor(api, open) {
    // The table is sorted by the column `by`, in descending order if `down` is true.
    Object.assign(this, { api, tree: null, by: "Name", down: false });
    this.filter = h("input", {
      type: "search",
      placeholder: "Filter",
      "aria-label": "Filter the table",
      ...PLAIN,
      oninput: () => this.#draw(),
    });
    this.note = h("span", { class: "dim", role: "status" });
    this.all = h(
      "button",
      { class: "quiet small", onclick: () => this.#read(Infinity, Infinity) },
      "Read all",
    );
    this.heads = Object.keys(COLUMNS).map((name) =>
      h(
        "th",
        { scope: "col" },
        h("button", { class: "quiet small", onclick: () => this.#sort(name) }, name),
      ),
    );
    this.body = h("tbody");
    this.rows = new Map();
    this.limit = new Limit(INITIAL_ROWS, () => this.#draw());
    this.element = h(
      "div",
      { class: "directory" },
      h("div", { class: "row" }, this.filter, this.note, this.all),
      h(
        "div",
        { class: "scroll", tabindex: "0", role: "group", "aria-label": "Entries" },
        h("table", {}, h("thead", {}, h("tr", {}, this.heads)), this.body),
      ),
      this.limit.element,
    );
    onPress(this.body, "a", ({ entry }) => open(entry.key, entry.dir));
  }

  // Shows the directory `key`, or nothing if it is null.
  show(key) {
    this.tree = key === null ? null : new Tree(this.api.tableSource(), key, () => this.#drawSoon());
    this.limit.reset();
    this.#read(INITIAL_ENTRIES, INITIAL_PAGES);
  }

  get #listing() {
    return this.tree?.opened.get(this.tree.top.key);
  }

  async #read(maxEntries, maxPages) {
    const { tree } = this;
    for (let page = 0; tree && page < maxPages; page++) {
      const loaded = tree.load(tree.top.key, INITIAL_ENTRIES);
      if (page === 0) this.#draw();
      await loaded;
      if (tree !== this.tree) return;
      const { entries, next, problem } = this.#listing;
      if (next === null || problem || entries.length >= maxEntries) break;
      if (page === 0) this.#draw();
      else this.#drawSoon();
    }
    this.#draw();
  }

  // Applies a change event to the table.
  apply(event) {
    if (!this.tree?.source.childOf(this.tree.top.key, event.node.key)) return;
    this.tree.apply(event);
    this.#drawSoon();
  }

  #drawSoon() {
    this.planned ??= setTimeout(() => {
      this.planned = null;
      this.#draw();
    }, REDRAW_INTERVAL_MS);
  }

  #sort(name) {
    this.down = name === this.by && !this.down;
    this.by = name;
    this.#draw();
  }

  #draw() {
    if (!this.#listing) return;
    const { entries, next, problem } = this.#listing;
    const isLoaded = next !== "";
    const more = isLoaded && next !== null;
    const value = COLUMNS[this.by];
    const wanted = this.filter.value.trim().toLowerCase();
    const textOf = (entry) => `${withLiteral(this.#name(entry))} ${this.#preview(entry)}`;
    const found = entries.filter((entry) => !wanted || textOf(entry).toLowerCase().includes(wanted));
    found.sort((a, b) => {
      const [x, y] = [value(a), value(b)];
      return (Number(x > y) - Number(x < y)) * (this.down ? -1 : 1);
    });
    const order = this.down ? "descending" : "ascending";
    this.heads.forEach((head) =>
      head.setAttribute("aria-sort", head.textContent !== this.by ? "none" : order),
    );
    const number =
      found.length === entries.length
        ? integer(found.length)
        : `${integer(found.length)} of ${integer(entries.length)}`;
    setText(
      this.note,
      problem ||
        (!isLoaded && "loading…") ||
        `${number} ${entries.length === 1 ? "entry" : "entries"}${more ? ", and there are more" : ""}`,
    );
    this.limit.count(found.length, "entries");
    this.all.hidden = !more;
    // Rebuilding every row would keep the browser busy while a client floods the directory. An
    // event replaces its entry, so only the rows of those entries and of countdowns are outdated.
    const rows = found
      .slice(0, this.limit.value)
      .map((entry) => [entry, (!entry.expiration && this.rows.get(entry)) || this.#row(entry)]);
    this.rows = new Map(rows);
    syncChildren(this.body, [...this.rows.values()]);
  }

  // A v3 folder's name has its slash already.
  #name({ key, dir }) {
    return `${this.api.short(key, this.tree.top.key)}${dir && this.api.isV2 ? "/" : ""}`;
  }

  #preview(entry) {
    return entry.dir ? "" : this.api.preview(entry);
  }

  #row(entry) {
    const secondsLeft = remainingSeconds(entry, this.api.cluster.view?.offset ?? 0);
    const link = h("a", { href: this.api.link(entry.key, entry.dir) }, this.#name(entry));
    link.entry = entry;
    return h(
      "tr",
      {},
      h("td", {}, link),
      h("td", { class: "preview" }, this.#preview(entry)),
      h(
        "td",
        { class: "number" },
        entry.dir
          ? `${integer(entry.count ?? 0)} ${entry.count === 1 ? "key" : "keys"}`
          : bytes(entry.bytes),
      ),
      h("td", { class: "number" }, secondsLeft === null ? "" : duration(secondsLeft)),
      h("td", { class: "number" }, entry.modifiedIndex ? integer(entry.modifiedIndex) : ""),
    );
  }
}
