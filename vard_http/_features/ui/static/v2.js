// Gives the Keys view and the editor access to v2 keys; v3.js has the same interface
// for v3. A request results in { is, node, text, offset }. `is` is "ok", "missing", "changed"
// (`node` is then the current state), "forbidden" or "failed", and `text` is the error message.

import { path, reason, unpath } from "./cluster.js";
import { remainingSeconds } from "./measure.js";
import { preview } from "./secrets.js";
import { decoded, encoded } from "./text.js";
import { Tree, nameOf, parentOf } from "./tree.js";

const API = "/ui/v2/keys";

// Converts a response to a result. etcd's error 100 is "Key not found", 101 is "Compare failed" and
// 105 is "Key already exists".
function toResult(response) {
  const { errorCode, node } = response.value;
  let is = { 100: "missing", 101: "changed", 105: "changed" }[errorCode] ?? "failed";
  if (response.ok) is = "ok";
  else if (response.status === 401) is = "forbidden";
  return { is, node, text: reason(response), offset: response.member.offset };
}

// V2Keys reads and writes keys through the v2 API.
export class V2Keys {
  constructor(cluster, feed) {
    Object.assign(this, {
      cluster,
      feed,
      name: "v2",
      isV2: true,
      view: "keys",
      counter: "index",
      hint: "Search keys, or a /path and Enter",
    });
    this.tree = new Tree((target, options) => cluster.request(target, options));
  }

  // Loads the first page of keys.
  begin() {
    return this.tree.reach("/");
  }
  // Returns the URL fragment that opens a key.
  link(key) {
    return `#keys${path(key)}`;
  }
  // Returns the URL fragment that lists a directory.
  prefixLink(prefix) {
    return this.link(prefix);
  }
  // Returns the key for the part of a URL fragment that follows the view's name.
  linked(text) {
    return unpath(text);
  }
  // Returns a key as text for display.
  show(key) {
    return key;
  }
  // Returns the label of a key in a list.
  short(key) {
    return nameOf(key);
  }
  preview(entry) {
    return preview(entry);
  }
  parent(key) {
    return parentOf(key);
  }
  // Converts what the user typed into a key.
  parseInput(text) {
    return `/${text.trim().replace(/^\/+|\/+$/g, "")}`;
  }

  isIn(key, directory) {
    return parentOf(key) === directory;
  }

  // Returns the node that the table shows while no key is selected.
  top() {
    return this.tree.entry("/");
  }

  // Returns the path that the "New key" dialog suggests while `node` is shown.
  start(node) {
    if (!node) return "/";
    const at = node.dir ? node.key : parentOf(node.key);
    return at === "/" ? at : `${at}/`;
  }

  // Loads the tree down to `key`.
  async reach(key, node) {
    let directory = "/";
    for (const name of key.split("/").slice(1)) {
      if (this.tree.entry(directory)?.dir) await this.tree.reach(directory, name);
      directory = directory === "/" ? `/${name}` : `${directory}/${name}`;
    }
    if (key !== "/" && node?.dir) await this.tree.reach(key);
  }

  // Searches the keys for `text`, and with `values` their values too. Returns { nodes, more }.
  async find(text, values, signal) {
    const response = await this.cluster.request(
      `/ui/search?q=${encodeURIComponent(text)}${values ? "&values=true" : ""}`,
      { signal, timeout: 15_000 },
    );
    if (!response.ok) throw new Error(reason(response));
    return response.value;
  }

  // Reads a key from one member, which may be stale, or with `sure` by a quorum read. `file` says
  // that the key is known not to be a directory.
  async read(key, { file = false, sure = false } = {}) {
    // Try /ui/tree first, because /v2/keys would return a directory with all its children.
    const response =
      file || sure
        ? null
        : await this.cluster.request(`/ui/tree${key === "/" ? "" : path(key)}?limit=1`);
    // Error 104 is "Not a directory".
    if (response && response.value.errorCode !== 104) return toResult(response);
    return toResult(await this.cluster.request(`${API}${path(key)}${sure ? "?quorum=true" : ""}`));
  }

  // Returns the page of a directory that follows the key `last`. Values may be truncated.
  async list(key, last) {
    const response = await this.cluster.request(
      `/ui/tree${key === "/" ? "" : path(key)}?limit=1000${last ? `&after=${encodeURIComponent(nameOf(last))}` : ""}`,
    );
    if (!response.ok) throw new Error(reason(response));
    return response.value;
  }

  // Returns a node and all its descendants, parents first, or an empty list if it does not exist.
  async all(key) {
    const response = await this.cluster.request(`${API}${path(key)}?recursive=true&quorum=true`, {
      timeout: 60_000,
    });
    if (!response.ok && response.value.errorCode !== 100) throw new Error(reason(response));
    const flat = (node) => [node, ...(node.nodes ?? []).flatMap(flat)];
    return response.ok ? flat(response.value.node).filter((node) => node.key) : [];
  }

  // Returns the changes of a key, newest first, optionally only those before the index `before`.
  // Values are truncated unless `whole` is set.
  async history(key, before, whole = false) {
    const response = await this.cluster.request("/ui/history", {
      method: "POST",
      write: false,
      body: { key: btoa(encoded(key)), api: 2, before, whole },
    });
    return response.ok ? response.value : { changes: [], more: false };
  }

  // Returns the server's plan for an undo, which undo.js reads.
  async undoPlan(key, query) {
    const response = await this.cluster.request("/ui/history", {
      method: "POST",
      write: false,
      timeout: 60_000,
      body: { key: btoa(encoded(key)), api: 2, undo: true, ...query },
    });
    if (!response.ok) throw new Error(reason(response));
    return response.value;
  }

  // `key` and `value` convert the bytes in a dump or a plan. They throw for bytes that are not text.
  key(bytes) {
    const text = decoded(bytes);
    if (text === null) throw new Error("Some keys or values are binary: use `vardctl load` or `vardctl restore`.");
    return text;
  }
  value(bytes) {
    return { value: this.key(bytes) };
  }

  // Writes a value unless `node` has changed. An empty `ttl` preserves the remaining TTL.
  write(node, { value, ttl, offset }) {
    const secondsLeft = remainingSeconds(node, offset);
    return this.#put(
      node.key,
      value,
      ttl || (secondsLeft === null ? "" : String(Math.max(1, Math.round(secondsLeft)))),
      `prevIndex=${node.modifiedIndex}`,
    );
  }

  // Creates a key or a directory that does not exist yet.
  create(key, { value, ttl, dir }) {
    return this.#put(key, dir ? null : value, ttl, "prevExist=false");
  }

  async #put(key, value, ttl, condition) {
    const form = value === null ? { dir: "true" } : { value };
    if (ttl && ttl !== "0") form.ttl = ttl;
    return this.#conditionalResult(
      key,
      await this.cluster.request(`${API}${path(key)}?${condition}`, { method: "PUT", form }),
    );
  }

  async remove({ key, dir, modifiedIndex }, { recursive = true } = {}) {
    return this.#conditionalResult(
      key,
      await this.cluster.request(
        `${API}${path(key)}?${dir ? `dir=true&recursive=${recursive}` : `prevIndex=${modifiedIndex}`}`,
        { method: "DELETE" },
      ),
    );
  }

  // Returns the result of a conditional write. After a conflict it reads the key's current state.
  async #conditionalResult(key, response) {
    const result = toResult(response);
    if (result.is !== "changed") return result;
    const current = await this.read(key, { sure: true });
    return current.is === "ok" ? { ...current, is: "changed" } : current;
  }
}
