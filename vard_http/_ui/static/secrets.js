// Masks secrets until the user reveals them: the whole value of a key with a secret's
// name, and passwords within other values. It scans text instead of parsing it, because lists have
// only the start of a value, and a document may be invalid or nested in a string.

const MASK = "••••••••";
const PREVIEW_LENGTH = 160;
// A preview scans more than it shows, because a secret may be recognizable only by what follows it.
const PREVIEW_SCAN_LENGTH = 2000;

const WORDS = "passw|passphrase|secret|token|credential|(?:api|private|access)[-_]?key";
const KEY_NAME = new RegExp(WORDS, "i");
// Matches the end of a secret field's name. `secretName` or `token_ttl` is not a secret.
const FIELD_NAME =
  String.raw`(?:${WORDS}|authorization|(?<![a-z])(?:pass|pwd|pw)(?![a-z]))` +
  String.raw`[\w.-]{0,40}(?<!name|ref|file|path|ttl|seconds)`;
// A quote has backslashes before it in JSON that is nested in a JSON string.
const QUOTE = String.raw`\\{0,7}["']`;
// Matches up to the value of a secret field in JSON, YAML, TOML, a query string or XML, or of
// a Kubernetes environment variable: {"name": "DB_PASSWORD", "value": ...}.
const FIELD = new RegExp(
  String.raw`${FIELD_NAME}(?:(?:${QUOTE})?[\s,]{1,80}(?:${QUOTE})?value)?` +
    String.raw`(?:${QUOTE}\s{0,80}[:=]\s{0,80}|[ \t]{0,80}[:=][ \t]*|>(?=[^<\s]))`,
  "gi",
);
// Everything after the start of a private key is masked, and after a secret's name in protobuf.
// There, the byte 0x12 begins field 2, which is the value of a variable or of a map entry.
const REST = new RegExp(
  String.raw`(-----BEGIN [A-Z ]{0,20}PRIVATE KEY[A-Z ]{0,20}-*|${FIELD_NAME}\\x12)[^]+`,
  "i",
);
// Matches the password in a URL, unless it is a port. A truncated URL may end before its "@".
const URL_PASSWORD =
  /(:\\?\/\\?\/[^\s/:[\]"']{0,256}:)(?!\d+(?:[/?#,"'\s\\]|$))(?:[^\s"]{1,512}(?=@)|[^\s"/@]+$)/g;
// These values of a field hide nothing.
const EMPTY = /(?:true|false|null|""|''|\{\}|\[\])(?=[\s,}\]]|$)/y;
const STRING = /"(?:[^"\\]|\\[^])*"?|'(?:[^']|'')*'?/y;
const JSON_NUMBER = /-?[\d.]+(?=\s*[}\]]|,\s*")/y;
const STRING_OR_BRACKET = /"(?:[^"\\]|\\[^])*"?|[{}[\]]/g;

const revealed = new Set();

// Returns the match of a sticky or global pattern from position `at`, or null.
function matchAt(pattern, text, at) {
  pattern.lastIndex = at;
  return pattern.exec(text);
}

// Returns the end of the object or array that begins at `start`.
function endOfBrackets(text, start) {
  let [depth, at] = [0, start];
  do {
    const token = matchAt(STRING_OR_BRACKET, text, at);
    if (!token) return text.length;
    depth += { "{": 1, "[": 1, "}": -1, "]": -1 }[token[0][0]] ?? 0;
    at = token.index + token[0].length;
  } while (depth);
  return at;
}

// Returns the end of the line at `start`, or of the YAML block that continues it: the lines that
// are indented further, and list items.
function endOfBlock(text, start) {
  const indent = matchAt(/[ \t-]*/y, text, text.lastIndexOf("\n", start - 1) + 1)[0].length;
  const next = new RegExp(String.raw`\r?\n(?![ \t]{${indent}}[ \t-]|[ \t]*\r?\n)`, "g");
  return matchAt(next, text, start)?.index ?? text.length;
}

// Returns the end of the field's value that begins at `start`, or `start` if it hides nothing.
function endOfValue(text, start) {
  if (start === text.length || matchAt(EMPTY, text, start)) return start;
  if ("{[".includes(text[start])) return endOfBrackets(text, start);
  const scalar = matchAt(STRING, text, start) ?? matchAt(JSON_NUMBER, text, start);
  return scalar ? start + scalar[0].length : endOfBlock(text, start);
}

function maskFields(text) {
  let [shown, at] = ["", 0];
  for (let field = matchAt(FIELD, text, at); field; field = matchAt(FIELD, text, at)) {
    const start = field.index + field[0].length;
    const end = endOfValue(text, start);
    const quote = text[start] === '"' ? '"' : "";
    shown += text.slice(at, start) + (end > start ? quote + MASK + quote : "");
    at = end;
  }
  return shown + text.slice(at);
}

// Returns the value with all its secrets masked.
function withoutSecrets(key, value) {
  if (KEY_NAME.test(key)) return MASK;
  return maskFields(value.replace(REST, `$1${MASK}`).replace(URL_PASSWORD, `$1${MASK}`));
}

// Returns whether a value is a secret or contains one.
export const isSecret = (key, value) => Boolean(value) && withoutSecrets(key, value) !== value;

export const isRevealed = (key) => revealed.has(key);

// Reveals the value of a key from now on, or masks it again.
export function reveal(key, shown = true) {
  if (shown) revealed.add(key);
  else revealed.delete(key);
}

// Returns the value with its secrets masked, unless the user has revealed them.
export const masked = (key, value) =>
  value && !revealed.has(key) ? withoutSecrets(key, value) : value;

// Masks the passwords in a Kubernetes object's YAML. The server masks the content of a Secret.
export const maskedYaml = (key, object, yaml) =>
  yaml && !revealed.has(key) && object.kind !== "Secret" ? withoutSecrets("", yaml) : yaml;

// Returns the start of a value for display in a list, or the summary of a Kubernetes object.
export const preview = (node) =>
  node.object?.summary ??
  masked(node.key, (node.value ?? "").slice(0, PREVIEW_SCAN_LENGTH)).slice(0, PREVIEW_LENGTH);
