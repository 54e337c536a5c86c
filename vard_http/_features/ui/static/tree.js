// Caches the v2 keys that have been loaded and turns them into the rows of the tree. A
// directory is loaded when it is opened, one page at a time.

import { path } from "./cluster.js";

const PAGE_SIZE = 200;
const LARGE_PAGE_SIZE = 1000;
// `reach` reads at most this many large pages.
const MAX_LARGE_PAGES = 10;
// This timeout applies to pages larger than LARGE_PAGE_SIZE.
const LARGE_PAGE_TIMEOUT_MS = 30_000;

export const parentOf = (key) => key.slice(0, Math.max(1, key.lastIndexOf("/"))) || "/";
export const nameOf = (key) => key.slice(key.lastIndexOf("/") + 1);
const isBelow = (key, directory) => key.startsWith(directory === "/" ? "/" : `${directory}/`);

// Compares names as the server does: by UTF-8 bytes, which is the order of code points.
function compare(a, b) {
  const length = Math.min(a.length, b.length);
  let i = 0;
  while (i < length && a.charCodeAt(i) === b.charCodeAt(i)) i++;
  // Surrogates encode the highest code points, so they must sort above all other code units.
  const rank = (unit) => (unit >= 0xd800 && unit < 0xe000 ? unit + 0x10000 : unit);
  return i === length ? a.length - b.length : rank(a.charCodeAt(i)) - rank(b.charCodeAt(i));
}

// Returns the position of `key` among the sorted keys of its directory, or where to insert it.
function positionOf(key, keys) {
  let [low, high] = [0, keys.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (compare(nameOf(keys[middle]), nameOf(key)) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

// A Tree holds the loaded v2 keys and records which directories are open.
export class Tree {
  constructor(request) {
    this.request = request;
    this.entries = new Map([["/", { key: "/", dir: true, count: 0 }]]);
    // Maps each open directory to { keys, more, loading, problem }.
    this.opened = new Map();
    // Counts the requests in flight.
    this.loads = 0;
    // Events that arrive during a load are applied again after it.
    this.pendingEvents = [];
  }

  entry(key) {
    return this.entries.get(key);
  }
  isOpen(key) {
    return this.opened.has(key);
  }
  close(key) {
    this.opened.delete(key);
  }

  // Loads a directory, or the next page of one that is already open.
  load(directory, limit = PAGE_SIZE) {
    const listing = this.opened.get(directory) ?? { keys: [], more: false };
    this.opened.set(directory, listing);
    listing.loading ??= this.#read(directory, listing, limit);
    return listing.loading;
  }

  // Opens a directory and loads it up to `name`, unless that takes too many pages.
  async reach(directory, name = "") {
    await (this.isOpen(directory) ? this.opened.get(directory).loading : this.load(directory));
    for (let page = 0; page < MAX_LARGE_PAGES; page++) {
      const listing = this.opened.get(directory);
      if (
        !listing?.more ||
        listing.problem ||
        compare(nameOf(listing.keys[listing.keys.length - 1]), name) >= 0
      )
        return;
      await this.load(directory, LARGE_PAGE_SIZE);
    }
  }

  async #read(directory, listing, limit) {
    this.loads++;
    listing.again = false;
    try {
      const last = listing.keys[listing.keys.length - 1];
      const after = last ? `&after=${encodeURIComponent(nameOf(last))}` : "";
      const response = await this.request(
        `/ui/tree${directory === "/" ? "" : path(directory)}?limit=${limit}${after}`,
        limit > LARGE_PAGE_SIZE ? { timeout: LARGE_PAGE_TIMEOUT_MS } : {},
      );
      listing.problem = response.ok ? "" : (response.value.message ?? "");
      if (response.status === 404 && directory !== "/") this.#forget(directory);
      if (!response.ok) return;
      for (const node of response.value.nodes) {
        this.entries.set(node.key, node);
        listing.keys.push(node.key);
      }
      listing.more = response.value.more;
      const entry = this.entries.get(directory);
      if (entry) entry.count = response.value.count;
    } catch (error) {
      Object.assign(listing, { problem: error.message, again: true });
    } finally {
      listing.loading = null;
      const events = this.pendingEvents;
      if (!--this.loads) this.pendingEvents = [];
      for (const event of events) this.#applyNow(event);
    }
  }

  // Reloads all open directories, because after a gap in the events any row may be stale.
  async reload() {
    const directories = [...this.opened.entries()];
    for (const [directory, listing] of directories) {
      const wanted = listing.keys.length;
      this.opened.delete(directory);
      await this.load(directory);
      const now = this.opened.get(directory);
      while (now?.more && now.keys.length < wanted && !now.problem)
        await this.load(directory);
    }
  }

  // Applies an event and returns the key of the row that it changed, if any.
  apply(event) {
    if (this.loads) this.pendingEvents.push(event);
    return this.#applyNow(event);
  }

  #applyNow({ action, node, prevNode }) {
    const { key } = node;
    // Ignore an event that is older than the listed entry.
    if (this.entries.get(key)?.modifiedIndex > node.modifiedIndex) return key;
    if (["delete", "compareAndDelete", "expire"].includes(action)) {
      this.#forget(key);
      return parentOf(key);
    }
    const known = this.entries.get(key);
    const { value } = node;
    const entry = {
      ...node,
      count: known?.count ?? 0,
      bytes: value === undefined ? 0 : new TextEncoder().encode(value).length,
    };
    if (this.#place(entry, !prevNode) || known) this.entries.set(key, entry);
    return key;
  }

  // Inserts a new key into its listing or, if its parents are new too, the topmost new directory.
  #place(entry, isNew) {
    let { key } = entry;
    while (key !== "/" && !this.opened.has(parentOf(key))) key = parentOf(key);
    if (key === "/") return false;
    const directory = parentOf(key);
    const listing = this.opened.get(directory);
    const at = positionOf(key, listing.keys);
    if (listing.keys[at] === key) return key === entry.key;
    // The event is applied again when the directory has been loaded.
    if (listing.loading) return false;
    if (nameOf(key).startsWith("_")) return false;
    const parent = this.entries.get(directory);
    if (parent && (isNew || key !== entry.key)) parent.count = (parent.count ?? 0) + 1;
    // The key belongs to a page that has not been loaded yet.
    if (at === listing.keys.length && listing.more) return false;
    listing.keys.splice(at, 0, key);
    if (key !== entry.key)
      this.entries.set(key, {
        key,
        dir: true,
        count: 1,
        modifiedIndex: entry.modifiedIndex,
        createdIndex: entry.modifiedIndex,
      });
    return key === entry.key;
  }

  // Removes a key and its descendants from the cache.
  #forget(key) {
    const listing = this.opened.get(parentOf(key));
    const at = listing ? positionOf(key, listing.keys) : 0;
    if (listing?.keys[at] === key) listing.keys.splice(at, 1);
    const parent = this.entries.get(parentOf(key));
    if (parent?.count) parent.count--;
    if (this.entries.get(key)?.dir === undefined) return void this.entries.delete(key);
    for (const other of this.entries.keys())
      if (other === key || isBelow(other, key)) this.entries.delete(other);
    for (const other of this.opened.keys())
      if (other === key || isBelow(other, key)) this.opened.delete(other);
  }

  // Returns the visible rows as { key, level, kind }, where kind is "dir", "key", "more", "empty"
  // or "problem".
  rows() {
    const rows = [];
    const walk = (directory, level) => {
      const listing = this.opened.get(directory);
      if (!listing) return;
      for (const key of listing.keys) {
        const entry = this.entries.get(key);
        if (!entry) continue;
        rows.push({ key, level, kind: entry.dir ? "dir" : "key" });
        if (entry.dir) walk(key, level + 1);
      }
      if (listing.problem)
        rows.push({
          key: `${directory}\n`,
          of: directory,
          level,
          kind: "problem",
          text: listing.problem,
        });
      else if (listing.more || listing.loading)
        rows.push({ key: `${directory}\n`, of: directory, level, kind: "more" });
      else if (!listing.keys.length)
        rows.push({ key: `${directory}\n`, of: directory, level, kind: "empty" });
    };
    walk("/", 1);
    return rows;
  }
}
