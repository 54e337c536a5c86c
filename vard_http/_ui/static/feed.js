// Receives v2 events by long polling /ui/events on any member that responds.

import { reason } from "./cluster.js";
import { nodeReader } from "./v2.js";

const RETRY_DELAY_MS = 1000;
const POLL_TIMEOUT_MS = 30_000;

// A Source of changes dispatches "events" with a list of them, "gap" when some were missed, and
// "state" when its `problem` changes. That is empty while the source is current, and null while
// nothing is known.
export class Source extends EventTarget {
  problem = null;

  deliver(events, missed = false) {
    if (missed) this.dispatchEvent(new CustomEvent("gap", { detail: events[0]?.at }));
    if (events.length) this.dispatchEvent(new CustomEvent("events", { detail: events }));
  }

  report(problem) {
    if (problem === this.problem) return;
    this.problem = problem;
    this.dispatchEvent(new Event("state"));
  }
}

// The Feed is the source of v2's changes.
export class Feed extends Source {
  constructor(cluster) {
    super();
    this.cluster = cluster;
    this.restart();
    cluster.addEventListener("credentials", () => this.restart());
    // A hung member would stall the long poll, so abort it as soon as the member counts as
    // lost.
    cluster.addEventListener("lost", ({ detail }) => {
      if (detail.id === cluster.current) this.attempt?.abort();
    });
  }

  restart() {
    this.stop?.abort();
    this.stop = new AbortController();
    this.report(null);
    this.#follow(this.stop.signal);
  }

  async #follow(stop) {
    let after = "";
    await this.cluster.ready;
    while (!stop.aborted) {
      // A browser shares a few connections among all tabs, so a hidden tab does not poll.
      if (document.hidden) await visible(stop);
      this.attempt = new AbortController();
      try {
        const response = await this.cluster.request(
          `/ui/events?base64=true${after === "" ? "" : `&after=${after}`}`,
          { signal: AbortSignal.any([stop, this.attempt.signal]), timeout: POLL_TIMEOUT_MS },
        );
        if (!response.ok) {
          const problems = { 401: "Sign in to read keys.", 404: "" };
          this.report(problems[response.status] ?? reason(response));
          await pause(5 * RETRY_DELAY_MS, stop);
          continue;
        }
        const { index, missed } = response.value;
        const read = nodeReader(response);
        const events = response.value.events.map(({ action, at, node, prevNode }) => ({
          action,
          at,
          node: read(node),
          prevNode: prevNode && read(prevNode),
        }));
        this.deliver(events, missed);
        this.report("");
        after = index;
      } catch (error) {
        if (stop.aborted) return;
        if (!this.attempt.signal.aborted) this.report(error.message);
        await pause(RETRY_DELAY_MS, stop);
      }
    }
  }
}

// Resolves when the tab's visibility changes or `stop` is aborted.
export const visible = (stop) =>
  new Promise((resolve) => {
    document.addEventListener("visibilitychange", resolve, { once: true, signal: stop });
    stop.addEventListener("abort", resolve, { once: true });
  });

// Resolves after `ms` milliseconds, or when `stop` is aborted.
export const pause = (ms, stop) =>
  new Promise((resolve) => {
    const done = () => {
      stop.removeEventListener("abort", done);
      resolve();
    };
    setTimeout(done, ms);
    stop.addEventListener("abort", done);
  });
