// Exports and imports keys. No key is overwritten before the user has seen the change.

import {
  completeSubtree,
  forEachNode,
  linesOf,
  listed,
  prepareEach,
  requirePermission,
  ttlOf,
  withRemainder,
} from "./bulk.js";
import { buttons, dialog, h, notice, setText } from "./dom.js";
import { parseDump, relocate, rootOf, writeDump } from "./dump.js";
import { NameField } from "./escapes.js";
import { isOwned } from "./kubernetes.js";
import { integer, plural, remainingSeconds } from "./measure.js";
import { runAction } from "./outcome.js";
import { Progress } from "./progress.js";
import { writeMany } from "./unfinished.js";

const PREVIEW_DELAY_MS = 250;
// TTLs count down and are rounded, so two that differ by no more than this are the same.
const TTL_TOLERANCE_SECONDS = 5;

// Reads a v2 directory and everything in it as a dump.
async function dumpV2(v2, top, progress) {
  const nodes = (await completeSubtree(v2, top, progress)).nodes.map((node) => ({
    key: node.key,
    dir: node.dir,
    bytes: node.raw,
    ttl: ttlOf(v2, node),
  }));
  return { isV3: false, root: top, nodes };
}

// Reads the v3 keys with a prefix as a dump, with every key of one revision. The time that an ended
// lease had left is unknown. As in `vardctl dump`, each of its keys gets the lease that it has now,
// or none if it has none. A deleted key keeps the old one, with 1 s.
async function dumpV3(v3, prefix, progress) {
  const { nodes: found, revision } = await completeSubtree(v3, prefix, progress);
  const nodes = found.map((node) => ({ key: node.key, bytes: node.raw, lease: node.lease }));
  const leases = await secondsOfLeases(v3, nodes, progress);
  const orphans = nodes.filter(({ lease }) => lease && !leases.has(lease));
  if (orphans.length) {
    const later = await completeSubtree(v3, prefix, progress);
    const current = new Map(later.nodes.map((node) => [node.key, node]));
    for (const node of orphans) node.lease = (current.get(node.key) ?? node).lease;
    const seconds = await secondsOfLeases(v3, orphans, progress);
    for (const { lease } of orphans) if (lease) leases.set(lease, seconds.get(lease) ?? 1);
  }
  return { isV3: true, root: rootOf(prefix, nodes), nodes, leases, index: revision };
}

// Returns the seconds that the leases of these nodes have left, without those that have ended.
async function secondsOfLeases(v3, nodes, progress) {
  const ids = [...new Set(nodes.map(({ lease }) => lease))].filter(Boolean);
  return new Map(
    (await prepareEach(ids, (ID) => v3.lease(ID), progress, "leases read"))
      .filter(({ ended }) => !ended)
      .map((lease) => [lease.ID, Math.max(1, Math.round(remainingSeconds(lease, 0)))]),
  );
}

// Downloads a v2 directory, or the v3 keys with a prefix, as a file that `vardctl load` reads.
export async function exportFile(api, top) {
  const progress = new Progress();
  const banner = notice("export", `Exporting ${api.show(top) || "all keys"}`, "running", progress.element);
  const dump = await progress
    .run(() => (api.isV2 ? dumpV2 : dumpV3)(api, top, progress))
    .finally(() => banner.remove());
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
      await showImport(api, { ...dump, nodes });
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

// Returns whether the stored node `old` expires as the dump says. A v2 TTL may also have counted
// down since the dump was `taken`. In v3, a TTL leads to a new lease.
function expiresAlike(api, { old, ttl, lease = null }, taken) {
  if (!api.isV2) return !ttl && lease === old.lease;
  const left = ttlOf(api, old);
  if (!ttl || !left) return !ttl && !left;
  const age = (Date.now() - Date.parse(taken)) / 1000;
  return [ttl, ttl - age].some((seconds) => Math.abs(seconds - left) <= TTL_TOLERANCE_SECONDS);
}

// Compares the nodes of a dump, moved to `to`, with the stored keys. Returns the `added` and the
// `changed` nodes, of which the latter have the stored node as `old`, and the number of the others.
async function planImport(api, { root, nodes, taken }, to) {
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
  if (api.isV2) {
    checkKinds(api, wanted, stored);
    for (const { ttl = 0 } of wanted) api.checkTtl(ttl);
  }
  const differs = (node) => node.old.raw !== node.raw || !expiresAlike(api, node, taken);
  const added = wanted.filter(({ key }) => !stored.has(key));
  const changed = wanted
    .map((node) => ({ ...node, old: stored.get(node.key) }))
    .filter((node) => node.old && differs(node));
  return { added, changed, unchanged: wanted.length - added.length - changed.length };
}

// Returns the nodes with leases that exist. As in `vardctl load`, a lease of the dump keeps its ID,
// and v2 keys with the same TTL share a new lease.
async function withLeases(v3, nodes, leases, progress) {
  const distinct = (name) => [...new Set(nodes.map((node) => node[name]))].filter(Boolean);
  const grantEach = (name, grant) => prepareEach(distinct(name), grant, progress, "leases granted");
  await grantEach("lease", (ID) => v3.grant(leases.get(ID), ID));
  const byTtl = new Map(await grantEach("ttl", async (seconds) => [seconds, await v3.grant(seconds)]));
  return nodes.map((node) => ({ ...node, lease: node.lease ?? byTtl.get(node.ttl) }));
}

// Writes the nodes of a plan for the subtree `top`. Throws an Error for the user.
async function writeImport(api, { top, nodes, leases }, progress) {
  await requirePermission(api, nodes, progress);
  const write = (node) => {
    const wanted = { ...node, ttl: node.lease ? "" : String(node.ttl ?? 0) };
    if (!node.old) return api.create(node.key, wanted);
    return node.dir ? api.writeDirectory(node.old, wanted) : api.write(node.old, wanted);
  };
  // A short lease can expire before its last key is written. It is then granted again.
  const writeWithLease = async (node) => {
    const result = await write(node);
    if (result.is !== "failed" || !node.lease || !(await api.lease(node.lease)).ended) return result;
    await api.grant(leases.get(node.lease) ?? node.ttl, node.lease);
    return write(node);
  };
  const ready = api.isV2 ? nodes : await withLeases(api, nodes, leases, progress);
  const what = `The import into ${api.show(top) || "all keys"}`;
  await writeMany(api, progress, { what, advice: "To continue, import the file again." }, async () => {
    progress.begin("keys imported", nodes.length);
    const problem = await forEachNode(api, ready, api.isV2 ? write : writeWithLease, progress);
    return withRemainder(problem, progress);
  });
  notice("action", `Imported ${plural(nodes.length, "key")}.`);
}

// Shows the dialog that previews and writes the nodes of a dump.
const showImport = (api, dump) =>
  dialog(
    "Import",
    (close) => {
      let [plan, timer] = [null, null];
      const into = new NameField(api, {
        id: "into",
        label: "Into",
        suggested: api.show(dump.root),
        changed: () => {
          add.disabled = all.disabled = true;
          clearTimeout(timer);
          timer = setTimeout(preview, PREVIEW_DELAY_MS);
        },
      });
      const shownPlan = h("div", { class: "plan" }, h("p", { class: "dim" }, "Comparing…"));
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
        const { key } = into;
        const found = await planImport(api, dump, key).catch((error) => ({ error }));
        if (key !== into.key) return undefined;
        setText(message, found.error?.message ?? "");
        if (found.error) return shownPlan.replaceChildren();
        plan = found;
        const { added, changed, unchanged } = plan;
        const lines = [...changed, ...added].flatMap((node) => linesOf(api, node.old, node));
        [add.disabled, all.disabled] = [!added.length, !lines.length];
        const counts = `${integer(added.length)} new, ${integer(changed.length)} changed, ${integer(unchanged)} unchanged.`;
        return shownPlan.replaceChildren(h("p", {}, counts), listed(lines));
      };
      const write = async (nodes) => {
        add.disabled = all.disabled = true;
        await runAction(message, async (progress) => {
          try {
            await writeImport(api, { top: into.key, nodes, leases: dump.leases }, progress);
          } catch (error) {
            await preview();
            throw error;
          }
          close(true);
        });
      };
      preview();
      return [into.elements, shownPlan, message, buttons(close, add, all)];
    },
    { wide: true },
  );
