// Copies or renames a key, a v2 directory or a v3 folder. Nothing is overwritten, and a rename
// deletes nothing until all is copied. An action that has stopped halfway can be repeated.

import { completeSubtree, forEachNode, requirePermission, ttlOf, withRemainder } from "./bulk.js";
import { button, buttons, dialog, h } from "./dom.js";
import { directoryOf, isInSubtree, relocate } from "./dump.js";
import { NameField } from "./escapes.js";
import { USE_KUBECTL, isOwned } from "./kubernetes.js";
import { integer } from "./measure.js";
import { describe, runAction } from "./outcome.js";
import { writeMany } from "./unfinished.js";

const MERGE = "Add to what exists there";
const MAX_NAMED_KEYS = 5;
const TTL_TOLERANCE_SECONDS = 2;

// Returns { nodes, writable } for a node and all below it. A v3 key has nothing below it: other
// keys merely begin with the same bytes.
async function read(api, key, dir, progress) {
  if (api.isV2 || dir) return completeSubtree(api, key, progress);
  const { is, node, text } = await api.read(key);
  if (!node && is !== "missing") throw new Error(`${api.show(key)}: ${text}`);
  return { nodes: node ? [node] : [] };
}

const isCopyOf = (a, b) =>
  a.dir || b.dir
    ? a.dir === b.dir
    : a.raw === b.raw && a.lease === b.lease && !a.expiration === !b.expiration;

// A v2 TTL is copied in whole seconds, so a copy may expire a little before its source.
const expiresSooner = (api, target, source) =>
  api.isV2 && (ttlOf(api, target) ?? Infinity) + TTL_TOLERANCE_SECONDS < (ttlOf(api, source) ?? Infinity);

// Returns the `nodes` to copy, and the `copies` that do not exist yet. Whatever can be known to
// fail throws here, before a write. With `merge`, the new name may be in use.
async function plan(api, { key: from, dir }, to, { rename, merge, progress }) {
  const isSingle = !api.isV2 && !dir;
  const { nodes, writable = true } = await read(api, from, dir, progress);
  if (!nodes.length) throw new Error(`${api.show(from)} no longer exists.`);
  if (nodes.some(isOwned)) throw new Error(USE_KUBECTL);
  if (rename && !writable) throw new Error(`You may not delete ${api.show(from)}.`);
  const wanted = nodes.map((node) => ({
    ...node,
    source: node.key,
    key: isSingle ? to : relocate(node.key, from, to),
    ttl: api.isV2 ? String(ttlOf(api, node) ?? "") : "",
  }));
  if (to === from || (rename && !isSingle && wanted.some(({ key }) => isInSubtree(key, from))))
    throw new Error("The new name must not be the old one, or lead to keys below it.");
  const existing = new Map((await read(api, to, dir, progress)).nodes.map((node) => [node.key, node]));
  if (existing.size && !merge) {
    const error = new Error(`${api.show(to)} already exists; nothing was written.`);
    throw Object.assign(error, { isTaken: true });
  }
  const other = wanted.find((copy) => existing.has(copy.key) && !isCopyOf(existing.get(copy.key), copy));
  if (other) throw new Error(`${api.show(other.key)} exists and differs; nothing was written.`);
  const brief = wanted.find((copy) => existing.has(copy.key) && expiresSooner(api, existing.get(copy.key), copy));
  if (brief) throw new Error(`${api.show(brief.key)} exists and expires sooner; nothing was written.`);
  // The root always exists.
  const copies = wanted.filter((copy) => !existing.has(copy.key) && !(copy.dir && copy.key === "/"));
  await requirePermission(api, rename && !api.isV2 ? [...copies, ...nodes] : copies, progress);
  progress.throwIfStopped();
  return { nodes, copies };
}

// Deletes the nodes that have been copied, except those that another client has written to. Such a
// key's outdated copy, from the map `created`, is deleted instead. Returns a problem, or null.
async function deleteSources(api, nodes, created, progress) {
  const deleteKey = async (node) => {
    const result = await api.remove(node);
    if (result.is !== "changed") return result;
    if (created.has(node.key)) await api.remove(created.get(node.key));
    return { is: "ok" };
  };
  const deleteIfEmpty = async (node) => {
    // v2 has no condition for a directory, and would also delete a key that has replaced it.
    const current = await api.read(node.key, { sure: true });
    if (!current.node?.dir) return { is: "ok" };
    const result = await api.remove(node, { recursive: false });
    return result.is === "unknown" ? result : { is: "ok" };
  };
  const keys = nodes.filter(({ dir }) => !dir);
  const directories = nodes.filter(({ dir }) => dir).reverse();
  progress.begin("keys deleted at the old name", nodes.length);
  return (
    (await forEachNode(api, keys, deleteKey, progress)) ??
    forEachNode(api, directories, deleteIfEmpty, progress)
  );
}

function describeRest(api, nodes) {
  const keys = nodes.some(({ dir }) => !dir) ? nodes.filter(({ dir }) => !dir) : nodes;
  const names = keys.slice(0, MAX_NAMED_KEYS).map(({ key }) => api.show(key));
  const more = keys.length > names.length ? `, and ${integer(keys.length - names.length)} more` : "";
  return `Still at the old name: ${names.join(", ")}${more}.`;
}

// Performs a plan. Returns what has been left undone, or null.
async function perform(api, { key, dir }, { nodes, copies }, { rename, progress }) {
  const created = new Map();
  const create = async (copy) => {
    const result = await api.create(copy.key, copy);
    // An inferred result may be another client's equal key.
    if (result.is === "ok" && !result.isInferred) created.set(copy.source, result.node);
    return result;
  };
  progress.begin("keys copied", copies.length);
  const problem = await forEachNode(api, copies, create, progress);
  if (problem) return `${withRemainder(problem, progress)} Nothing was deleted.`;
  if (!rename) return null;
  const cause =
    (await deleteSources(api, nodes, created, progress)) ?? "Another client has written meanwhile.";
  // Only the store knows what remains, because a client may have added keys.
  const rest = await read(api, key, dir).catch(() => null);
  if (!rest) return "All is copied, but it is not known what remains at the old name.";
  return rest.nodes.length ? `${cause} ${describeRest(api, rest.nodes)}` : null;
}

// Throws an Error for the user unless all is done. If a repetition needs `merge`, it has `isTaken`,
// or `isHalfway` if this action is the reason.
async function transfer(api, node, to, options) {
  const found = await plan(api, node, to, options);
  if (options.rename && !api.isV2 && !node.dir && found.copies.length) {
    const result = await api.rename(found.nodes[0], to);
    if (result.is !== "ok") throw new Error(describe("The rename", result)[0]);
    return;
  }
  const what = `The ${options.rename ? "rename" : "copy"} of ${api.show(node.key)} to ${api.show(to)}`;
  const advice = `To continue, repeat it with "${MERGE}".`;
  await writeMany(api, options.progress, { what, advice }, () => perform(api, node, found, options));
}

function form(api, node, close) {
  const merge = h("input", { type: "checkbox" });
  const option = h("label", { class: "check", hidden: true }, merge, MERGE);
  const name = new NameField(api, {
    id: "new-name",
    label: "New name",
    suggested: api.show(node.key),
    changed: () => {
      merge.checked = false;
    },
  });
  const message = h("p", { class: "message bad", role: "alert" });
  const submit = (event, rename = true) => {
    event.preventDefault();
    runAction(message, async (progress) => {
      // In v2, a blank name would be read as the root.
      if (!name.input.value.trim()) throw new Error("Enter the new name.");
      const to = node.dir && !api.isV2 ? directoryOf(name.key) : name.key;
      await transfer(api, node, to, { rename, merge: merge.checked, progress }).catch((error) => {
        option.hidden &&= !error.isTaken && !error.isHalfway;
        merge.checked ||= Boolean(error.isHalfway);
        throw error;
      });
      close(to);
    });
  };
  return h(
    "form",
    { onsubmit: submit },
    name.elements,
    h("p", { class: "dim" }, "Existing keys are not overwritten. TTLs and leases are preserved."),
    message,
    option,
    buttons(
      close,
      button("Copy", "", (event) => submit(event, false)),
      h("button", { class: "primary" }, "Rename"),
    ),
  );
}

// Prompts for a new name, and then copies or renames `node`. Resolves to the new name.
export const copyOrRename = (api, node) =>
  dialog(`Copy or rename ${api.show(node.key)}`, (close) => form(api, node, close), { wide: true });
