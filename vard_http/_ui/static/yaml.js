// Checks YAML line by line and re-indents it by two spaces, preserving comments, order
// and values. It neither validates nor changes documents with features that it does not support,
// such as anchors and multi-line scalars.

// Matches a quoted or plain mapping key with its colon.
const KEY =
  /^("(?:[^"\\]|\\.)*"|'(?:[^']|'')*'|[^\s\-?:,[\]{}#&*!|>'"%@`](?:[^:#]|:(?=\S)|(?<=\S)#)*?|-(?=[^\s])(?:[^:#]|:(?=\S)|(?<=\S)#)*?)\s*:(?=\s|$)/;
// Matches a quoted string, optionally followed by a comment.
const QUOTED = /^("(?:[^"\\]|\\.)*"|'(?:[^']|'')*')\s*(?:\s#.*)?$/;
// FLOW matches a [...] or {...} on one line. Its content, FLAT, has no nested collection.
const FLAT = `(?:[^[\\]{}"'#]|"(?:[^"\\\\]|\\\\.)*"|'[^']*')*`;
const FLOW = new RegExp(`^(?:\\[${FLAT}\\]|\\{${FLAT}\\})\\s*(?:\\s#.*)?$`);
// A document with a longer line is not checked.
const MAX_LINE_LENGTH = 10_000;
// The result for a document with unsupported features.
const UNKNOWN = { problem: "", formatted: null };

class YamlError extends Error {}

// Returns { problem, formatted }. `problem` is the syntax error, or empty if there is none.
// `formatted` is the re-indented text, or null if it cannot be produced.
export function yaml(text) {
  try {
    const formatted = indented(text.split("\n"));
    return formatted === null ? UNKNOWN : { problem: "", formatted };
  } catch (error) {
    if (error instanceof YamlError) return { problem: error.message, formatted: null };
    throw error;
  }
}

// Returns the re-indented text, or null for an unsupported feature. Throws YamlError.
function indented(lines) {
  if (lines.some((line) => line.length > MAX_LINE_LENGTH)) return null;
  const output = [];
  // The stack of open collections, outermost first. Each has its input column, its output
  // column (`to`), whether it is a list, and whether its last entry still lacks a value (`open`).
  let levels = [{ column: -1, to: -2, open: true }];
  // These comment lines get the indentation of the next entry.
  let comments = [];
  for (let at = 0; at < lines.length; at++) {
    const fail = (what) => {
      throw new YamlError(`line ${at + 1}: ${what}`);
    };
    const line = lines[at].trimEnd();
    if (/^ *(#|$)/.test(line)) {
      comments.push(output.push(line) - 1);
      continue;
    }
    if (/^(---|\.\.\.|%)/.test(line)) {
      if (line !== "---" || output.length > comments.length) return null;
      output.push(line);
      continue;
    }
    let column = line.search(/[^ ]/);
    if (line[column] === "\t") fail("tabs cannot be used for indentation");
    let rest = line.slice(column);
    let shown = "";
    levels = levels.filter((level) => level.column <= column);
    for (let first = true; ; first = false) {
      const item = /^-(\s+|$)/.exec(rest);
      let level = levels[levels.length - 1];
      if (
        level.column === column &&
        level.list &&
        !item &&
        levels[levels.length - 2].column === column
      ) {
        levels.pop();
        level = levels[levels.length - 1];
      }
      const key = item ? null : KEY.exec(rest);
      if (level.column < column || (item && !level.list)) {
        if (!level.open) {
          if (key) fail("the indentation matches no earlier line");
          return null;
        }
        level.open = false;
        if (!item && !key) return null;
        levels.push({
          column,
          to: level.column === column ? level.to : level.to + 2,
          list: Boolean(item),
          keys: new Set(),
        });
        level = levels[levels.length - 1];
      } else if (level.list !== Boolean(item)) fail("a list item must begin with -");
      if (first) {
        shown = " ".repeat(level.to);
        for (const commentIndex of comments)
          if (output[commentIndex]) output[commentIndex] = shown + output[commentIndex].trim();
        comments = [];
      }
      level.open = false;
      if (item) {
        shown += "- ";
        level.open = true;
        column += item[0].length;
        rest = rest.slice(item[0].length);
        if (!rest || rest[0] === "#") break;
        if (/^-(\s|$)/.test(rest) || KEY.test(rest)) continue;
      } else {
        if (!key) fail("a colon is missing");
        if (level.keys.has(key[1]) && key[1] !== "<<") fail(`the key ${key[1]} is a duplicate`);
        level.keys.add(key[1]);
        shown += `${key[1]}: `;
        rest = rest.slice(key[0].length).trimStart();
      }
      if (!rest || rest[0] === "#") {
        level.open = true;
        break;
      }
      level.open = false;
      if (/^[|>][+-]?(\s+#.*)?$/.test(rest)) {
        output.push(shown + rest);
        const inside = (blockLine) =>
          blockLine.trim() === "" || blockLine.search(/[^ ]/) > (item ? column - 1 : level.column);
        let end = at + 1;
        while (end < lines.length && inside(lines[end])) end++;
        const block = lines.slice(at + 1, end);
        const depth = block.find((blockLine) => blockLine.trim())?.search(/[^ ]/) ?? 0;
        if (!depth || block.some((blockLine) => blockLine.slice(0, depth).trim())) return null;
        output.push(
          ...block.map((blockLine) =>
            blockLine.trim() || blockLine.length > depth
              ? " ".repeat(level.to + 2) + blockLine.slice(depth)
              : "",
          ),
        );
        at = end - 1;
        rest = null;
      } else if (/^["']/.test(rest)) {
        if (!QUOTED.test(rest)) return null;
      } else if (/^[[{]/.test(rest)) {
        if (!FLOW.test(rest)) return null;
      } else if (/^[&*!|>?%@`,\]}]/.test(rest)) return null;
      else if (/:(\s|$)/.test(rest.replace(/\s#.*/, "")))
        fail("a string with a colon and a space needs quotes");
      break;
    }
    if (rest !== null) output.push((shown + rest).trimEnd());
  }
  return output.join("\n");
}
