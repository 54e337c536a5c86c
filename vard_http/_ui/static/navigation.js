// Keeps the page's place in the URL fragment, so that Back, Forward and a reload return to it.

import { hasDialogInUse } from "./dom.js";

let place = location.hash;

// Records that the page now shows `fragment`. With `replace`, the history gets no new entry.
export function record(fragment, { replace = false } = {}) {
  if (fragment !== location.hash) history[replace ? "replaceState" : "pushState"](null, "", fragment);
  place = location.hash;
}

// Calls `follow()` when a link, Back or Forward has changed the fragment, unless `mayLeave()`
// resolves to false. A browser cannot cancel that change, so the old fragment is then restored.
export function onNavigation(mayLeave, follow) {
  window.addEventListener("hashchange", async () => {
    if (hasDialogInUse()) return record(place);
    // A dialog belongs to the view that opened it.
    for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
    if (!(await mayLeave())) return record(place);
    place = location.hash;
    return follow();
  });
}
