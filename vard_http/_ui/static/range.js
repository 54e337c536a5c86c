// Computes with v3's ranges of keys. A range is [first, end], and excludes its end.

// As the end of a range, this means "up to the last key".
export const END = "\0";

// Returns whether `key` lies before the end of a range.
export const isBefore = (key, end) => end === END || key < end;

const earlierEnd = (a, b) => (a !== END && isBefore(a, b) ? a : b);

// Returns whether a key is in a range.
export const within = (key, [first, end]) => key >= first && isBefore(key, end);

// Returns the range of all keys that begin with `prefix`.
export function below(prefix) {
  // The end is the prefix with its last byte incremented, which 0xFF cannot be.
  const stem = prefix.replace(/\xff+$/, "");
  return [
    prefix || "\0",
    stem ? stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1) : END,
  ];
}

// Returns the parts of a range that lie in the sorted `ranges`, in order and without overlaps.
export function intersect([first, end], ranges) {
  const parts = [];
  for (const [from, to] of ranges) {
    const part = [from > first ? from : first, earlierEnd(to, end)];
    if (!isBefore(...part)) continue;
    const last = parts.at(-1);
    if (!last || (last[1] !== END && part[0] > last[1])) parts.push(part);
    else if (earlierEnd(last[1], part[1]) === last[1]) last[1] = part[1];
  }
  return parts;
}
