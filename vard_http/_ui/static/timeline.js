// Draws the election timeline. It has one lane per member, and combines the leader
// changes that all members have recorded.

import { h, s, setAttribute } from "./dom.js";
import { clock, duration } from "./measure.js";

const LANE_HEIGHT_PX = 26;
const BOTTOM_MARGIN_PX = 18;
const LEFT_MARGIN_PX = 74;
// The user can choose among these time spans, given as [seconds, label].
const SPANS = [
  [120, "2 min"],
  [600, "10 min"],
  [3600, "1 h"],
];

// Returns the leadership periods [{ term, id, from, to }] in order and in browser time; `to` is
// null for the current one. Each member records a leader when it first hears from it, and the
// leader's loss with the time of the last contact. A period ends when the leader is in contact with
// less than a quorum or, if too few members report, when the next period begins.
export function leaderships(members) {
  // This many followers form a quorum with the leader.
  const quorumFollowers = Math.floor(members.filter((member) => !member.learner).length / 2);
  const periods = new Map();
  for (const member of members) {
    let followed = null;
    for (const [at, term, id] of member.status?.leaders ?? []) {
      const when = at + member.offset;
      followed?.heard.set(member.id, when);
      const key = `${term}/${id}`;
      if (id && !periods.has(key)) periods.set(key, { term, id, from: when, heard: new Map() });
      followed = periods.get(key) ?? null;
      if (followed) followed.from = Math.min(followed.from, when);
    }
    if (member.responding) followed?.heard.set(member.id, Infinity);
  }
  return [...periods.values()]
    .sort((a, b) => a.term - b.term)
    .map(({ heard, ...leadership }, i, all) => {
      const steppedDownAt = heard.get(leadership.id) ?? Infinity;
      heard.delete(leadership.id);
      const end = Math.min(
        steppedDownAt,
        [...heard.values()].sort((a, b) => b - a)[quorumFollowers - 1] ?? Infinity,
        all[i + 1]?.from ?? Infinity,
      );
      return { ...leadership, to: end === Infinity ? null : end };
    });
}

// A Timeline is the panel that shows which member was the leader at which time.
export class Timeline {
  // `colour(member)` returns a member's CSS class. `chosen(seconds)` is called when the user
  // selects another time span.
  constructor(colour, chosen) {
    Object.assign(this, { colour, chosen });
    this.seconds = 120;
    this.svg = s("svg", { class: "timeline", role: "img", "aria-label": "Leaders over time" });
    this.log = h("ol", { class: "log", "aria-label": "Leader changes, newest first" });
    const choices = SPANS.map(([seconds, text]) =>
      h(
        "button",
        {
          class: "quiet small",
          "aria-pressed": String(seconds === this.seconds),
          onclick: (event) => this.#choose(seconds, event.target),
        },
        text,
      ),
    );
    this.root = h(
      "div",
      { class: "panel" },
      h(
        "div",
        { class: "head" },
        h("h2", {}, "Elections"),
        h("div", { class: "group", role: "group", "aria-label": "Time range" }, choices),
      ),
      this.svg,
      this.log,
    );
    this.width = 0;
    new ResizeObserver(([entry]) => {
      this.width = Math.floor(entry.contentRect.width);
      this.draw();
    }).observe(this.svg);
  }

  #choose(seconds, button) {
    this.seconds = seconds;
    for (const sibling of button.parentElement.children)
      sibling.setAttribute("aria-pressed", String(sibling === button));
    this.chosen(seconds);
  }

  update(members) {
    this.members = members;
    this.leaderships = leaderships(members);
    this.draw();
    this.#drawLog();
  }

  draw() {
    if (!this.members || this.width < 120) return;
    const now = Date.now();
    const from = now - this.seconds * 1000;
    const height = this.members.length * LANE_HEIGHT_PX + BOTTOM_MARGIN_PX;
    const x = (t) =>
      LEFT_MARGIN_PX +
      ((Math.max(from, Math.min(now, t)) - from) / (now - from)) *
        (this.width - LEFT_MARGIN_PX - 4);
    setAttribute(this.svg, "viewBox", `0 0 ${this.width} ${height}`);
    setAttribute(this.svg, "height", String(height));
    const lanes = this.members.map((member, i) => {
      const y = i * LANE_HEIGHT_PX + 4;
      const started = member.status ? member.status.started + member.offset : now;
      const until = member.lostAt || now;
      const led = this.leaderships.filter(
        (leadership) => leadership.id === member.id && (leadership.to ?? now) > from,
      );
      return [
        s(
          "text",
          { x: 0, y: y + 13, class: "label" },
          member.label.length > 10 ? `${member.label.slice(0, 9)}…` : member.label,
        ),
        s("rect", {
          class: "lane",
          x: x(started),
          y: y + 7,
          width: Math.max(0, x(until) - x(started)),
          height: 4,
          rx: 2,
        }),
        led.map((leadership) => [
          s(
            "rect",
            {
              class: `leadership ${this.colour(member)}`,
              x: x(leadership.from),
              y,
              width: Math.max(3, x(leadership.to ?? now) - x(leadership.from)),
              height: 18,
              rx: 4,
            },
            s(
              "title",
              {},
              `${member.label} led term ${leadership.term} from ${clock(leadership.from)}${leadership.to ? ` for ${duration((leadership.to - leadership.from) / 1000)}` : ""}`,
            ),
          ),
          x(leadership.to ?? now) - x(leadership.from) > 30
            ? s(
                "text",
                { x: (x(leadership.from) + x(leadership.to ?? now)) / 2, y: y + 13, class: "term" },
                String(leadership.term),
              )
            : null,
        ]),
      ];
    });
    const marks = [0, 0.5, 1].map((part) =>
      s(
        "text",
        {
          x: LEFT_MARGIN_PX + part * (this.width - LEFT_MARGIN_PX - 4),
          y: height - 3,
          class: "time",
          "text-anchor": ["start", "middle", "end"][part * 2],
        },
        clock(from + part * (now - from)),
      ),
    );
    this.svg.replaceChildren(...lanes.flat(4).filter(Boolean), ...marks);
    const latest = this.leaderships[this.leaderships.length - 1];
    setAttribute(
      this.svg,
      "aria-label",
      latest
        ? `Leaders over time; the latest is ${this.#label(latest.id)}, term ${latest.term}`
        : "Leaders over time: none yet",
    );
  }

  #label(id) {
    return this.members.find((member) => member.id === id)?.label ?? id;
  }

  #drawLog() {
    const latest = this.leaderships.slice(-5).reverse();
    const noLeaderText = latest[0]?.to
      ? `No leader for ${((Date.now() - latest[0].to) / 1000).toFixed(1)} s.`
      : "";
    const key = JSON.stringify([latest, this.leaderships.length, noLeaderText]);
    if (key === this.logKey) return;
    this.logKey = key;
    this.log.replaceChildren(
      ...latest.map((leadership) => {
        const before = this.leaderships[this.leaderships.indexOf(leadership) - 1];
        const pause = before?.to ? (leadership.from - before.to) / 1000 : 0;
        return h(
          "li",
          {},
          h("time", {}, clock(leadership.from)),
          h(
            "span",
            {},
            h("b", {}, this.#label(leadership.id)),
            ` leads term ${leadership.term}`,
            pause >= 0.05
              ? h(
                  "span",
                  { class: "dim" },
                  `, after ${pause < 10 ? pause.toFixed(1) : Math.round(pause)} s without a leader`,
                )
              : null,
          ),
        );
      }),
    );
    if (noLeaderText)
      this.log.prepend(
        h("li", {}, h("time", {}, clock(latest[0].to)), h("span", { class: "bad" }, noLeaderText)),
      );
    if (!latest.length) this.log.append(h("li", { class: "dim" }, "No leader has been seen yet."));
  }
}
