// Accesses v3 keys through the JSON gateway. It has the same interface as v2.js, and
// adds leases, auth tokens and the server's reports.

import { reason } from "./cluster.js";
import { Folders } from "./folders.js";
import { describeObject } from "./kubernetes.js";
import { bytes as formatBytes, plural } from "./measure.js";
import { conditionalWrite, outcomeOf } from "./outcome.js";
import { below, intersect, within } from "./range.js";
import { isRevealed, preview } from "./secrets.js";
import { withToken } from "./session.js";
import {
  decoded,
  escapeKey,
  percentDecode,
  toFragment,
  unescapeBytes,
  valueFields,
} from "./text.js";
import { Tree } from "./tree.js";
import { Watch } from "./watch.js";

// These are gRPC status codes.
const [INVALID, NOT_FOUND, DENIED, UNAUTHENTICATED] = [3, 5, 7, 16];
const PAGE_SIZE = 200;
// A tree that could not be listed is tried again after this delay.
const RETRY_DELAY_MS = 1000;
const REPORT_TIMEOUT_MS = 30_000;
// A search stops after this long for each match that it may find, which is 15 s for 200.
const SEARCH_MS_PER_MATCH = 75;
const MAX_MATCHES_PER_PAGE = 1000;

// Returns the fields of a node that describe its value, which may be a Kubernetes object.
const objectFields = (bytes) => Object.assign(valueFields(bytes), { object: describeObject(bytes) });

// Converts a KeyValue of the JSON gateway to the shape of a v2 node, which the views use.
const nodeOf = ({
  key,
  value = "",
  version = 0,
  lease = null,
  mod_revision: modified,
  create_revision: created,
}) =>
  Object.assign(objectFields(atob(value)), {
    key: atob(key),
    version: Number(version),
    lease,
    modifiedIndex: Number(modified),
    createdIndex: Number(created),
  });

// Returns whether an error means that the token has expired or predates a change of users or roles.
const isStaleToken = ({ value: { code, message = "" } }) =>
  code === UNAUTHENTICATED || message.includes("revision of auth store is old");

// Returns whether an error means that the user has not signed in.
const isAnonymous = ({ code, message = "" }) =>
  code === INVALID && message.includes("user name is empty");

// Returns the message to show for a failed response.
function why(response) {
  if (response.status === 404 && response.value.code !== NOT_FOUND)
    return "The v3 API is not served as JSON here (--enable-grpc-gateway).";
  return isAnonymous(response.value)
    ? "Sign in to read keys."
    : reason(response).replace("etcdserver: ", "");
}

// Converts a response to a result, as in outcome.js.
function toResult(response, kv) {
  const { code } = response.value;
  const forbidden = code === DENIED || code === UNAUTHENTICATED || isAnonymous(response.value);
  let is = kv ? "ok" : "missing";
  if (!response.ok) is = forbidden ? "forbidden" : "failed";
  return { is, node: kv && nodeOf(kv), text: why(response), offset: 0 };
}

// Returns the comparison that holds while a key is at this revision, which is 0 for a missing key.
const isAt = ({ key, modifiedIndex }) => ({
  key: btoa(key),
  target: "MOD",
  mod_revision: String(modifiedIndex),
});

// Returns the error for a failed response. `isFinal` says that trying again will not help.
const failure = (response) =>
  Object.assign(new Error(why(response)), { isFinal: response.status < 500 });

// V3Keys reads and writes keys through the v3 API.
export class V3Keys {
  constructor(cluster) {
    Object.assign(this, {
      cluster,
      name: "v3",
      isV2: false,
      view: "v3",
      counter: "revision",
      hint: "Keys that begin with…",
    });
    this.feed = new Watch(this);
    this.tree = new Tree(new Folders(this), "");
  }

  // Calls the JSON gateway, or with the name "history" the key history.
  call(name, body, { write = false } = {}) {
    const { cluster } = this;
    const send = () =>
      cluster.request(name === "history" ? "/ui/history" : `/ui/v3/${name}`, {
        method: "POST",
        write,
        body,
        authorization: cluster.token,
        timeout: name === "history" ? REPORT_TIMEOUT_MS : undefined,
      });
    return withToken(cluster, send, isStaleToken);
  }

  // Returns a report from /ui/vard/NAME, which covers what the user may see of both APIs. Throws an
  // Error with a message for the user, and the response's `status`.
  async report(name, body, signal) {
    const { cluster } = this;
    const send = () =>
      cluster.request(`/ui/vard/${name}`, {
        method: "POST",
        write: false,
        body,
        signal,
        timeout: REPORT_TIMEOUT_MS,
        token: cluster.token,
      });
    const isStale = ({ status, value }) => status === 401 || value.scope?.v3 === "none";
    const response = await withToken(cluster, send, isStale);
    signal?.throwIfAborted();
    if (response.ok) return response.value;
    const { status } = response;
    const denial = cluster.user ? `${cluster.user} may not see this.` : "Sign in to see this.";
    throw Object.assign(new Error(status === 401 ? denial : reason(response)), { status });
  }

  // Searches the keys for `text`, and with `values` their values too. With `escapes`, \xNN is a
  // byte. Returns { nodes, more }.
  async find(text, { escapes, values, limit: wanted, signal }) {
    const deadline = Date.now() + wanted * SEARCH_MS_PER_MATCH;
    const nodes = [];
    let after = null;
    do {
      const limit = Math.min(MAX_MATCHES_PER_PAGE, wanted - nodes.length);
      const page = await this.report("search", { text, escapes, values, after, limit }, signal);
      nodes.push(...page.matches.map((match) => ({ ...match, key: atob(match.key) })));
      after = page.after;
    } while (after !== null && nodes.length < wanted && Date.now() < deadline);
    return { nodes, more: after !== null };
  }

  // Sets `object` in nodes that were listed without their values. They are usable without it, so
  // errors are ignored.
  async describe(nodes) {
    const keys = nodes.map(({ key }) => btoa(key));
    const { objects = [] } = await this.report("describe", { keys }).catch(() => ({}));
    objects.forEach((object, at) => (nodes[at].object = object));
  }

  // Returns the sorted [first, end] ranges that the signed-in user may read. An end of "\0" means
  // that the range is unbounded.
  async readable() {
    const found = [];
    const name = this.cluster.token ? this.cluster.user : this.cluster.certificate;
    const user = await this.call("auth/user/get", { name });
    for (const role of (user.ok && user.value.roles) || []) {
      const { perm = [] } = (await this.call("auth/role/get", { role })).value;
      for (const { permType = "READ", key = "", range_end: end = "" } of perm)
        if (permType !== "WRITE") found.push([atob(key), atob(end) || `${atob(key)}\0`]);
    }
    return found.sort(([a], [b]) => (a < b ? -1 : 1));
  }

  node(kv) {
    return nodeOf(kv);
  }
  why(response) {
    return why(response);
  }

  // Reads a range with the `options` of a RangeRequest. If the user may not read all of it, its
  // readable `parts` are read instead, and `isPartial` is true. Throws an Error for the user.
  async range(whole, options) {
    const read = ([first, end], more) =>
      this.call("kv/range", { key: btoa(first), range_end: btoa(end), ...options, ...more });
    const responses = [await read(whole)];
    const isPartial = responses[0].status === 403;
    let parts = [whole];
    if (isPartial) {
      parts = intersect(whole, await this.readable());
      responses.length = 0;
      for (const part of parts) responses.push(await read(part));
    }
    const failed = responses.find(({ ok }) => !ok);
    if (failed) throw failure(failed);
    const values = responses.map(({ value }) => value);
    const kvs = values.flatMap((value) => value.kvs ?? []);
    return {
      nodes: kvs.slice(0, options.limit).map(nodeOf),
      more: values.some(({ more }) => more) || kvs.length > options.limit,
      count: values.reduce((sum, { count = 0 }) => sum + Number(count), 0),
      revision: options.revision || Number(values[0]?.header.revision ?? 0),
      parts,
      isPartial,
    };
  }

  // Counts the keys with a prefix, and returns the result of `range`.
  count(prefix) {
    return this.range(below(prefix), { count_only: true });
  }

  // Returns whether any key begins with `prefix`.
  async exists(prefix) {
    return (await this.count(prefix)).count > 0;
  }

  // Loads the first page of keys.
  begin() {
    return this.listing ?? this.narrow("");
  }

  // Replaces the tree by that of the keys that begin with `prefix`, and watches them.
  narrow(prefix) {
    const tree = (this.tree = new Tree(new Folders(this), prefix));
    this.listing = this.#follow(tree).then(async () => {
      await tree.open(prefix);
      // If all keys begin with a slash, that folder would be the only row.
      const [only, other] = tree.opened.get(prefix)?.entries ?? [];
      if (only?.dir && only.key === "/" && !other) await tree.open(only.key);
    });
    return this.listing;
  }

  // Reads the open folders again, after a gap in the events or a change of the user.
  async reload() {
    if (!this.listing) return;
    await this.listing;
    const { tree } = this;
    if (!tree.opened.get(tree.top.key)?.entries.length) return this.narrow(tree.top.key);
    await this.#follow(tree);
    await tree.reload();
  }

  // Watches the readable keys of a tree from now on, and the key in the editor.
  async #follow(tree) {
    try {
      const { parts, isPartial, revision } = await this.count(tree.top.key);
      if (tree !== this.tree) return;
      this.readableParts = isPartial ? parts : null;
      const { shown, since = revision } = this;
      const isCovered = shown === undefined || parts.some((part) => within(shown, part));
      const spans = isCovered ? parts : [...parts, [shown, `${shown}\0`]];
      // The key in the editor may have changed since it was read.
      this.feed.follow(spans, Math.min(revision, since) || -1);
    } catch (error) {
      // The listing fails for the same reason, and shows it.
      if (!error.isFinal) setTimeout(() => tree === this.tree && this.reload(), RETRY_DELAY_MS);
    }
  }

  // Returns the line that says how many keys there are.
  get note() {
    if (this.readableParts)
      return `You may read ${this.readableParts.length ? "only some" : "none"} of the keys.`;
    const { count } = this.tree.top;
    return count === undefined ? "" : plural(count, "key");
  }

  // Returns the source of a table's entries.
  tableSource() {
    return new Folders(this, { withValues: true });
  }

  // Returns the URL fragment that opens a key or, with `dir`, a folder.
  link(key, dir = false) {
    return `#${dir ? "folder" : "v3"}/${toFragment(key)}`;
  }
  // Returns the URL fragment that lists the keys with a prefix.
  prefixLink(prefix) {
    return `#prefix/${toFragment(prefix)}`;
  }
  // Returns the key for the part of a URL fragment that follows the view's name.
  linked(text) {
    return unescapeBytes(decoded(percentDecode(text.slice(1))) ?? "");
  }
  // Returns a key as text for display.
  show(key) {
    return escapeKey(key);
  }
  // Returns the label of a key or folder in the list of the prefix `of`.
  short(key, of) {
    return escapeKey(key.slice(of.lastIndexOf("/") + 1)) || "(empty name)";
  }
  preview(entry) {
    // A search result has no value, but says where the text was found.
    if (entry.in) return preview(entry) || `${formatBytes(entry.bytes)}, found in the ${entry.in}`;
    return preview(entry) || `version ${entry.version}`;
  }
  // Returns the fields of a node with this value.
  value(bytes) {
    return objectFields(bytes);
  }
  // Returns whether a key can have this name.
  isValid(key) {
    return key !== "";
  }
  // A prefix that does not end at a slash is no folder: "/sho" also selects "/shop".
  isDeletable({ key, dir }) {
    return !dir || key.endsWith("/");
  }
  parent() {
    return null;
  }
  // Converts what the user typed into a key.
  parseInput(text, bytesOf = unescapeBytes) {
    return bytesOf(text);
  }
  // Returns the key that the "New key" dialog suggests while `node` is shown.
  start(node) {
    const { key, dir } = node ?? this.tree.top;
    return escapeKey(dir ? key : key.slice(0, key.lastIndexOf("/") + 1));
  }

  // Reads a key. With `dir`, `key` is a folder, which needs no read. A key that `isShown` in the
  // editor is watched from the revision of this read on.
  async read(key, { dir = false, isShown = false } = {}) {
    if (dir) return { is: "ok", node: { key, dir }, offset: 0 };
    if (isShown) Object.assign(this, { shown: key, since: this.tree.top.counted });
    const response = await this.call("kv/range", { key: btoa(key) });
    if (isShown && response.ok && this.shown === key)
      this.since = Number(response.value.header.revision);
    return this.#withExpiration(toResult(response, response.value.kvs?.[0]));
  }

  // Returns { nodes, omission, revision } for all keys with a prefix, at one revision. `omission`
  // says why the list is incomplete, if it is. The pages are a phase of `progress`, if it is given.
  async subtree(prefix, { progress } = {}) {
    const [first, end] = below(prefix);
    const nodes = [];
    let [page, omission] = [{ more: true, revision: 0 }, ""];
    while (page.more) {
      const start = nodes.length ? `${nodes.at(-1).key}\0` : first;
      page = await this.range([start, end], { limit: PAGE_SIZE, revision: page.revision });
      if (!nodes.length) progress?.begin("keys read", page.count);
      progress?.advance(page.nodes.length);
      progress?.throwIfStopped();
      nodes.push(...page.nodes);
      if (page.isPartial) omission = "You may not read all of these keys.";
    }
    return { nodes, omission, revision: page.revision };
  }

  // Adds the expiry time of the key's lease to a result.
  async #withExpiration(result) {
    if (result.node?.lease)
      result.node.expiration = (await this.lease(result.node.lease).catch(() => null))?.expiration;
    return result;
  }

  // Returns a lease's expiry time, its seconds `left` and `granted`, whether it has ended, and its
  // keys. `keys` is null if the user may not read all of them.
  async lease(ID) {
    let response = await this.call("lease/timetolive", { ID, keys: true });
    const all = response.ok;
    if (!all) response = await this.call("lease/timetolive", { ID });
    if (!response.ok) throw failure(response);
    const { TTL = 0, grantedTTL = 0, keys = [] } = response.value;
    return {
      ID,
      left: Number(TTL),
      ended: Number(TTL) < 0,
      expiration: new Date(Date.now() + 1000 * Math.max(0, Number(TTL))).toISOString(),
      granted: Number(grantedTTL),
      keys: all ? keys.map(atob).sort() : null,
    };
  }

  // Grants a lease and returns its ID. If `ID` is given and that lease exists, it is left as it is.
  async grant(TTL, ID) {
    const response = await this.call("lease/grant", { TTL, ID }, { write: true });
    if (response.ok) return response.value.ID;
    if (why(response).includes("lease already exists")) return ID;
    throw new Error(why(response));
  }

  // Revokes a lease, which deletes its keys. The result `isInferred` if it had already ended.
  async revoke(ID) {
    const response = await this.call("lease/revoke", { ID }, { write: true });
    const isInferred = response.value.code === NOT_FOUND;
    return response.ok || isInferred ? { is: "ok", isInferred } : toResult(response);
  }

  // Writes a value unless `node` has changed. Without `ttl` and `lease`, it keeps its lease.
  write(node, wanted) {
    return this.#put(node, wanted);
  }

  // Creates a key that does not exist yet.
  create(key, wanted) {
    return this.#put({ key, modifiedIndex: 0, lease: null }, wanted);
  }

  async #put(old, { raw, ttl, lease: given }) {
    let lease = ttl ? null : (given ?? old.lease);
    if (Number(ttl)) {
      const granted = await outcomeOf(() => this.call("lease/grant", { TTL: ttl }, { write: true }));
      // Whatever has become of the lease, the key is not written.
      if (granted.is) return { is: "failed", text: `no lease is known to be granted (${granted.text})` };
      if (!granted.ok) return toResult(granted);
      // A new lease is left to expire if the write fails. Revoking it could delete the key.
      lease = granted.value.ID;
    }
    // Naming a lease needs the permission for all its keys, but keeping it does not.
    const attachment = lease && lease === old.lease ? { ignore_lease: true } : { lease: lease ?? "0" };
    const put = { key: btoa(old.key), value: btoa(raw), ...attachment };
    const isOwn = (node) =>
      node?.raw === raw && node.lease === lease && node.modifiedIndex !== old.modifiedIndex;
    return conditionalWrite(this, old.key, () => this.#executeIfAt(old, { request_put: put }), isOwn);
  }

  // Returns whether the user may write all of these keys. A transaction needs the permissions for
  // both branches, and without a comparison it never executes `failure`.
  async mayWrite(keys) {
    const puts = keys.map((key) => ({ request_put: { key: btoa(key) } }));
    return toResult(await this.call("kv/txn", { failure: puts })).is !== "forbidden";
  }

  // Deletes a key unless it has changed.
  remove(node) {
    const send = () => this.#executeIfAt(node, { request_delete_range: { key: btoa(node.key) } });
    return conditionalWrite(this, node.key, send, (current) => !current);
  }

  // Deletes the keys with a prefix, unless one was created after `revision`. The result has the
  // number of `deleted` keys, and the last revision `before` the deletion.
  async removeFolder(prefix, revision) {
    const [key, end] = below(prefix).map((bound) => btoa(bound));
    const range = { key, range_end: end };
    const isOld = { target: "CREATE", result: "LESS", create_revision: String(revision + 1) };
    const response = await this.call(
      "kv/txn",
      { compare: [{ ...range, ...isOld }], success: [{ request_delete_range: range }] },
      { write: true },
    );
    if (!response.ok) return toResult(response);
    const { header, succeeded, responses } = response.value;
    if (!succeeded) return { is: "changed", text: "another client has added keys" };
    const deleted = Number(responses[0].response_delete_range.deleted ?? 0);
    return { is: "ok", isInferred: !deleted, deleted, before: Number(header.revision) - 1 };
  }

  // Gives a key a name that is not in use, in one transaction, unless the key has changed.
  async rename(node, to) {
    const { key, raw, lease } = node;
    const move = [
      { request_put: { key: btoa(to), value: btoa(raw), lease: lease ?? "0" } },
      { request_delete_range: { key: btoa(key) } },
    ];
    const send = () => this.#executeIfAt(node, move, isAt({ key: to, modifiedIndex: 0 }));
    const result = await conditionalWrite(this, key, send, (current) => !current);
    if (result.is === "changed") return { ...result, text: "the key has changed, or the name is taken" };
    if (!result.isInferred || (await this.read(to)).node?.raw === raw) return result;
    return { is: "unknown", text: "The key is gone, but the new name does not have its value." };
  }

  // Executes operations if `node` is unchanged and the further comparisons hold. The result has
  // the node as it is afterwards.
  async #executeIfAt(node, operations, ...comparisons) {
    const success = [operations, { request_range: { key: btoa(node.key) } }].flat();
    const txn = { compare: [isAt(node), ...comparisons], success };
    const response = await this.call("kv/txn", txn, { write: true });
    if (!response.ok) return toResult(response);
    if (!response.value.succeeded) return { is: "changed" };
    const kv = response.value.responses.at(-1).response_range.kvs?.[0];
    return { ...(await this.#withExpiration(toResult(response, kv))), is: "ok" };
  }

  // Returns the changes of a key, newest first, optionally only those before the revision
  // `before`. Values are truncated unless `whole` is set.
  async history(key, before, whole = false) {
    const response = await this.call("history", { key: btoa(key), before, whole, objects: !whole });
    if (!response.ok) throw new Error(reason(response));
    return response.value;
  }

  // Returns a Kubernetes object as YAML: at one revision, or at two for a diff. An undefined
  // revision gives an undefined text.
  async render(key, revisions) {
    const render = revisions.map((revision) => revision ?? 0);
    const response = await this.call("history", { key: btoa(key), render, secrets: isRevealed(key) });
    if (!response.ok) throw new Error(reason(response));
    return response.value.texts.map((text) => text.replace(/\n$/, "") || undefined);
  }

  // Returns the server's plan for an undo, which undo.js reads.
  async undoPlan(key, query) {
    const response = await this.call("history", { key: btoa(key), undo: true, ...query });
    if (!response.ok) throw new Error(reason(response));
    return response.value;
  }
}
