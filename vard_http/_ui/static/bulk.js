// Previews and performs the writes of an action on many keys: a copy, an import or an undo.

import { mapConcurrently } from "./concurrency.js";
import { rendered } from "./diff.js";
import { h } from "./dom.js";
import { hex } from "./leases.js";
import { Limit } from "./limit.js";
import { integer, plural, remainingSeconds } from "./measure.js";
import { outcomeOf, sentence } from "./outcome.js";
import { STOPPED } from "./progress.js";
import { masked, preview } from "./secrets.js";
import { encoded, escapeKey } from "./text.js";

const MAX_CONCURRENT_WRITES = 8;
// v3 checks these in one transaction, which may have 128 operations by default.
const KEYS_PER_CHECK = 32;
const PREVIEW_LINES = 100;
// An excerpt has this many characters on each side of the first difference.
const EXCERPT_MARGIN = 30;

// Joins the lines of a value, which would otherwise look like further keys.
const summaryOf = (node) => (node.dir ? "directory" : preview(node).replace(/\r?\n/g, " "));

// Returns texts that show how two values differ whose summaries look the same.
function excerptsOf(nodes) {
  const [old, wanted] = nodes.map(({ key, value }) => masked(key, value));
  if (old === wanted || nodes.some(({ object }) => object))
    return [summaryOf(nodes[0]), `${summaryOf(nodes[1])}  (differs in a part that is not shown)`];
  let same = 0;
  while (old[same] === wanted[same]) same++;
  const start = Math.max(0, same - EXCERPT_MARGIN);
  const end = same + EXCERPT_MARGIN;
  return [old, wanted].map((text) => {
    const excerpt = escapeKey(encoded(text.slice(start, end)));
    return `${start ? "…" : ""}${excerpt}${end < text.length ? "…" : ""}`;
  });
}

// Returns the lines of a preview that replaces the node `old` by `wanted`, either of which may be
// missing. Each is a [sign, text] pair for diff.js.
export function linesOf(api, old, wanted) {
  const nodes = [old, wanted];
  let texts = nodes.map((node) => node && summaryOf(node));
  const [before, after] = texts.map((text) => text?.replace(/\s+/g, " ").trim());
  if (before === after && old.raw !== wanted.raw) texts = excerptsOf(nodes);
  return nodes.flatMap((node, at) =>
    node ? [["-+"[at], `${api.show(node.key)}  ${texts[at]}${lifetime(api, node)}`]] : [],
  );
}

// Returns a preview's note of a node's lease or TTL, which is empty if it has neither.
function lifetime(api, node) {
  if (node.lease) return `  (lease ${hex(node.lease)})`;
  const seconds = ttlOf(api, node) ?? Number(node.ttl);
  return seconds ? `  (TTL ${integer(seconds)} s)` : "";
}

// Renders the lines of a preview.
export function listed(lines) {
  if (!lines.length) return "";
  const element = h("div");
  const draw = () => {
    element.replaceChildren(rendered(lines.slice(0, limit.value)), limit.element);
    limit.count(lines.length, "lines");
  };
  const limit = new Limit(PREVIEW_LINES, draw);
  draw();
  return element;
}

// Returns the whole seconds that a node has left, or null if it has no TTL.
export function ttlOf(api, node) {
  const secondsLeft = remainingSeconds(node, api.cluster.view?.offset ?? 0);
  return secondsLeft === null ? null : Math.max(1, Math.round(secondsLeft));
}

// Calls `act` for each node until a result is not "ok" or the user stops it, and returns a sentence
// about that, or null. Directories come first, in order and one at a time, as they may be nested.
export async function forEachNode(api, nodes, act, progress) {
  let problem = null;
  const work = async (queue) => {
    for (const node of queue) {
      if (progress.isStopped) problem ??= STOPPED;
      if (problem) return;
      const { is, text } = await outcomeOf(() => act(node));
      if (is === "ok") progress.advance();
      else problem ??= `${api.show(node.key)}: ${sentence(text)}`;
    }
  };
  await work(nodes.filter(({ dir }) => dir));
  const keys = nodes.filter(({ dir }) => !dir).values();
  await Promise.all(Array.from({ length: MAX_CONCURRENT_WRITES }, () => work(keys)));
  return problem;
}

// Adds to the problem that has ended a phase of writes how many of them remain.
export const withRemainder = (problem, { count, done, total }) =>
  problem && `${problem} With ${count}, ${plural(total - done, "remains", "remain")}.`;

// Calls `call` for each item as a phase before the first write of a key, and returns the results.
export function prepareEach(items, call, progress, label) {
  if (items.length) progress.begin(label, items.length);
  return mapConcurrently(items, async (item) => {
    progress.throwIfStopped();
    const result = await call(item);
    progress.advance();
    return result;
  });
}

// Returns the result of `api.subtree`. Throws if it lacks any key.
export async function completeSubtree(api, key, progress) {
  const subtree = await api.subtree(key, { progress });
  progress?.throwIfStopped();
  if (subtree.omission) throw new Error(subtree.omission);
  return subtree;
}

// Throws unless the user may write all of the nodes, so that an action does not stop halfway.
export async function requirePermission(api, nodes, progress) {
  const { auth, user } = api.cluster;
  if (!auth[api.name] || user === "root") return;
  progress.begin("keys checked for permission", nodes.length);
  for (let at = 0; at < nodes.length; at += KEYS_PER_CHECK) {
    progress.throwIfStopped();
    const keys = nodes.slice(at, at + KEYS_PER_CHECK).map(({ key }) => key);
    if (!(await api.mayWrite(keys)))
      throw new Error("You may not write all of these keys; nothing was written.");
    progress.advance(keys.length);
  }
}
