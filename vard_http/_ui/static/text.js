// Converts between keys or values and displayable text. Bytes are held in strings
// with one character per byte, which sort as etcd sorts keys. Bytes that are not printable UTF-8
// are displayed as \xNN.

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const CHUNK_BYTES = 1 << 15;
// Matches a backslash that would begin an escape, a UTF-8 sequence of several bytes, or any other
// byte that is not printable ASCII. Skipping the rest keeps large values fast.
const CHARACTER =
  /\\(?=[xX][0-9a-fA-F]{2})|[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]/g;
// Matches control characters other than tabs and line ends, and those that reorder text.
const UNFIT_FOR_FIELD = /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f\u202a-\u202e\u2066-\u2069]/;
// Matches a line end that is not CRLF.
const NOT_CRLF = /(?<!\r)\n|\r(?!\n)/;
// Matches the last UTF-8 sequence of several bytes, which truncation may have cut.
const LAST_SEQUENCE = /[\xc2-\xf4][\x80-\xbf]{0,2}$/;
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

// Returns whether text has an escape of the form \xNN.
export const hasEscape = (text) => /\\x[0-9a-f]{2}/i.test(text);

// Returns bytes in the form that the user reads and types. The invisible characters in `spared` are
// not escaped.
export function escapeBytes(bytes, spared = "") {
  const text = decoded(bytes);
  if (text !== null && !HIDDEN.test(text) && !hasEscape(text)) return text;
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

// Returns a key as text. White space at its ends is escaped, because it is invisible and trimmed.
export const escapeKey = (key) =>
  escapeBytes(key).replace(/^\s|\s$/g, (space) => [...encoded(space)].map(escapeByte).join(""));

// Returns bytes as a part of a URL fragment.
export const toFragment = (bytes) => encodeURIComponent(escapeBytes(bytes));

// Percent-encodes bytes for a URL or a form.
export const percentEncode = (bytes) =>
  bytes.replace(/[^\w.~-]/g, (byte) => `%${escapeByte(byte).slice(2).toUpperCase()}`);

// Returns the bytes of a part of a URL. An invalid escape stays as it is.
export const percentDecode = (text) =>
  encoded(text).replace(/%([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

// Prepares a value for a text field. `escaped` says that it uses \xNN escapes. A field turns every
// line end into LF, which can be reversed only if all of them were CRLF.
function shownValue(bytes) {
  const text = decoded(bytes);
  return text === null || UNFIT_FOR_FIELD.test(text) || (text.includes("\r") && NOT_CRLF.test(text))
    ? { value: escapeBytes(bytes, "\n\t"), escaped: true }
    : { value: text, escaped: false };
}

// Returns the fields of a node that describe its value. `raw` has the bytes, and is all that is ever
// written; `value` and `escaped` are for display. `bytes` is the full size, of which a listing may
// have only the start. The text is computed on first use, because escaping a page of large values
// takes seconds.
export function valueFields(raw, bytes = raw.length) {
  let shown;
  const show = () => (shown ??= shownValue(raw.length < bytes ? raw.replace(LAST_SEQUENCE, "") : raw));
  return {
    raw,
    bytes,
    get value() {
      return show().value;
    },
    get escaped() {
      return show().escaped;
    },
  };
}
