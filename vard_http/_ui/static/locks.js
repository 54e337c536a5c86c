// The Locks view: who holds each v3 lock and lease, since when and for how
// much longer, and who waits. The user can revoke a lease there.

import { PLAIN, confirm, h, notice, setProblem, setText } from "./dom.js";
import { lookUp } from "./escapes.js";
import { hex, keyLinks, lockOf } from "./leases.js";
import { Limit } from "./limit.js";
import { clock, duration, integer, plural } from "./measure.js";
import { completeOlderLocks } from "./older.js";
import { attempt, describe } from "./outcome.js";
import { Poller } from "./poller.js";
import { preview } from "./secrets.js";
import { Table, panel } from "./table.js";
import { encoded, escapeBytes, valueFields } from "./text.js";

const POLL_INTERVAL_MS = 2000;
const SEARCH_DELAY_MS = 250;
const INITIAL_ROWS = 50;
const MAX_ROWS = 1000;
const MAX_LISTED_KEYS = 3;

// Locks is the view that lists locks and leases.
export class Locks {
  constructor(root, v3) {
    this.v3 = v3;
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
  }

  #createTables() {
    const client = {
      name: "Client",
      kind: "wide",
      cell: ({ by }) => (by ? escapeBytes(encoded(by)) : "–"),
    };
    const common = [
      { name: "Since", kind: "word", cell: ({ since }) => this.#describeSince(since) },
      { name: "Time left", kind: "number", cell: describeTimeLeft },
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

  // Returns the report on the locks and the leases that have these bytes in a key or an ID.
  async #read(contains, signal) {
    const limit = this.limit.value;
    const report = await this.v3.report("locks", { contains: btoa(contains), limit }, signal);
    return report.queues ? report : completeOlderLocks(this.v3, report, limit);
  }

  async #load(signal) {
    const text = this.search.value.trim();
    const report = await lookUp(text, (bytes) => this.#read(bytes, signal), (found) => found.lease_count);
    if (signal.aborted) return;
    const { contenders, leases } = rowsOf(report);
    const readable = report.partial ? " that you may read" : "";
    this.locks.update(contenders, `No lock${readable} ${text ? "matches" : "is held"}.`);
    this.leases.update(leases, text ? `No lease${readable} matches.` : `There are no leases${readable}.`);
    this.limit.say(describeCut(report));
    setText(this.count, plural(report.lease_count, "lease") + readable);
    this.body.hidden = false;
    const { outage } = this.v3.cluster;
    setProblem(this.problem, outage ? `${outage}. What is shown may be stale.` : "");
  }

  #describeSince(since) {
    if (!since) return "–";
    const local = since + (this.v3.cluster.view?.offset ?? 0);
    const age = duration((Date.now() - local) / 1000);
    return [clock(local), h("span", { class: "dim note" }, `${age} ago`)];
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
    const lease = await this.v3.lease(ID);
    const ended = `The lease ${hex(ID)} has already ended.`;
    if (lease.ended) notice("action", ended);
    else if (await confirm(`Revoke the lease ${hex(ID)}?`, consequences(lease), "Revoke")) {
      const what = `Revoking the lease ${hex(ID)}`;
      const result = await attempt(this.v3.cluster, { what, api: "v3" }, () => this.v3.revoke(ID));
      notice("action", ...(result.isInferred ? [ended] : describe(what, result)));
    }
    this.poller.restart();
  }
}

// The time does not count down between two reports, because the client may have renewed the lease.
function describeTimeLeft({ time }) {
  if (!time) return "–";
  if (time.left < 0) return "ended";
  const left = time.left === null ? "not known" : time.left ? duration(time.left) : "under 1 s";
  return [left, h("span", { class: "dim note" }, `of ${duration(time.granted)}`)];
}

// Returns the rows of the tables of locks and of leases.
function rowsOf({ queues, details, times }) {
  const contenders = queues.flatMap(({ name, count, contenders: queue }) =>
    queue.map((contender, place) => ({
      ...contender,
      ...valueFields(atob(contender.value), contender.bytes),
      name: atob(name),
      key: atob(contender.key),
      ID: contender.lease,
      time: times[contender.lease],
      place,
      count,
    })),
  );
  const leases = details.map((lease) => ({
    ...lease,
    ID: lease.id,
    keys: lease.keys.map(atob),
    count: lease.key_count,
    isPartial: lease.partial,
    time: times[lease.id],
  }));
  return { contenders, leases };
}

// Returns a sentence about the lists that lack rows, or an empty text.
function describeCut({ lock_count: locks, lease_count: leases, queues, details }) {
  const sum = (of) => queues.reduce((total, queue) => total + of(queue), 0);
  const parts = [
    [queues.length, locks, "locks"],
    [sum(({ contenders }) => contenders.length), sum(({ count }) => count), "contenders"],
    [details.length, leases, "leases"],
  ]
    .filter(([shown, total]) => shown < total)
    .map(([shown, total, noun]) => `${integer(shown)} of ${integer(total)} ${noun}`);
  return parts.length ? `${parts.join(" and ")} are shown.` : "";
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
