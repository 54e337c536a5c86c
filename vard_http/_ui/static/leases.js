// Formats v3 leases. A lease ID is a decimal string, as in the JSON gateway.

// `h(tag, attributes, ...children)` creates an HTML element.
import { h, setText } from "./dom.js";
import { duration, integer, remainingSeconds } from "./measure.js";

const MAX_SHOWN_KEYS = 20;

// Formats a lease ID as unsigned hexadecimal.
export const hex = (id) => BigInt.asUintN(64, BigInt(id)).toString(16);

// Reverses `hex`, and accepts etcdctl's sign. Returns null if the text is not a lease ID.
export function unhex(text) {
  const [, minus, digits] = /^(-?)([0-9a-f]{1,16})$/i.exec(text ?? "") ?? [];
  const id = digits ? BigInt(`0x${digits}`) : 0n;
  return id ? String(BigInt.asIntN(64, minus ? -id : id)) : null;
}

// Returns links to at most `limit` of a lease's keys, and the number of the others.
export function keyLinks(v3, { keys }, limit) {
  if (!keys) return ["You may not read all of its keys."];
  if (!keys.length) return ["No key is attached."];
  const links = keys
    .slice(0, limit)
    .flatMap((key) => [h("a", { class: "key", href: v3.link(key) }, v3.show(key)), " "]);
  return keys.length > limit ? [...links, `and ${integer(keys.length - limit)} more`] : links;
}

// Renders a lease into `element`. The links are reused while the keys stay the same, because
// replacing them would lose a click in progress.
export function renderLease(element, v3, lease) {
  const text = `: ${duration(remainingSeconds(lease, 0))} left of ${duration(lease.granted)}. `;
  const content = JSON.stringify([lease.ID, lease.keys]);
  if (element.dataset.content === content) return setText(element.children[2], text);
  element.dataset.content = content;
  return element.replaceChildren(
    h("b", {}, "Lease "),
    h("code", {}, hex(lease.ID)),
    h("span", {}, text),
    lease.keys?.length ? "Attached keys: " : "",
    ...keyLinks(v3, lease, MAX_SHOWN_KEYS),
  );
}
