// Reloads a view's data periodically, for as long as the user can see it.

import { pause, visible } from "./feed.js";

// A Poller runs one load at a time.
export class Poller {
  // `load(signal)` fetches and shows the data; it must show nothing once `signal` is aborted.
  // `failed(message)` is called if it throws.
  constructor(cluster, intervalMs, load, failed) {
    Object.assign(this, { cluster, intervalMs, load, failed, active: false });
    cluster.addEventListener("credentials", () => this.restart());
  }

  // Starts polling with a load, or stops it.
  setActive(active) {
    this.active = active;
    this.restart();
  }

  // Abandons the load in progress, and loads again at once if polling is active.
  restart() {
    this.stop?.abort();
    this.stop = new AbortController();
    if (this.active) this.#run(this.stop.signal);
  }

  async #run(stop) {
    await this.cluster.ready;
    while (!stop.aborted) {
      try {
        await this.load(stop);
      } catch (error) {
        if (!stop.aborted) this.failed(error.message);
      }
      await pause(this.intervalMs, stop);
      if (document.hidden && !stop.aborted) await visible(stop);
    }
  }
}
