// Says which actions on many keys have ended halfway, until they are completed or dismissed. The
// record is kept from the first write on, so that a reload in the middle is reported too.

import { notice } from "./dom.js";
import { keep, recall } from "./tabstore.js";

const RECORDS = "unfinished";

// Holds the function that continues an action, for each `kind` of a record's `resume`.
const resumers = {};

// Registers how to continue the actions whose `resume` has this kind.
export function onResume(kind, resume) {
  resumers[kind] = resume;
}

const userOf = (cluster) => cluster.user || cluster.certificate;
const idOf = (api, what) => `${api.name}-${encodeURIComponent(what)}`;

// Keeps the record of an action, or for null forgets it.
function save(id, record) {
  const { [id]: _, ...others } = recall(RECORDS) ?? {};
  const records = record ? { ...others, [id]: record } : others;
  keep(RECORDS, Object.keys(records).length ? records : null);
}

// A record names keys, so it ends with the reload that follows a change of the user.
function show(cluster, id, { user, text, resume }) {
  if (user && user !== userOf(cluster)) {
    notice("action", "An action of the former user is incomplete.", "warn");
    if (!cluster.hasFormerUser) save(id, null);
    return;
  }
  const more = resume ? [" ", resumers[resume.kind](resume)] : [];
  notice(id, text, "warn", ...more).addEventListener("dismiss", () => save(id, null));
}

// Shows the actions that were unfinished when the page was left.
export function showUnfinished(cluster) {
  for (const [id, record] of Object.entries(recall(RECORDS) ?? {})) show(cluster, id, record);
}

// Runs `write()`, which begins the phases of `progress` and returns a sentence about what has ended
// it early, or null. Throws an Error for the user in that case, which has `isHalfway`.
//
// `what` names the action, and `advice` says how to complete it. `resume` is passed to `onResume`'s
// function, which returns a button.
export async function writeMany(api, progress, { what, advice, resume }, write) {
  const id = idOf(api, what);
  const user = userOf(api.cluster);
  const describe = (...parts) => [`${what} is incomplete.`, ...parts, advice].join(" ");
  const record = (text) => ({ user, text, resume });
  const saveCount = () => save(id, record(describe(`The page was left with at least ${progress.count}.`)));
  progress.throwIfStopped();
  progress.addEventListener("change", saveCount);
  const problem = await write();
  progress.removeEventListener("change", saveCount);
  if (!problem) {
    save(id, null);
    notice(id, "");
    return;
  }
  const text = describe(problem);
  save(id, record(text));
  show(api.cluster, id, record(text));
  throw Object.assign(new Error(text), { isHalfway: true });
}
