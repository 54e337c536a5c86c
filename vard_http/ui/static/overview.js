// This module implements the Cluster view: headline metrics, health findings, the member table, the
// election timeline and the charts.

import { addMember, moveLeader, removeMember } from "./actions.js";
import { LineChart, sparkline } from "./charts.js";
// `h(tag, attributes, ...children)` creates an HTML element.
import { h, setText } from "./dom.js";
import { bytes, duration, integer, rate, seconds, shortSeconds } from "./measure.js";
import { Timeline } from "./timeline.js";

// These are the kinds of request in the chart, as [method, label, CSS class of the colour].
const KINDS = [
  ["GET", "reads", "c1"],
  ["QGET", "quorum reads", "c2"],
  ["PUT", "PUT", "c3"],
  ["POST", "POST", "c4"],
  ["DELETE", "DELETE", "c5"],
];
const LATE_HEARTBEAT_MS = 1000;

// Overview is the view that shows the state of the whole cluster.
export class Overview {
  constructor(root, cluster) {
    this.cluster = cluster;
    this.colours = new Map();
    this.tileParts = new Map();
    this.tiles = h("dl", { class: "tiles" });
    this.body = h("tbody");
    this.rows = new Map();
    const columns = [
      "Member",
      "State",
      "Term",
      "Contact",
      "Commit",
      "Applied",
      "Lag",
      "Requests/s",
      "p99",
      "fsync p99",
      "Actions",
    ];
    const table = h(
      "table",
      { class: "members" },
      h(
        "thead",
        {},
        h(
          "tr",
          {},
          columns.map((name, i) => h("th", { scope: "col", class: i > 1 ? "number" : "" }, name)),
        ),
      ),
      this.body,
    );
    this.timeline = new Timeline(
      (member) => this.colour(member),
      (seconds) => {
        for (const chart of Object.values(this.charts)) chart.seconds = seconds;
        this.draw();
      },
    );
    this.charts = {
      kinds: new LineChart("Requests per second", "whole cluster, by kind", rate),
      requests: new LineChart(
        "Request time",
        "p99, and p50 dashed, by member",
        seconds,
        shortSeconds,
      ),
      fsync: new LineChart("fsync time", "p99, and p50 dashed, by member", seconds, shortSeconds),
      commits: new LineChart("Entries committed per second", "as seen by each member", rate),
    };
    this.findings = h("ul", { class: "findings" });
    this.by = h("span", { class: "dim" });
    root.append(
      this.tiles,
      h(
        "div",
        { class: "panel" },
        h("div", { class: "head" }, h("h2", {}, "Health"), this.by),
        this.findings,
      ),
      h(
        "div",
        { class: "panel" },
        h(
          "div",
          { class: "head" },
          h("h2", {}, "Members"),
          h(
            "button",
            { class: "quiet small writes", onclick: () => addMember(cluster) },
            "Add member",
          ),
        ),
        h("div", { class: "scroll" }, table),
      ),
      this.timeline.root,
      h(
        "div",
        { class: "charts" },
        Object.values(this.charts).map((lineChart) => lineChart.root),
      ),
    );
    cluster.addEventListener("change", () => this.draw());
  }

  // Returns the CSS class of a member's colour. The stylesheet has seven.
  colour(member) {
    if (!this.colours.has(member.id))
      this.colours.set(member.id, `c${(this.colours.size % 7) + 1}`);
    return this.colours.get(member.id);
  }

  draw() {
    const members = this.cluster.list;
    for (const member of members) this.colour(member);
    this.#drawTiles(members);
    this.#drawFindings();
    this.#drawMembers(members);
    this.timeline.update(members);
    this.#drawCharts(members);
  }

  #setTile(name, value, note = "", kind = "") {
    if (!this.tileParts.has(name)) {
      const parts = [h("b"), h("span", { class: "dim" })];
      this.tileParts.set(name, parts);
      this.tiles.append(h("div", {}, h("dt", {}, name), h("dd", {}, parts)));
    }
    const [strong, dim] = this.tileParts.get(name);
    setText(strong, value);
    setText(dim, note);
    strong.className = kind;
  }

  #drawTiles(members) {
    const { leader, view, quorum, respondingMembers } = this.cluster;
    if (!view) return;
    const { status } = view;
    const last = respondingMembers.map((member) => member.last);
    const sum = (name) => last.reduce((total, sample) => total + (sample?.[name] ?? 0), 0);
    const worst = (name) =>
      last.reduce((most, sample) => (sample?.[name] > (most ?? -1) ? sample[name] : most), null);
    this.#setTile(
      "Leader",
      leader?.label ?? "none",
      leader ? `term ${status.term}` : "election",
      leader ? "" : "bad",
    );
    this.#setTile("Members", integer(members.length), `quorum ${quorum}`);
    this.#setTile("Requests/s", rate(sum("rate")), "");
    this.#setTile("Request p99", seconds(worst("p99")), "");
    this.#setTile("fsync p99", seconds(worst("fsync99")), "");
    this.#setTile("Commit", integer(status.commit), `${rate(leader?.last?.commits)}/s`);
    this.#setTile("etcd index", integer(status.store.index), "");
    this.#setTile(
      "Data",
      bytes(status.store.bytes),
      status.store.quota ? `of ${bytes(status.store.quota)}` : "",
    );
    this.#setTile(
      "Watches",
      integer(respondingMembers.reduce((n, member) => n + member.status.store.watchers, 0)),
      "",
    );
  }

  // Shows the failed health checks with their advice, or says that all have passed.
  #drawFindings() {
    const { check } = this.cluster;
    const key = JSON.stringify(check);
    if (key === this.findingsKey) return;
    this.findingsKey = key;
    setText(this.by, check ? `reported by ${check.by}` : "");
    const wrong = (check?.findings ?? [])
      .filter((result) => result.level !== "ok")
      .sort((a, b) => a.level.localeCompare(b.level));
    this.findings.replaceChildren(
      ...wrong.map((result) =>
        h(
          "li",
          {},
          h("span", { class: `pill ${result.level === "fail" ? "bad" : "warn"}` }, result.check),
          h("span", {}, result.member ? h("b", {}, `${result.member}: `) : null, result.finding),
          h("span", { class: "dim" }, result.advice),
        ),
      ),
    );
    if (!wrong.length)
      this.findings.append(
        h(
          "li",
          { class: "dim" },
          check ? `All ${check.findings.length} checks passed.` : "No member has reported yet.",
        ),
      );
  }

  #drawMembers(members) {
    const furthest = Math.max(
      0,
      ...this.cluster.respondingMembers.map((candidate) => candidate.status.commit),
    );
    for (const [id, row] of this.rows)
      if (!members.some((candidate) => candidate.id === id)) {
        row.root.remove();
        this.rows.delete(id);
      }
    members.forEach((member, i) => {
      if (!this.rows.has(member.id)) this.rows.set(member.id, this.#row(member));
      const row = this.rows.get(member.id);
      if (this.body.children[i] !== row.root)
        this.body.insertBefore(row.root, this.body.children[i] ?? null);
      this.#fillRow(row, member, furthest);
    });
  }

  #row(member) {
    const cell = (label, kind = "number") => h("td", { "data-label": label, class: kind });
    const row = {
      name: h("b"),
      where: h("span", { class: "dim id" }),
      state: h("span", { class: "state" }),
      beat: h("i", { class: "beat" }),
      heard: h("span"),
      term: cell("Term"),
      commit: cell("Commit"),
      applied: cell("Applied"),
      lag: cell("Lag"),
      rate: h("span"),
      spark: h("span", { class: "sparks" }),
      p99: cell("p99"),
      fsync: cell("fsync p99"),
    };
    row.lead = h(
      "button",
      { class: "quiet small", onclick: () => moveLeader(this.cluster, member) },
      "Make leader",
    );
    row.remove = h(
      "button",
      { class: "quiet small danger-text", onclick: () => removeMember(this.cluster, member) },
      "Remove",
    );
    row.root = h(
      "tr",
      {},
      h(
        "th",
        { scope: "row" },
        h(
          "div",
          { class: "member" },
          h("i", { class: `swatch ${this.colour(member)}` }),
          h("span", { class: "identity" }, row.name, row.where),
        ),
      ),
      h("td", { "data-label": "State" }, row.state),
      row.term,
      h("td", { "data-label": "Contact", class: "number" }, h("span", {}, row.heard, row.beat)),
      row.commit,
      row.applied,
      row.lag,
      h("td", { "data-label": "Requests/s", class: "number" }, row.spark, row.rate),
      row.p99,
      row.fsync,
      h("td", { class: "actions writes" }, h("div", {}, row.lead, row.remove)),
    );
    return row;
  }

  #fillRow(row, member, furthest) {
    const { leader } = this.cluster;
    const { status, last } = member;
    const alive = member.responding;
    const progress = leader?.status?.progress[member.id];
    setText(row.name, member.label);
    setText(row.where, member.url ?? member.clientURLs?.[0] ?? "not started yet");
    setText(row.state, stateText(member));
    row.state.className = `state ${alive ? status.role.toLowerCase() : "silent"}`;
    setText(row.term, alive ? integer(status.term) : "–");
    // For a member that does not respond, show what the leader knows about it.
    let heard = null;
    let applied = "–";
    let lag = null;
    if (alive) {
      if (status.role === "Leader") heard = 0;
      else if (status.leader) heard = status.heard;
      applied = integer(status.applied);
      lag = Math.max(0, furthest - status.applied);
    } else if (progress) {
      heard = progress.contact;
      if (progress.match) {
        applied = `≥ ${integer(progress.match)}`;
        lag = furthest - progress.match;
      }
    }
    setText(row.heard, alive && status.role === "Leader" ? "leads" : contactText(heard));
    const beat = heard < LATE_HEARTBEAT_MS ? "on" : "late";
    row.beat.className = `beat ${alive && status.leader ? beat : ""}`;
    setText(row.commit, alive ? integer(status.commit) : "–");
    setText(row.applied, applied);
    setText(row.lag, lag === null ? "–" : integer(Math.max(0, lag)));
    row.lag.className = `number ${lagClass(lag)}`;
    setText(row.rate, alive ? rate(last?.rate) : "–");
    row.spark.replaceChildren(
      sparkline(
        member.samples.list.slice(-60).map((sample) => sample.rate ?? null),
        this.colour(member),
      ),
    );
    setText(row.p99, alive ? seconds(last?.p99) : "–");
    setText(row.fsync, alive ? seconds(last?.fsync99) : "–");
    row.lead.hidden = !alive || member.learner || status.role === "Leader" || !leader;
    row.remove.setAttribute("aria-label", `Remove ${member.label}`);
    row.lead.setAttribute("aria-label", `Make ${member.label} the leader`);
  }

  #drawCharts(members) {
    const now = Date.now();
    const points = (member, name) =>
      member.samples.list.map((sample) => [sample.t, sample[name] ?? null]);
    const both = (p99, p50) =>
      members.flatMap((member) => [
        { name: `${member.label} p99`, colour: this.colour(member), points: points(member, p99) },
        { name: "p50", colour: this.colour(member), dash: true, points: points(member, p50) },
      ]);
    const total = this.#totals(members);
    this.charts.kinds.update(
      // Reads and PUTs are always drawn, and other kinds only if they have occurred.
      KINDS.filter(([kind], i) => i === 0 || i === 2 || total.some(([, sums]) => sums[kind])).map(
        ([kind, name, colour]) => ({
          name,
          colour,
          points: total.map(([t, sums]) => [t, sums[kind] ?? 0]),
        }),
      ),
      now,
    );
    this.charts.requests.update(both("p99", "p50"), now);
    this.charts.fsync.update(both("fsync99", "fsync50"), now);
    this.charts.commits.update(
      members.map((member) => ({
        name: member.label,
        colour: this.colour(member),
        points: points(member, "commits"),
      })),
      now,
    );
  }

  // Sums the request rates of all members for each polling round.
  #totals(members) {
    const sums = new Map();
    for (const member of members)
      for (const sample of member.samples.list) {
        if (!sample.rates) continue;
        if (!sums.has(sample.t)) sums.set(sample.t, { seen: 0 });
        const sum = sums.get(sample.t);
        sum.seen++;
        for (const [kind, n] of Object.entries(sample.rates)) sum[kind] = (sum[kind] ?? 0) + n;
      }
    // The newest round is incomplete until all members have responded.
    const expected = this.cluster.respondingMembers.length;
    const entries = [...sums.entries()].sort((a, b) => a[0] - b[0]);
    while (entries.length > 1 && entries[entries.length - 1][1].seen < expected) entries.pop();
    return entries;
  }
}

function stateText(member) {
  const { status } = member;
  if (member.responding) return member.learner ? "Learner" : status.role;
  if (member.lostAt && status)
    return `no response for ${duration((Date.now() - member.lostAt) / 1000)}`;
  return status || !member.clientURLs?.length ? "no response" : "connecting";
}

function contactText(ms) {
  if (ms === null) return "–";
  return ms > 9999 ? duration(ms / 1000) : `${ms} ms`;
}

function lagClass(entries) {
  if (entries > 1000) return "bad";
  return entries > 100 ? "warn" : "";
}
