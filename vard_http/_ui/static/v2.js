// Gives the Keys view and the editor access to v2 keys; v3.js has the same interface
// for v3. A request has a result as in outcome.js, with the `offset` of the member's clock.

import { reason } from "./cluster.js";
import { mapConcurrently } from "./concurrency.js";
import { remainingSeconds } from "./measure.js";
import { conditionalWrite } from "./outcome.js";
import { preview } from "./secrets.js";
import {
  encoded,
  escapeKey,
  percentDecode,
  percentEncode,
  unescapeBytes,
  valueFields,
} from "./text.js";
import { Tree } from "./tree.js";

const API = "/ui/v2/keys";
// These are etcd's error codes.
const [NOT_FOUND, COMPARE_FAILED, EXISTS] = [100, 101, 105];
const UNREACHED_INDEX = Number.MAX_SAFE_INTEGER;
const LONG_READ_TIMEOUT_MS = 60_000;
// A page with more entries than this gets the long timeout.
const LARGE_PAGE_SIZE = 1000;
// v2 keeps an expiry in 64 bits of nanoseconds. A later one wraps around, as in etcd.
const LAST_EXPIRY_MS = Date.UTC(2262, 0, 1);
// The page knows a member's clock to within this.
const CLOCK_ERROR_SECONDS = 2;

const parentOf = (key) => key.slice(0, key.lastIndexOf("/")) || "/";
const nameOf = (key) => key.slice(key.lastIndexOf("/") + 1);
// Percent-encodes a key for a URL, except for its slashes.
const path = (key) => key.split("/").map(percentEncode).join("/");
const treeUrl = (key, query) => `/ui/tree${key === "/" ? "" : path(key)}?base64=true&${query}`;

// Resolves ".", ".." and repeated slashes, as the server does.
export function cleanPath(key) {
  const names = [];
  for (const name of key.split("/"))
    if (name === "..") names.pop();
    else if (name && name !== ".") names.push(name);
  return `/${names.join("/")}`;
}

// Returns a function that converts the nodes of a response, so that keys and values are bytes.
// The response to a write is v2's own JSON, which has text in place of base64.
export function nodeReader({ value: { base64, index } }) {
  const bytesOf = base64 ? atob : encoded;
  return ({ key, value, bytes, nodes: _, ...rest }) =>
    Object.assign(value === undefined ? {} : valueFields(bytesOf(value), bytes), rest, {
      key: key ? bytesOf(key) : "/",
      counted: index,
    });
}

// Converts a response to a result.
function toResult(response) {
  const { errorCode, node } = response.value;
  const outcomes = { [NOT_FOUND]: "missing", [COMPARE_FAILED]: "changed", [EXISTS]: "changed" };
  let is = outcomes[errorCode] ?? "failed";
  if (response.ok) is = "ok";
  else if (response.status === 401) is = "forbidden";
  const { offset } = response.member;
  return { is, node: node && nodeReader(response)(node), text: reason(response), offset };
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
    this.tree = new Tree(this, "/");
  }

  // Loads the first page of keys.
  begin() {
    return this.tree.open("/");
  }
  // Reads the open directories again, after a gap in the events or a change of the user.
  reload() {
    return this.tree.reload();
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
    return percentDecode(text);
  }
  // Returns a key as text for display.
  show(key) {
    return escapeKey(key);
  }
  // Returns the label of a key in the list of its directory.
  short(key) {
    return escapeKey(nameOf(key));
  }
  preview(entry) {
    return preview(entry);
  }
  parent(key) {
    return parentOf(key);
  }
  // Converts what the user typed into a key.
  parseInput(text, bytesOf = unescapeBytes) {
    return cleanPath(bytesOf(text.trim()));
  }
  // Returns whether a key can have this name.
  isValid(key) {
    return key === cleanPath(key);
  }
  // Throws if a key cannot have this TTL.
  checkTtl(seconds) {
    if (Date.now() + 1000 * seconds > LAST_EXPIRY_MS)
      throw new Error("A v2 TTL must end before the year 2262.");
  }
  isDeletable({ key }) {
    return key !== "/";
  }

  // Returns the path that the "New key" dialog suggests while `node` is shown.
  start(node) {
    if (!node) return "/";
    const at = node.dir ? node.key : parentOf(node.key);
    return at === "/" ? at : escapeKey(`${at}/`);
  }

  // Returns the source of a table's entries. This object itself is the source of the tree.
  tableSource() {
    return this;
  }

  // `childOf` and `page` are described in tree.js. Values in a page may be truncated.
  childOf(directory, key) {
    const start = directory === "/" ? directory : `${directory}/`;
    if (!key.startsWith(start) || key[start.length] === "_") return null;
    const end = key.indexOf("/", start.length);
    return end < 0 ? { key } : { key: key.slice(0, end), dir: true };
  }

  async page(directory, start, limit) {
    // The server lists the names after a given one, which must therefore precede `start`.
    const after = percentEncode(nameOf(start).slice(0, -1));
    const response = await this.cluster.request(
      treeUrl(directory, `limit=${limit}&after=${after}`),
      limit > LARGE_PAGE_SIZE ? { timeout: LONG_READ_TIMEOUT_MS } : {},
    );
    if (!response.ok) throw new Error(reason(response));
    const { more, count, index } = response.value;
    const nodes = response.value.nodes.map(nodeReader(response));
    return { nodes, next: more ? `${nodes.at(-1)?.key ?? start}\0` : null, count, counted: index };
  }

  // Searches the keys for `text`, and with `values` their values too. With `escapes`, \xNN is a
  // byte. Returns { nodes, more }.
  async find(text, { escapes, values, limit, signal }) {
    const bytes = escapes ? unescapeBytes(text) : encoded(text);
    const response = await this.cluster.request(
      `/ui/search?base64=true&limit=${limit}&q=${percentEncode(bytes)}${values ? "&values=true" : ""}`,
      { signal, timeout: 15_000 },
    );
    if (!response.ok) throw new Error(reason(response));
    return { nodes: response.value.nodes.map(nodeReader(response)), more: response.value.more };
  }

  // Reads a key from one member, which may be stale, or with `sure` by a quorum read.
  async read(key, { sure = false } = {}) {
    const quorum = sure ? "&quorum=true" : "";
    return toResult(await this.cluster.request(treeUrl(key, `limit=1${quorum}`)));
  }

  // Returns whether there is a key or a directory of this name.
  async exists(key) {
    return (await this.read(key)).is === "ok";
  }

  // Returns { nodes, omission, writable } for a node and all its descendants, parents first. The
  // list is empty if the node does not exist. `omission` says why it is incomplete, if it is.
  // With `readable`, a user who may not read all of it gets the rest, and `partial` is true.
  // The request is a phase of `progress`, if it is given.
  async subtree(key, { readable = false, progress } = {}) {
    progress?.begin("listing read", 1);
    const query = `recursive=true&quorum=true${readable ? "&readable=true" : ""}`;
    const response = await this.cluster.request(treeUrl(key, query), {
      timeout: LONG_READ_TIMEOUT_MS,
      token: this.cluster.token,
    });
    const { errorCode, node, nodes, complete, writable, partial } = response.value;
    if (errorCode === NOT_FOUND) return { nodes: [] };
    if (!response.ok) throw new Error(reason(response));
    return {
      nodes: [node, ...nodes].map(nodeReader(response)).filter((each) => each.key !== "/"),
      omission: complete ? "" : `${this.show(key)} has hidden keys, which only root may list.`,
      writable,
      partial,
    };
  }

  // Returns the changes of a key, newest first, optionally only those before the index `before`.
  // Values are truncated unless `whole` is set.
  async history(key, before, whole = false) {
    const response = await this.cluster.request("/ui/history", {
      method: "POST",
      write: false,
      body: { key: btoa(key), api: 2, before, whole },
    });
    if (!response.ok) throw new Error(reason(response));
    return response.value;
  }

  // Returns the server's plan for an undo, which undo.js reads.
  async undoPlan(key, query) {
    const response = await this.cluster.request("/ui/history", {
      method: "POST",
      write: false,
      timeout: 60_000,
      body: { key: btoa(key), api: 2, undo: true, ...query },
    });
    if (!response.ok) throw new Error(reason(response));
    return response.value;
  }

  // Returns the fields of a node with this value.
  value(bytes) {
    return valueFields(bytes);
  }

  // Writes a value unless `node` has changed. An empty `ttl` preserves the remaining TTL.
  write(node, { raw, ttl, offset }) {
    const secondsLeft = remainingSeconds(node, offset);
    const kept = secondsLeft === null ? "" : String(Math.max(1, Math.round(secondsLeft)));
    return this.#put(node, { raw, ttl: ttl || kept }, `prevIndex=${node.modifiedIndex}`);
  }

  // Gives a directory another TTL, unless it has changed. v2 has no such condition for directories,
  // and the request would empty a key of that name, so it is read first.
  async writeDirectory(node, { ttl }) {
    const current = await this.read(node.key, { sure: true });
    if (current.is !== "ok") return current;
    if (current.node.modifiedIndex !== node.modifiedIndex)
      return { is: "changed", text: "another client changed the directory" };
    return this.#put(node, { dir: true, ttl }, "prevExist=true");
  }

  // Creates a key or a directory that does not exist yet.
  create(key, wanted) {
    return this.#put({ key }, wanted, "prevExist=false");
  }

  // Returns whether the user may write all of these keys. The permission is checked before the
  // condition, which no key meets.
  async mayWrite(keys) {
    const responses = await mapConcurrently(keys, (key) =>
      this.cluster.request(`${API}${path(key)}?prevIndex=${UNREACHED_INDEX}`, {
        method: "PUT",
        write: false,
      }),
    );
    return responses.every((response) => toResult(response).is !== "forbidden");
  }

  #put({ key, modifiedIndex }, { raw, ttl, dir }, condition) {
    const seconds = Number(ttl);
    const form = { ...(dir ? { dir: "true" } : { value: raw }), ...(seconds && { ttl }) };
    const sentAt = Date.now();
    const send = async () => {
      this.checkTtl(seconds);
      const result = await this.#send("PUT", key, condition, form);
      // The response has text, so the bytes come from the request.
      if (result.is === "ok") result.node = { ...result.node, ...(!dir && valueFields(raw)), key };
      return result;
    };
    const hasTtl = (node) => {
      const left = remainingSeconds(node, this.cluster.view?.offset ?? 0);
      if (!seconds || left === null) return !seconds && left === null;
      const least = seconds - (Date.now() - sentAt) / 1000;
      return left > least - CLOCK_ERROR_SECONDS && left < seconds + CLOCK_ERROR_SECONDS;
    };
    const isOwn = (node) =>
      Boolean(node) &&
      node.modifiedIndex !== modifiedIndex &&
      (dir ? node.dir : node.raw === raw) &&
      hasTtl(node);
    return conditionalWrite(this, key, send, isOwn);
  }

  // Deletes a directory, or a key unless it has changed. The result has the last index `before`.
  remove({ key, dir, modifiedIndex }, { recursive = true } = {}) {
    const query = dir ? `dir=true&recursive=${recursive}` : `prevIndex=${modifiedIndex}`;
    const send = async () => {
      const result = await this.#send("DELETE", key, query);
      return { ...result, before: result.node?.modifiedIndex - 1 };
    };
    return conditionalWrite(this, key, send, (node) => !node);
  }

  async #send(method, key, query, form) {
    return toResult(await this.cluster.request(`${API}${path(key)}?${query}`, { method, form }));
  }
}
