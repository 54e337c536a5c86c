// Lists the watchers of the whole cluster by client and range, with their lag.

import { CLIENT, describeRange } from "./clients.js";
import { h, setText } from "./dom.js";
import { bytes, integer, plural } from "./measure.js";
import { Table, panel } from "./table.js";

function describeLag({ api, behind }) {
  if (!behind) return h("span", { class: "dim" }, "up to date");
  return h("b", { class: "warn" }, plural(behind, api === "v2" ? "event" : "revision"));
}

// Watchers is a page of the Traffic view.
export class Watchers {
  endpoint = "watchers";
  query = { limit: 200 };

  // `apis` has V2Keys and V3Keys under their names.
  constructor(apis) {
    this.table = new Table(
      "Watchers",
      [
        CLIENT,
        { name: "API", kind: "word", cell: (row) => row.api },
        { name: "Range", kind: "wide", cell: (row) => describeRange(apis[row.api], row) },
        { name: "Member", kind: "word", cell: (row) => row.member },
        { name: "Watchers", kind: "number", cell: (row) => integer(row.count) },
        { name: "Behind", kind: "number", cell: describeLag },
        { name: "Unsent", kind: "number", cell: (row) => bytes(row.unsent_bytes) },
      ],
      ({ member, api, client, key, range_end: end }) => [member, api, client, key, end],
    );
    this.count = h("span", { class: "dim" });
    this.element = panel("Watchers, furthest behind first", this.count, this.table.element);
  }

  draw({ watchers, total, lagging }) {
    this.table.update(watchers, "No client is watching.");
    const listed = watchers.reduce((sum, { count }) => sum + count, 0);
    const omitted = listed < total ? `; ${plural(listed, "is", "are")} listed` : "";
    setText(this.count, `${plural(total, "watcher")}, ${integer(lagging)} lagging${omitted}`);
  }
}
