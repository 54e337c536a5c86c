// Keys and values of v3 are bytes: here strings with a character for each, which sort as etcd sorts keys. What is no
// text is written \xNN.

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const PART = 1 << 15;
const CHARACTER = /\\(?=x[0-9a-fA-F]{2})|[\x00-\x7f]|[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^]/g;
const HIDDEN = /[\p{C}\p{Zl}\p{Zp}]/u;

// The text of bytes, null if they are none.
export function decoded(bytes) {
	try { return UTF8.decode(Uint8Array.from(bytes, (one) => one.charCodeAt(0))); } catch { return null; }
}

// The bytes of a text.
export function encoded(text) {
	const raw = new TextEncoder().encode(text);
	let bytes = "";
	for (let at = 0; at < raw.length; at += PART) bytes += String.fromCharCode(...raw.subarray(at, at + PART));
	return bytes;
}

// Bytes as one reads and types them. `spared` are characters that stay though they are not seen.
export function written(bytes, spared = "") {
	const text = decoded(bytes);
	if (text !== null && !HIDDEN.test(text) && !/\\x[0-9a-f]{2}/i.test(text)) return text;
	return bytes.replace(CHARACTER, (one) => {
		const character = one === "\\" ? null : decoded(one);
		if (character !== null && (spared.includes(character) || !HIDDEN.test(character))) return character;
		return [...one].map((byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`).join("");
	});
}

// The bytes that `written` shows.
export const typed = (text) => encoded(text).replace(/\\x([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

// A value for a text field: `escaped` if it is no text, and so written \xNN.
export function value(bytes) {
	const text = decoded(bytes);
	return text === null || /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? { value: written(bytes, "\n\t"), escaped: true } : { value: text, escaped: false };
}
