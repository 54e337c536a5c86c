// Caches the keys of either API that have been loaded, and turns them into the rows of a tree. A
// directory is loaded when it is opened, one page at a time.
//
// The tree reads from a source, which has:
// - `page(directory, start, limit)`. It resolves to { nodes, next, count, counted }: the entries
//   from the key `start` on, the `start` of the next page or null, and the directory's count as of
//   the index or revision `counted`. Directories among the nodes have the last two fields too.
// - `childOf(directory, key)`. It returns { key, dir } for the entry of `directory` that is `key`
//   or, with `dir`, contains it. It returns null if there can be no such entry.
// - `hasFolders`. It is true for v3, where a directory is only a prefix: it counts all keys below
//   it, and ends with the last of them.

const PAGE_SIZE = 200;
const LARGE_PAGE_SIZE = 1000;
// `reach` reads at most this many large pages before it jumps to the key.
const MAX_LARGE_PAGES = 3;
// At most this many v2 directories are counted again in each interval.
const MAX_RECOUNTS = 10;
const RECOUNT_INTERVAL_MS = 1000;

// Returns whether an event's action removes its key.
export const isRemoval = (action) => ["delete", "compareAndDelete", "expire"].includes(action);

// Returns by how much an event changes the number of keys. Only v3's nodes have a version.
function growthOf({ action, node, prevNode }) {
  if (isRemoval(action)) return -1;
  return Number(node.version ? node.version === 1 : !prevNode);
}

// Returns the position of `key` among sorted entries, or where to insert it.
function positionOf(key, entries) {
  let [low, high] = [0, entries.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (entries[middle].key < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

// Returns whether `key` is in the part of a directory that has been loaded.
const covers = ({ from, next }, key) => key >= from && (next === null || key < next);

// A Tree holds the loaded keys below the directory `root`, and records which directories are open.
export class Tree {
  // `recounted()` is called when a count has changed without an event.
  constructor(source, root, recounted) {
    Object.assign(this, { source, recounted });
    // Holds the v2 directories whose counts may be outdated.
    this.uncounted = new Set();
    this.top = { key: root, dir: true };
    // Maps each open directory to a listing, which has the `entries` in the range [from, next).
    this.opened = new Map();
    // Counts the requests in flight.
    this.loads = 0;
    // Events that arrive during a load wait for its end, because its response may be older.
    this.pendingEvents = [];
  }

  isOpen(key) {
    return this.opened.has(key);
  }

  // Closes a directory and those below it.
  close(key) {
    for (const entry of this.opened.get(key)?.entries ?? []) if (entry.dir) this.close(entry.key);
    this.opened.delete(key);
  }

  // Loads a directory, or the next page of one that is already open.
  load(directory, limit = PAGE_SIZE) {
    if (!this.isOpen(directory)) return this.restart(directory);
    const listing = this.opened.get(directory);
    if (listing.next !== null) listing.loading ??= this.#read(directory, listing, limit);
    return listing.loading ?? Promise.resolve();
  }

  // Reloads a directory, from the key `from` on.
  restart(directory, from = "") {
    this.close(directory);
    this.opened.set(directory, { entries: [], from, next: from });
    return this.load(directory);
  }

  // Opens a directory unless it is open, and waits for the page that is being loaded.
  async open(directory) {
    await (this.isOpen(directory) ? this.opened.get(directory).loading : this.load(directory));
  }

  // Opens the directories that lead to `key` and loads them up to it. With `dir`, `key` is a
  // directory, and is opened too.
  async reach(key, dir) {
    let directory = this.top.key;
    for (;;) {
      await this.open(directory);
      const child = dir && directory === key ? null : this.source.childOf(directory, key);
      if (!child) return;
      await this.#loadUpTo(directory, child.key);
      const entries = this.opened.get(directory)?.entries ?? [];
      const entry = entries[positionOf(child.key, entries)];
      if (entry?.key !== child.key || !entry.dir) return;
      directory = child.key;
    }
  }

  async #loadUpTo(directory, key) {
    for (let page = 0; ; page++) {
      const listing = this.opened.get(directory);
      if (!listing || listing.problem || covers(listing, key)) return;
      if (key < listing.from || page === MAX_LARGE_PAGES) break;
      await this.load(directory, LARGE_PAGE_SIZE);
    }
    await this.restart(directory, key);
  }

  async #read(directory, listing, limit) {
    this.loads++;
    try {
      const { nodes, next, count, counted } = await this.source.page(directory, listing.next, limit);
      if (listing.next === "" && directory === this.top.key)
        Object.assign(this.top, { count, counted });
      // A source may begin a little before the requested key.
      for (const node of nodes) if (node.key >= listing.from) listing.entries.push(node);
      Object.assign(listing, { next, problem: "" });
    } catch (error) {
      Object.assign(listing, { problem: error.message, failedAt: Date.now() });
    } finally {
      listing.loading = null;
      this.#endLoad();
    }
  }

  #endLoad() {
    if (!--this.loads) for (const event of this.pendingEvents.splice(0)) this.apply(event);
  }

  #recountSoon(directories) {
    for (const directory of directories) this.uncounted.add(directory);
    if (!this.uncounted.size) return;
    this.recounting ??= setTimeout(async () => {
      for (const directory of [...this.uncounted].slice(0, MAX_RECOUNTS)) await this.#recount(directory);
      this.recounting = null;
      this.recounted?.();
      this.#recountSoon([]);
    }, RECOUNT_INTERVAL_MS);
  }

  async #recount(directory) {
    this.uncounted.delete(directory);
    this.loads++;
    // If the directory is gone, an event says so.
    const page = await this.source.page(directory, "", 1).catch(() => null);
    const fields = page && { count: page.count, counted: page.counted };
    if (directory === this.top.key) Object.assign(this.top, fields);
    for (const { entries } of this.opened.values()) {
      const at = positionOf(directory, entries);
      if (entries[at]?.key === directory && entries[at].dir) entries[at] = { ...entries[at], ...fields };
    }
    this.#endLoad();
  }

  // Reloads all open directories, because after a gap in the events any row may be stale.
  async reload() {
    const wanted = new Map(this.opened);
    const restore = async (directory) => {
      const { from, entries } = wanted.get(directory);
      await this.restart(directory, from);
      const listing = this.opened.get(directory);
      const isShort = () => listing.next !== null && listing.entries.length < entries.length;
      while (listing && this.opened.get(directory) === listing && !listing.problem && isShort())
        await this.load(directory, LARGE_PAGE_SIZE);
      for (const { key, dir } of listing?.entries ?? [])
        if (dir && wanted.has(key)) await restore(key);
    };
    if (wanted.has(this.top.key)) await restore(this.top.key);
  }

  // Applies a change event.
  apply(event) {
    if (this.loads) this.pendingEvents.push(event);
    else this.top = this.#updated(this.top, event);
  }

  // Applies an event below a directory, and returns the directory's new entry. Entries are replaced
  // instead of modified, so that a view can tell which have changed.
  #updated(entry, event) {
    const child = this.source.childOf(entry.key, event.node.key);
    if (!child || entry.count === undefined) return entry;
    const listing = this.opened.get(entry.key);
    const isListed = Boolean(listing) && covers(listing, child.key);
    const hasNewChild = isListed && this.#place(listing, child, event);
    // A v2 key creates the directories above it, and its event does not say which were new.
    const isIndirect = !this.source.hasFolders && child.dir;
    if (isIndirect && !isListed && growthOf(event) > 0) this.#recountSoon([entry.key]);
    const growth = isIndirect ? Number(hasNewChild) : growthOf(event);
    if (!growth || event.node.modifiedIndex <= entry.counted) return entry;
    return { ...entry, count: Math.max(0, entry.count + growth) };
  }

  // Adds, replaces or removes the entry `child` of a listing. Returns whether it was added.
  #place({ entries }, child, event) {
    const { action, node } = event;
    const at = positionOf(child.key, entries);
    const known = entries[at]?.key === child.key ? entries[at] : null;
    const index = node.modifiedIndex;
    // The listing may be newer than the event.
    if (known?.modifiedIndex > index) return false;
    let entry = isRemoval(action) ? null : node;
    if (child.dir && known) {
      entry = this.#updated(known, event);
      if (this.source.hasFolders && !entry.count) entry = null;
    } else if (child.dir && entry) entry = { ...child, count: 1, counted: index - 1 };
    else if (entry?.dir) entry = { ...entry, count: known?.count ?? 0, counted: index };
    if (known?.dir && !entry?.dir) this.close(known.key);
    entries.splice(at, known ? 1 : 0, ...(entry ? [entry] : []));
    return Boolean(entry && !known);
  }

  // Returns the visible rows as { key, of, level, kind, node }, where `of` is the directory. The
  // kind is "dir" or "key", or for a row without a node "before", "more", "empty" or "problem".
  rows() {
    const rows = [];
    const walk = ({ key: of, count }, level) => {
      const listing = this.opened.get(of);
      if (!listing) return;
      const addNote = (kind, text) => rows.push({ key: of, of, level, kind, text, count });
      if (listing.from) addNote("before");
      for (const node of listing.entries) {
        rows.push({ key: node.key, of, level, kind: node.dir ? "dir" : "key", node });
        if (node.dir) walk(node, level + 1);
      }
      if (listing.problem) addNote("problem", listing.problem);
      else if (listing.next !== null) addNote("more");
      else if (!listing.entries.length) addNote("empty");
    };
    walk(this.top, 1);
    return rows;
  }
}
