// Builds the reports that a member of 0.14 lacks from its other answers. The page meets such a
// member when its own is restarted during a rolling upgrade.

import { mapConcurrently } from "./concurrency.js";
import { below } from "./range.js";

const total = (files) => files.reduce((sum, file) => sum + file.bytes, 0);

function summarize(prefix, files) {
  return {
    prefix: btoa(prefix),
    is_key: files[0]?.key === prefix,
    keys: files.length,
    bytes: total(files),
    old_bytes: 0,
    children: [],
  };
}

// Sums `files`, and adds `depth` levels with the `limit` largest children of each node.
function measure(prefix, files, depth, limit) {
  const node = summarize(prefix, files);
  if (node.is_key || !depth) return node;
  const groups = new Map();
  for (const file of files) {
    const name = file.key.slice(0, file.key.indexOf("/", prefix.length) + 1) || file.key;
    if (!groups.has(name)) groups.set(name, []);
    groups.get(name).push(file);
  }
  const sorted = [...groups].map(([name, group]) => ({ name, group, bytes: total(group) }));
  sorted.sort((one, other) => other.bytes - one.bytes);
  node.children = sorted
    .slice(0, limit)
    .map(({ name, group }) => measure(name, group, depth - 1, limit));
  const rest = sorted.slice(limit).flatMap(({ group }) => group);
  if (rest.length) node.omitted = summarize(prefix, rest);
  return node;
}

// Returns the report "v2-usage" for the directory `prefix`, which ends with a slash.
export async function v2UsageOfOlder(v2, prefix, { depth, limit, largest }) {
  const directory = prefix.slice(0, -1) || "/";
  const { nodes, omission, partial } = await v2.subtree(directory, { readable: true });
  const files = nodes
    .filter(({ dir }) => !dir)
    .map(({ key, bytes }) => ({ key, bytes: key.length + bytes }))
    .sort((one, other) => other.bytes - one.bytes);
  return {
    root: measure(prefix, files, depth, limit),
    largest: files
      .slice(0, largest)
      .map(({ key, bytes }) => ({ key: btoa(key), bytes, old_bytes: 0 })),
    partial: Boolean(omission),
    restricted: partial,
  };
}

// Adds the queues, details and times to the report "locks", without clients and their ages.
export async function completeOlderLocks(v3, report, limit) {
  const queues = await mapConcurrently(report.locks, async (name) => {
    const options = { sort_target: "CREATE", sort_order: "ASCEND", limit };
    const { nodes, count, isPartial } = await v3.range(below(`${atob(name)}/`), options);
    const contender = ({ key, raw, bytes, lease }) => ({ key: btoa(key), value: btoa(raw), bytes, lease });
    return { name, count, contenders: isPartial ? [] : nodes.map(contender) };
  });
  const held = queues.flatMap(({ contenders }) => contenders.map(({ lease }) => lease));
  const ids = [...new Set([...report.leases, ...held])].filter(Boolean);
  const leases = await mapConcurrently(ids, (ID) => v3.lease(ID));
  const details = leases.slice(0, report.leases.length).map(({ ID, keys }) => ({
    id: ID,
    keys: keys?.map((key) => btoa(key)) ?? [],
    key_count: keys?.length ?? 0,
    partial: !keys,
  }));
  const times = Object.fromEntries(leases.map(({ ID, granted, left }) => [ID, { granted, left }]));
  return { ...report, queues, details, times };
}
