// Lists the v3 keys with a prefix in byte order, one page at a time. v3 has no
// directories, so the Keys view sees the list as a tree with a single level.

import { plural } from "./measure.js";

const PAGE_SIZE = 200;
const LARGE_PAGE_SIZE = 1000;
// A listing that failed is retried after this delay.
const RETRY_DELAY_MS = 1000;
// `reach` reads at most this many large pages before it jumps to the key.
const MAX_LARGE_PAGES = 10;
// As a range end, this means "up to the last key".
const END = "\0";

// `earlier` compares two range ends. END sorts after every key.
const byEnd = (end) => (end === END ? [1] : [0, end]);
const earlier = (a, b) => (byEnd(a)[0] - byEnd(b)[0] || (a < b ? -1 : 1)) < 0;
// Returns whether a key is in the range [first, end).
const within = (key, [first, end]) => key >= first && (end === END || key < end);

// Returns the range [first, end] of all keys that begin with `prefix`.
export function below(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  return [
    prefix || "\0",
    stem ? stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1) : END,
  ];
}

// A Range caches the loaded v3 keys with one prefix. It takes the place of Tree for v3.
export class Range {
  // `entries` maps keys to nodes. `opened` has the only listing under the key "", where Tree has
  // one for each open directory. A listing's `unread` holds the ranges that are still to be read.
  constructor(v3) {
    Object.assign(this, { v3, prefix: "", entries: new Map(), opened: new Map() });
  }

  entry(key) {
    return this.entries.get(key);
  }
  isOpen(key) {
    return this.opened.has(key);
  }
  includes(key) {
    return key.startsWith(this.prefix);
  }

  // Returns the line that says how many keys there are.
  get note() {
    const { total } = this.opened.get("") ?? {};
    if (this.part) return "You may read only some of the keys.";
    return total === undefined ? "" : plural(total, "key");
  }

  // Lists the keys that begin with `prefix`, starting at `from` if that is given.
  async narrow(prefix, from = "") {
    const listing = { keys: [], more: true, from };
    this.prefix = prefix;
    this.opened.set("", listing);
    this.pendingEvents = [];
    const [first, end] = below(prefix);
    this.spans = listing.unread = [[from || first, end]];
    // This becomes true if the user may read only a part of the range.
    this.part = false;
    await this.load("");
    if (this.opened.get("") !== listing) return;
    this.entries = new Map(listing.keys.map((key) => [key, this.entries.get(key)]));
    if (listing.broken)
      setTimeout(() => {
        if (this.opened.get("") === listing) this.narrow(prefix, from);
      }, RETRY_DELAY_MS);
    if (listing.problem) return;
    const { shown, since = this.revision } = this.v3;
    const editorRange =
      shown === undefined || this.spans.some((span) => within(shown, span))
        ? []
        : [[shown, `${shown}\0`]];
    // The key in the editor may have changed since it was read, so watch from the earlier
    // revision.
    this.v3.feed.follow([...this.spans, ...editorRange], Math.min(this.revision, since));
  }

  reload() {
    return this.opened.size ? this.narrow(this.prefix) : undefined;
  }

  // Loads the next page. The first argument, a directory, matters only for Tree.
  load(_, limit = PAGE_SIZE) {
    const listing = this.opened.get("");
    listing.loading ??= this.#read(listing, limit)
      .catch((error) => {
        listing.problem = error.message;
        listing.broken = true;
      })
      .finally(() => {
        listing.loading = null;
        const events = this.pendingEvents;
        this.pendingEvents = [];
        if (this.opened.get("") === listing && !listing.problem)
          for (const event of events) this.#applyNow(event);
      });
    return listing.loading;
  }

  async #read(listing, limit) {
    const [first, end] = listing.unread[0];
    const response = await this.v3.call("kv/range", {
      key: btoa(first),
      range_end: btoa(end),
      limit,
      keys_only: true,
    });
    if (this.opened.get("") !== listing) return undefined;
    if (response.status === 403 && !this.part) return this.#readPart(listing, limit);
    listing.problem = response.ok ? "" : this.v3.why(response);
    listing.broken = response.status >= 500;
    if (!response.ok) return undefined;
    const { header, kvs = [], more, count = 0 } = response.value;
    this.revision = Number(header.revision);
    if (!listing.from && !this.part)
      Object.assign(listing, {
        total: listing.keys.length + Number(count),
        counted: this.revision,
      });
    const nodes = kvs.map((kv) => this.v3.node(kv));
    if (nodes.length) this.v3.describe(nodes.slice(0, PAGE_SIZE));
    for (const node of nodes) {
      this.entries.set(node.key, node);
      listing.keys.push(node.key);
    }
    if (more)
      listing.unread = [
        [`${listing.keys[listing.keys.length - 1]}\0`, end],
        ...listing.unread.slice(1),
      ];
    else listing.unread = listing.unread.slice(1);
    listing.more = listing.unread.length > 0;
    return undefined;
  }

  // Lists the readable parts of a range that the user may not read in full.
  async #readPart(listing, limit) {
    const [[first, end]] = listing.unread;
    this.part = true;
    const spans = [];
    for (const [from, to] of await this.v3.readable()) {
      const span = [from > first ? from : first, earlier(to, end) ? to : end];
      const last = spans[spans.length - 1];
      if (last && (last[1] === END || span[0] <= last[1])) {
        if (earlier(last[1], span[1])) last[1] = span[1];
      } else if (span[1] === END || span[0] < span[1]) spans.push(span);
    }
    this.spans = listing.unread = spans;
    if (spans.length) return this.#read(listing, limit);
    listing.more = false;
    listing.problem = "You may read none of these keys.";
    return undefined;
  }

  // Loads pages up to `key`. If that is too far, the listing restarts at `key`.
  async reach(key) {
    if (!this.opened.size || !this.includes(key))
      await this.narrow(this.includes(key) ? this.prefix : "");
    await this.opened.get("").loading;
    const missing = () => {
      const { keys, more, problem } = this.opened.get("");
      return more && !problem && !(keys[keys.length - 1] >= key);
    };
    for (let page = 0; page < MAX_LARGE_PAGES && this.includes(key) && missing(); page++)
      await this.load("", LARGE_PAGE_SIZE);
    if (this.includes(key) && (missing() || key < this.opened.get("").from))
      await this.narrow(this.prefix, key);
  }

  // Applies an event and returns the key of the row that it changed.
  apply(event) {
    if (this.opened.get("")?.loading) this.pendingEvents.push(event);
    return this.#applyNow(event);
  }

  #applyNow({ action, node }) {
    const listing = this.opened.get("");
    const { key } = node;
    if (!listing || !this.spans.some((span) => within(key, span))) return key;
    if (node.modifiedIndex > listing.counted)
      listing.total += action === "delete" ? -1 : Number(node.version === 1);
    // Ignore an event that is older than the listed entry.
    if (this.entries.get(key)?.modifiedIndex > node.modifiedIndex) return key;
    const { keys } = listing;
    let [low, high] = [0, keys.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (keys[middle] < key) low = middle + 1;
      else high = middle;
    }
    if (action === "delete") {
      if (keys[low] === key) keys.splice(low, 1);
      this.entries.delete(key);
    } else if (keys[low] === key || low < keys.length || !listing.more) {
      if (keys[low] !== key) keys.splice(low, 0, key);
      this.entries.set(key, node);
    }
    return key;
  }

  // Returns the visible rows, in the same form as Tree.rows.
  rows() {
    const listing = this.opened.get("");
    if (!listing) return [];
    const rows = listing.keys.map((key) => ({ key, level: 1, kind: "key" }));
    if (listing.from) rows.unshift({ key: "", of: "", level: 1, kind: "before" });
    if (listing.problem)
      rows.push({ key: "", of: "", level: 1, kind: "problem", text: listing.problem });
    else if (listing.more || listing.loading)
      rows.push({ key: "", of: "", level: 1, kind: "more" });
    else if (!listing.keys.length)
      rows.push({ key: "", of: this.prefix ? "" : "/", level: 1, kind: "empty" });
    return rows;
  }
}
