// Lists slow requests, with the phases in which they spent their time.

import { CLIENT, METHOD, describeRange } from "./clients.js";
import { h, setText } from "./dom.js";
import { bytes, clock, seconds, shortSeconds } from "./measure.js";
import { Table, panel } from "./table.js";

// The phases of a request in order, as [name, CSS class of the colour, explanation].
const PHASES = [
  ["queue", "c4", "waiting to be handled"],
  ["consensus", "c1", "waiting for other members"],
  ["disk", "c3", "writing to disk"],
  ["read", "c2", "reading or changing keys"],
  ["send", "c5", "sending the response"],
];
// A phase with a smaller share of the time is drawn, but not named.
const MIN_NAMED_SHARE = 0.05;

// Returns a bar that is divided into the phases, and the durations of the longest ones.
function describePhases({ phases, seconds: total }) {
  const segments = PHASES.map(([name, colour]) =>
    h("i", {
      class: colour,
      title: `${name} ${seconds(phases[name])}`,
      style: { width: `${((100 * phases[name]) / total).toFixed(1)}%` },
    }),
  );
  const longest = Object.entries(phases)
    .filter(([, time]) => time >= MIN_NAMED_SHARE * total)
    .sort(([, a], [, b]) => b - a)
    .map(([name, time]) => `${name} ${seconds(time).replace(" ", "\u00a0")}`);
  return [h("span", { class: "phases" }, segments), longest.join(", ")];
}

// SlowRequests is a page of the Traffic view.
export class SlowRequests {
  endpoint = "slow";
  query = { limit: 100 };

  // `apis` has V2Keys and V3Keys under their names.
  constructor(apis) {
    const withNote = (text, note) => [text, h("span", { class: "dim note" }, note)];
    this.table = new Table(
      "Slow requests",
      [
        { name: "Time", kind: "word", cell: (row) => withNote(clock(row.at), row.member) },
        CLIENT,
        METHOD,
        { name: "Range", kind: "wide", cell: (row) => describeRange(apis[row.api], row) },
        {
          name: "Size",
          kind: "number",
          cell: (row) => withNote(`${bytes(row.sent)} out`, `${bytes(row.received)} in`),
        },
        {
          name: "Duration",
          kind: "number",
          cell: (row) => withNote(seconds(row.seconds), row.status),
        },
        { name: "Where the time went", kind: "wide", cell: describePhases },
      ],
      ({ at, member, seconds: total }) => [at, member, total],
    );
    this.thresholds = h("span", { class: "dim" });
    const legend = PHASES.map(([name, colour, explanation]) =>
      h("li", {}, h("i", { class: `swatch ${colour}` }), h("b", {}, name), ` ${explanation}`),
    );
    this.element = panel(
      "Slow requests, newest first",
      this.thresholds,
      h("ul", { class: "explanations" }, legend),
      this.table.element,
    );
  }

  draw({ requests, thresholds }) {
    this.table.update(requests, "No request has been slow.");
    setText(
      this.thresholds,
      `over ${shortSeconds(thresholds.request)} in all, or ${shortSeconds(thresholds.apply)} to apply`,
    );
  }
}
