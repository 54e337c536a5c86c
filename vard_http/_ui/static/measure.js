// Derives rates and percentiles from counters, and formats numbers for display.

// Returns the quantile `q` of a histogram in the unit of its bounds, or null if it is empty. Values
// are assumed to be spread evenly within a bucket.
export function quantile(counts, bounds, q) {
  const total = counts.reduce((a, b) => a + b, 0);
  if (!total) return null;
  let below = 0;
  for (let i = 0; i < counts.length; i++) {
    if (below + counts[i] >= q * total) {
      const from = i ? bounds[i - 1] : 0;
      const to = bounds[i] ?? from;
      return from + ((to - from) * (q * total - below)) / counts[i];
    }
    below += counts[i];
  }
  return bounds[bounds.length - 1];
}

// Returns the increase between two readings. A restarted process counts from zero again.
export const counted = (now, before) =>
  before && now.every((n, i) => n >= before[i]) ? now.map((n, i) => n - before[i]) : now;

// Adds lists of `length` numbers element by element.
export const summed = (lists, length) =>
  lists.reduce((sum, list) => sum.map((n, i) => n + list[i]), new Array(length).fill(0));

const grouped = new Intl.NumberFormat("en-GB");

// `integer`, `rate`, `seconds` and `bytes` format a number for display.
export const integer = (n) => (n === null || n === undefined ? "–" : grouped.format(Math.round(n)));

// Formats a number with a noun, whose plural ends in "s" unless `many` is given.
export const plural = (n, noun, many = `${noun}s`) => `${integer(n)} ${n === 1 ? noun : many}`;

export function rate(n) {
  if (n === null || n === undefined) return "–";
  if (n >= 10000) return `${(n / 1000).toFixed(1)}k`;
  if (n > 0 && n < 0.05) return "<0.1";
  return n >= 100 || n === 0 ? integer(n) : n.toFixed(1);
}

export function seconds(value) {
  if (value === null || value === undefined) return "–";
  const ms = value * 1000;
  if (ms >= 1000) return `${value.toFixed(value < 10 ? 2 : 1)} s`;
  return `${ms < 10 ? ms.toFixed(2) : ms.toFixed(ms < 100 ? 1 : 0)} ms`;
}

// Formats seconds compactly for an axis label.
export const shortSeconds = (value) =>
  value >= 1 ? `${+value.toFixed(1)} s` : `${+(value * 1000).toFixed(2)} ms`;

export function bytes(n) {
  if (n === null || n === undefined) return "–";
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (n >= 1024 && unit < units.length - 1) {
    n /= 1024;
    unit++;
  }
  return `${unit && n < 100 ? n.toFixed(1) : Math.round(n)} ${units[unit]}`;
}

// Formats whole seconds as a countdown or an age.
export function duration(total) {
  total = Math.max(0, Math.round(total));
  const [d, hours, m, sec] = [
    Math.floor(total / 86400),
    Math.floor(total / 3600) % 24,
    Math.floor(total / 60) % 60,
    total % 60,
  ];
  const two = (n) => String(n).padStart(2, "0");
  if (d) return `${d} d ${hours} h`;
  if (hours) return m ? `${hours} h ${two(m)} min` : `${hours} h`;
  if (!m) return `${sec} s`;
  return sec ? `${m} min ${two(sec)} s` : `${m} min`;
}

// Formats a timestamp as a local time of day.
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");

// Returns the end of an axis: the next 1, 2 or 5 times a power of ten that is at least `value`.
export function niceCeiling(value) {
  if (!(value > 0)) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((n) => n * power).find((n) => n >= value * 0.999);
}

// Returns the seconds until a key expires, or null if it has no TTL. `offset` is how many
// milliseconds the browser's clock is ahead of the member's.
export const remainingSeconds = ({ expiration }, offset) =>
  expiration ? (Date.parse(expiration) + offset - Date.now()) / 1000 : null;

// Returns a TTL that the user has typed, without leading zeros. It is "0" for none, and empty if
// the field is. Throws for other text, because v3 would grant its shortest lease for "-1".
export function parseTtl(text) {
  if (!/^\d*$/.test(text.trim())) throw new Error("The TTL must be a whole number of seconds.");
  return text.trim().replace(/^0+(?=\d)/, "");
}
