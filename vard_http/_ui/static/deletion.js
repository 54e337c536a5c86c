// Deletes the key or the directory that the editor shows, after a confirmation.

import { button, confirm } from "./dom.js";
import { integer, plural } from "./measure.js";
import { attempt, outcomeOf, sentence } from "./outcome.js";
import { showPointInTime } from "./undo.js";

// Each of these three functions describes a deletion: `texts` and `label` for its confirmation, and
// `send()`, which performs it. They throw an Error for the user.
const ofKey = (api, node) => ({
  texts: [`The key is deleted if it is still at ${api.counter} ${integer(node.modifiedIndex)}.`],
  label: "Delete",
  send: () => api.remove(node),
});

async function ofDirectory(v2, { key }) {
  const { is, node, text } = await v2.read(key);
  if (!node?.dir) throw new Error(is === "ok" ? "it is a key now" : text);
  const entries = plural(node.count, "entry", "entries");
  return {
    texts: [`The directory is deleted with its ${entries} and everything below.`],
    label: "Delete everything",
    send: () => v2.remove(node),
  };
}

async function ofFolder(v3, { key }) {
  const { count, revision, isPartial } = await v3.count(key);
  if (isPartial) throw new Error("you may not read all keys of this folder");
  if (!count) throw new Error("the folder has no keys");
  const texts = [`The folder is deleted with its ${plural(count, "key")}.`];
  if (key.startsWith("/registry/"))
    texts.push("Kubernetes keeps its objects here. It is safer to delete them with kubectl.");
  return { texts, label: `Delete ${plural(count, "key")}`, send: () => v3.removeFolder(key, revision) };
}

// Returns the result of the deletion, or null if the user does not confirm it.
async function confirmAndDelete(editor, node) {
  const { api } = editor;
  const ofAll = api.isV2 ? ofDirectory : ofFolder;
  const { texts, label, send } = node.dir ? await editor.stayUntil(ofAll(api, node)) : ofKey(api, node);
  const name = api.show(node.key);
  if (!(await confirm(`Delete ${name}?`, texts, label))) return null;
  return editor.stayUntil(attempt(api.cluster, { what: `Deleting ${name}`, api: api.name }, send));
}

function showDeleted(editor, { key, dir = false }, { isInferred, deleted, before }) {
  // The revision of an inferred deletion is not known, so it cannot be undone exactly.
  if (isInferred) return editor.clear({ key, dir }, "Deleted, by this request or another.", "good");
  editor.clear({ key, dir }, deleted ? `Deleted ${plural(deleted, "key")}.` : "Deleted.", "good");
  const undo = async () => {
    if (await showPointInTime(editor.api, key, { revision: before })) editor.go(key, true);
  };
  if (dir) editor.message.append(" ", button("Undo", "small writes", undo));
}

export async function deleteShown(editor) {
  // Events replace the editor's node while the question is open, so only this copy is deleted.
  const node = { ...editor.node };
  const result = await outcomeOf(() => confirmAndDelete(editor, node));
  if (!result) return;
  if (result.is === "ok") showDeleted(editor, node, result);
  else if (result.is === "unknown")
    editor.say(`It is not known whether it was deleted. ${sentence(result.text)}`, "warn");
  else {
    if (result.node) editor.draft.meet(result.node);
    editor.say(`Not deleted: ${sentence(result.text)}`, "bad");
  }
}
