// Copies, renames, exports and imports keys. No key is overwritten before the user has seen the
// change.

import { mapConcurrently } from "./concurrency.js";
import { rendered } from "./diff.js";
// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, buttons, dialog, h, notice, runAction, setText } from "./dom.js";
import { isInSubtree, parseDump, relocate, rootOf, writeDump } from "./dump.js";
import { USE_KUBECTL, isOwned } from "./kubernetes.js";
import { hex } from "./leases.js";
import { integer, remainingSeconds } from "./measure.js";
import { preview as previewValue } from "./secrets.js";

const MAX_CONCURRENT_WRITES = 8;
// A preview shows at most this many diff lines.
const MAX_PREVIEW_LINES = 100;
const PREVIEW_DELAY_MS = 250;

// Returns one line of a preview, as a [sign, text] pair for diff.js.
export const line = (api, sign, node) => [
  sign,
  `${api.show(node.key)}  ${node.dir ? "directory" : oneLine(previewValue(node))}${lifetime(api, node)}`,
];

// Joins the lines of a value, which would otherwise look like further keys.
const oneLine = (text) => text.replace(/\r?\n/g, " ");

// Returns a preview's note of a node's lease or TTL, which is empty if it has neither.
function lifetime(api, node) {
  if (node.lease) return `  (lease ${hex(node.lease)})`;
  const seconds = Number(ttl(api, node)) || Number(node.ttl);
  return seconds ? `  (TTL ${integer(seconds)} s)` : "";
}

// Renders the first lines of a preview.
export const listed = (lines) =>
  lines.length
    ? rendered(
        lines.length > MAX_PREVIEW_LINES
          ? [...lines.slice(0, MAX_PREVIEW_LINES), ["…", ""]]
          : lines,
      )
    : "";

// Returns a key's remaining TTL in seconds as a string, which is empty if it has none.
function ttl(api, node) {
  const secondsLeft = remainingSeconds(node, api.cluster.view?.offset ?? 0);
  return secondsLeft === null ? "" : String(Math.max(1, Math.round(secondsLeft)));
}

// Calls `act` for each node. Directories are handled one at a time because they may be nested.
// Returns the first error message, or null.
export async function forEachNode(api, nodes, act) {
  let problem = null;
  const work = async (queue) => {
    for (let node = queue.pop(); node && !problem; node = queue.pop()) {
      const { is, text } = await act(node).catch((error) => ({
        is: "failed",
        text: error.message,
      }));
      if (is !== "ok")
        problem ??= `${api.show(node.key)}: ${is === "changed" ? "it already exists, or another client changed it" : text}`;
    }
  };
  const parts = [nodes.filter((node) => node.dir), nodes.filter((node) => !node.dir)];
  // A deletion lists children first, so its keys must be handled before its directories.
  if (nodes[0] && !nodes[0].dir) parts.reverse();
  for (const part of parts) {
    part.reverse();
    await Promise.all(
      Array.from({ length: part[0]?.dir ? 1 : MAX_CONCURRENT_WRITES }, () => work(part)),
    );
  }
  return problem;
}

// Returns the result of `api.subtree`. Throws if it lacks any key.
async function completeSubtree(api, key) {
  const subtree = await api.subtree(key);
  if (subtree.omission) throw new Error(subtree.omission);
  return subtree;
}

// Throws unless the user may write all of the nodes, so that an action does not stop halfway.
export async function requirePermission(api, nodes) {
  const { auth, user } = api.cluster;
  if (auth[api.name] && user !== "root" && !(await api.mayWrite(nodes.map(({ key }) => key))))
    throw new Error("You may not write all of these keys; nothing was written.");
}

// Throws if `forEachNode` has returned a problem.
function check(problem) {
  if (problem) throw new Error(`The operation is incomplete. ${problem}`);
}

// Copies or renames a v2 key or directory. Whatever can be known to fail does so before a write.
async function transferV2(v2, from, to, rename) {
  if (rename && isInSubtree(to, from))
    throw new Error("The new name must not be the old one, or lie below it.");
  const { nodes, writable } = await completeSubtree(v2, from);
  if (!nodes.length) throw new Error(`${v2.show(from)} no longer exists.`);
  if (rename && !writable) throw new Error(`You may not delete ${v2.show(from)}.`);
  const copies = nodes
    .map((node) => ({ ...node, key: relocate(node.key, from, to), ttl: ttl(v2, node) }))
    // The root always exists.
    .filter(({ key, dir }) => !(dir && key === "/"));
  // Nothing can be below a name that is not in use, so only the topmost copies can collide.
  for (const { key } of copies.filter(({ key }) => key === to || v2.parent(key) === "/"))
    if ((await v2.read(key, { sure: true })).is === "ok")
      throw new Error(`${v2.show(key)} already exists; nothing was written.`);
  await requirePermission(v2, copies);
  check(await forEachNode(v2, copies, (copy) => v2.create(copy.key, copy)));
  if (!rename) return;
  const keysFirst = [...nodes.filter(({ dir }) => dir), ...nodes.filter(({ dir }) => !dir)].reverse();
  check(await forEachNode(v2, keysFirst, (node) => v2.remove(node, { recursive: false })));
}

// Copies or renames a v3 key. It has nothing below it: other keys merely begin with the same bytes.
async function transferV3(v3, from, to, rename) {
  const { node } = await v3.read(from);
  if (!node) throw new Error(`${v3.show(from)} no longer exists, or cannot be read.`);
  if (isOwned(node)) throw new Error(USE_KUBECTL);
  if (to === from) throw new Error("The new name must not be the old one.");
  const { is, text } = await (rename ? v3.rename(node, to) : v3.create(to, node));
  // A browser repeats a request whose connection breaks, so this write may be the conflicting one.
  if (is === "changed") throw new Error(`${v3.show(to)} already exists, or the key has changed.`);
  if (is !== "ok") throw new Error(`Nothing was written: ${text}.`);
}

// Prompts for a new name, then copies or renames a key or a whole directory. Resolves to the new
// name.
export const copyOrRename = (api, { key }) =>
  dialog(
    `Copy or rename ${api.show(key)}`,
    (close) => {
      const name = h("input", {
        id: "new-name",
        value: api.show(key),
        autofocus: true,
        ...PLAIN,
      });
      const message = h("p", { class: "message bad", role: "alert" });
      const submit = async (event, rename = true) => {
        event.preventDefault();
        await runAction(message, async () => {
          // In v2, a blank name would be read as the root.
          if (!name.value.trim()) throw new Error("Enter the new name.");
          const to = api.parseInput(name.value);
          await (api.isV2 ? transferV2 : transferV3)(api, key, to, rename);
          close(to);
        });
      };
      return h(
        "form",
        { onsubmit: submit },
        h("label", { for: "new-name" }, "New name"),
        name,
        h("p", { class: "dim" }, "Existing keys are not overwritten. TTLs are preserved."),
        message,
        buttons(
          close,
          h("button", { type: "button", onclick: (event) => submit(event, false) }, "Copy"),
          h("button", { class: "primary" }, "Rename"),
        ),
      );
    },
    { wide: true },
  );

// Reads a v2 directory and everything in it as a dump.
async function dumpV2(v2, top) {
  const nodes = (await completeSubtree(v2, top)).nodes.map((node) => ({
    key: node.key,
    dir: node.dir,
    bytes: node.raw,
    ttl: Number(ttl(v2, node)) || null,
  }));
  return { isV3: false, root: top, nodes };
}

// Reads the v3 keys with a prefix as a dump, with every key of one revision. The time that an ended
// lease had left is unknown. As in `vardctl dump`, each of its keys gets the lease that it has now,
// or none if it has none. A deleted key keeps the old one, with 1 s.
async function dumpV3(v3, prefix) {
  const { nodes: found, revision } = await completeSubtree(v3, prefix);
  const nodes = found.map((node) => ({ key: node.key, bytes: node.raw, lease: node.lease }));
  const leases = await secondsOfLeases(v3, nodes);
  const orphans = nodes.filter(({ lease }) => lease && !leases.has(lease));
  if (orphans.length) {
    const current = new Map((await completeSubtree(v3, prefix)).nodes.map((node) => [node.key, node]));
    for (const node of orphans) node.lease = (current.get(node.key) ?? node).lease;
    const seconds = await secondsOfLeases(v3, orphans);
    for (const { lease } of orphans) if (lease) leases.set(lease, seconds.get(lease) ?? 1);
  }
  return { isV3: true, root: rootOf(prefix, nodes), nodes, leases, index: revision };
}

// Returns the seconds that the leases of these nodes have left, without those that have ended.
async function secondsOfLeases(v3, nodes) {
  const ids = [...new Set(nodes.map(({ lease }) => lease))].filter(Boolean);
  return new Map(
    (await mapConcurrently(ids, (ID) => v3.lease(ID)))
      .filter(({ ended }) => !ended)
      .map((lease) => [lease.ID, Math.max(1, Math.round(remainingSeconds(lease, 0)))]),
  );
}

// Downloads a v2 directory, or the v3 keys with a prefix, as a file that `vardctl load` reads.
export async function exportFile(api, top) {
  const dump = await (api.isV2 ? dumpV2 : dumpV3)(api, top);
  const url = URL.createObjectURL(new Blob([writeDump(dump)], { type: "application/json" }));
  h("a", {
    href: url,
    download: `${api.show(top).replace(/\W+/g, "-").replace(/^-|-$/g, "") || "keys"}.json`,
  }).click();
  setTimeout(() => URL.revokeObjectURL(url), 1000);
}

// Returns the text of a file. `File.text` would silently replace bytes that are not UTF-8.
async function textOf(file) {
  const content = await file.arrayBuffer();
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(content);
  } catch {
    throw new Error("That file is not UTF-8.");
  }
}

// Prompts for a file and previews its changes before anything is written.
export function importFile(api) {
  const input = h("input", { type: "file", accept: ".json,application/json" });
  input.addEventListener("change", async () => {
    try {
      const dump = parseDump(await textOf(input.files[0]), !api.isV2);
      const nodes = dump.nodes.map(({ bytes, ...node }) => ({
        ...node,
        ...(node.dir ? {} : api.value(bytes)),
      }));
      notice("import", "");
      await showImport(api, { root: dump.root, nodes, leases: dump.leases });
    } catch (error) {
      notice("import", error.message, "error");
    }
  });
  input.click();
}

// Throws if a v2 name would have to be both a key and a directory.
function checkKinds(v2, wanted, stored) {
  const isDirectory = new Map([...stored].map(([key, { dir }]) => [key, Boolean(dir)]));
  const claim = (key, dir) => {
    if (isDirectory.get(key) === !dir)
      throw new Error(`${v2.show(key)} cannot be both a key and a directory.`);
    isDirectory.set(key, dir);
  };
  isDirectory.set("/", true);
  for (const { key, dir } of wanted) {
    claim(key, dir);
    for (let above = v2.parent(key); above !== "/"; above = v2.parent(above)) claim(above, true);
  }
}

// Compares the nodes of a dump, moved to `to`, with the stored keys. Returns the `added` and the
// `changed` nodes, of which the latter have the stored node as `old`, and the number of the others.
async function planImport(api, { root, nodes }, to) {
  if (to !== root && nodes.some(isOwned))
    throw new Error("The file has Kubernetes objects, which are valid only under their own keys.");
  const wanted = nodes
    .map((node) => ({ ...node, key: relocate(node.key, root, to) }))
    .filter(({ key, dir }) => !(dir && key === "/"));
  const invalid = wanted.find(({ key }) => !api.isValid(key));
  if (invalid) throw new Error(`"${api.show(invalid.key)}" is not a valid key in ${api.name}.`);
  const keys = wanted.map(({ key }) => key).sort();
  const repeated = keys.find((key, at) => key === keys[at + 1]);
  if (repeated) throw new Error(`${api.show(repeated)} would be written twice.`);
  const { nodes: found, omission } = await api.subtree(to);
  if (omission && api.isV2 && wanted.some(({ key }) => key.includes("/_", to.length - 1)))
    throw new Error(omission);
  const stored = new Map(found.map((node) => [node.key, node]));
  if (api.isV2) checkKinds(api, wanted, stored);
  const differs = ({ old, raw, lease }) => old.raw !== raw || (lease && lease !== old.lease);
  const added = wanted.filter(({ key }) => !stored.has(key));
  const changed = wanted
    .map((node) => ({ ...node, old: stored.get(node.key) }))
    .filter((node) => node.old && !node.dir && differs(node));
  return { added, changed, unchanged: wanted.length - added.length - changed.length };
}

// Returns the nodes with leases that exist. As in `vardctl load`, a lease of the dump keeps its ID,
// and v2 keys with the same TTL share a new lease.
async function withLeases(v3, nodes, leases) {
  const distinct = (name) => [...new Set(nodes.map((node) => node[name]))].filter(Boolean);
  await mapConcurrently(distinct("lease"), (ID) => v3.grant(leases.get(ID), ID));
  const byTtl = new Map(
    await mapConcurrently(distinct("ttl"), async (seconds) => [seconds, await v3.grant(seconds)]),
  );
  return nodes.map((node) => ({ ...node, lease: node.lease ?? byTtl.get(node.ttl) }));
}

// Writes the nodes of a plan. Throws an Error for the user.
async function writeImport(api, nodes, leases) {
  await requirePermission(api, nodes);
  const write = (node) => {
    const wanted = { ...node, ttl: node.lease ? "" : String(node.ttl ?? 0) };
    return node.old ? api.write(node.old, wanted) : api.create(node.key, wanted);
  };
  // A short lease can expire before its last key is written. It is then granted again.
  const writeWithLease = async (node) => {
    const result = await write(node);
    if (result.is !== "failed" || !node.lease || !(await api.lease(node.lease)).ended) return result;
    await api.grant(leases.get(node.lease) ?? node.ttl, node.lease);
    return write(node);
  };
  const ready = api.isV2 ? nodes : await withLeases(api, nodes, leases);
  const problem = await forEachNode(api, ready, api.isV2 ? write : writeWithLease);
  if (problem) throw new Error(`The import is incomplete. ${problem}`);
}

// Shows the dialog that previews and writes the nodes of a dump.
const showImport = (api, dump) =>
  dialog(
    "Import",
    (close) => {
      let [plan, timer] = [null, null];
      const into = h("input", {
        id: "into",
        value: api.show(dump.root),
        ...PLAIN,
        oninput: () => {
          add.disabled = all.disabled = true;
          clearTimeout(timer);
          timer = setTimeout(preview, PREVIEW_DELAY_MS);
        },
      });
      const shownPlan = h("div", { class: "plan" });
      const message = h("p", { class: "message bad", role: "alert" });
      const add = h(
        "button",
        { disabled: true, onclick: () => write(plan.added) },
        "Add new keys only",
      );
      const all = h(
        "button",
        {
          class: "primary",
          disabled: true,
          onclick: () => write([...plan.added, ...plan.changed]),
        },
        "Import everything",
      );
      const preview = async () => {
        const text = into.value;
        const found = await planImport(api, dump, api.parseInput(text)).catch((error) => ({
          error,
        }));
        if (text !== into.value) return undefined;
        setText(message, found.error?.message ?? "");
        if (found.error) return shownPlan.replaceChildren();
        plan = found;
        const { added, changed, unchanged } = plan;
        const lines = [
          ...changed.flatMap((node) => [line(api, "-", node.old), line(api, "+", node)]),
          ...added.map((node) => line(api, "+", node)),
        ];
        [add.disabled, all.disabled] = [!added.length, !lines.length];
        const counts = `${integer(added.length)} new, ${integer(changed.length)} changed, ${integer(unchanged)} unchanged.`;
        return shownPlan.replaceChildren(h("p", {}, counts), listed(lines));
      };
      const write = async (nodes) => {
        add.disabled = all.disabled = true;
        await runAction(message, async () => {
          try {
            await writeImport(api, nodes, dump.leases);
          } catch (error) {
            await preview();
            throw error;
          }
          close(true);
        });
      };
      preview();
      return [
        h("label", { for: "into" }, "Into"),
        into,
        shownPlan,
        message,
        buttons(close, add, all),
      ];
    },
    { wide: true },
  );
