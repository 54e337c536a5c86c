// Computes and renders a line diff of two strings, with some lines of context.

import { h } from "./dom.js";

const CONTEXT_LINES = 3;
// Above this many pairs of lines, the comparison would take too long.
const MAX_LINE_PAIRS = 2e6;
const MAX_SHOWN_LINES = 1000;

// Returns the diff as [sign, line] pairs. The sign is "-", "+", " ", or "…" for omitted lines.
export function difference(before, after) {
  const [old, now] = [before, after].map((text) => (text === undefined ? [] : text.split("\n")));
  let start = 0;
  while (start < old.length && start < now.length && old[start] === now[start]) start++;
  let end = 0;
  while (
    end < old.length - start &&
    end < now.length - start &&
    old[old.length - 1 - end] === now[now.length - 1 - end]
  )
    end++;
  const same = (lines) => lines.map((line) => [" ", line]);
  const middle = diffLines(old.slice(start, old.length - end), now.slice(start, now.length - end));
  return omitDistantLines([
    ...same(old.slice(0, start)),
    ...middle,
    ...same(old.slice(old.length - end)),
  ]);
}

// Diffs by longest common subsequence. If the input is too large for that, all old lines count as
// removed and all new ones as added.
function diffLines(old, now) {
  const [rows, columns] = [old.length + 1, now.length + 1];
  const common = rows * columns <= MAX_LINE_PAIRS ? new Uint32Array(rows * columns) : null;
  for (let i = old.length - 1; common && i >= 0; i--) {
    for (let j = now.length - 1; j >= 0; j--)
      common[i * columns + j] =
        old[i] === now[j]
          ? common[(i + 1) * columns + j + 1] + 1
          : Math.max(common[(i + 1) * columns + j], common[i * columns + j + 1]);
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < old.length || j < now.length) {
    if (common && i < old.length && j < now.length && old[i] === now[j]) {
      lines.push([" ", old[i]]);
      i++;
      j++;
    } else if (
      i < old.length &&
      (!common || j === now.length || common[(i + 1) * columns + j] >= common[i * columns + j + 1])
    )
      lines.push(["-", old[i++]]);
    else lines.push(["+", now[j++]]);
  }
  return lines;
}

// Replaces unchanged lines that are far from any change by "…".
function omitDistantLines(lines) {
  const near = new Uint8Array(lines.length);
  lines.forEach(([sign], at) => {
    if (sign !== " ") near.fill(1, Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1);
  });
  const shown = [];
  for (let at = 0; at < lines.length && shown.length < MAX_SHOWN_LINES; at++) {
    if (near[at]) shown.push(lines[at]);
    else if (shown[shown.length - 1]?.[0] !== "…") shown.push(["…", ""]);
  }
  return shown;
}

const CLASSES = { "-": "removed", "+": "added", "…": "dim" };

// Renders the result of `difference` as an element.
export const rendered = (lines) =>
  h(
    "pre",
    { class: "difference", tabindex: "0", "aria-label": "Difference" },
    lines.map(([sign, line]) => h("span", { class: CLASSES[sign] }, `${sign} ${line}\n`)),
  );
