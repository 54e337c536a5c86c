// Shows a v2 directory, or the v3 keys with a prefix, as a table that the user can sort
// and filter.

// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, h, onPress, setText, syncChildren } from "./dom.js";
import { bytes, duration, integer, remainingSeconds } from "./measure.js";

// The table loads this many entries until the user presses "Read all".
const INITIAL_ENTRIES = 1000;
const MAX_SHOWN_ROWS = 500;
// Events cause at most one redraw in this interval.
const REDRAW_INTERVAL_MS = 500;

// Maps each column to its sort key. For a directory, the size is its number of entries.
const COLUMNS = {
  Name: (entry) => entry.key,
  Value: (entry) => entry.value ?? "",
  Size: (entry) => entry.count ?? entry.bytes,
  TTL: (entry) => (entry.expiration ? Date.parse(entry.expiration) : Infinity),
  Changed: (entry) => entry.modifiedIndex,
};

// Returns a node with the size of its value, which v2's events lack.
const withSize = (node) =>
  "bytes" in node ? node : { ...node, bytes: new TextEncoder().encode(node.value ?? "").length };

// A Directory is the table of one directory's entries.
export class Directory {
  // `api` is V2Keys or V3Keys, and `open(key)` shows an entry.
  constructor(api, open) {
    // The table is sorted by the column `by`, in descending order if `down` is true.
    Object.assign(this, { api, key: null, entries: new Map(), by: "Name", down: false });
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
      { class: "quiet small", onclick: () => this.#read(Infinity) },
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
    this.element = h(
      "div",
      { class: "directory" },
      h("div", { class: "row" }, this.filter, this.note, this.all),
      h(
        "div",
        { class: "scroll", tabindex: "0", role: "group", "aria-label": "Entries" },
        h("table", {}, h("thead", {}, h("tr", {}, this.heads)), this.body),
      ),
    );
    onPress(this.body, "a", ({ entry }) => open(entry.key));
  }

  // Shows the directory `key`, or nothing if it is null.
  show(key) {
    if (key !== this.key) Object.assign(this, { key, entries: new Map(), more: false });
    return key === null ? undefined : this.#read(INITIAL_ENTRIES);
  }

  async #read(wanted) {
    const { key } = this;
    const entries = new Map();
    let last = null;
    this.problem = "";
    do {
      const { nodes, more } = await this.api.list(key, last).catch((error) => {
        this.problem = error.message;
        return { nodes: [], more: false };
      });
      if (key !== this.key) return;
      for (const node of nodes) entries.set(node.key, node);
      last = more ? nodes[nodes.length - 1].key : null;
    } while (last !== null && entries.size < wanted);
    Object.assign(this, { entries, last, more: last !== null });
    this.#draw();
  }

  // Applies a change event to the table.
  apply({ action, node }) {
    const { key } = node;
    if (this.key === null || !this.api.isIn(key, this.key)) return;
    // The key belongs to a page that has not been read.
    if (this.more && !this.entries.has(key) && key > this.last) return;
    if (["delete", "compareAndDelete", "expire"].includes(action)) this.entries.delete(key);
    else this.entries.set(key, withSize(node));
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
    const value = COLUMNS[this.by];
    const wanted = this.filter.value.trim().toLowerCase();
    const found = [...this.entries.values()].filter((entry) =>
      `${this.api.short(entry.key)} ${this.api.preview(entry)}`.toLowerCase().includes(wanted),
    );
    found.sort((a, b) => {
      const [x, y] = [value(a), value(b)];
      return (Number(x > y) - Number(x < y)) * (this.down ? -1 : 1);
    });
    const order = this.down ? "descending" : "ascending";
    this.heads.forEach((head) =>
      head.setAttribute("aria-sort", head.textContent !== this.by ? "none" : order),
    );
    const number =
      found.length === this.entries.size
        ? integer(found.length)
        : `${integer(found.length)} of ${integer(this.entries.size)}`;
    setText(
      this.note,
      this.problem ||
        `${number} ${this.entries.size === 1 ? "entry" : "entries"}${this.more ? ", and there are more" : ""}${found.length > MAX_SHOWN_ROWS ? `; ${MAX_SHOWN_ROWS} are shown` : ""}`,
    );
    this.all.hidden = !this.more;
    // Rebuilding every row would keep the browser busy while a client floods the directory. An
    // event replaces its entry, so only the rows of those entries and of countdowns are outdated.
    const rows = found
      .slice(0, MAX_SHOWN_ROWS)
      .map((entry) => [entry, (!entry.expiration && this.rows.get(entry)) || this.#row(entry)]);
    this.rows = new Map(rows);
    syncChildren(this.body, [...this.rows.values()]);
  }

  #row(entry) {
    const secondsLeft = remainingSeconds(entry, this.api.cluster.view?.offset ?? 0);
    const link = h(
      "a",
      { href: this.api.link(entry.key) },
      `${this.api.short(entry.key)}${entry.dir ? "/" : ""}`,
    );
    link.entry = entry;
    return h(
      "tr",
      {},
      h("td", {}, link),
      h("td", { class: "preview" }, entry.dir ? "" : this.api.preview(entry)),
      h(
        "td",
        { class: "number" },
        entry.dir
          ? `${integer(entry.count ?? 0)} ${entry.count === 1 ? "key" : "keys"}`
          : bytes(entry.bytes),
      ),
      h("td", { class: "number" }, secondsLeft === null ? "" : duration(secondsLeft)),
      h("td", { class: "number" }, integer(entry.modifiedIndex)),
    );
  }
}
