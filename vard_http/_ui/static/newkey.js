// The dialog that creates a key or a v2 directory.

import { NUMBER, buttons, dialog, h, notice } from "./dom.js";
import { EscapeOption, NameField } from "./escapes.js";
import { parseTtl } from "./measure.js";
import { attempt, describe, runAction } from "./outcome.js";

// Throws an Error for the user unless the key is as `wanted` afterwards.
async function create(api, key, wanted) {
  if (!key || (api.isV2 && key === "/")) throw new Error("A key needs a name.");
  const name = api.show(key);
  const what = `Creating ${name}`;
  const result = await attempt(api.cluster, { what, api: api.name }, () => api.create(key, wanted));
  if (result.is === "changed") throw new Error(`${name} already exists; nothing was written.`);
  if (result.is !== "ok") throw new Error(describe(what, result)[0]);
  if (result.isInferred) notice("action", `${name} is stored, by this write or an equal one.`);
}

function form(api, suggested, close) {
  const name = new NameField(api, { id: "new-key", label: "Key", suggested });
  const value = h("textarea", { id: "new-value", rows: 5, spellcheck: "false" });
  const escapes = new EscapeOption(value);
  const ttl = h("input", { id: "new-ttl", ...NUMBER });
  const directory = h("input", {
    type: "checkbox",
    id: "new-dir",
    onchange: () => {
      value.disabled = directory.checked;
    },
  });
  const message = h("p", { class: "message bad", role: "alert" });
  const submit = (event) => {
    event.preventDefault();
    runAction(message, async () => {
      const { key } = name;
      const raw = escapes.bytesOf(value.value);
      await create(api, key, { raw, ttl: parseTtl(ttl.value), dir: directory.checked });
      close(key);
    });
  };
  value.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) submit(event);
  });
  name.input.setSelectionRange(suggested.length, suggested.length);
  return h(
    "form",
    { onsubmit: submit },
    name.elements,
    h("label", { for: "new-value" }, "Value"),
    value,
    h(
      "div",
      { class: "row" },
      h("label", { for: "new-ttl" }, "TTL, seconds"),
      ttl,
      api.isV2 ? h("label", { class: "check", for: "new-dir" }, directory, "directory") : null,
      escapes.element,
    ),
    message,
    buttons(close, h("button", { class: "primary" }, "Create")),
  );
}

// Shows the dialog with a `suggested` start of the name. Resolves to the key that it has created.
export const newKey = (api, suggested) =>
  dialog("New key", (close) => form(api, suggested, close), { wide: true });
