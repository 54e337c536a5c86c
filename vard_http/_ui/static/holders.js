// Finds out who holds v3 locks and leases. As in etcdctl and etcd's Go client, each
// contender for the lock NAME has the key NAME/LEASE, and the oldest key below NAME/ holds the
// lock. Elections work the same way.

import { mapConcurrently } from "./concurrency.js";
import { below } from "./range.js";

const MAX_CACHE_ENTRIES = 5000;

// Returns the name of the lock for which `key` contends, or null if it is some other key.
export function lockOf(key, lease) {
  const suffix = `/${BigInt(lease ?? 0).toString(16)}`;
  return lease && key.endsWith(suffix) ? key.slice(0, -suffix.length) : null;
}

// Holders reads locks and leases. It caches what it learns from the key history, which is final.
export class Holders {
  constructor(v3) {
    this.v3 = v3;
    this.cache = new Map();
    v3.cluster.addEventListener("credentials", () => this.cache.clear());
  }

  // Returns a lease as V3Keys.lease does, or null if it has ended. `by` and `since` say who created
  // its first key and when, because the granting of a lease is not recorded.
  async lease(ID) {
    // A user may read a key, but not its lease, if that has other keys too.
    const lease = await this.v3.lease(ID).catch((error) => {
      if (!error.isFinal) throw error;
      return { ID, keys: null };
    });
    if (lease.ended) return null;
    const key = lease.keys?.[0];
    if (key === undefined) return lease;
    const creation = await this.#cached(["lease", ID, key], async () => {
      const { node } = await this.v3.read(key);
      return node ? this.#creation(node) : {};
    });
    return { ...lease, ...creation };
  }

  // Returns { name, contenders, count }. The contenders are up to `limit` nodes with `by` and
  // `since`, the holder first. There are none if the lock is free or the user may not read it.
  async lock(name, limit) {
    const [first, end] = below(`${name}/`);
    const response = await this.v3.call("kv/range", {
      key: btoa(first),
      range_end: btoa(end),
      sort_target: "CREATE",
      sort_order: "ASCEND",
      limit,
    });
    if (!response.ok && response.status !== 403) throw new Error(this.v3.why(response));
    const nodes = (response.value.kvs ?? []).map((kv) => this.v3.node(kv));
    if (!response.value.more && !nodes.some(({ key, lease }) => lockOf(key, lease) === name))
      return { name, contenders: [], count: 0 };
    const contenders = await mapConcurrently(nodes, async (node) => ({
      ...node,
      ...(await this.#creation(node)),
    }));
    const [holder] = contenders;
    if (holder.since) holder.since = Math.max(holder.since, await this.#handover(first, holder));
    return { name, contenders, count: Number(response.value.count) };
  }

  // Returns { by, since } for the creation of a key, or {} if that is not recorded.
  #creation({ key, createdIndex }) {
    return this.#cached(["creation", key, createdIndex], async () => {
      const [change] = await this.#changesOf(key, createdIndex + 1);
      return change?.revision === createdIndex && change.at
        ? { by: change.by, since: change.at }
        : {};
    });
  }

  // Returns when the last contender ahead of the holder left, or 0 if that is not known.
  #handover(prefix, { key, createdIndex }) {
    return this.#cached(["handover", key, createdIndex], async () => {
      const changed = await this.v3.was(prefix, { then: createdIndex }).catch(() => []);
      let latest = 0;
      for (const ahead of changed.filter((other) => other.old && other.key !== key)) {
        const changes = await this.#changesOf(ahead.key);
        // A contender that has left may have queued again under the same key.
        const left = changes.findLast(
          ({ deleted, revision }) => deleted && revision > createdIndex,
        );
        latest = Math.max(latest, left?.at ?? 0);
      }
      return latest;
    });
  }

  // A lock is shown even if its history cannot be read.
  #changesOf(key, before) {
    return this.v3.history(key, before).then(
      ({ changes }) => changes,
      () => [],
    );
  }

  async #cached(id, read) {
    const name = JSON.stringify(id);
    if (this.cache.has(name)) return this.cache.get(name);
    const value = await read();
    if (this.cache.size >= MAX_CACHE_ENTRIES) this.cache.clear();
    this.cache.set(name, value);
    return value;
  }
}
