// The Locks view: who holds each v3 lock and lease, since when and for how
// much longer, and who waits. The user can revoke a lease there.

import { mapConcurrently } from "./concurrency.js";
// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, confirm, h, notice, setProblem, setText } from "./dom.js";
import { Holders, lockOf } from "./holders.js";
import { hex, keyLinks } from "./leases.js";
import { Limit } from "./limit.js";
import { clock, duration, integer, plural, remainingSeconds } from "./measure.js";
import { attempt, describe } from "./outcome.js";
import { Poller } from "./poller.js";
import { preview } from "./secrets.js";
import { Table, panel } from "./table.js";
import { encoded, escapeBytes, unescapeBytes } from "./text.js";

const POLL_INTERVAL_MS = 5000;
const SEARCH_DELAY_MS = 250;
// The server finds all locks and leases, but the details of each take a request.
const INITIAL_ROWS = 50;
const MAX_ROWS = 1000;
const MAX_LISTED_KEYS = 3;

// Locks is the view that lists locks and leases.
export class Locks {
  constructor(root, v3) {
    Object.assign(this, { v3, holders: new Holders(v3), found: null });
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
    this.limit = new Limit(INITIAL_ROWS, () => this.poller.restart(), MAX_ROWS);
    this.#createTables();
    this.body = h(
      "div",
      { class: "stack" },
      this.limit.element,
      panel("v3 locks and elections", null, this.locks.element),
      panel("v3 leases", this.count, this.leases.element),
    );
    root.append(h("div", { class: "toolbar" }, this.search), this.problem, this.body);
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

  // Reads the locks and the leases that match the search text.
  async #load(signal) {
    const contains = btoa(unescapeBytes(this.search.value.trim()));
    const limit = this.limit.value;
    const report = await this.v3.report("locks", { contains, limit }, signal);
    const locks = await mapConcurrently(report.locks, (name) => this.holders.lock(atob(name), limit));
    const contenders = locks.flatMap(({ name, contenders: queue, count }) =>
      queue.map((node, place) => ({ ...node, ID: node.lease, name, place, count })),
    );
    const leases = new Map();
    const ids = new Set([...report.leases, ...contenders.map(({ ID }) => ID)].filter(Boolean));
    await mapConcurrently([...ids], async (ID) => {
      if (!signal.aborted) leases.set(ID, await this.holders.lease(ID));
    });
    if (signal.aborted) return;
    const listed = report.leases.map((ID) => leases.get(ID)).filter(Boolean);
    const readable = report.partial ? " that you may read" : "";
    this.found = { contenders, leases, listed, readable, isFiltered: Boolean(contains) };
    const cut = [
      [report.lock_count, "locks"],
      [Math.max(0, ...locks.map(({ count }) => count)), "contenders of a lock"],
      [report.lease_count, "leases"],
    ].filter(([total]) => total > limit);
    const parts = cut.map(([total, noun]) => `${integer(limit)} of ${integer(total)} ${noun}`);
    this.limit.say(parts.length ? `${parts.join(" and ")} are shown.` : "");
    setText(this.count, plural(report.lease_count, "lease") + readable);
    this.body.hidden = false;
    setProblem(this.problem, "");
    this.#draw();
  }

  #draw() {
    const { contenders, listed, isFiltered, readable } = this.found;
    this.locks.update(contenders, `No lock${readable} ${isFiltered ? "matches" : "is held"}.`);
    const none = isFiltered ? `No lease${readable} matches.` : `There are no leases${readable}.`;
    this.leases.update(listed, none);
  }

  #describeSince(since) {
    if (!since) return "–";
    const local = since + (this.v3.cluster.view?.offset ?? 0);
    const age = duration((Date.now() - local) / 1000);
    return [clock(local), h("span", { class: "dim note" }, `${age} ago`)];
  }

  #describeTimeLeft(ID) {
    const lease = this.found.leases.get(ID);
    if (!lease?.expiration) return "–";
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
    const ended = `The lease ${hex(ID)} has already ended.`;
    if (!lease) notice("action", ended);
    else if (await confirm(`Revoke the lease ${hex(ID)}?`, consequences(lease), "Revoke")) {
      const what = `Revoking the lease ${hex(ID)}`;
      const result = await attempt(this.v3.cluster, { what, api: "v3" }, () => this.v3.revoke(ID));
      notice("action", ...(result.isInferred ? [ended] : describe(what, result)));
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
