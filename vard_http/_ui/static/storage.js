// The Storage view, which shows what fills the v3 database: the keys as a
// tree split at "/", the same as a treemap, and the largest keys.

// `h(tag, attributes, ...children)` creates an HTML element.
import { h, setProblem, setText } from "./dom.js";
import { bytes, clock, integer, plural } from "./measure.js";
import { Table, panel, withBar } from "./table.js";
import { escapeBytes, toFragment } from "./text.js";
import { Tiles } from "./tiles.js";
import { Treemap } from "./treemap.js";

// Three levels reach from the top to Kubernetes' resource types, such as /registry/pods/.
const DEPTH = 3;
const MAX_CHILDREN = 30;
const MAX_LARGEST_KEYS = 10;
// A prefix with this share of the bytes starts out expanded, because it would fill the picture.
const DOMINANT_SHARE = 0.9;

const weightOf = (usage) => usage.bytes + usage.old_bytes;
const storageLink = (prefix) => (prefix ? `#storage/${toFragment(prefix)}` : "#storage");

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

// Storage is the view that shows the usage below one prefix. A report reads every key with the
// prefix, so it is loaded only on demand.
export class Storage {
  constructor(root, v3) {
    Object.assign(this, { v3, prefix: "", root: null, active: false });
    this.crumbs = h("nav", { class: "crumbs", "aria-label": "Prefix", tabindex: "-1" });
    this.status = h("span", { class: "dim", role: "status" });
    this.browse = h("a", {}, "Browse these keys");
    this.problem = h("p", { class: "problem", hidden: true });
    this.tiles = new Tiles();
    this.treemap = new Treemap("Bytes by prefix");
    this.tree = this.#createTree();
    this.largest = this.#createLargest();
    const legend = h("span", { class: "dim" }, "hatched: old revisions, which compaction frees");
    this.picture = panel("What fills the v3 database", legend, this.treemap.element);
    this.body = h(
      "div",
      { class: "stack", hidden: true },
      this.tiles.element,
      this.picture,
      panel("By prefix", this.browse, this.tree.element),
      panel("Largest keys", null, this.largest.element),
    );
    const refresh = h("button", { onclick: () => this.#load() }, "Refresh");
    root.append(
      h("div", { class: "toolbar" }, this.crumbs, this.status, refresh),
      this.problem,
      this.body,
    );
    v3.cluster.addEventListener("credentials", () => {
      if (this.active) this.#load();
    });
  }

  #createTree() {
    const number = (name, text) => ({ name, kind: "number", cell: ({ node }) => text(node) });
    return new Table(
      "Usage by prefix",
      [
        { name: "Prefix", kind: "wide", cell: (row) => this.#describeRow(row) },
        number("Keys", (node) => integer(node.keys)),
        number("Live", (node) => bytes(node.bytes)),
        number("Old revisions", (node) => bytes(node.old_bytes)),
        number("Total", (node) =>
          withBar(bytes(weightOf(node)), weightOf(node) / (weightOf(this.root) || 1)),
        ),
      ],
      ({ node }) => [node.prefix, node.is_key, node.isRest],
    );
  }

  #createLargest() {
    const link = (key) => h("a", { class: "key", href: this.v3.link(key) }, escapeBytes(key));
    return new Table(
      "Largest keys",
      [
        { name: "Key", kind: "wide", cell: ({ key }) => link(atob(key)) },
        { name: "Object", kind: "wide", cell: ({ object }) => object?.summary ?? "" },
        { name: "Live", kind: "number", cell: (usage) => bytes(usage.bytes) },
        { name: "Old revisions", kind: "number", cell: (usage) => bytes(usage.old_bytes) },
      ],
      ({ key }) => key,
    );
  }

  // Shows the prefix that `path`, the rest of the URL fragment, names.
  open(path) {
    this.active = true;
    this.prefix = this.v3.linked(path);
    // The link that led here is about to be replaced, which would lose the keyboard focus.
    if (document.activeElement.closest("#view-storage a")) this.crumbs.focus();
    this.#drawCrumbs();
    this.#load();
  }

  close() {
    this.active = false;
    this.loading?.abort();
  }

  #read(prefix, depth, largest) {
    const query = { prefix: btoa(prefix), depth, limit: MAX_CHILDREN, largest };
    return this.v3.report("usage", query, this.loading.signal);
  }

  async #load() {
    this.loading?.abort();
    const { signal } = (this.loading = new AbortController());
    setText(this.status, "counting…");
    try {
      await this.v3.cluster.ready;
      if (!signal.aborted) this.#show(await this.#read(this.prefix, DEPTH, MAX_LARGEST_KEYS));
    } catch (error) {
      if (signal.aborted) return;
      this.body.hidden = true;
      setText(this.status, "");
      setProblem(this.problem, error.message);
    }
  }

  #show({ root, largest, size, quota, partial, history_since: since }) {
    this.root = toNode(root);
    expandDominant(this.root);
    this.body.hidden = false;
    this.picture.hidden = !weightOf(root);
    this.browse.href = this.v3.prefixLink(this.prefix);
    setText(this.status, `as of ${clock(Date.now())}`);
    setProblem(this.problem, partial ? "Only the keys that you may read are counted." : "");
    this.tiles.set("Keys", integer(root.keys));
    this.tiles.set("Live", bytes(root.bytes));
    this.tiles.set("Old revisions", bytes(root.old_bytes), plural(root.old_revisions, "revision"));
    const reach = since ? `since ${new Date(1000 * since).toLocaleString("sv-SE")}; ` : "";
    this.tiles.set("Key history", bytes(root.history_bytes), `${reach}not in the quota`);
    this.tiles.set("Whole database", bytes(size), quota ? `of ${bytes(quota)}` : "");
    this.largest.update(largest, "There are no keys.");
    this.#drawTree();
  }

  #drawCrumbs() {
    const names = this.prefix.match(/[^/]*\/|[^/]+/g) ?? [];
    const links = ["All v3 keys", ...names.map((name) => escapeBytes(name))].map((text, at) =>
      h(
        "a",
        {
          href: storageLink(names.slice(0, at).join("")),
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
    this.tree.update(rows, "There are no keys.");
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
    return isKey ? this.v3.link(prefix) : storageLink(prefix);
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
