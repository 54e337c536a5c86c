// Writes and parses the JSON files of `vardctl dump` and `vardctl load`.
//
// A dump is { isV3, root, nodes, leases, index }. A node is { key, dir, bytes, ttl, lease }, and
// `leases` maps lease IDs to their remaining seconds. Keys and values are byte strings, as in
// text.js.

import { hex, unhex } from "./leases.js";
import { decoded, encoded, escapeBytes, unescapeBytes } from "./text.js";

const FORMAT = { format: "vardctl-dump", version: 1 };
const V3_API = 3;

// Returns the prefix of the keys below `key`.
export const directoryOf = (key) => (!key || key.endsWith("/") ? key : `${key}/`);

// Returns whether `key` is `root` or lies below it.
export const isInSubtree = (key, root) => key === root || key.startsWith(directoryOf(root));

// Returns the name that `key` gets when the subtree of `from` moves to `to`.
export const relocate = (key, from, to) =>
  key.startsWith(directoryOf(from)) ? directoryOf(to) + key.slice(directoryOf(from).length) : to;

// Returns the root of a subtree that holds `nodes`, whose keys begin with `prefix`. A v3 prefix
// need not end at a slash: "/sho" selects "/shop", which is not below it.
export const rootOf = (prefix, nodes) =>
  nodes.every(({ key }) => isInSubtree(key, prefix))
    ? prefix
    : prefix.slice(0, prefix.lastIndexOf("/") + 1);

// Returns the field `name` for bytes that are UTF-8, and otherwise `name_base64`.
function encodeField(name, bytes) {
  const text = decoded(bytes);
  return text === null ? { [`${name}_base64`]: btoa(bytes) } : { [name]: text };
}

// Returns the text of a dump's file, with one node per line.
export function writeDump({ isV3, root, nodes, leases, index }) {
  const header = JSON.stringify({
    ...FORMAT,
    ...(isV3 && { api: V3_API }),
    ...encodeField("key", root),
    index,
    taken: `${new Date().toISOString().slice(0, 19)}Z`,
    exact: true,
    ...(isV3 && { leases: [...leases].map(([id, ttl]) => ({ id: hex(id), ttl })) }),
  });
  const lines = nodes.map(({ key, dir, bytes, ttl, lease }) =>
    JSON.stringify({
      ...encodeField("key", key),
      ...(dir ? { dir: true } : encodeField("value", bytes)),
      ...(ttl && { ttl }),
      ...(lease && { lease: hex(lease) }),
    }),
  );
  return `${header.slice(0, -1)},"nodes":[\n${lines.join(",\n")}\n]}\n`;
}

// Reverses `encodeField`. `location` names the record in an error message.
function decodeField(location, record, name) {
  const [text, base64] = [record?.[name], record?.[`${name}_base64`]];
  // Half of a surrogate pair has no UTF-8, and would be stored as U+FFFD.
  if (typeof text === "string" && /\p{Cs}/u.test(text))
    throw new Error(`${location} has a ${name} that is not valid Unicode.`);
  if (typeof text === "string") return encoded(text);
  if (typeof base64 !== "string") throw new Error(`${location} has no ${name}.`);
  try {
    return atob(base64);
  } catch {
    throw new Error(`${location} has a ${name}_base64 that is not base64.`);
  }
}

function decodeTtl(location, ttl) {
  if (!/^[1-9]\d*$/.test(ttl)) throw new Error(`${location} has a TTL that is not at least 1 s.`);
  return Number(ttl);
}

function decodeLeaseId(location, text) {
  const id = unhex(text);
  if (id === null) throw new Error(`${location} has a lease ID that is not hexadecimal.`);
  return id;
}

function decodeNode(location, record, leases) {
  const node = { key: decodeField(location, record, "key"), dir: record.dir === true };
  if (!node.dir) node.bytes = decodeField(location, record, "value");
  if (record.ttl != null) node.ttl = decodeTtl(location, record.ttl);
  if (record.lease != null) node.lease = decodeLeaseId(location, record.lease);
  if (node.lease && !leases.has(node.lease))
    throw new Error(`${location} has a lease that is not in "leases".`);
  return node;
}

function parseFile(text) {
  let file = null;
  try {
    file = JSON.parse(text);
  } catch {
    /* The next check reports it. */
  }
  if (file?.format !== FORMAT.format || ![file.nodes, file.leases ?? []].every(Array.isArray))
    throw new Error("That file is not a JSON export of this page or of `vardctl dump`.");
  if (Number(file.version) !== FORMAT.version)
    throw new Error(`That file has version ${file.version} of the format, which is not supported.`);
  return file;
}

// Parses a file for an import into v2 or, with `intoV3`, into v3. Throws an Error that says what is
// wrong with it.
export function parseDump(text, intoV3) {
  const file = parseFile(text);
  const isV3 = Number(file.api) === V3_API;
  if (isV3 && !intoV3) throw new Error("That file is a dump of v3 keys: import it under v3.");
  const leases = new Map(
    (file.leases ?? []).map((lease, at) => [
      decodeLeaseId(`Lease ${at + 1}`, lease?.id),
      decodeTtl(`Lease ${at + 1}`, lease.ttl),
    ]),
  );
  const nodes = file.nodes.map((record, at) => decodeNode(`Node ${at + 1}`, record, leases));
  let root = decodeField("The file", file, "key");
  // Version 0.5 of this page exported v3 keys without `api`, with \xNN escapes, and by any prefix.
  if (intoV3 && !isV3 && file.exact === false) {
    for (const node of nodes) node.key = unescapeBytes(decoded(node.key) ?? escapeBytes(node.key));
    root = rootOf(unescapeBytes(decoded(root) ?? escapeBytes(root)), nodes);
  }
  const stray = nodes.find(({ key }) => !isInSubtree(key, root));
  if (stray)
    throw new Error(
      `${escapeBytes(stray.key)} is not below ${escapeBytes(root)}, the key of the file.`,
    );
  return { isV3, root, nodes: intoV3 ? withoutDirectories(nodes) : nodes, leases, taken: file.taken };
}

// Drops v2's directories. A key gets the shortest TTL among its own and those of its directories.
function withoutDirectories(nodes) {
  const expiring = nodes.filter(({ dir, ttl }) => dir && ttl);
  return nodes
    .filter(({ dir }) => !dir)
    .map((node) => {
      const ttls = expiring.filter(({ key }) => isInSubtree(node.key, key)).map(({ ttl }) => ttl);
      return ttls.length ? { ...node, ttl: Math.min(node.ttl ?? Infinity, ...ttls) } : node;
    });
}
