// Shows and applies the plan that takes keys back to an earlier time. The server makes the plan.

import { forEachNode, linesOf, listed, requirePermission, withRemainder } from "./bulk.js";
import { PLAIN, button, buttons, dialog, h, notice, setText } from "./dom.js";
import { isOwned } from "./kubernetes.js";
import { integer, plural } from "./measure.js";
import { parseMoment } from "./moment.js";
import { runAction } from "./outcome.js";
import { onResume, writeMany } from "./unfinished.js";

const USE_UNDELETE =
  "For deleted objects, `vardctl kubernetes undelete` is safer: it checks owners, addresses and volumes.";
const EXAMPLES = "For example 2026-12-24 18:00, 18:00:30, or 10m for ten minutes ago.";
const TOO_SHORT = "the history does not go back that far";

// Returns a sentence for each way in which the history may be incomplete.
function gapsOf(api, { expired, deletions_start: deletionsStart }) {
  const further = `Keys that were deleted up to ${deletionsStart} may be missing: ${TOO_SHORT}.`;
  return [
    ...(deletionsStart ? [further] : []),
    ...expired.map((key) => `${api.show(atob(key))} is left out: ${TOO_SHORT}.`),
  ];
}

// The server cuts the name of a hidden v2 key off after its underscore.
function describeUnknown(api, prefix) {
  const hidden = api.name === "v2" && prefix.endsWith("/_");
  const reason = `${hidden ? "only root may list hidden keys, or " : ""}its history was purged or is not kept`;
  return `${api.show(prefix)} is left out: ${reason}.`;
}

// Returns the plan for a query of /ui/history. Each of `writes` has the key as it is `now` and as
// it is `wanted`, or null for no key. `omissions` has a sentence for all that stays as it is, and
// `hasEnded` says that the end of a lease or a TTL is among the reasons. `added` has the new v2
// directories, which an undo leaves.
export async function planUndo(api, key, query) {
  const plan = await api.undoPlan(key, { ...query, partial: true });
  const node = (base64, fields) =>
    base64 === null ? null : Object.assign(api.value(atob(base64)), fields);
  const writes = plan.writes.map(({ key: name, value, lease, ttl, current, revision }) => ({
    key: atob(name),
    now: node(current, { key: atob(name), modifiedIndex: revision }),
    wanted: node(value, { key: atob(name), lease, ttl: lease ? "" : String(ttl ?? 0) }),
  }));
  plan.directories.map(atob).forEach((name, at) => {
    const wanted = { key: name, dir: true, ttl: String(plan.directory_ttls?.[at] ?? 0) };
    writes.push({ key: name, dir: true, now: null, wanted });
  });
  for (const { key: name, ttl, current_ttl: left, revision } of plan.changed_directories ?? []) {
    const both = { key: atob(name), dir: true };
    const now = { ...both, ttl: String(left ?? 0), modifiedIndex: revision };
    writes.push({ ...both, now, wanted: { ...both, ttl: String(ttl ?? 0) } });
  }
  const omissions = [
    ...gapsOf(api, plan),
    ...plan.unknown.map((prefix) => describeUnknown(api, atob(prefix))),
    ...plan.skipped.map((each) => `${api.show(atob(each.key))} is skipped: ${each.reason}.`),
  ];
  const hasEnded = plan.skipped.some(({ reason }) => /has ended$/.test(reason));
  return { writes, omissions, hasEnded, added: (plan.added_directories ?? []).map(atob) };
}

// Throws an Error for the user. The TTLs of v2's directories go first, before they end, and then
// the deletions, to make room for directories. `again` has the arguments of `showPointInTime` that
// lead to the rest.
async function applyWrites(api, writes, again, progress) {
  const isTtl = ({ dir, now }) => dir && now;
  const deletions = writes.filter(({ wanted }) => !wanted);
  const puts = writes.filter((write) => write.wanted && !isTtl(write));
  const setTtl = ({ now, wanted }) => api.writeDirectory(now, wanted);
  const put = ({ key, now, wanted }) => (now ? api.write(now, wanted) : api.create(key, wanted));
  await requirePermission(api, writes, progress);
  const action = {
    what: `The undo of ${api.show(again.top) || "all keys"}`,
    advice: "To continue, restore the same point in time again.",
    resume: { kind: "undo", api: api.name, ...again },
  };
  await writeMany(api, progress, action, async () => {
    progress.begin("keys restored", writes.length);
    const problem =
      (await forEachNode(api, writes.filter(isTtl), setTtl, progress)) ??
      (await forEachNode(api, deletions, ({ now }) => api.remove(now), progress)) ??
      (await forEachNode(api, puts, put, progress));
    return withRemainder(problem, progress);
  });
  notice("action", `Restored ${plural(writes.length, "key")}.`);
}

// Returns the part of a plan that creates keys again, and so loses no later write.
function onlyDeleted(api, { writes, omissions }) {
  const rewritten = writes
    .filter(({ now, wanted }) => now && wanted)
    .map(({ key }) => `${api.show(key)} is skipped: it has been written since.`);
  return { writes: writes.filter(({ now }) => !now), omissions: [...omissions, ...rewritten] };
}

function renderPlan(api, { writes, omissions, added = [] }) {
  // The list may be cut, so it begins with the values that would be lost.
  const lines = [...writes.filter(({ now }) => now), ...writes.filter(({ now }) => !now)]
    .flatMap(({ now, wanted }) => linesOf(api, now, wanted));
  const staying = added.map((key) => `${api.show(key)}/ has been added, and stays: an undo deletes no directory.`);
  const notes = [...omissions, ...staying];
  let summary = added.length ? "No key has changed since, but directories were added." : "Nothing has changed since.";
  if (omissions.length) summary = "Nothing can be restored.";
  if (writes.length)
    summary = `${integer(writes.length)} ${writes.length === 1 ? "key has" : "keys have"} changed since: − is now, + was then.`;
  const attributes = { class: "difference warn", tabindex: "0", "aria-label": "Not restored" };
  return [
    h("p", {}, summary),
    listed(lines),
    writes.some(({ now, wanted }) => !now && isOwned(wanted)) ? h("p", {}, USE_UNDELETE) : "",
    notes.length ? h("pre", attributes, notes.join("\n")) : "",
  ];
}

// Shows how a directory differed at an earlier time and offers to restore that state. Each key is
// written only if it still matches the preview. Given the `revision` before a deletion, it begins
// with the preview that undoes only that, and given another `moment` with its preview.
export const showPointInTime = (api, top, { revision, moment = revision } = {}) =>
  dialog(
    `${api.show(top) || "All keys"} at a point in time`,
    (close) => {
      const when = h("input", {
        id: "when",
        value: moment ?? new Date(Date.now() - 600_000).toLocaleString("sv-SE"),
        ...PLAIN,
        oninput: () => {
          back.disabled = true;
        },
      });
      const plan = h("div", { class: "plan" });
      const message = h("p", { class: "message bad", role: "alert" });
      const back = h(
        "button",
        { type: "button", class: "primary writes", disabled: true, onclick: () => write() },
        "Restore everything",
      );
      let [writes, again] = [[], null];
      const preview = async () => {
        const text = when.value.trim();
        const query = parseMoment(text);
        const all = await planUndo(api, top, { ...query, below: true });
        if (text !== when.value.trim()) return;
        const found = text === String(revision) ? onlyDeleted(api, all) : all;
        writes = found.writes;
        again = { top, revision, moment: query.then ?? new Date(query.at).toISOString() };
        plan.replaceChildren(...renderPlan(api, found));
        back.disabled = !writes.length;
      };
      const write = () => {
        back.disabled = true;
        return runAction(message, async (progress) => {
          try {
            await applyWrites(api, writes, again, progress);
          } catch (error) {
            // The plan is out of date. A new one shows what remains.
            plan.replaceChildren();
            await preview().catch(() => null);
            throw error;
          }
          close(true);
        });
      };
      const submit = (event) => {
        event?.preventDefault();
        plan.replaceChildren();
        back.disabled = true;
        preview()
          .then(
            () => "",
            (error) => error.message,
          )
          .then((text) => setText(message, text));
      };
      if (moment) submit();
      return h(
        "form",
        { onsubmit: submit },
        h("label", { for: "when" }, "Time, index or revision"),
        when,
        h("p", { class: "dim" }, EXAMPLES),
        plan,
        message,
        buttons(close, h("button", {}, "Show"), back),
      );
    },
    { wide: true },
  );

// Gives the notice about an unfinished undo a button that previews the rest.
export const offerUndoAgain = (apis) =>
  onResume("undo", ({ api, top, ...when }) =>
    button("Continue", "small writes", () => showPointInTime(apis[api], top, when)),
  );
