// Shows who sends the most requests and bytes: the Traffic view, and its summary in the
// Cluster view.

import { CLIENT, METHOD, describeGaps, describePrefix } from "./clients.js";
import { h, setProblem, setText } from "./dom.js";
import { bytes, duration, rate } from "./measure.js";
import { Poller } from "./poller.js";
import { SlowRequests } from "./slow.js";
import { Table, choice, panel, withBar } from "./table.js";
import { Watchers } from "./watchers.js";

const POLL_INTERVAL_MS = 2000;
const MAX_ROWS = 12;
const SUMMARY_ROWS = 4;
// The user can choose among these time spans, given as [seconds, label].
const SPANS = [
  [60, "1 min"],
  [300, "5 min"],
  [600, "10 min"],
];
// A client that lists everything sends few requests, and one that floods a prefix may move few
// bytes. "Both" ranks by the larger of the two shares, which puts both at the top.
const ORDERS = [
  [({ requestShare, byteShare }) => Math.max(requestShare, byteShare), "Both"],
  [({ requestShare }) => requestShare, "Requests"],
  [({ byteShare }) => byteShare, "Bytes"],
];

const REQUESTS = {
  name: "Requests/s",
  kind: "number",
  cell: (row) => withBar(rate(row.requests), row.requestShare),
};
const BYTES = {
  name: "Bytes/s",
  kind: "number",
  cell: (row) => withBar(bytes(row.received + row.sent), row.byteShare),
};
const DETAILS = [
  { name: "In/s", kind: "number", cell: (row) => bytes(row.received) },
  { name: "Out/s", kind: "number", cell: (row) => bytes(row.sent) },
  { name: "Errors/s", kind: "number", cell: (row) => rate(row.errors) },
];
const WAITING = { name: "Waiting requests", kind: "number", cell: (row) => rate(row.waiting) };
const API = { name: "API", kind: "word", cell: (row) => row.api };

const prefixColumn = (apis) => ({
  name: "Prefix",
  kind: "wide",
  cell: (row) => describePrefix(apis[row.api], row.prefix),
});
const rowId = ({ api, client, method, prefix }) => [api, client, method, prefix];

// Returns one list of a report in descending order, with each row's shares of all traffic.
function ranked(report, list, order) {
  const total = (amount) => report.totals.reduce((sum, api) => sum + amount(api), 0) || 1;
  const allRequests = total(({ requests }) => requests);
  const allBytes = total(({ received, sent }) => received + sent);
  return report[list]
    .map((row) => ({
      ...row,
      requestShare: row.requests / allRequests,
      byteShare: (row.received + row.sent) / allBytes,
    }))
    .sort((a, b) => order(b) - order(a));
}

// TopClients is the panel of the Cluster view that names the busiest clients.
export class TopClients {
  // `apis` has V2Keys and V3Keys under their names.
  constructor(apis) {
    const [[seconds]] = SPANS;
    const [[order]] = ORDERS;
    const columns = [CLIENT, METHOD, prefixColumn(apis), REQUESTS, BYTES];
    const table = new Table("Busiest clients", columns, rowId);
    const gaps = h("p", { class: "dim" });
    const links = h(
      "div",
      { class: "links" },
      h("a", { href: "#traffic" }, "All traffic"),
      h("a", { href: "#traffic/slow" }, "Slow requests"),
      h("a", { href: "#traffic/watchers" }, "Watchers"),
    );
    this.element = panel("Busiest clients in the last minute", links, table.element, gaps);
    const load = async (signal) => {
      const report = await apis.v3.report("traffic", { seconds }, signal);
      table.update(ranked(report, "activity", order).slice(0, SUMMARY_ROWS), "No requests.");
      setText(gaps, describeGaps(report, apis.v3.cluster.auth));
    };
    this.poller = new Poller(apis.v3.cluster, POLL_INTERVAL_MS, load, (message) => {
      table.update([], message);
      setText(gaps, "");
    });
  }
}

// Rates is the page of the Traffic view that ranks clients, prefixes and methods.
class Rates {
  endpoint = "traffic";

  // `reload()` is called when the user chooses another time span or order.
  constructor(apis, reload) {
    [[this.seconds]] = SPANS;
    [[this.order]] = ORDERS;
    const prefix = prefixColumn(apis);
    const table = (label, ...columns) => new Table(label, columns, rowId);
    this.tables = {
      activity: table("Activity", CLIENT, METHOD, prefix, REQUESTS, BYTES, ...DETAILS),
      clients: table("Clients", CLIENT, API, REQUESTS, BYTES),
      prefixes: table("Prefixes", prefix, API, REQUESTS, BYTES),
      methods: table("Methods", METHOD, REQUESTS, BYTES, ...DETAILS),
    };
    const setter = (name) => (value) => {
      this[name] = value;
      reload();
    };
    this.totals = h("span", { class: "dim" });
    this.heldBack = table("Held back", CLIENT, WAITING);
    this.heldBackPanel = panel("Held back in the last 10 s", null, this.heldBack.element);
    this.heldBackPanel.hidden = true;
    const { activity, clients, prefixes, methods } = this.tables;
    this.element = h(
      "div",
      { class: "stack" },
      h(
        "div",
        { class: "row" },
        choice("Last", SPANS, setter("seconds")),
        choice("Rank by", ORDERS, setter("order")),
      ),
      this.heldBackPanel,
      panel("By client, method and prefix", this.totals, activity.element),
      h(
        "div",
        { class: "columns" },
        panel("By client", null, clients.element),
        panel(
          "By prefix",
          h("span", { class: "dim" }, "each includes those below it"),
          prefixes.element,
        ),
      ),
      panel("By method", null, methods.element),
    );
  }

  get query() {
    return { seconds: this.seconds, limit: MAX_ROWS };
  }

  draw(report) {
    const heldBack = report.held_back;
    this.heldBack.update(heldBack, "");
    this.heldBackPanel.hidden = !heldBack.length;
    for (const [list, table] of Object.entries(this.tables))
      table.update(ranked(report, list, this.order).slice(0, MAX_ROWS), "No requests.");
    const totals = report.totals.map(
      ({ api, requests, received, sent }) =>
        `${api}: ${rate(requests)} requests/s, ${bytes(received + sent)}/s`,
    );
    setText(this.totals, [...totals, `over ${duration(report.seconds)}`].join(" · "));
  }
}

// Traffic is the view with the reports about clients. Each of its pages has an `element`, and a
// method `draw` for the response to its `query` from its `endpoint`.
export class Traffic {
  // `apis` has V2Keys and V3Keys under their names.
  constructor(root, apis) {
    this.pages = [
      { path: "", title: "Clients", content: new Rates(apis, () => this.#setPaused(false)) },
      { path: "/slow", title: "Slow requests", content: new SlowRequests(apis) },
      { path: "/watchers", title: "Watchers", content: new Watchers(apis) },
    ];
    for (const page of this.pages) page.link = h("a", { href: `#traffic${page.path}` }, page.title);
    const problem = h("p", { class: "problem", hidden: true });
    const body = h("div");
    const load = async (signal) => {
      const { content } = this.page;
      const report = await apis.v3.report(content.endpoint, content.query, signal);
      content.draw(report);
      body.hidden = false;
      setProblem(problem, describeGaps(report, apis.v3.cluster.auth));
    };
    this.poller = new Poller(apis.v3.cluster, POLL_INTERVAL_MS, load, (message) => {
      body.hidden = true;
      setProblem(problem, message);
    });
    this.pauseButton = h("button", { onclick: () => this.pause() });
    const links = this.pages.map(({ link }) => link);
    body.append(...this.pages.map(({ content }) => content.element));
    root.append(
      h(
        "div",
        { class: "toolbar" },
        h("nav", { class: "pages", "aria-label": "Reports" }, links),
        this.pauseButton,
      ),
      problem,
      body,
    );
  }

  // Shows the page that `path`, the rest of the URL fragment, names.
  open(path) {
    this.page = this.pages.find((page) => page.path === path) ?? this.pages[0];
    for (const page of this.pages) {
      page.content.element.hidden = page !== this.page;
      page.link.setAttribute("aria-current", page === this.page ? "page" : "false");
    }
    this.#setPaused(false);
  }

  close() {
    this.poller.setActive(false);
  }

  // Pauses or resumes the updates.
  pause() {
    this.#setPaused(this.poller.active);
  }

  #setPaused(paused) {
    this.poller.setActive(!paused);
    setText(this.pauseButton, paused ? "Resume" : "Pause");
  }
}
