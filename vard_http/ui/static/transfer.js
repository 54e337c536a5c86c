// This module copies, renames, exports and imports keys, and restores them to an earlier point in
// time. No key is overwritten before the user has seen the change.

import { rendered } from "./diff.js";
// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, buttons, dialog, h, notice, setText } from "./dom.js";
import { integer, remainingSeconds } from "./measure.js";
import { masked } from "./secrets.js";

const MAX_CONCURRENT_WRITES = 8;
// A preview shows at most this many diff lines.
const MAX_PREVIEW_LINES = 100;
// `vardctl load` reads the same format.
const FORMAT = { format: "vardctl-dump", version: 1 };

// Returns one line of a preview, as a [sign, text] pair for diff.js.
const line = (api, sign, key, value) => [
  sign,
  `${api.show(key)}  ${masked(key, value ?? "directory").slice(0, 160)}`,
];
// Renders the first lines of a preview.
const listed = (lines) =>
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
async function forEachNode(nodes, act) {
  let problem = null;
  const work = async (queue) => {
    for (let node = queue.pop(); node && !problem; node = queue.pop()) {
      const { is, text } = await act(node).catch((error) => ({
        is: "failed",
        text: error.message,
      }));
      if (is !== "ok")
        problem ??= `${node.key}: ${is === "changed" ? "it already exists, or another client changed it" : text}`;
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

// Prompts for a new name, then copies or renames a key or a whole directory. Resolves to the new
// name.
export const copyOrRename = (api, { key }) =>
  dialog(
    `Copy or rename ${api.show(key)}`,
    (close) => {
      const name = h("input", {
        id: "new-name",
        value: api.show(key),
        required: true,
        autofocus: true,
        ...PLAIN,
      });
      const message = h("p", { class: "message bad", role: "alert" });
      const submit = async (event) => {
        event.preventDefault();
        const rename = event.submitter?.value !== "copy";
        const to = api.parseInput(name.value);
        try {
          const nodes = await api.all(key);
          const problem =
            (await forEachNode(nodes, (node) =>
              api.create(to + node.key.slice(key.length), { ...node, ttl: ttl(api, node) }),
            )) ??
            (rename
              ? await forEachNode(nodes.reverse(), (node) => api.remove(node, { recursive: false }))
              : null);
          if (problem) setText(message, `The operation is incomplete. ${problem}`);
          else close(to);
        } catch (error) {
          setText(message, error.message);
        }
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
          h("button", { value: "copy" }, "Copy"),
          h("button", { class: "primary", value: "rename" }, "Rename"),
        ),
      );
    },
    { wide: true },
  );

// Downloads a directory and everything in it as a JSON file.
export async function exportFile(api, top) {
  const valueField = (node) =>
    node.escaped ? { value_base64: btoa(api.parseInput(node.value)) } : { value: node.value };
  const lines = (await api.all(top)).map((node) =>
    JSON.stringify({
      key: api.show(node.key),
      ...(node.dir ? { dir: true } : valueField(node)),
      ...(node.expiration ? { ttl: Number(ttl(api, node)) } : {}),
    }),
  );
  const head = JSON.stringify({
    ...FORMAT,
    key: api.show(top),
    taken: `${new Date().toISOString().slice(0, 19)}Z`,
    exact: false,
  });
  const url = URL.createObjectURL(
    new Blob([head.slice(0, -1), ',"nodes":[\n', lines.join(",\n"), "\n]}\n"], {
      type: "application/json",
    }),
  );
  h("a", {
    href: url,
    download: `${api.show(top).replace(/\W+/g, "-").replace(/^-|-$/g, "") || "keys"}.json`,
  }).click();
  setTimeout(() => URL.revokeObjectURL(url), 1000);
}

// Prompts for a file and previews its changes before anything is written.
export function importFile(api) {
  const input = h("input", { type: "file", accept: ".json,application/json" });
  input.addEventListener("change", async () => {
    const file = await input.files[0]
      .text()
      .then(JSON.parse)
      .catch(() => ({}));
    if (file.format === FORMAT.format && Array.isArray(file.nodes)) await importNodes(api, file);
    else
      notice(
        "import",
        "That file is not a JSON export of this page or of `vardctl dump`.",
        "error",
      );
  });
  input.click();
}

// Shows the dialog that previews and writes the nodes of an exported file.
const importNodes = (api, file) =>
  dialog(
    "Import",
    (close) => {
      const into = h("input", { id: "into", value: file.key, ...PLAIN, onchange: () => preview() });
      const plan = h("div", { class: "plan" });
      const message = h("p", { class: "message bad", role: "alert" });
      const add = h("button", { onclick: () => write(added) }, "Add new keys only");
      const all = h(
        "button",
        { class: "primary", onclick: () => write([...added, ...changed]) },
        "Import everything",
      );
      let [added, changed] = [[], []];
      const preview = async () => {
        const to = api.parseInput(into.value);
        const from = api.parseInput(file.key);
        const wanted = file.nodes.map(({ value_base64: raw, ...node }) => ({
          ...node,
          ...(raw === undefined ? {} : api.value(atob(raw))),
          key: to + api.parseInput(node.key).slice(from.length),
        }));
        const existing = new Map((await api.all(to)).map((node) => [node.key, node]));
        added = wanted.filter(({ key }) => !existing.has(key));
        changed = wanted
          .filter(
            ({ key, dir, value }) => !dir && existing.has(key) && existing.get(key).value !== value,
          )
          .map((node) => ({ ...existing.get(node.key), wanted: node }));
        const lines = [
          ...changed.flatMap(({ key, value, wanted: { value: now } }) => [
            line(api, "-", key, value),
            line(api, "+", key, now),
          ]),
          ...added.map(({ key, value }) => line(api, "+", key, value)),
        ];
        plan.replaceChildren(
          h(
            "p",
            {},
            `${integer(added.length)} new, ${integer(changed.length)} changed, ${integer(wanted.length - added.length - changed.length)} unchanged.`,
          ),
          listed(lines),
        );
        [add.disabled, all.disabled] = [!added.length, !lines.length];
      };
      const write = async (nodes) => {
        const problem = await forEachNode(nodes, (node) =>
          node.wanted
            ? api.write(node, { ...node.wanted, ttl: String(node.wanted.ttl ?? 0) })
            : api.create(node.key, { ...node, ttl: String(node.ttl ?? "") }),
        );
        if (problem) setText(message, `The import is incomplete. ${problem}`);
        else close(true);
      };
      preview().catch((error) => setText(message, error.message));
      return [h("label", { for: "into" }, "Into"), into, plan, message, buttons(close, add, all)];
    },
    { wide: true },
  );

// Shows how a directory differed at an earlier time and offers to restore that state. Each key is
// written only if it still matches the preview.
export const showPointInTime = (api, top) =>
  dialog(
    `${api.show(top) || "All keys"} at a point in time`,
    (close) => {
      const when = h("input", {
        id: "when",
        value: new Date(Date.now() - 600_000).toLocaleString("sv-SE"),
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
      let changed = [];
      const preview = async () => {
        const text = when.value.trim();
        // Adding 999 ms includes the whole of the given second.
        const moment = /^\d+$/.test(text)
          ? { then: Number(text) }
          : { at: Date.parse(text.replace(" ", "T")) + 999 };
        if (Number.isNaN(moment.at))
          throw new Error("Enter a time such as 2026-12-24 18:00, or an index or revision.");
        const existing = new Map((await api.all(top)).map((node) => [node.key, node]));
        const found = await api.was(top, moment);
        if (text !== when.value.trim()) return;
        changed = found
          .map(({ key, old }) => ({ key, old, now: existing.get(key) }))
          .filter(({ old, now }) => old?.value !== now?.value);
        const lines = changed
          .flatMap(({ key, old, now }) => [
            now && line(api, "-", key, now.value),
            old && line(api, "+", key, old.value),
          ])
          .filter(Boolean);
        plan.replaceChildren(
          h(
            "p",
            {},
            changed.length
              ? `${integer(changed.length)} ${changed.length === 1 ? "key has" : "keys have"} changed since: − is now, + was then.`
              : "Nothing has changed since.",
          ),
          listed(lines),
        );
        back.disabled = !changed.length;
      };
      const write = async () => {
        back.disabled = true;
        const ttlOptions = { ttl: "", offset: api.cluster.view?.offset ?? 0 };
        const problem =
          (await forEachNode(
            changed.filter(({ old }) => !old),
            ({ now }) => api.remove(now),
          )) ??
          (await forEachNode(
            changed.filter(({ old }) => old),
            ({ key, old, now }) =>
              now
                ? api.write(now, { ...old, ...ttlOptions })
                : api.create(key, { ...old, ...ttlOptions }),
          ));
        if (problem) setText(message, `The restore is incomplete. ${problem}`);
        else close(true);
      };
      const submit = (event) => {
        event.preventDefault();
        plan.replaceChildren();
        back.disabled = true;
        preview()
          .then(
            () => "",
            (error) => error.message,
          )
          .then((text) => setText(message, text));
      };
      return h(
        "form",
        { onsubmit: submit },
        h("label", { for: "when" }, "Time, index or revision"),
        when,
        plan,
        message,
        buttons(close, h("button", {}, "Show"), back),
      );
    },
    { wide: true },
  );
