// The Keys view. It connects the search field, the list and the editor, and keeps the URL current.

import { button, h, setProblem, setText } from "./dom.js";
import { Editor } from "./editor.js";
import { resolveName } from "./escapes.js";
import { KeyList } from "./keylist.js";
import { plural } from "./measure.js";
import { record } from "./navigation.js";
import { newKey } from "./newkey.js";
import { Search } from "./search.js";

// Keys is the view that browses the keys of one API.
export class Keys {
  // `api` is V2Keys or V3Keys. The element `more` is added to the toolbar.
  constructor(root, api, more) {
    const { cluster, feed } = api;
    Object.assign(this, { api, cluster });
    // The URL fragment that leads to what this view shows.
    this.fragment = `#${api.view}`;
    this.search = new Search(api, () => this.#findTyped());
    this.search.field.addEventListener("keydown", (event) => this.#onSearchKeydown(event));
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
    const detail = h("div", { class: "detail panel" });
    this.editor = new Editor(detail, api, {
      go: (key, dir) => this.open(key, { dir }),
      leave: (key) => this.#returnToList(key),
      create: () => this.create(),
    });
    this.list = new KeyList(api, this.search, this.editor, {
      openKey: (key) => this.open(key),
      openDirectory: async (key) => {
        if (await this.editor.open(key, true)) this.#record(api.link(key, true));
      },
    });
    const list = h("div", { class: "panel list" }, this.list.element);
    this.split = h("div", { class: "split" }, list, detail);
    root.append(
      h(
        "div",
        { class: "toolbar" },
        more,
        button("All keys", "quiet", () => this.#returnToTop(), { title: "The root, with Import and Export" }),
        this.search.elements,
        button("New key", "primary writes", () => this.create()),
        button("Table", "quiet narrow", () => this.split.classList.add("open")),
        this.search.note,
        h("span", { class: "grow" }),
        otherApi,
      ),
      this.search.limit.element,
      this.stale,
      this.problem,
      this.split,
    );
    feed.addEventListener("events", ({ detail: events }) => this.#applyEvents(events));
    feed.addEventListener("gap", () => this.#reload());
    feed.addEventListener("state", () => setProblem(this.problem, feed.problem ?? ""));
    cluster.addEventListener("credentials", () => this.#reload());
    setInterval(() => {
      if (!root.hidden) this.list.drawSoon();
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
    this.list.drawSoon();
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
    const { search } = this;
    if (search.found && !search.found.some((node) => node.key === key)) search.end();
    if (!this.api.isV2 && !key.startsWith(this.tree.top.key)) {
      search.field.value = "";
      await this.api.narrow("");
    }
    const isDirectory = Boolean(this.editor.node?.dir);
    if (!search.found) await this.tree.reach(key, isDirectory);
    this.list.activate(key, isDirectory ? "dir" : "key");
  }

  // Lists the v3 keys that begin with `prefix`.
  async openPrefix(prefix) {
    await this.cluster.ready;
    this.editor.abandonOpening();
    this.search.setPrefix(prefix);
    this.split.classList.remove("open");
    await this.#find();
    if (this.editor.node?.dir !== true && !this.editor.dirty) this.editor.close();
    this.fragment = this.#topFragment;
  }

  // Shows all keys, with none of them open.
  async openTop() {
    // A prefix that the user types while the first keys load must stay.
    const isNarrowed = !this.api.isV2 && this.tree.top.key;
    await this.shown();
    this.editor.abandonOpening();
    this.fragment = `#${this.api.view}`;
    this.split.classList.remove("open");
    if (isNarrowed) await this.openPrefix("");
    else if (!this.editor.shows(this.tree.top.key, true)) this.editor.close();
    this.list.drawSoon();
  }

  // Returns the URL fragment of the list without an open key.
  get #topFragment() {
    const { api, tree } = this;
    return api.isV2 || !tree.top.key ? `#${api.view}` : api.prefixLink(tree.top.key);
  }

  // Leaves the open key and the search, and shows the root with its actions.
  async #returnToTop() {
    if (!(await this.editor.confirmLeave())) return;
    this.search.end();
    await this.openTop();
    this.split.classList.add("open");
    this.#record(this.fragment);
  }

  async #returnToList(key) {
    if (!(await this.editor.confirmLeave())) return;
    this.split.classList.remove("open");
    if (key === null || key === "/") {
      this.editor.close();
      this.#record(this.#topFragment);
    } else this.open(key).then(() => this.split.classList.remove("open"));
    this.list.element.focus();
    this.list.scrollToActive();
    this.list.drawSoon();
  }

  async #reload() {
    await this.cluster.ready;
    await this.api.reload();
    if (this.search.found) await this.#find();
    await this.editor.refresh();
    this.list.drawSoon();
  }

  #applyEvents(events) {
    for (const event of events) {
      this.tree.apply(event);
      this.list.touch(event);
      this.editor.event(event);
      this.search.apply(event);
    }
    this.list.drawSoon();
  }

  // Follows the search field. A prefix that is being typed adds no steps to the history.
  async #findTyped() {
    const { hash } = location;
    await this.#find();
    if (!this.api.isV2 && hash === location.hash && this.editor.shows(this.tree.top.key, true))
      this.#record(this.#topFragment, { replace: true });
  }

  async #find() {
    const signal = this.search.begin();
    // v3's watch covers the listed prefix, so a search lists all keys to keep its results current.
    if (!this.api.isV2) {
      const { text } = this.search;
      const prefix = signal ? "" : await resolveName(this.api, text);
      if (text !== this.search.text) return;
      await this.#narrow(prefix);
    }
    if (signal) {
      await this.search.run(signal);
      this.list.scrollToTop();
    }
    this.list.drawSoon();
  }

  async #narrow(prefix) {
    await this.api.narrow(prefix);
    const { node } = this.editor;
    if (node?.dir) this.editor.close();
    this.list.scrollToTop();
    if (node && !node.dir) await this.tree.reach(node.key, false);
  }

  #onSearchKeydown(event) {
    if (event.key === "Escape") {
      this.search.end();
      this.#findTyped();
    }
    if (event.key === "ArrowDown") {
      event.preventDefault();
      this.list.element.focus();
    }
    if (event.key !== "Enter") return;
    const { text, isPrefix } = this.search;
    if (!text || !(this.api.isV2 ? text.startsWith("/") : isPrefix)) return;
    if (this.api.isV2) this.search.end();
    else this.search.begin();
    this.list.element.focus();
    this.#openTyped(text);
  }

  // Opens the key that the user has typed, after the list has followed the search field.
  async #openTyped(text) {
    await this.cluster.ready;
    const key = await resolveName(this.api, text);
    if (!this.api.isV2) await this.#find();
    const [first] = this.tree.opened.get(key)?.entries ?? [];
    // A v3 name that ends in a slash means its folder, unless a key has that very name.
    const dir = !this.api.isV2 && key.endsWith("/") && Boolean(first) && first.key !== key;
    await this.open(key, { dir });
  }

  // Shows the "New key" dialog, and opens the key that it creates.
  async create() {
    const created = await newKey(this.api, this.api.start(this.editor.node));
    if (created) await this.open(created);
  }
}
