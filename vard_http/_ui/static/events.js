// Shows the live event table, newest first, with a filter and a pause button.

// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, h, onPress, setProblem, setText, syncChildren } from "./dom.js";
import { clock, integer } from "./measure.js";
import { masked, preview } from "./secrets.js";

const MAX_EVENTS = 2000;
const MAX_SHOWN_ROWS = 200;
// New rows are highlighted for this long, unless so many arrive that nothing would stand out.
const HIGHLIGHT_MS = 500;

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
  if (has(`${action} ${key} ${describeValue(event)}`)) return true;
  return has(node.value ?? "") && has(masked(node.key, node.value));
}

// Events is the view that lists changes of keys as they happen.
export class Events {
  // `sources` is a list of [feed, api] pairs, where `api` is V2Keys or V3Keys.
  constructor(root, sources) {
    this.buffer = [];
    this.rows = new Map();
    this.seen = 0;
    this.live = false;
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
        h(
          "button",
          {
            class: "quiet",
            onclick: () => {
              this.buffer = [];
              this.draw(true);
            },
          },
          "Clear",
        ),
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
      (this.empty = h(
        "p",
        { class: "empty" },
        "Nothing has happened since the page was opened. Writes appear here immediately.",
      )),
    );
    onPress(this.body, "a", (link) => {
      location.hash = link.hash;
    });
    const problems = new Map();
    for (const [feed, api] of sources) {
      feed.addEventListener("live", () => {
        this.live = true;
        this.draw(true);
      });
      feed.addEventListener("events", ({ detail }) => this.#addEvents(detail, api));
      feed.addEventListener("gap", () =>
        this.#addEvents(
          [
            {
              action: "missed",
              node: { key: "", modifiedIndex: "" },
              text: "Some events were missed: there were too many, or they were too old.",
            },
          ],
          api,
        ),
      );
      feed.addEventListener("problem", ({ detail }) => {
        problems.set(api, detail);
        const text = [...new Set(problems.values())].filter(Boolean).join(" ");
        setProblem(this.problem, text);
      });
    }
  }

  #addEvents(events, api) {
    const now = Date.now();
    for (const event of events)
      this.buffer.unshift({
        ...event,
        api,
        key: api.show(event.node.key),
        at: now,
        number: ++this.seen,
      });
    this.buffer.length = Math.min(this.buffer.length, MAX_EVENTS);
    this.draw();
  }

  pause() {
    this.paused = !this.paused;
    this.pausedAt = this.seen;
    this.pauseButton.setAttribute("aria-pressed", String(this.paused));
    setText(this.pauseButton, this.paused ? "Resume" : "Pause");
    this.draw(true);
  }

  // Schedules one redraw for the next animation frame, however many events have arrived.
  // With `force` it also redraws during a pause, and masks secrets that were hidden again.
  draw(force = false) {
    if (force) this.rows.clear();
    this.#drawCount();
    if ((this.paused && !force) || this.planned) return;
    this.planned = requestAnimationFrame(() => {
      this.planned = null;
      this.#drawRows();
    });
  }

  #drawCount() {
    if (!this.live) return;
    const behind = this.paused ? this.seen - this.pausedAt : 0;
    setText(
      this.count,
      this.paused
        ? `paused, ${integer(behind)} new`
        : `${integer(this.seen)} event${this.seen === 1 ? "" : "s"}`,
    );
    this.empty.hidden = this.seen > 0;
  }

  #drawRows() {
    const wanted = this.filter.value.toLowerCase();
    const until = this.paused ? this.pausedAt : Infinity;
    const below = `/${this.below.value.replace(/^\/+|\/+$/g, "")}`;
    const inside = ({ key, api }) =>
      below === "/" ||
      !key ||
      (api.isV2
        ? key === below || key.startsWith(`${below}/`) || below.startsWith(`${key}/`)
        : key.startsWith(this.below.value.trim()));
    const rows = new Map();
    const recent = this.buffer.findIndex((event) => Date.now() - event.at > HIGHLIGHT_MS);
    const highlight = recent >= 0 && recent < 10;
    for (const event of this.buffer) {
      if (event.number > until || !inside(event)) continue;
      if (wanted && !matches(event, wanted)) continue;
      const row = this.rows.get(event.number) ?? this.#row(event);
      row.className = highlight && Date.now() - event.at < HIGHLIGHT_MS ? "fresh" : "";
      rows.set(event.number, row);
      if (rows.size === MAX_SHOWN_ROWS) break;
    }
    this.rows = rows;
    syncChildren(this.body, [...rows.values()]);
  }

  #row(event) {
    const key = event.node.key ? h("a", { href: event.api.link(event.node.key) }, event.key) : "";
    return h(
      "tr",
      {},
      h("td", { class: "dim" }, clock(event.at)),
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
