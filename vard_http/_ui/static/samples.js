// Turns one member's counters into rates and percentiles. It holds one sample per
// second for the last minutes, and one per ten seconds for the last hour.

import { counted, quantile, summed } from "./measure.js";

// This many of the newest samples have a resolution of one second.
const FINE_SAMPLES = 150;
// Older samples are this far apart. Percentiles are computed over a window of the same length.
const COARSE_INTERVAL_MS = 10_000;
const HOUR_MS = 3_600_000;

const coarseSlot = ({ t }) => Math.round(t / COARSE_INTERVAL_MS);

// Returns the requests per second by method (`rates`) and in all (`rate`).
function requestRates(received, before, elapsed) {
  const rates = Object.fromEntries(
    Object.entries(received).map(([method, n]) => [
      method,
      Math.max(0, n - (before[method] ?? 0)) / elapsed,
    ]),
  );
  return { rates, rate: Object.values(rates).reduce((a, b) => a + b, 0) };
}

// Returns the percentiles of what a histogram has counted since an older reading.
function percentiles(counts, old, bounds) {
  const added = counted(counts, old.length ? old : undefined);
  return { p50: quantile(added, bounds, 0.5), p99: quantile(added, bounds, 0.99) };
}

// Samples holds the time series of one member's metrics, oldest first. A sample has the time `t`,
// and `v2`, `v3`, `fsync` and `commits` unless it is the first of a process or a missed poll.
export class Samples {
  list = [];

  get last() {
    return this.list[this.list.length - 1] ?? null;
  }

  // Adds a status that the member reported at browser time `t`.
  add({ seconds, fsync, ...status }, t) {
    this.bounds = { seconds: seconds.bounds, fsync: fsync.bounds };
    this.#add(
      {
        ...status,
        seconds: summed(Object.values(seconds.counts), seconds.bounds.length + 1),
        fsync: fsync.counts,
      },
      t,
    );
  }

  // Records a poll to which the member did not respond.
  miss(t) {
    this.list.push({ t });
  }

  // Prepends the samples that the member recorded before the page was opened. Its clock is
  // `offset` milliseconds behind the browser's.
  begin(recorded, offset) {
    const polled = this.list;
    this.list = [];
    for (const reading of recorded) {
      const t = coarseSlot({ t: reading.now + offset }) * COARSE_INTERVAL_MS;
      if (!(t >= polled[0]?.t)) this.#add(reading, t);
    }
    for (const { counts, t } of polled)
      if (counts) this.#add(counts, t);
      else this.miss(t);
  }

  // Appends a sample with the rates and percentiles since the earlier samples of the same process.
  // v2's counters are at the top level.
  #add({ now, started, commit, received, seconds, fsync, v3 }, t) {
    const sample = { t, counts: { now, started, commit, received, seconds, fsync, v3 } };
    const recent = this.list
      .slice(-12)
      .map(({ counts }) => counts)
      .filter((counts) => counts?.started === started);
    const before = recent[recent.length - 1];
    if (before) {
      const elapsed = (now - before.now) / 1000;
      if (elapsed <= 0) return;
      const old = recent.find((counts) => now - counts.now <= COARSE_INTERVAL_MS) ?? before;
      const requests = (of) => ({
        ...requestRates(of(sample.counts).received, of(before).received, elapsed),
        ...percentiles(of(sample.counts).seconds, of(old).seconds, this.bounds.seconds),
      });
      sample.v2 = requests((counts) => counts);
      sample.v3 = requests((counts) => counts.v3);
      sample.fsync = percentiles(fsync, old.fsync, this.bounds.fsync);
      sample.commits = Math.max(0, commit - before.commit) / elapsed;
    }
    this.list.push(sample);
    // Of the samples older than FINE_SAMPLES, only one per coarse interval is retained.
    const fine = this.list.length - FINE_SAMPLES;
    if (fine > 0 && coarseSlot(this.list[fine]) === coarseSlot(this.list[fine - 1]))
      this.list.splice(fine, 1);
    while (this.list[0].t < t - HOUR_MS) this.list.shift();
  }
}
