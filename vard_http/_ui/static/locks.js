// The Locks view: who holds each v3 lock and lease, since when and for how
// much longer, and who waits. The user can revoke a lease there.

import { signIn } from "./actions.js";
import { mapConcurrently } from "./concurrency.js";
// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, confirm, h, notice, setProblem, setText } from "./dom.js";
import { Holders, lockOf } from "./holders.js";
import { hex, keyLinks, unhex } from "./leases.js";
import { clock, duration, integer, plural, remainingSeconds } from "./measure.js";
import { Poller } from "./poller.js";
import { preview } from "./secrets.js";
import { Table, panel } from "./table.js";
import { encoded, escapeBytes, unescapeBytes } from "./text.js";

const POLL_INTERVAL_MS = 5000;
const SEARCH_DELAY_MS = 250;
// Each lease takes a request, so they are read in pages of this size.
const PAGE_SIZE = 50;
const MAX_LISTED_KEYS = 3;

// Locks is the view that lists locks and leases.
export class Locks {
  constructor(root, v3) {
    Object.assign(this, { v3, holders: new Holders(v3), limit: PAGE_SIZE, found: null });
    this.search = h("input", {
      type: "search",
      placeholder: "Lock name, key or lease ID",
      "aria-label": "Find a lock or lease",
      ...PLAIN,
      oninput: () => {
        clearTimeout(this.timer);
        this.timer = setTimeout(() => this.poller.restart(), SEARCH_DELAY_MS);
      },
    });
    this.problem = h("p", { class: "problem", hidden: true });
    this.count = h("span", { class: "dim" });
    this.more = h("button", { hidden: true, onclick: () => this.#readMore() }, "Read more leases");
    this.#createTables();
    this.body = h(
      "div",
      { class: "stack" },
      panel("v3 locks and elections", null, this.locks.element),
      panel("v3 leases", this.count, this.leases.element),
    );
    root.append(h("div", { class: "toolbar" }, this.search, this.more), this.problem, this.body);
    this.poller = new Poller(
      v3.cluster,
      POLL_INTERVAL_MS,
      (signal) => this.#load(signal),
      (message) => {
        this.body.hidden = true;
        setProblem(this.problem, message);
      },
    );
    setInterval(() => {
      if (this.poller.active && this.found) this.#draw();
    }, 1000);
  }

  #createTables() {
    const client = {
      name: "Client",
      kind: "wide",
      cell: ({ by }) => (by ? escapeBytes(encoded(by)) : "–"),
    };
    const common = [
      { name: "Since", kind: "word", cell: ({ since }) => this.#describeSince(since) },
      { name: "Time left", kind: "number", cell: ({ ID }) => this.#describeTimeLeft(ID) },
      { name: "Actions", kind: "number actions writes", cell: ({ ID }) => this.#revokeButton(ID) },
    ];
    const id = { name: "Lease", kind: "word", cell: ({ ID }) => h("code", {}, ID ? hex(ID) : "–") };
    const lock = ({ name, key }) =>
      h("a", { class: "key", href: this.v3.link(key) }, escapeBytes(name));
    this.locks = new Table(
      "Locks",
      [
        { name: "Lock", kind: "wide", cell: lock },
        { name: "State", kind: "word", cell: describeState },
        client,
        { name: "Value", kind: "wide", cell: preview },
        id,
        ...common,
      ],
      ({ name, key }) => [name, key],
    );
    const keys = (lease) => keyLinks(this.v3, lease, MAX_LISTED_KEYS);
    this.leases = new Table(
      "Leases",
      [id, { name: "Keys", kind: "wide", cell: keys }, client, ...common],
      ({ ID }) => ID,
    );
  }

  open() {
    this.poller.setActive(true);
  }

  close() {
    this.poller.setActive(false);
  }

  #readMore() {
    this.limit += PAGE_SIZE;
    this.poller.restart();
  }

  // Reads a page of the leases, and the locks that their keys contend for. The search text filters
  // them, and is also looked up directly, because what it names may be beyond the page.
  async #load(signal) {
    const text = this.search.value.trim();
    const wanted = unescapeBytes(text);
    const ids = await this.v3.leases();
    const leases = new Map();
    const readLeases = (some) =>
      mapConcurrently(
        [...new Set(some)].filter((ID) => ID && !leases.has(ID)),
        async (ID) => signal.aborted || leases.set(ID, await this.holders.lease(ID)),
      );
    const ofKeys = text ? await this.holders.leasesOf(wanted) : [];
    await readLeases([
      ...ofKeys,
      ids.find((ID) => ID === unhex(text)),
      ...ids.slice(0, this.limit),
    ]);
    const matches = (lease) =>
      lease && (hex(lease.ID).includes(text) || lease.keys?.some((key) => key.includes(wanted)));
    const names = [...leases.values()]
      .filter(matches)
      .flatMap(({ ID, keys }) => (keys ?? []).map((key) => lockOf(key, ID)));
    const locks = await mapConcurrently([...new Set(names)].filter(Boolean).sort(), (name) =>
      this.holders.lock(name),
    );
    const contenders = locks.flatMap(({ name, contenders: queue, count }) =>
      queue.map((node, place) => ({ ...node, ID: node.lease, name, place, count })),
    );
    await readLeases(contenders.map(({ ID }) => ID));
    if (signal.aborted) return;
    this.found = { contenders, leases, listed: [...leases.values()].filter(matches) };
    const isComplete = ids.length <= this.limit;
    const extent = isComplete ? "" : `; the first ${integer(this.limit)} and their locks were read`;
    setText(this.count, plural(ids.length, "lease") + extent);
    this.more.hidden = isComplete;
    this.body.hidden = false;
    setProblem(this.problem, "");
    this.#draw();
  }

  #draw() {
    const isFiltered = Boolean(this.search.value.trim());
    this.locks.update(this.found.contenders, isFiltered ? "No lock matches." : "No lock is held.");
    this.leases.update(
      this.found.listed,
      isFiltered ? "No lease matches." : "There are no leases.",
    );
  }

  #describeSince(since) {
    if (!since) return "–";
    const local = since + (this.v3.cluster.view?.offset ?? 0);
    const age = duration((Date.now() - local) / 1000);
    return [clock(local), h("span", { class: "dim note" }, `${age} ago`)];
  }

  #describeTimeLeft(ID) {
    const lease = this.found.leases.get(ID);
    if (!lease) return "–";
    const granted = h("span", { class: "dim note" }, `of ${duration(lease.granted)}`);
    return [duration(remainingSeconds(lease, 0)), granted];
  }

  #revokeButton(ID) {
    if (!ID) return "";
    const attributes = {
      class: "quiet small danger-text",
      "aria-label": `Revoke the lease ${hex(ID)}`,
      onclick: () => this.#revoke(ID).catch((error) => notice("action", error.message, "error")),
    };
    return h("button", attributes, "Revoke");
  }

  // Revokes a lease after a confirmation that names its current keys.
  async #revoke(ID) {
    const lease = await this.holders.lease(ID);
    if (!lease) notice("action", `The lease ${hex(ID)} has already ended.`);
    else if (await confirm(`Revoke the lease ${hex(ID)}?`, consequences(lease), "Revoke")) {
      let { is, text } = await this.v3.revoke(ID);
      const { cluster } = this.v3;
      if (is === "forbidden" && (await signIn(cluster, "v3")))
        ({ is, text } = await this.v3.revoke(ID));
      if (is === "ok") notice("action", `The lease ${hex(ID)} is revoked.`);
      else notice("action", `The lease ${hex(ID)} is not revoked: ${text}`, "error");
    }
    this.poller.restart();
  }
}

function describeState({ place, count }) {
  if (place) return h("span", { class: "state" }, `waits, no. ${place}`);
  const waiting =
    count > 1 ? h("span", { class: "dim note" }, `${integer(count - 1)} waiting`) : "";
  return [h("span", { class: "state leader" }, "holds"), waiting];
}

// Returns the paragraphs that explain what revoking a lease does.
function consequences({ ID, keys }) {
  if (!keys) return ["All its keys are deleted. You may not read all of them."];
  if (!keys.length) return ["It has no keys. Its client can no longer use it."];
  const names = keys.slice(0, MAX_LISTED_KEYS).map((key) => escapeBytes(key));
  const more = keys.length > names.length ? ", …" : "";
  const paragraphs = [`This deletes its ${plural(keys.length, "key")}: ${names.join(", ")}${more}`];
  if (keys.some((key) => lockOf(key, ID) !== null))
    paragraphs.push(
      "A lock that it holds passes to the next waiter at once. Its client is not stopped, and may still act as the holder until it notices.",
    );
  return paragraphs;
}
