// Measures what fills a v2 directory, in the form of the server's report on v3.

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

// Returns { root, largest, omission, partial } for the directory `prefix`, which ends with a slash.
export async function v2Usage(v2, prefix, { depth, limit, largest }) {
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
    omission,
    partial,
  };
}
