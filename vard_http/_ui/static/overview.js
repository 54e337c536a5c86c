// The Cluster view: headline metrics of both APIs, health findings, the
// busiest clients, the member table, the election timeline and the charts.

import { LineChart, sparkline } from "./charts.js";
import { h, setText } from "./dom.js";
import { bytes, duration, integer, rate, seconds, shortSeconds } from "./measure.js";
import { addMember, moveLeader, removeMember } from "./members.js";
import { Tiles } from "./tiles.js";
import { Timeline } from "./timeline.js";

const APIS = ["v3", "v2"];
// The lines of each API's chart, as [method, label, CSS class of the colour, whether it
// is drawn even without requests]. OTHER stands for the methods that are not listed.
const OTHER = "other";
const METHODS = {
  v2: [
    ["GET", "reads", "c1", true],
    ["QGET", "quorum reads", "c2"],
    ["PUT", "PUT", "c3", true],
    ["POST", "POST", "c4"],
    ["DELETE", "DELETE", "c5"],
    [OTHER, "other", "c6"],
  ],
  v3: [
    ["Range", "Range", "c1", true],
    ["Txn", "Txn", "c2", true],
    ["Put", "Put", "c3", true],
    ["DeleteRange", "DeleteRange", "c5"],
    [OTHER, "other", "c6"],
  ],
};
const LATE_HEARTBEAT_MS = 1000;

const timeChart = (title) =>
  new LineChart(title, "p99, and p50 dashed, by member", seconds, shortSeconds);

// Overview is the view that shows the state of the whole cluster.
export class Overview {
  // `topClients` is the element of the panel with the busiest clients.
  constructor(root, cluster, topClients) {
    this.cluster = cluster;
    this.colours = new Map();
    this.tiles = { raft: new Tiles(), v3: new Tiles(), v2: new Tiles() };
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
      v3Rate: new LineChart("v3 requests per second", "whole cluster, by method", rate),
      v3Time: timeChart("v3 request time"),
      v2Rate: new LineChart("v2 requests per second", "whole cluster, by method", rate),
      v2Time: timeChart("v2 request time"),
      fsync: timeChart("fsync time"),
      commits: new LineChart("Entries committed per second", "as seen by each member", rate),
    };
    this.findings = h("ul", { class: "findings" });
    this.by = h("span", { class: "dim" });
    this.root = root;
    // An API stays in here once it has had data, so that its tiles do not flicker.
    this.used = new Set();
    for (const api of APIS) {
      const charts = [this.charts[`${api}Rate`].root, this.charts[`${api}Time`].root];
      for (const element of [this.tiles[api].element, ...charts])
        element.classList.add(`of-${api}`);
    }
    root.append(
      h(
        "div",
        { class: "tile-rows" },
        Object.values(this.tiles).map(({ element }) => element),
      ),
      h(
        "div",
        { class: "panel" },
        h("div", { class: "head" }, h("h2", {}, "Health"), this.by),
        this.findings,
      ),
      topClients,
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
    this.#hideUnusedApi();
    this.#drawTiles(members);
    this.#drawFindings();
    this.#drawMembers(members);
    this.timeline.update(members);
    this.#drawCharts(members);
  }

  #hideUnusedApi() {
    const { used } = this.cluster;
    for (const api of APIS) if (used[api]) this.used.add(api);
    for (const api of APIS)
      this.root.classList.toggle(`unused-${api}`, this.used.size > 0 && !this.used.has(api));
  }

  #drawTiles(members) {
    const { leader, view, quorum, respondingMembers } = this.cluster;
    if (!view) return;
    const { status } = view;
    // `sum` and `worst` combine a number that each member may have. They return null if none has.
    const known = (of) => respondingMembers.map(of).filter(Number.isFinite);
    const sum = (of) => known(of).reduce((total, n) => total + n, null);
    const worst = (of) => known(of).reduce((most, n) => Math.max(most, n), null);
    const { raft, v2, v3 } = this.tiles;
    raft.set(
      "Leader",
      leader?.label ?? "none",
      leader ? `term ${status.term}` : "election",
      leader ? "" : "bad",
    );
    raft.set("Members", integer(members.length), `quorum ${quorum}`);
    raft.set("Commit index", integer(status.commit));
    raft.set("Commits/s", rate(leader?.last?.commits));
    raft.set("fsync p99", seconds(worst(({ last }) => last?.fsync?.p99)));
    for (const api of APIS) {
      this.tiles[api].set(`${api} requests/s`, rate(sum(({ last }) => last?.[api]?.rate)));
      this.tiles[api].set(`${api} request p99`, seconds(worst(({ last }) => last?.[api]?.p99)));
    }
    const ofQuota = ({ quota }) => (quota ? `of ${bytes(quota)}` : "");
    const store = status.store_v3 ?? {};
    const alarms = store.alarms?.join(", ");
    const lagging = sum((member) => member.status.store_v3?.lagging);
    v3.set("v3 data", bytes(store.bytes), alarms || ofQuota(store), alarms ? "bad" : "");
    v3.set("v3 keys", integer(store.keys), `revision ${integer(store.revision)}`);
    v3.set(
      "v3 watchers",
      integer(sum((member) => member.status.store_v3?.watchers)),
      lagging ? `${integer(lagging)} lagging` : "",
      lagging ? "warn" : "",
    );
    v2.set("v2 data", bytes(status.store.bytes), ofQuota(status.store));
    v2.set("v2 index", integer(status.store.index));
    v2.set("v2 watchers", integer(sum((member) => member.status.store.watchers)));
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
    const standby = check?.findings.find(
      (result) => result.check === "standby" && result.level === "ok",
    );
    this.findings.replaceChildren(
      ...wrong.map((result) =>
        h(
          "li",
          {},
          h("span", { class: `pill ${result.level === "fail" ? "bad" : "warn"}` }, result.check),
          h("span", {}, result.member ? h("b", {}, `${result.member}: `) : null, result.finding),
          h("span", { class: "dim" }, result.advice),
          result.runbook ? h("span", { class: "dim" }, "See ", manualLink(check.page, result.runbook)) : null,
        ),
      ),
    );
    if (standby)
      this.findings.prepend(
        h("li", {}, h("span", { class: "pill" }, "standby"), h("span", {}, standby.finding)),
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
      rate: h("span", { class: "by-api" }),
      spark: h("span", { class: "sparks" }),
      p99: h("span", { class: "by-api" }),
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
      h("td", { "data-label": "p99", class: "number" }, row.p99),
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
    setText(row.where, member.url ?? member.clientURLs[0] ?? `peer ${member.peerURLs.join(", ")}`);
    const snapshot = leader?.status?.snapshots?.[member.id];
    setText(row.state, snapshot ? snapshotText(snapshot) : stateText(member));
    const role = alive ? status.role.toLowerCase() : "silent";
    row.state.className = `state ${snapshot ? "candidate" : role}`;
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
    const byApi = (text) =>
      APIS.map((api) =>
        h(
          "span",
          { class: `of-${api}` },
          h("span", { class: "dim" }, `${api} `),
          text(alive ? last?.[api] : null),
        ),
      );
    row.rate.replaceChildren(...byApi((requests) => rate(requests?.rate)));
    row.p99.replaceChildren(...byApi((requests) => seconds(requests?.p99)));
    row.spark.replaceChildren(
      sparkline(
        member.samples.list.slice(-60).map(({ v2, v3 }) => (v2?.rate ?? 0) + (v3?.rate ?? 0)),
        this.colour(member),
      ),
    );
    setText(row.fsync, alive ? seconds(last?.fsync?.p99) : "–");
    row.lead.hidden = !alive || member.learner || status.role === "Leader" || !leader;
    row.remove.setAttribute("aria-label", `Remove ${member.label}`);
    row.lead.setAttribute("aria-label", `Make leader: ${member.label}`);
  }

  #drawCharts(members) {
    const now = Date.now();
    const points = (member, of) =>
      member.samples.list.map((sample) => [sample.t, of(sample) ?? null]);
    const times = (name) =>
      members.flatMap((member) => {
        const colour = this.colour(member);
        const line = (percentile) => points(member, (sample) => sample[name]?.[percentile]);
        return [
          { name: `${member.label} p99`, colour, points: line("p99") },
          { name: "p50", colour, dash: true, points: line("p50") },
        ];
      });
    for (const api of APIS) {
      const total = this.#totals(members, api);
      const lines = METHODS[api]
        .filter(([method, , , always]) => always || total.some(([, sums]) => sums[method]))
        .map(([method, name, colour]) => ({
          name,
          colour,
          points: total.map(([t, sums]) => [t, sums[method] ?? 0]),
        }));
      this.charts[`${api}Rate`].update(lines, now);
      this.charts[`${api}Time`].update(times(api), now);
    }
    this.charts.fsync.update(times("fsync"), now);
    this.charts.commits.update(
      members.map((member) => ({
        name: member.label,
        colour: this.colour(member),
        points: points(member, ({ commits }) => commits),
      })),
      now,
    );
  }

  // Sums one API's request rates of all members for each polling round.
  #totals(members, api) {
    const listed = new Set(METHODS[api].map(([method]) => method));
    const sums = new Map();
    for (const member of members)
      for (const sample of member.samples.list) {
        if (!sample.v2) continue;
        if (!sums.has(sample.t)) sums.set(sample.t, { seen: 0 });
        const sum = sums.get(sample.t);
        sum.seen++;
        for (const [method, n] of Object.entries(sample[api]?.rates ?? {})) {
          const line = listed.has(method) ? method : OTHER;
          sum[line] = (sum[line] ?? 0) + n;
        }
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
  if (!member.hasStarted) return "not started yet";
  if (!status) return member.lostAt ? "no response" : "connecting";
  return `no response for ${duration((Date.now() - member.lostAt) / 1000)}`;
}

function contactText(ms) {
  if (ms === null) return "–";
  return ms > 9999 ? duration(ms / 1000) : `${ms} ms`;
}

function lagClass(entries) {
  if (entries > 1000) return "bad";
  return entries > 100 ? "warn" : "";
}

// The expected size is an estimate, so the text stays below 100%.
function snapshotText({ sent, expected }) {
  return `receiving a snapshot: ${Math.min(99, Math.floor((100 * sent) / expected))}%`;
}

// Returns a link to the section of the manual that a finding cites. The member that has reported it
// serves the manual, because the one that served the page may be the subject of the finding.
function manualLink(page, reference) {
  const href = `${page}/${reference.replace("#", "?")}`;
  return h("a", { href, target: "_blank" }, reference);
}
