// Lists v3's keys one level at a time, as a source for tree.js. v3 has no directories: a folder is a
// prefix that ends in a slash. A listing skips from folder to folder, so its cost does not depend
// on how many keys they hold.

import { mapConcurrently } from "./concurrency.js";
import { below, isBefore } from "./range.js";

// A range reads this many keys, so that small folders need no request of their own.
const KEYS_PER_RANGE = 200;
// After a folder that has at least this many keys, the next is probably large too. Most keys of a
// long range would then be wasted, so only this many are read.
const KEYS_AFTER_LARGE_FOLDER = 10;
// A page ends after this many ranges, so that its rows appear soon.
const MAX_RANGES_PER_PAGE = 20;

// Returns the first possible key after an entry and all that it contains, or null if that is not
// before `end`.
function following({ key, dir }, end) {
  const next = dir ? below(key)[1] : `${key}\0`;
  return isBefore(next, end) ? next : null;
}

// Folders lists the keys and folders directly below a prefix.
export class Folders {
  // Keys are listed without their values, unless `withValues` is set.
  constructor(v3, { withValues = false } = {}) {
    Object.assign(this, { v3, withValues, hasFolders: true });
  }

  // A key that ends in a slash is listed in the folder of the same name.
  childOf(prefix, key) {
    if (!key.startsWith(prefix)) return null;
    const slash = key.indexOf("/", prefix.length);
    return slash < 0 ? { key } : { key: key.slice(0, slash + 1), dir: true };
  }

  async page(prefix, start, limit) {
    const [first, end] = below(prefix);
    const wanted = this.withValues ? KEYS_PER_RANGE : limit;
    const nodes = [];
    // All ranges are read at the revision of the first, so that their counts can be subtracted.
    let range = await this.v3.range([start || first, end], { limit: wanted, keys_only: true });
    const { count, revision } = range;
    let next = null;
    for (let ranges = 1; ; ranges++) {
      this.#group(prefix, range, nodes);
      const last = nodes.at(-1);
      next = range.more ? following(last, end) : null;
      const unread = range.count - range.nodes.length;
      const isFull = ranges === MAX_RANGES_PER_PAGE || nodes.length >= wanted;
      if (!range.more || (isFull && !last.dir)) break;
      if (next === null) {
        last.count += unread;
        break;
      }
      const isLarge = last.count >= KEYS_AFTER_LARGE_FOLDER;
      const size = isLarge ? KEYS_AFTER_LARGE_FOLDER : Math.min(KEYS_PER_RANGE, wanted - nodes.length);
      const options = isFull ? { count_only: true } : { limit: size, keys_only: true };
      range = await this.v3.range([next, end], { ...options, revision });
      // The keys that were skipped are in the last folder.
      if (last.dir) last.count += unread - range.count;
      if (!range.count) next = null;
      if (isFull) break;
    }
    const page = { next, count, counted: revision };
    if (this.withValues) return { ...page, nodes: await this.#addValues(nodes) };
    const keys = nodes.filter(({ dir }) => !dir).slice(0, KEYS_PER_RANGE);
    if (keys.length) this.v3.describe(keys);
    return { ...page, nodes };
  }

  // Appends the keys of a range to `nodes`, or the folders that they are in.
  #group(prefix, range, nodes) {
    for (const node of range.nodes) {
      const child = this.childOf(prefix, node.key);
      if (!child.dir) nodes.push(node);
      else if (nodes.at(-1)?.key === child.key) nodes.at(-1).count++;
      else nodes.push({ ...child, count: 1, counted: range.revision });
    }
  }

  // Reads the values with one range for each run of keys between two folders.
  async #addValues(nodes) {
    const runs = [];
    nodes.forEach(({ key, dir }, at) => {
      if (dir) return;
      if (at === 0 || nodes[at - 1].dir) runs.push([key]);
      runs.at(-1)[1] = `${key}\0`;
    });
    const ranges = await mapConcurrently(runs, (run) =>
      this.v3.range(run, { limit: 2 * KEYS_PER_RANGE }),
    );
    const found = new Map(ranges.flatMap((range) => range.nodes).map((node) => [node.key, node]));
    return nodes.map((node) => (node.dir ? node : (found.get(node.key) ?? node)));
  }
}
