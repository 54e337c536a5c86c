// This module shows v3 leases with their remaining time and their attached keys.

// `h(tag, attributes, ...children)` creates an HTML element.
import { dialog, h, setText } from "./dom.js";
import { duration, integer, remainingSeconds } from "./measure.js";

const PAGE_SIZE = 50;
const MAX_SHOWN_KEYS = 20;

// Formats a lease ID as unsigned hexadecimal.
const hex = (id) => BigInt.asUintN(64, BigInt(id)).toString(16);

// Renders a lease into `element`. The links are reused while the keys stay the same, because
// replacing them would lose a click in progress.
export function renderLease(element, v3, lease) {
  const text = `: ${duration(remainingSeconds(lease, 0))} left of ${duration(lease.granted)}. `;
  const content = JSON.stringify([lease.ID, lease.keys]);
  if (element.dataset.content === content) return setText(element.children[2], text);
  element.dataset.content = content;
  const keys = lease.keys
    ?.slice(0, MAX_SHOWN_KEYS)
    .flatMap((key) => [h("a", { href: v3.link(key) }, v3.show(key)), " "]) ?? [
    "You may not read all of its keys.",
  ];
  const more =
    lease.keys?.length > MAX_SHOWN_KEYS
      ? `and ${integer(lease.keys.length - MAX_SHOWN_KEYS)} more`
      : "";
  const keysLabel = keys.length ? "Attached keys: " : "No key is attached.";
  return element.replaceChildren(
    h("b", {}, "Lease "),
    h("code", {}, hex(lease.ID)),
    h("span", {}, text),
    lease.keys ? keysLabel : "",
    ...keys,
    more,
  );
}

// Shows a dialog that lists all leases, one page at a time.
export async function showLeases(v3) {
  const ids = await v3.leases().catch(() => []);
  const list = h("ul", { class: "leases" });
  const more = h("button", { class: "quiet", onclick: () => load() }, "More");
  const load = async () => {
    const page = await Promise.all(
      ids.splice(0, PAGE_SIZE).map((id) => v3.lease(id).catch(() => null)),
    );
    for (const lease of page.filter(Boolean)) renderLease(list.appendChild(h("li")), v3, lease);
    more.hidden = !ids.length;
  };
  const count = h("p", { class: "dim" });
  setText(
    count,
    ids.length
      ? `${integer(ids.length)} ${ids.length === 1 ? "lease" : "leases"}, with remaining TTL.`
      : "There are no leases. Setting a TTL on a key creates one.",
  );
  await load();
  await dialog(
    "Leases",
    (close) => {
      list.addEventListener("click", (event) => {
        if (event.target.closest("a")) close();
      });
      return [
        count,
        list,
        h(
          "div",
          { class: "buttons" },
          more,
          h("button", { class: "quiet", onclick: () => close() }, "Close"),
        ),
      ];
    },
    { wide: true },
  );
}
