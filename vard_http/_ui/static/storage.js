// The Storage view, which shows what fills either API's store: the keys as a
// tree split at "/", the same as a treemap, and the largest keys.

import { h, setProblem, setText } from "./dom.js";
import { directoryOf } from "./dump.js";
import { bytes, clock, integer, plural } from "./measure.js";
import { noKeysText } from "./nothing.js";
import { v2UsageOfOlder } from "./older.js";
import { Table, panel, withBar } from "./table.js";
import { keep, recall } from "./tabstore.js";
import { escapeBytes, toFragment } from "./text.js";
import { Tiles } from "./tiles.js";
import { Treemap } from "./treemap.js";
import { cleanPath } from "./v2.js";

// Three levels reach from the top to Kubernetes' resource types, such as /registry/pods/.
const DEPTH = 3;
const MAX_CHILDREN = 30;
const MAX_LARGEST_KEYS = 10;
// A prefix with this share of the bytes starts out expanded, because it would fill the picture.
const DOMINANT_SHARE = 0.9;

const weightOf = (usage) => usage.bytes + usage.old_bytes;
// A v3 prefix is escaped as one segment, and a link has its final slash, so it never begins so.
const V2_PATH = "/v2/";
const CHOSEN_API = "api";

// Converts a node of the server's report. The children that it omitted become one last child.
function toNode(usage, isRest = false) {
  const children = usage.children.map((child) => toNode(child));
  if (usage.omitted) children.push(toNode(usage.omitted, true));
  return { ...usage, prefix: atob(usage.prefix), children, isRest, expanded: false };
}

// Expands the prefixes that hold nearly everything, unless they consist mostly of single keys.
function expandDominant(node) {
  const [first] = node.children;
  if (!first || weightOf(first) < DOMINANT_SHARE * weightOf(node)) return;
  const inPrefixes = first.children
    .filter((child) => !child.is_key && !child.isRest)
    .reduce((sum, child) => sum + weightOf(child), 0);
  first.expanded = inPrefixes > weightOf(first) / 2;
  if (first.expanded) expandDominant(first);
}

// Returns the visible rows below a node, each as { node, parent, level }.
const rowsBelow = (parent, level = 0) =>
  parent.children.flatMap((node) => [
    { node, parent, level },
    ...(node.expanded ? rowsBelow(node, level + 1) : []),
  ]);

// ApiStorage shows one API's usage below a prefix. A report reads every key with the
// prefix, so it is loaded only on demand.
class ApiStorage {
  constructor(api, v3) {
    Object.assign(this, { api, v3, prefix: "", root: null, active: false });
    this.crumbs = h("nav", { class: "crumbs", "aria-label": "Prefix", tabindex: "-1" });
    this.status = h("span", { class: "dim", role: "status" });
    this.browse = h("a", {}, "Browse these keys");
    this.problem = h("p", { class: "problem", hidden: true });
    this.tiles = new Tiles();
    this.treemap = new Treemap("Bytes by prefix");
    this.tree = this.#createTree();
    this.largest = this.#createLargest();
    const legend = h("span", { class: "dim" }, "hatched: old revisions, which compaction frees");
    const title = `What fills the ${api.name} database`;
    this.picture = panel(title, api.isV2 ? null : legend, this.treemap.element);
    this.body = h(
      "div",
      { class: "stack", hidden: true },
      this.tiles.element,
      this.picture,
      panel("By prefix", this.browse, this.tree.element),
      panel("Largest keys", null, this.largest.element),
    );
    const refresh = h("button", { onclick: () => this.#load() }, "Refresh");
    const button = (name, hash) =>
      h(
        "button",
        { "aria-pressed": String(name === api.name), onclick: () => (location.hash = hash) },
        name,
      );
    const apis = h(
      "div",
      { class: "group apis", role: "group", "aria-label": "API" },
      button("v2", `#storage${V2_PATH}`),
      button("v3", "#storage/"),
    );
    this.elements = [
      h("div", { class: "toolbar" }, apis, this.crumbs, this.status, refresh),
      this.problem,
      this.body,
    ];
    v3.cluster.addEventListener("credentials", () => {
      if (this.active) this.#load();
    });
  }

  #ifV3(...columns) {
    return this.api.isV2 ? [] : columns;
  }

  #storageLink(prefix) {
    if (this.api.isV2) return `#storage${V2_PATH}${toFragment(prefix.slice(1))}`;
    return `#storage/${toFragment(prefix)}`;
  }

  #createTree() {
    const number = (name, text) => ({ name, kind: "number", cell: ({ node }) => text(node) });
    return new Table(
      "Usage by prefix",
      [
        { name: "Prefix", kind: "wide", cell: (row) => this.#describeRow(row) },
        number("Keys", (node) => integer(node.keys)),
        ...this.#ifV3(
          number("Live", (node) => bytes(node.bytes)),
          number("Old revisions", (node) => bytes(node.old_bytes)),
        ),
        number("Total", (node) =>
          withBar(bytes(weightOf(node)), weightOf(node) / (weightOf(this.root) || 1)),
        ),
      ],
      ({ node }) => [node.prefix, node.is_key, node.isRest],
    );
  }

  #createLargest() {
    const link = (key) => h("a", { class: "key", href: this.api.link(key) }, escapeBytes(key));
    return new Table(
      "Largest keys",
      [
        { name: "Key", kind: "wide", cell: ({ key }) => link(atob(key)) },
        ...this.#ifV3({ name: "Object", kind: "wide", cell: ({ object }) => object?.summary ?? "" }),
        { name: "Live", kind: "number", cell: (usage) => bytes(usage.bytes) },
        ...this.#ifV3({
          name: "Old revisions",
          kind: "number",
          cell: (usage) => bytes(usage.old_bytes),
        }),
      ],
      ({ key }) => key,
    );
  }

  open(prefix) {
    this.active = true;
    // The figures of another prefix would seem to be this one's until the report arrives.
    if (prefix !== this.prefix) this.body.hidden = true;
    this.prefix = prefix;
    this.#drawCrumbs();
    this.#load();
  }

  close() {
    this.active = false;
    this.loading?.abort();
  }

  async #read(prefix, depth, largest) {
    const query = { depth, limit: MAX_CHILDREN, largest };
    const name = this.api.isV2 ? "v2-usage" : "usage";
    try {
      return await this.v3.report(name, { prefix: btoa(prefix), ...query }, this.loading.signal);
    } catch (error) {
      if (!this.api.isV2 || error.status !== 404) throw error;
      return v2UsageOfOlder(this.api, prefix, query);
    }
  }

  async #load() {
    this.loading?.abort();
    const { signal } = (this.loading = new AbortController());
    setText(this.status, "counting…");
    try {
      await this.v3.cluster.ready;
      if (signal.aborted) return;
      const report = await this.#read(this.prefix, DEPTH, MAX_LARGEST_KEYS);
      if (!signal.aborted) this.#show(report);
    } catch (error) {
      if (signal.aborted) return;
      this.body.hidden = true;
      setText(this.status, "");
      setProblem(this.problem, error.message);
    }
  }

  #show({ root, largest, size, quota, partial, restricted, history_since: since }) {
    this.root = toNode(root);
    expandDominant(this.root);
    this.body.hidden = false;
    this.picture.hidden = !weightOf(root);
    this.browse.href = this.api.prefixLink(this.api.isV2 ? this.prefix.slice(0, -1) || "/" : this.prefix);
    setText(this.status, `as of ${clock(Date.now())}`);
    const { isV2 } = this.api;
    const restriction = (isV2 ? restricted : partial) && "Only the keys that you may read are counted.";
    const omission = isV2 && partial && "Hidden keys are not counted, because only root may list them.";
    setProblem(this.problem, [restriction, omission].filter(Boolean).join(" "));
    this.tiles.set("Keys", integer(root.keys));
    this.tiles.set("Live", bytes(root.bytes));
    this.nothing = omission ? "Only hidden keys are here." : noKeysText(this.api, this.prefix);
    this.largest.update(largest, this.nothing);
    this.#drawTree();
    if (this.api.isV2) return;
    this.tiles.set("Old revisions", bytes(root.old_bytes), plural(root.old_revisions, "revision"));
    const reach = since ? `since ${new Date(1000 * since).toLocaleString("sv-SE")}; ` : "";
    this.tiles.set("Key history", bytes(root.history_bytes), `${reach}not in the quota`);
    this.tiles.set("Whole database", bytes(size), quota ? `of ${bytes(quota)}` : "");
  }

  #drawCrumbs() {
    const top = this.api.isV2 ? "/" : "";
    const names = this.prefix.slice(top.length).match(/[^/]*\/|[^/]+/g) ?? [];
    const links = [`All ${this.api.name} keys`, ...names.map((name) => escapeBytes(name))].map((text, at) =>
      h(
        "a",
        {
          href: this.#storageLink(top + names.slice(0, at).join("")),
          "aria-current": at === names.length ? "page" : null,
        },
        text,
      ),
    );
    this.crumbs.replaceChildren(...links);
  }

  // Draws the table, and the treemap of its rows that are not expanded.
  #drawTree() {
    const rows = rowsBelow(this.root);
    this.tree.update(rows, this.nothing);
    const leaves = rows.map(({ node }) => node).filter((node) => !node.expanded);
    this.treemap.update(
      leaves.map((node) => ({
        name: this.#nameOf(node, this.root),
        note: `${bytes(weightOf(node))}, ${plural(node.keys, "key")}`,
        weight: weightOf(node),
        hatched: node.old_bytes / weightOf(node),
        href: this.#linkTo(node),
      })),
    );
  }

  // Returns the name of a node relative to one of its ancestors.
  #nameOf({ prefix, isRest }, ancestor) {
    const name = escapeBytes(prefix.slice(ancestor.prefix.length));
    if (isRest) return name ? `the rest of ${name}` : "the rest";
    return name || escapeBytes(prefix);
  }

  #linkTo({ prefix, is_key: isKey, isRest }) {
    if (isRest) return null;
    return isKey ? this.api.link(prefix) : this.#storageLink(prefix);
  }

  #describeRow({ node, parent, level }) {
    const { prefix, expanded } = node;
    const href = this.#linkTo(node);
    const toggle =
      node.is_key || node.isRest
        ? h("span", { class: "toggle" })
        : h("button", {
            class: "toggle quiet",
            "aria-label": `Expand ${escapeBytes(prefix)}`,
            "aria-expanded": String(expanded),
            onclick: ({ target }) => this.#toggle(prefix, target.closest("tr")),
          });
    return h(
      "span",
      { class: "branch", style: { "padding-left": `${16 * level}px` } },
      toggle,
      h(href ? "a" : "span", { class: href ? "key" : "dim", href }, this.#nameOf(node, parent)),
    );
  }

  // Expands or collapses a prefix, whose table row is `row`.
  async #toggle(prefix, row) {
    const { node } = rowsBelow(this.root).find(
      (other) => other.node.prefix === prefix && !other.node.is_key,
    );
    const { signal } = this.loading;
    try {
      if (!node.children.length)
        node.children = toNode((await this.#read(prefix, 1, 0)).root).children;
    } catch (error) {
      if (!signal.aborted) setProblem(this.problem, error.message);
      return;
    }
    node.expanded = !node.expanded;
    this.#drawTree();
    row.querySelector("button").focus();
  }
}

// Storage is the view that shows the usage of the API which the URL fragment names.
export class Storage {
  constructor(root, { v2, v3 }) {
    Object.assign(this, { root, v2: new ApiStorage(v2, v3), v3: new ApiStorage(v3, v3) });
    v3.cluster.addEventListener("credentials", () => v3.cluster.hasFormerUser && this.prefer(null));
  }

  // Makes "v2" or "v3" the API that the view opens on, because the user has chosen it somewhere.
  prefer(name) {
    keep(CHOSEN_API, (this.preferred = name));
  }

  // Returns the API that the user has chosen, or else one with keys that the user may be shown.
  get #defaultView() {
    const { used, auth, view, authorization, token } = this.v3.api.cluster;
    if (!view?.status.v2) return this.v3;
    const isV2Only = !used.v3 || (auth.v3 && authorization && !token);
    return this[this.preferred ?? recall(CHOSEN_API) ?? (used.v2 && isV2Only ? "v2" : "v3")];
  }

  // Shows the prefix that `path`, the rest of the URL fragment, names.
  async open(path) {
    const opening = (this.opening = {});
    await this.v3.api.cluster.ready;
    if (opening !== this.opening) return;
    const isV2 = `${path}/`.startsWith(V2_PATH);
    const prefix = this.v3.api.linked(isV2 ? path.slice(V2_PATH.length - 1) : path);
    if (path) this.prefer(isV2 ? "v2" : "v3");
    const view = path ? this[this.preferred] : this.#defaultView;
    // The link that led here is about to be replaced, which would lose the keyboard focus.
    const hadFocus = document.activeElement.closest("#view-storage a, #view-storage .apis");
    if (view !== this.shown) {
      this.close();
      this.shown = view;
      this.root.replaceChildren(...view.elements);
    }
    if (hadFocus) view.crumbs.focus();
    view.open(view === this.v2 ? directoryOf(cleanPath(prefix)) : prefix);
  }

  close() {
    this.opening = null;
    this.shown?.close();
  }
}
