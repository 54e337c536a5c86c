// The Keys view: a tree that renders only its visible rows, a search field
// and the editor.

import { signIn } from "./actions.js";
// `h` creates an HTML element and `s` an SVG element.
import {
  NUMBER,
  PLAIN,
  buttons,
  dialog,
  h,
  onPress,
  s,
  setAttribute,
  setProblem,
  setText,
  syncChildren,
} from "./dom.js";
import { isInSubtree } from "./dump.js";
import { Editor } from "./editor.js";
import { duration, integer, parseTtl, plural, remainingSeconds } from "./measure.js";
import { record } from "./navigation.js";
import { isRemoval } from "./tree.js";
import { EscapeOption } from "./value.js";

const ROW_HEIGHT_PX = 28;
// This many rows are rendered above and below the visible ones.
const OVERSCAN_ROWS = 12;
// The End key loads pages of this size on its way to the last key.
const MAX_PAGE_SIZE = 25_000;
const SEARCH_DELAY_MS = 250;
// A page that could not be loaded is tried again after this delay.
const RETRY_DELAY_MS = 2000;

// Keys is the view that browses the keys of one API.
export class Keys {
  // `api` is V2Keys or V3Keys. The element `more` is added to the toolbar.
  constructor(root, api, more) {
    const { cluster, feed } = api;
    Object.assign(this, { api, cluster });
    // The URL fragment that leads to what this view shows.
    this.fragment = `#${api.view}`;
    // Holds the search results, or null while the tree is shown.
    this.found = null;
    // This aborts the latest search. It is null while the user is not searching.
    this.searching = null;
    // The index of the row that has the keyboard focus.
    this.active = 0;
    // Maps keys to the time of their last event, so that their rows are highlighted.
    this.touched = new Map();
    // Holds the row elements that are in the DOM.
    this.rendered = new Map();
    this.search = h("input", {
      type: "search",
      placeholder: api.hint,
      "aria-label": "Search keys",
      ...PLAIN,
      oninput: () => this.#searchSoon(),
    });
    this.search.addEventListener("keydown", (event) => this.#onSearchKeydown(event));
    const checkbox = () => h("input", { type: "checkbox", onchange: () => this.#searchSoon() });
    this.anywhere = checkbox();
    this.values = checkbox();
    this.note = h("span", { class: "dim", role: "status" });
    this.problem = h("p", { class: "problem", hidden: true });
    this.stale = h(
      "p",
      { class: "problem", hidden: true },
      "There is no leader: nothing can be written, and the data shown may be stale.",
    );
    // A Kubernetes cluster has no v2 keys, so v2's list says where the keys are.
    const otherApi = h("a", { href: "#v3", hidden: true });
    cluster.addEventListener("change", () => {
      const v3Keys = cluster.view?.status.store_v3?.keys;
      otherApi.hidden = !api.isV2 || !v3Keys;
      setText(otherApi, `v3 has ${plural(v3Keys, "key")}`);
      this.stale.hidden = !cluster.respondingMembers.length || Boolean(cluster.leader);
    });
    this.space = h("div", { class: "space", role: "none" });
    this.list = h(
      "div",
      { class: "tree", role: "tree", tabindex: "0", "aria-label": "Keys" },
      this.space,
    );
    onPress(this.space, ".node", ({ row }) => {
      this.active = this.rows.findIndex((other) => other.key === row.key && other.kind === row.kind);
      this.#openRow(row);
    });
    this.list.addEventListener("scroll", () => this.#scheduleDraw());
    this.list.addEventListener("keydown", (event) => this.#onListKeydown(event));
    this.list.addEventListener("focus", () => this.#scheduleDraw());
    this.list.addEventListener("blur", () => this.#scheduleDraw());
    const detail = h("div", { class: "detail panel" });
    this.split = h("div", { class: "split" }, h("div", { class: "panel list" }, this.list), detail);
    root.append(
      h(
        "div",
        { class: "toolbar" },
        more,
        this.search,
        api.isV2 ? null : h("label", { class: "check" }, this.anywhere, "anywhere in the key"),
        h("label", { class: "check" }, this.values, "include values"),
        h("button", { class: "primary writes", onclick: () => this.create() }, "New key"),
        h(
          "button",
          { class: "quiet narrow", onclick: () => this.split.classList.add("open") },
          "Table",
        ),
        this.note,
        h("span", { class: "grow" }),
        otherApi,
      ),
      this.stale,
      this.problem,
      this.split,
    );
    this.editor = new Editor(detail, api, {
      go: (key, dir) => this.open(key, { dir }),
      leave: (key) => this.#returnToList(key),
      create: () => this.create(),
    });
    feed.addEventListener("events", ({ detail: events }) => this.#applyEvents(events));
    feed.addEventListener("gap", () => this.#reload());
    feed.addEventListener("problem", ({ detail: text }) => setProblem(this.problem, text));
    cluster.addEventListener("credentials", () => this.#reload());
    new ResizeObserver(() => this.#scheduleDraw()).observe(this.list);
    setInterval(() => {
      if (!root.hidden) this.#scheduleDraw();
    }, 1000);
  }

  get tree() {
    return this.api.tree;
  }

  // Loads the first keys. It is called whenever the view becomes visible.
  async shown() {
    await this.cluster.ready;
    await this.api.begin();
    if (this.editor.card.hidden) this.editor.close();
    this.#scheduleDraw();
  }

  // Records the view's place in the browser's history, unless the user has gone to another view.
  #record(fragment, options) {
    this.fragment = fragment;
    if (this.split.offsetParent) record(fragment, options);
  }

  // Opens a key in the editor and reveals it in the tree. `dir` selects a v3 folder, and `isLinked`
  // says that the URL names the key already.
  async open(key, { dir = false, isLinked = false } = {}) {
    await this.shown();
    if (!(await this.editor.open(key, dir))) return;
    this.split.classList.add("open");
    this.fragment = this.api.link(key, dir);
    if (!isLinked) this.#record(this.fragment);
    if (this.found && !this.found.some((node) => node.key === key)) this.#endSearch();
    if (!this.api.isV2 && !key.startsWith(this.tree.top.key)) {
      this.search.value = "";
      await this.api.narrow("");
    }
    const isDirectory = Boolean(this.editor.node?.dir);
    if (!this.found) await this.tree.reach(key, isDirectory);
    this.#activate(key, isDirectory ? "dir" : "key");
  }

  // Lists the v3 keys that begin with `prefix`.
  async openPrefix(prefix) {
    await this.cluster.ready;
    this.editor.abandonOpening();
    this.anywhere.checked = this.values.checked = false;
    this.search.value = this.api.show(prefix);
    this.split.classList.remove("open");
    await this.#find();
    if (this.editor.node?.dir !== true && !this.editor.dirty) this.editor.close();
    this.fragment = this.#topFragment;
  }

  // Shows all keys, with none of them open.
  async openTop() {
    await this.shown();
    this.editor.abandonOpening();
    this.fragment = `#${this.api.view}`;
    this.split.classList.remove("open");
    if (!this.api.isV2 && this.tree.top.key) await this.openPrefix("");
    else if (!this.editor.shows(this.tree.top.key, true)) this.editor.close();
    this.#scheduleDraw();
  }

  // Returns the URL fragment of the list without an open key.
  get #topFragment() {
    const { api, tree } = this;
    return api.isV2 || !tree.top.key ? `#${api.view}` : api.prefixLink(tree.top.key);
  }

  // Returns whether the search field holds a v3 prefix, rather than text to search for.
  get #isPrefixSearch() {
    return !this.api.isV2 && !this.anywhere.checked && !this.values.checked;
  }

  #endSearch() {
    this.searching?.abort();
    this.searching = null;
    this.search.value = "";
    this.found = null;
    setText(this.note, "");
  }

  async #returnToList(key) {
    if (!(await this.editor.confirmLeave())) return;
    this.split.classList.remove("open");
    if (key === null || key === "/") {
      this.editor.close();
      this.#record(this.#topFragment);
    } else this.open(key).then(() => this.split.classList.remove("open"));
    this.list.focus();
    this.#scrollToActive();
    this.#scheduleDraw();
  }

  async #reload() {
    await this.cluster.ready;
    await this.api.reload();
    if (this.found) await this.#find();
    if (this.editor.node && !this.editor.dirty)
      await (this.editor.isDeletable
        ? this.editor.open(this.editor.node.key, this.editor.node.dir)
        : this.editor.close());
    this.#scheduleDraw();
  }

  // Updates or removes the search result that an event concerns.
  #updateResults({ action, node }) {
    this.found = isRemoval(action)
      ? this.found.filter(({ key }) =>
          this.api.isV2 ? !isInSubtree(key, node.key) : key !== node.key,
        )
      : this.found.map((match) => (match.key === node.key && !node.dir ? node : match));
  }

  #applyEvents(events) {
    const now = Date.now();
    for (const event of events) {
      const { key } = event.node;
      this.tree.apply(event);
      this.touched.set(isRemoval(event.action) ? this.api.parent(key) : key, now);
      this.editor.event(event);
      if (this.found) this.#updateResults(event);
    }
    if (this.touched.size > 5000) this.touched.clear();
    this.#scheduleDraw();
  }

  // The following methods implement the search.

  #searchSoon() {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.#findTyped(), SEARCH_DELAY_MS);
  }

  // Follows the search field. A prefix that is being typed adds no steps to the history.
  async #findTyped() {
    const { hash } = location;
    await this.#find();
    if (!this.api.isV2 && hash === location.hash && this.editor.shows(this.tree.top.key, true))
      this.#record(this.#topFragment, { replace: true });
  }

  async #find() {
    const text = this.search.value.trim();
    const isSearch = Boolean(text) && !this.#isPrefixSearch;
    this.searching?.abort();
    this.searching = isSearch ? new AbortController() : null;
    const signal = this.searching?.signal;
    if (!isSearch) this.found = null;
    setText(this.note, isSearch ? "searching…" : "");
    // v3's watch covers the listed prefix, so a search lists all keys to keep its results current.
    if (!this.api.isV2) await this.#narrow(isSearch ? "" : this.api.parseInput(text));
    if (isSearch) await this.#search(text, signal);
    this.#scheduleDraw();
  }

  async #narrow(prefix) {
    await this.api.narrow(prefix);
    const { node } = this.editor;
    if (node?.dir) this.editor.close();
    this.list.scrollTop = this.active = 0;
    if (node && !node.dir) await this.tree.reach(node.key, false);
  }

  async #search(text, signal) {
    try {
      const { nodes, more } = await this.api.find(text, this.values.checked, signal);
      this.found = nodes;
      this.list.scrollTop = this.active = 0;
      setText(this.note, `${integer(nodes.length)} found${more ? ", and there may be more" : ""}`);
    } catch (error) {
      if (!signal.aborted) setText(this.note, error.message);
    }
  }

  #onSearchKeydown(event) {
    if (event.key === "Escape") {
      this.search.value = "";
      this.#findTyped();
    }
    if (event.key === "ArrowDown") {
      event.preventDefault();
      this.list.focus();
    }
    if (event.key !== "Enter") return;
    const text = this.search.value.trim();
    if (!text || !(this.api.isV2 ? text.startsWith("/") : this.#isPrefixSearch)) return;
    if (this.api.isV2) this.#endSearch();
    this.list.focus();
    this.#openTyped(this.api.parseInput(text));
  }

  // Opens the key that the user has typed, after the list has followed the search field.
  async #openTyped(key) {
    clearTimeout(this.timer);
    await this.cluster.ready;
    if (!this.api.isV2) await this.#find();
    const [first] = this.tree.opened.get(key)?.entries ?? [];
    // A v3 name that ends in a slash means its folder, unless a key has that very name.
    const dir = !this.api.isV2 && key.endsWith("/") && Boolean(first) && first.key !== key;
    await this.open(key, { dir });
  }

  // The following methods render the list. Only the visible rows are in the DOM.

  #rows() {
    if (this.found)
      return this.found.map((node) => ({
        key: node.key,
        level: 1,
        kind: node.dir ? "dir" : "key",
        node,
      }));
    return this.tree.rows();
  }

  #scheduleDraw() {
    this.planned ??= requestAnimationFrame(() => {
      this.planned = null;
      this.#draw();
    });
  }

  #draw() {
    const rows = (this.rows = this.#rows());
    this.active = Math.max(0, Math.min(this.active, rows.length - 1));
    const first = Math.max(0, Math.floor(this.list.scrollTop / ROW_HEIGHT_PX) - OVERSCAN_ROWS);
    const last = Math.min(
      rows.length,
      Math.ceil((this.list.scrollTop + this.list.clientHeight) / ROW_HEIGHT_PX) + OVERSCAN_ROWS,
    );
    this.space.style.height = `${rows.length * ROW_HEIGHT_PX}px`;
    if (!this.api.isV2 && !this.searching) setText(this.note, this.api.note);
    const rendered = new Map();
    for (let i = first; i < last; i++) {
      const name = `${rows[i].kind} ${rows[i].key}`;
      const element = this.rendered.get(name) ?? this.#createRow(rows[i].kind);
      this.#fillRow(element, rows[i], i, rows.length);
      rendered.set(name, element);
      if (["more", "problem"].includes(rows[i].kind)) this.#loadMore(rows[i].of);
    }
    this.rendered = rendered;
    syncChildren(this.space, [...rendered.values()]);
    if (rows.length) this.list.setAttribute("aria-activedescendant", `row-${this.active}`);
    else this.list.removeAttribute("aria-activedescendant");
  }

  #loadMore(directory) {
    const listing = this.tree.opened.get(directory);
    const isDue = !listing?.problem || Date.now() - listing.failedAt > RETRY_DELAY_MS;
    if (listing && !listing.loading && isDue)
      this.tree.load(directory).then(() => this.#scheduleDraw());
  }

  // Loads all open directories to their last page, until the user presses another key.
  async #loadToEnd() {
    const token = (this.reading = {});
    for (const [directory, listing] of this.tree.opened) {
      while (this.reading === token && listing.next !== null) {
        if (this.tree.opened.get(directory) !== listing) break;
        await this.tree.load(directory, MAX_PAGE_SIZE);
        if (listing.problem) break;
        this.active = this.#rows().length - 1;
        this.#draw();
        this.#scrollToActive();
      }
    }
  }

  // Creates an empty row element, which is reused for as long as its key is visible.
  #createRow(kind) {
    const element = h("div", { role: "treeitem" });
    if (kind !== "dir" && kind !== "key") return element;
    const arrow = s(
      "svg",
      { viewBox: "0 0 10 10", width: 10, height: 10 },
      s("path", { d: "M3 1.5 7 5 3 8.5" }),
    );
    element.append(
      h("span", { class: "twist", "aria-hidden": "true" }, kind === "dir" ? arrow : null),
      h("span", { class: "name" }),
      h("span", { class: kind === "dir" ? "count" : "preview" }),
      h("span", { class: "ttl", title: "time to live" }),
    );
    return element;
  }

  #fillRow(element, row, i, count) {
    const { kind } = row;
    const open = kind === "dir" && !this.found ? this.tree.isOpen(row.key) : null;
    const fresh = Date.now() - (this.touched.get(row.key) ?? 0) < 900;
    const chosen =
      this.editor.node?.key === row.key && Boolean(this.editor.node.dir) === (kind === "dir");
    element.row = row;
    for (const [name, value] of Object.entries({
      id: `row-${i}`,
      "aria-level": row.level,
      "aria-setsize": count,
      "aria-posinset": i + 1,
      "aria-selected": chosen,
    }))
      setAttribute(element, name, String(value));
    if (open === null) element.removeAttribute("aria-expanded");
    else setAttribute(element, "aria-expanded", String(open));
    element.className = `node ${{ dir: "dir", key: "key", problem: "bad" }[kind] ?? "dim"}${i === this.active ? " active" : ""}${chosen ? " chosen" : ""}${fresh ? " fresh" : ""}`;
    element.style.top = `${i * ROW_HEIGHT_PX}px`;
    element.style.paddingLeft = `${row.level * 16 - 8}px`;
    const text = {
      more: "more…",
      before: "Previous keys…",
      empty: row.of === (this.api.isV2 ? "/" : "") ? noKeysText(this.api, this.cluster.used) : "empty",
      problem: row.text,
    }[kind];
    if (text !== undefined) {
      setText(element, text);
      return;
    }
    const entry = row.node;
    const [, name, summary, ttl] = element.children;
    const secondsLeft = remainingSeconds(entry, this.cluster.view?.offset ?? 0);
    // The first level below a v3 prefix has no parent row that would show the start of its keys.
    const isWhole = this.found || (!this.api.isV2 && row.level === 1);
    setText(name, isWhole ? this.api.show(row.key) : this.api.short(row.key, row.of));
    setText(summary, kind === "dir" ? integer(entry.count) : this.api.preview(entry));
    const leaseLabel = entry.lease ? "lease" : "";
    setText(ttl, secondsLeft === null ? leaseLabel : duration(secondsLeft));
    ttl.classList.toggle("soon", secondsLeft !== null && secondsLeft < 10);
  }

  async #openRow(row) {
    if (row.kind === "key" || this.found) return this.open(row.key);
    if (row.kind === "before") return this.tree.restart(row.of).then(() => this.#scheduleDraw());
    if (row.kind !== "dir") return undefined;
    await this.#toggle(row);
    if (await this.editor.open(row.key, true)) this.#record(this.api.link(row.key, true));
    this.#scheduleDraw();
    return undefined;
  }

  async #toggle(row) {
    if (this.tree.isOpen(row.key)) this.tree.close(row.key);
    else {
      this.#scheduleDraw();
      await this.tree.load(row.key);
    }
    this.#scheduleDraw();
  }

  // Moves the keyboard focus to the row of `key` that has this kind.
  #activate(key, kind) {
    const at = this.#rows().findIndex((row) => row.key === key && row.kind === kind);
    if (at >= 0) this.active = at;
    // The list cannot scroll until drawing has given it its height.
    this.#draw();
    this.#scrollToActive();
    this.#scheduleDraw();
  }

  #scrollToActive() {
    const top = this.active * ROW_HEIGHT_PX;
    if (top < this.list.scrollTop) this.list.scrollTop = top;
    else if (top + ROW_HEIGHT_PX > this.list.scrollTop + this.list.clientHeight)
      this.list.scrollTop = top + ROW_HEIGHT_PX - this.list.clientHeight;
  }

  #onListKeydown(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const row = this.rows?.[this.active];
    this.reading = null;
    const page = Math.max(1, Math.floor(this.list.clientHeight / ROW_HEIGHT_PX) - 1);
    const step = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: page,
      PageUp: -page,
      Home: -Infinity,
      End: Infinity,
    }[event.key];
    if (step !== undefined)
      this.active = Math.max(0, Math.min(this.rows.length - 1, this.active + step));
    else if (!row) return;
    else if (event.key === "ArrowRight" && row.kind === "dir" && !this.found) {
      if (!this.tree.isOpen(row.key)) this.#toggle(row);
      else this.active++;
    } else if (event.key === "ArrowLeft" && !this.found) {
      if (row.kind === "dir" && this.tree.isOpen(row.key)) this.#toggle(row);
      else this.#activate(row.of, "dir");
    } else if (event.key === "Enter" || event.key === " ")
      this.#openRow(row).then(() => {
        if (event.key === "Enter" && row.kind === "key" && !this.editor.form.hidden)
          this.editor.editButton.focus();
      });
    else return;
    if (event.key === "End") this.#loadToEnd();
    event.preventDefault();
    event.stopPropagation();
    this.#scrollToActive();
    this.#scheduleDraw();
  }

  // Shows the "New key" dialog, and opens the key that it creates.
  async create() {
    const created = await dialog(
      "New key",
      (close) => this.#newKeyForm(this.api.start(this.editor.node), close),
      { wide: true },
    );
    if (created) await this.open(created);
  }

  #newKeyForm(start, close) {
    const key = h("input", {
      id: "new-key",
      value: start,
      required: true,
      ...PLAIN,
      autofocus: true,
    });
    const value = h("textarea", { id: "new-value", rows: 5, spellcheck: "false" });
    const escapes = new EscapeOption(value);
    const ttl = h("input", { id: "new-ttl", ...NUMBER });
    const { api } = this;
    const directory = h("input", {
      type: "checkbox",
      id: "new-dir",
      onchange: () => {
        value.disabled = directory.checked;
      },
    });
    const message = h("p", { class: "message bad", role: "alert" });
    const submit = async (event) => {
      event?.preventDefault();
      const name = api.parseInput(key.value);
      if (!name || (api.isV2 && name === "/")) return setText(message, "A key needs a name.");
      try {
        const created = await api.create(name, {
          raw: escapes.bytesOf(value.value),
          ttl: parseTtl(ttl.value),
          dir: directory.checked,
        });
        if (created.is === "ok") return close(name);
        if (created.is === "forbidden" && (await signIn(this.cluster, api.name))) return submit();
        return setText(
          message,
          created.is === "changed"
            ? `${api.show(name)} already exists; nothing was written.`
            : created.text,
        );
      } catch (error) {
        return setText(message, error.message);
      }
    };
    value.addEventListener("keydown", (event) => {
      if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) submit(event);
    });
    key.addEventListener("focus", () => key.setSelectionRange(key.value.length, key.value.length));
    return h(
      "form",
      { onsubmit: submit },
      h("label", { for: "new-key" }, "Key"),
      key,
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
}

function noKeysText(api, used) {
  return api.isV2 && used.v3 ? "No keys in v2. Choose v3 above to see its keys." : "No keys yet.";
}
