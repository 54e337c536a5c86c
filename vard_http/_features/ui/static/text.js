// Converts between v3's byte strings and displayable text. Bytes are held in strings
// with one character per byte, which sort as etcd sorts keys. Bytes that are not printable UTF-8
// are displayed as \xNN.

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const CHUNK_BYTES = 1 << 15;
// Matches a backslash, a UTF-8 sequence of several bytes, or any other byte that is not
// printable ASCII. Skipping the rest keeps large values fast.
const CHARACTER =
  /\\|[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]/g;
// Matches invisible characters: control and format characters, and line separators.
const HIDDEN = /[\p{C}\p{Zl}\p{Zp}]/u;

// Decodes bytes as UTF-8. Returns null if they are not valid UTF-8.
export function decoded(bytes) {
  const raw = new Uint8Array(bytes.length);
  for (let at = 0; at < raw.length; at++) raw[at] = bytes.charCodeAt(at);
  try {
    return UTF8.decode(raw);
  } catch {
    return null;
  }
}

// Encodes a string as UTF-8 bytes.
export function encoded(text) {
  const raw = new TextEncoder().encode(text);
  let bytes = "";
  for (let at = 0; at < raw.length; at += CHUNK_BYTES)
    bytes += String.fromCharCode(...raw.subarray(at, at + CHUNK_BYTES));
  return bytes;
}

const escapeByte = (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;

// Returns bytes in the form that the user reads and types. The invisible characters in `spared` are
// not escaped.
export function escapeBytes(bytes, spared = "") {
  const text = decoded(bytes);
  if (text !== null && !HIDDEN.test(text) && !/\\x[0-9a-f]{2}/i.test(text)) return text;
  return bytes.replace(CHARACTER, (sequence) => {
    // A single byte needs no decoding, whose failure would cost an exception.
    if (sequence.length === 1) return spared.includes(sequence) ? sequence : escapeByte(sequence);
    const character = decoded(sequence);
    if (character !== null && (spared.includes(character) || !HIDDEN.test(character)))
      return character;
    return [...sequence].map(escapeByte).join("");
  });
}

// Reverses `escapeBytes`: returns the bytes that the user typed.
export const unescapeBytes = (text) =>
  encoded(text).replace(/\\x([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

// Returns bytes as a part of a URL fragment.
export const toFragment = (bytes) => encodeURIComponent(escapeBytes(bytes));

// Prepares a value for a text field. `escaped` says that it is binary and uses \xNN escapes.
export function value(bytes) {
  const text = decoded(bytes);
  return text === null || /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text)
    ? { value: escapeBytes(bytes, "\n\t"), escaped: true }
    : { value: text, escaped: false };
}

// Reverses `value`: returns the bytes of a node's value.
export const bytesOf = (node) => (node.escaped ? unescapeBytes(node.value) : encoded(node.value));
