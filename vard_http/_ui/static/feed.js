// Receives v2 events by long polling /ui/events on any member that responds.

import { reason } from "./cluster.js";
import { nodeReader } from "./v2.js";

const RETRY_DELAY_MS = 1000;
const POLL_TIMEOUT_MS = 30_000;

// A Feed dispatches "live" when it starts, "events" with a list of etcd events, "gap" when events
// were missed, and "problem" with a message, which is empty once the problem is over.
export class Feed extends EventTarget {
  constructor(cluster) {
    super();
    this.cluster = cluster;
    this.problem = "";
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
        if (after === "" && (response.ok || response.status === 404))
          this.dispatchEvent(new Event("live"));
        if (!response.ok) {
          const problems = { 401: "Sign in to read keys.", 404: "" };
          this.#report(problems[response.status] ?? reason(response));
          await pause(5 * RETRY_DELAY_MS, stop);
          continue;
        }
        this.#report("");
        const { index, missed } = response.value;
        const read = nodeReader(response);
        const events = response.value.events.map(({ action, node, prevNode }) => ({
          action,
          node: read(node),
          prevNode: prevNode && read(prevNode),
        }));
        if (missed) this.dispatchEvent(new Event("gap"));
        if (events.length) this.dispatchEvent(new CustomEvent("events", { detail: events }));
        after = index;
      } catch {
        if (stop.aborted) return;
        if (!this.attempt.signal.aborted) this.#report("No member responds; trying again.");
        await pause(RETRY_DELAY_MS, stop);
      }
    }
  }

  #report(problem) {
    if (problem === this.problem) return;
    this.problem = problem;
    this.dispatchEvent(new CustomEvent("problem", { detail: problem }));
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
