// Receives v3 events through one watch stream, for the ranges that the Keys view shows.

import { Source, pause, visible } from "./feed.js";
import { renew } from "./session.js";

const RETRY_DELAY_MS = 1000;

// A Watch owns the watch stream and dispatches its events.
export class Watch extends Source {
  constructor(v3) {
    super();
    Object.assign(this, { v3, active: true });
    v3.cluster.addEventListener("lost", ({ detail }) => {
      if (detail.id === v3.cluster.current) this.attempt?.abort();
    });
  }

  // Watches `spans`, each [first, end], after `revision` or from now on, until the next call.
  follow(spans, revision = -1) {
    this.stop?.abort();
    this.stop = new AbortController();
    if (spans.length)
      this.#run(
        spans.map(([first, end]) => ({ first, end, next: revision + 1 })),
        this.stop.signal,
      );
  }

  // Pauses or resumes the stream. Events that happen during a pause are delivered after it.
  setActive(active) {
    if (active === this.active) return;
    this.active = active;
    if (active) this.wake?.();
    else this.attempt?.abort();
  }

  async #run(ranges, stop) {
    while (!stop.aborted) {
      if (!this.active)
        await new Promise((resolve) => {
          this.wake = resolve;
          stop.addEventListener("abort", resolve, { once: true });
        });
      if (document.hidden) await visible(stop);
      if (stop.aborted) return;
      this.attempt = new AbortController();
      const body = ranges
        .map(({ first, end, next }, at) =>
          JSON.stringify({
            create_request: {
              watch_id: at + 1,
              key: btoa(first),
              range_end: btoa(end),
              start_revision: String(next),
            },
          }),
        )
        .join("\n");
      try {
        await this.v3.cluster.stream(
          "/ui/v3/watch",
          body,
          (results) => this.#handleResponses(ranges, results),
          {
            authorization: this.v3.cluster.token,
            signal: AbortSignal.any([stop, this.attempt.signal]),
          },
        );
      } catch (error) {
        if (stop.aborted) return;
        if (!this.attempt.signal.aborted) this.report(error.message);
      }
      // Close whatever remains of the stream.
      this.attempt.abort();
      if (this.active) await pause(RETRY_DELAY_MS, stop);
    }
  }

  #handleResponses(ranges, results) {
    const events = [];
    for (const { result, error } of results) {
      if (error) throw new Error(error.message);
      if (result.compact_revision) {
        this.stop.abort();
        this.v3.since = undefined;
        this.deliver([], true);
        return;
      }
      if (result.cancel_reason) {
        if (/Unauthenticated|store is old/.test(result.cancel_reason)) renew(this.v3.cluster, "v3");
        throw new Error(
          this.v3.why({
            value: { code: 3, message: result.cancel_reason.replace(/.* desc = /, "") },
          }),
        );
      }
      const range = ranges[result.watch_id - 1];
      if (result.created) range.next ||= Number(result.header.revision) + 1;
      for (const { type = "PUT", kv } of result.events ?? []) {
        events.push({ action: type.toLowerCase(), node: this.v3.node(kv) });
        range.next = Number(kv.mod_revision) + 1;
      }
    }
    this.deliver(events);
    this.report("");
  }
}
