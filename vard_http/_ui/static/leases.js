// Formats v3 leases. A lease ID is a decimal string, as in the JSON gateway.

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

// Returns the name of the lock for which `key` contends, or null if it is some other key. As in
// etcd's clients, each contender for the lock or election NAME has the key NAME/LEASE.
export function lockOf(key, lease) {
  const suffix = `/${BigInt(lease).toString(16)}`;
  return key.endsWith(suffix) ? key.slice(0, -suffix.length) : null;
}

// Returns links to at most `limit` of a lease's `keys`, and says how many of `count` remain.
// `isPartial` says that it has further keys, which the user may not read.
export function keyLinks(v3, { keys, count = keys?.length, isPartial = !keys }, limit) {
  if (!count && !isPartial) return ["No key is attached."];
  const shown = keys?.slice(0, limit) ?? [];
  return [
    ...shown.flatMap((key) => [h("a", { class: "key", href: v3.link(key) }, v3.show(key)), " "]),
    count > shown.length ? `and ${integer(count - shown.length)} more ` : "",
    isPartial ? "You may not read all of its keys." : "",
  ];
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
