// Shows the live event table, newest first, with a filter and a pause button.

import { PLAIN, button, h, onPress, setProblem, setText, syncChildren } from "./dom.js";
import { isInSubtree } from "./dump.js";
import { readingsOf, withLiteral } from "./escapes.js";
import { Limit } from "./limit.js";
import { clock, integer, plural } from "./measure.js";
import { HIDDEN_KEYS } from "./nothing.js";
import { masked, preview } from "./secrets.js";
import { cleanPath } from "./v2.js";

const MAX_EVENTS = 2000;
const INITIAL_ROWS = 200;
// New rows are highlighted for this long, unless so many arrive that nothing would stand out.
const HIGHLIGHT_MS = 500;

const MISSED = {
  action: "missed",
  node: { key: "", modifiedIndex: "" },
  text: "Events may be missing here: there were too many, or they were too old.",
};

// Returns the text of an event's value column.
function describeValue({ node, prevNode, text }) {
  if (text !== undefined) return text;
  if (node.value !== undefined) return preview(node);
  if (node.dir) return "directory";
  return prevNode?.value === undefined ? "" : `was ${preview(prevNode)}`;
}

// Returns whether an event contains the lower-case text. Masked secrets do not match.
function matches(event, text) {
  const { action, key, node } = event;
  const has = (part) => part.toLowerCase().includes(text);
  if (has(`${action} ${withLiteral(key)} ${describeValue(event)}`)) return true;
  return has(node.value ?? "") && has(masked(node.key, node.value));
}

// Returns a function that says whether an event concerns the typed name or a key below it.
function isBelow(text) {
  const tops = readingsOf(text.replace(/\/+$/, ""));
  return ({ node: { key }, api }) =>
    tops.some((top) => {
      if (!api.isV2) return isInSubtree(key, top);
      // The deletion of a directory is the only event of all that it has held.
      const path = cleanPath(top);
      return isInSubtree(key, path) || isInSubtree(path, key);
    });
}

// Events is the view that lists changes of keys as they happen.
export class Events {
  // `sources` is a list of [source, api] pairs, where `api` is V2Keys or V3Keys.
  constructor(root, cluster, sources) {
    Object.assign(this, { cluster, sources, rows: new Map() });
    this.limit = new Limit(INITIAL_ROWS, () => this.draw(true));
    this.dropped = h("p", { class: "dim", hidden: true });
    this.empty = h("p", { class: "empty", hidden: true });
    this.unmatched = h("p", { class: "empty", hidden: true }, "No event matches.");
    this.filter = h("input", {
      type: "search",
      placeholder: "Filter by key, value or action",
      "aria-label": "Filter events",
      spellcheck: "false",
      oninput: () => this.draw(true),
    });
    this.below = h("input", {
      value: "/",
      "aria-label": "Below this key",
      size: 14,
      ...PLAIN,
      oninput: () => this.draw(true),
    });
    this.pauseButton = h(
      "button",
      { "aria-pressed": "false", onclick: () => this.pause() },
      "Pause",
    );
    this.count = h("span", { class: "dim", role: "status" }, "waiting for the stream");
    this.problem = h("p", { class: "problem", hidden: true });
    this.body = h("tbody");
    root.append(
      h(
        "div",
        { class: "toolbar" },
        this.filter,
        h("label", {}, "Below ", this.below),
        this.pauseButton,
        button("Clear", "quiet", () => this.#clear(Date.now())),
        this.count,
      ),
      this.problem,
      h(
        "div",
        { class: "panel scroll" },
        h(
          "table",
          { class: "events" },
          h(
            "thead",
            {},
            h(
              "tr",
              {},
              ["Time", "Index", "Action", "Key", "Value"].map((name) =>
                h("th", { scope: "col" }, name),
              ),
            ),
          ),
          this.body,
        ),
      ),
      this.limit.element,
      this.dropped,
      this.unmatched,
      this.empty,
      h("p", { class: "dim v2-only" }, `As in a watch, this list omits ${HIDDEN_KEYS}, and refreshes of a TTL.`),
    );
    onPress(this.body, "a", (link) => {
      location.hash = link.hash;
    });
    for (const [source, api] of sources) {
      source.addEventListener("events", ({ detail }) => this.#add(detail, api));
      source.addEventListener("gap", ({ detail: at }) => this.#add([{ ...MISSED, at }], api));
      source.addEventListener("state", () => this.#drawState());
    }
    cluster.addEventListener("change", () => this.#drawState());
    // The sources begin anew, because the user may read other keys.
    cluster.addEventListener("credentials", () => this.#clear(null));
    this.#clear(null);
  }

  // Drops all events. The list is complete from `since` on, or for null once v2's source has begun.
  #clear(since) {
    // `seen` counts the events and `added` the rows, which include the marks of gaps.
    Object.assign(this, { buffer: [], seen: 0, added: 0, since });
    this.pausedAt = { seen: 0, added: 0 };
    this.limit.reset();
    this.draw(true);
  }

  // Adds events of one API. Revisions order them, and times only place them among the other's.
  #add(events, api) {
    const { buffer } = this;
    const arrived = Date.now();
    for (const event of events) {
      const place = buffer.findIndex((other) => other.api === api || !(other.at > event.at));
      const row = { ...event, api, key: api.show(event.node.key), arrived, number: ++this.added };
      buffer.splice(place < 0 ? buffer.length : place, 0, row);
      if (row.key) this.seen++;
    }
    buffer.length = Math.min(buffer.length, MAX_EVENTS);
    this.draw();
  }

  pause() {
    this.paused = !this.paused;
    this.pausedAt = { seen: this.seen, added: this.added };
    this.pauseButton.setAttribute("aria-pressed", String(this.paused));
    setText(this.pauseButton, this.paused ? "Resume" : "Pause");
    this.draw(true);
  }

  // Schedules one redraw for the next animation frame, however many events have arrived.
  // With `force` it also redraws during a pause, and masks secrets that were hidden again.
  draw(force = false) {
    if (force) this.rows.clear();
    this.#drawState();
    if ((this.paused && !force) || this.planned) return;
    this.planned = requestAnimationFrame(() => {
      this.planned = null;
      this.#drawRows();
    });
  }

  // Says how many events there were, and why that may not be all.
  #drawState() {
    const { sources, cluster, seen } = this;
    const problems = sources
      .filter(([{ problem }]) => problem)
      .map(([{ problem }, api]) => `${api.name}'s changes are missing: ${problem}`);
    if (cluster.view && !cluster.leader) problems.push("There is no leader, so changes may be missing.");
    setProblem(this.problem, problems.join(" "));
    const isWaiting = sources.some(([{ problem }]) => problem === null);
    let count = isWaiting ? "waiting for the stream" : plural(seen, "event");
    if (this.paused) count = `paused, ${integer(seen - this.pausedAt.seen)} new`;
    setText(this.count, count);
    if (sources.some(([{ problem }, api]) => api.isV2 && problem === "")) this.since ??= Date.now();
    const isLimited = (cluster.auth.v2 || cluster.auth.v3) && cluster.user !== "root";
    const keys = isLimited ? " to keys that you may read" : "";
    setText(this.empty, `Nothing has happened${keys} since ${clock(this.since)}.`);
    this.empty.hidden = this.added > 0 || isWaiting || problems.length > 0;
    const dropped = `Older events are gone: this page keeps the last ${integer(MAX_EVENTS)}.`;
    setProblem(this.dropped, this.added > MAX_EVENTS ? dropped : "");
  }

  #drawRows() {
    const wanted = this.filter.value.toLowerCase();
    const until = this.paused ? this.pausedAt.added : Infinity;
    const inside = isBelow(this.below.value.trim());
    const rows = new Map();
    const recent = this.buffer.findIndex((event) => Date.now() - event.arrived > HIGHLIGHT_MS);
    const highlight = recent >= 0 && recent < 10;
    // No filter hides the mark of a gap, because the missing events may match.
    const isWanted = (event) => !event.key || (inside(event) && (!wanted || matches(event, wanted)));
    const found = this.buffer.filter((event) => event.number <= until && isWanted(event));
    for (const event of found.slice(0, this.limit.value)) {
      const row = this.rows.get(event.number) ?? this.#row(event);
      row.className = highlight && Date.now() - event.arrived < HIGHLIGHT_MS ? "fresh" : "";
      rows.set(event.number, row);
    }
    this.limit.count(found.length, "events");
    this.unmatched.hidden = found.length > 0 || !this.buffer.length || this.paused;
    this.rows = rows;
    syncChildren(this.body, [...rows.values()]);
  }

  #row(event) {
    const key = event.node.key ? h("a", { href: event.api.link(event.node.key) }, event.key) : "";
    return h(
      "tr",
      {},
      h("td", { class: "dim" }, event.at ? clock(event.at) : ""),
      h("td", { class: "number" }, String(event.node.modifiedIndex)),
      h(
        "td",
        {},
        h(
          "span",
          { class: `action ${event.action}` },
          event.api.isV2 ? event.action : `v3 ${event.action}`,
        ),
      ),
      h("td", { class: "key-cell" }, key),
      h(
        "td",
        { class: `value ${event.node.value === undefined ? "dim" : ""}` },
        describeValue(event),
      ),
    );
  }
}
