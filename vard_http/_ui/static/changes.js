// Receives the changes of all v3 keys that the user may read, with their times, for the Events view.

import { Source } from "./feed.js";
import { Poller } from "./poller.js";

const POLL_INTERVAL_MS = 500;

// Changes polls only while it is active, and then continues from the last revision.
export class Changes extends Source {
  constructor(v3) {
    super();
    const { cluster } = v3;
    this.v3 = v3;
    const beginNow = () => {
      this.after = cluster.view?.status.store_v3.revision ?? this.after;
      this.problem = null;
    };
    cluster.ready.then(beginNow);
    cluster.addEventListener("credentials", beginNow);
    this.poller = new Poller(
      cluster,
      POLL_INTERVAL_MS,
      (signal) => this.#load(signal),
      (message) => this.report(message),
    );
  }

  setActive(active) {
    this.poller.setActive(active);
    this.report(null);
  }

  async #load(signal) {
    let page;
    do {
      page = await this.v3.report("changes", { after: this.after }, signal);
      this.after = page.revision;
      const events = page.changes.map((change) => this.#eventOf(change));
      this.deliver(events, page.missed);
    } while (page.more);
    this.report("");
  }

  #eventOf({ key, value, revision, at }) {
    const node = { key: atob(key), modifiedIndex: revision };
    if (value === null) return { action: "delete", node, at };
    return { action: "put", node: Object.assign(this.v3.value(atob(value)), node), at };
  }
}
