// The table columns and notes that the reports about clients share. Clients choose
// their names and keys, so invisible characters in them are escaped.

import { h } from "./dom.js";
import { below } from "./range.js";
import { encoded, escapeBytes } from "./text.js";

const printable = (text) => escapeBytes(encoded(text));

// Returns the best name that is known for a client, with the others below it.
function describeClient({ user, certificate, address, agent }) {
  // A user agent begins with its product. A browser's goes on for a whole line.
  const [product] = agent.split(" (");
  const [name = "unknown", ...more] = [...new Set([user, certificate, address, product])]
    .filter(Boolean)
    .map(printable);
  const title = Object.entries({ user, certificate, address, agent })
    .filter(([, text]) => text)
    .map(([kind, text]) => `${kind}: ${printable(text)}`)
    .join("\n");
  return h(
    "span",
    { class: "identity", title },
    h("b", {}, name),
    h("span", { class: "dim id" }, more.join(" · ")),
  );
}

export const CLIENT = {
  name: "Client",
  kind: "wide",
  cell: ({ client }) => describeClient(client),
};

export const METHOD = {
  name: "Method",
  kind: "word",
  cell: ({ api, method }) => [h("span", { class: "dim" }, `${api} `), printable(method)],
};

// Returns a link to a key or, with `isPrefix`, to the keys that begin with it. `api` is V2Keys or
// V3Keys.
function keyLink(api, key, isPrefix) {
  const text = isPrefix && !key ? "all keys" : escapeBytes(key);
  const target = api.isV2 ? api.parseInput(api.show(key)) : key;
  return h("a", { class: "key", href: isPrefix ? api.prefixLink(target) : api.link(target) }, text);
}

// Returns a link to a prefix, which is in base64, or null for a request without keys.
export const describePrefix = (api, prefix) =>
  prefix === null ? "–" : keyLink(api, atob(prefix), true);

// Returns the range of a request or watcher: a key, a prefix, or its two ends.
export function describeRange(api, record) {
  if (record.key === null) return "–";
  const [key, end] = [atob(record.key), atob(record.range_end)];
  if (!end) return keyLink(api, key, false);
  if (end === "\0" && key <= "\0") return keyLink(api, "", true);
  if (end === below(key)[1]) return [keyLink(api, key, true), "*"];
  return h("code", {}, `${escapeBytes(key)} to ${end === "\0" ? "the end" : escapeBytes(end)}`);
}

// Says what a report leaves out: members that did not respond, and other users' requests.
// `auth` says which APIs have auth enabled.
export function describeGaps({ members, scope }, auth) {
  const limits = {
    own: (api) => `Only your own ${api} requests are shown; root sees all.`,
    none: (api) => `Sign in to see ${api} requests.`,
  };
  return [
    ...members
      .filter(({ error }) => error)
      .map(({ id, name, error }) => `${name || id} is not included: it ${error}.`),
    ...Object.entries(scope)
      .filter(([api]) => auth[api])
      .flatMap(([api, extent]) => limits[extent]?.(api) ?? []),
  ].join(" ");
}
