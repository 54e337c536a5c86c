// Decides how an action has ended. Its result is { is, text, node }, where `is` says that it was
//
// - done: "ok". `isInferred` means that only a later read has shown the wanted state.
// - refused: "changed" (`node` is the current state), "missing", "forbidden" or "failed".
// - "unknown": it may have been applied, or may still be.

import { setText } from "./dom.js";
import { Progress } from "./progress.js";
import { noticeAfterReload, signIn } from "./session.js";

let running = 0;

// Returns whether an action is in progress.
export const isActing = () => running > 0;

// Returns the result of `send()`, also if that throws.
export async function outcomeOf(send) {
  running++;
  try {
    return await send();
  } catch (error) {
    return { is: error.sent ? "unknown" : "failed", text: error.message };
  } finally {
    running--;
  }
}

// Returns the result of `send()`, a conditional write of `key`. `isOwn(node)` says whether a state
// of the key, which is undefined if it is missing, is the one that the write leads to. An unknown
// result has that function, so that the caller can recognize the write when it is applied later.
//
// Even a conflict needs this check, because a browser repeats a request whose connection breaks.
export async function conditionalWrite(api, key, send, isOwn) {
  const result = await outcomeOf(send);
  if (!["unknown", "changed", "missing"].includes(result.is)) return result;
  const current = await outcomeOf(() => api.read(key, { sure: true }));
  const isRead = current.is === "ok" || current.is === "missing";
  if (isRead && isOwn(current.node)) return { ...current, is: "ok", isInferred: true };
  if (result.is === "unknown") return { ...result, isOwn };
  if (current.is === "failed")
    return { is: "unknown", text: `The key could not be read again: ${current.text}`, isOwn };
  const is = current.is === "missing" ? "missing" : "changed";
  return { ...current, is, text: `another client ${is === "missing" ? "deleted" : "changed"} the key` };
}

// Returns a text with a full stop at its end.
export const sentence = (text) => (text.endsWith(".") ? text : `${text}.`);

// Returns the text and the kind of a notice about the result of the action `what`.
export function describe(what, { is, text }) {
  if (is === "ok") return [`${what}: done.`, "info"];
  if (is === "unknown") return [`${what}: the outcome is not known. ${sentence(text)}`, "warn"];
  return [`${what} was refused: ${sentence(text)}`, "error"];
}

// Returns the result of `send()`, which is the action `what`. If the user may not do that, it
// offers to sign in to `api`, and tries again.
export const attempt = (cluster, { what, api }, send) =>
  outcomeOf(async () => {
    let result = await outcomeOf(send);
    const why = `${what} needs a user with that permission.`;
    while (result.is === "forbidden" && (await signIn(cluster, { api, why })))
      result = await outcomeOf(send);
    if (cluster.hasFormerUser) noticeAfterReload("action", ...describe(what, result));
    return result;
  });

// Runs `action(progress)` for a dialog, whose controls are disabled meanwhile. An error is shown in
// `message`. The dialog cannot be dismissed, which would look as if that had cancelled the action:
// Esc stops the action instead.
export async function runAction(message, action) {
  const focused = document.activeElement;
  const dialog = message.closest("dialog");
  const controls = dialog.querySelectorAll(":enabled");
  const progress = new Progress();
  const stopOnEscape = (event) => {
    if (event.key !== "Escape") return;
    event.preventDefault();
    progress.stop();
  };
  const setBusy = (isBusy) => {
    for (const control of controls) control.disabled = isBusy;
    dialog.classList.toggle("busy", isBusy);
    dialog.setAttribute("closedby", isBusy ? "none" : "closerequest");
  };
  setBusy(true);
  setText(message, "");
  message.before(progress.element);
  // With its controls disabled, the dialog may not have the focus.
  document.addEventListener("keydown", stopOnEscape);
  const { text } = await outcomeOf(() => progress.run(action).then(() => ({})));
  document.removeEventListener("keydown", stopOnEscape);
  setText(message, text ?? "");
  setBusy(false);
  focused.focus();
}
