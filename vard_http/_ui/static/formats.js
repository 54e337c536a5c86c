// Detects whether a value is JSON or YAML, validates it and formats it.

import { yaml } from "./yaml.js";

// Matches one JSON token: a string, a punctuation mark, or a number or literal.
const TOKEN = /"(?:[^"\\]+|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;

// Returns { name, problem, formatted }, or null if the value is neither JSON nor YAML. `problem` is
// the syntax error, if any; otherwise `formatted` is the formatted value.
export function detectFormat(key, text) {
  if (/\.json$/i.test(key) || /^\s*[{[]/.test(text)) return json(text);
  if (/\.ya?ml$/i.test(key) || text.startsWith("---\n")) return { name: "YAML", ...yaml(text) };
  return null;
}

function json(text) {
  try {
    JSON.parse(text);
  } catch (error) {
    return {
      name: "JSON",
      problem: error.message.replace(/ in JSON at position \d+/, ""),
      formatted: null,
    };
  }
  return {
    name: "JSON",
    problem: "",
    formatted: indentTokens(text.match(TOKEN)) + (text.endsWith("\n") ? "\n" : ""),
  };
}

// Indents the tokens without parsing them, because a number may have more digits than JavaScript
// can represent.
function indentTokens(tokens) {
  let text = "";
  let indent = "\n";
  tokens.forEach((token, at) => {
    const before = tokens[at - 1];
    const opens = before === "{" || before === "[";
    if (token === "}" || token === "]") {
      indent = indent.slice(0, -2);
      text += opens ? token : indent + token;
    } else if (opens || before === ",") text += indent + token;
    else text += before === ":" ? ` ${token}` : token;
    if (token === "{" || token === "[") indent += "  ";
  });
  return text;
}
