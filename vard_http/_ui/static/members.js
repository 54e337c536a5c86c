// The administrative actions: moving the leader, and adding or removing a member. Each first
// explains its effect on the quorum.

import { reason } from "./cluster.js";
import { PLAIN, buttons, confirm, dialog, h, notice } from "./dom.js";
import { plural } from "./measure.js";
import { attempt, describe, runAction } from "./outcome.js";
import { basic } from "./session.js";

const MAX_PORT = 65535;

const majority = (n) => Math.floor(n / 2) + 1;

// Describes how many more failures a cluster of `voters` tolerates while `alive` of them are up.
const faultTolerance = (voters, alive) =>
  `Of ${plural(voters, "member")}, ${majority(voters)} must be up. ${alive >= majority(voters) ? `With ${alive} up, ${alive - majority(voters) || "no"} more may fail.` : `With only ${alive} up, the cluster would stop accepting writes.`}`;

// Sends the administrative request `what`, and returns its result. It needs the root role in every
// API that has auth enabled, so the password is sent even if only v3 knows the user.
const administer = (cluster, what, path, options) =>
  attempt(cluster, { what }, async () => {
    const authorization = cluster.user ? basic(cluster) : null;
    const response = await cluster.request(path, { ...options, authorization });
    if (response.status === 401) return { is: "forbidden", text: "it needs the role root" };
    return { is: response.ok ? "ok" : "failed", text: reason(response) };
  });

export async function moveLeader(cluster, member) {
  const { leader } = cluster;
  if (!leader) return;
  const confirmed = await confirm(
    `Make ${member.label} the leader?`,
    [
      `${leader.label} transfers leadership once ${member.label} has caught up; writes pause for a few milliseconds. The quorum does not change.`,
    ],
    "Move leader",
    { danger: false },
  );
  if (!confirmed) return;
  const what = `Moving the leader to ${member.label}`;
  const request = { method: "POST", body: { to: member.id, forward: true } };
  notice("action", ...describe(what, await administer(cluster, what, "/ui/leader", request)));
}

export async function removeMember(cluster, member) {
  const voters = cluster.list.filter((candidate) => !candidate.learner);
  const alive = voters.filter((candidate) => candidate.responding && candidate !== member).length;
  const remaining = voters.length - (member.learner ? 0 : 1);
  const texts = [
    `${member.label} is removed permanently: its process exits, and its ID cannot be reused. To bring it back, add it as a new member with an empty data directory.`,
    `Its peer URLs are ${member.peerURLs.join(", ")}.${member.hasStarted ? "" : " It has never started."}`,
    remaining ? faultTolerance(remaining, alive) : "It is the last member.",
  ];
  if (member.status?.role === "Leader" && member.responding)
    texts.push("It is the leader: another is elected first.");
  if (member.id === cluster.home)
    texts.push("It serves this page, which you then have to open on another member.");
  if (!(await confirm(`Remove ${member.label}?`, texts, `Remove ${member.label}`))) return;
  const what = `Removing ${member.label}`;
  const result = await administer(cluster, what, `/ui/v2/members/${member.id}`, { method: "DELETE" });
  // If it served the page, no member will report its removal.
  if (result.is === "ok") cluster.members.delete(member.id);
  notice("action", ...describe(what, result));
}

// Returns the URLs in a list. Like etcd, a member accepts any number as a port, and would add a
// voter that can never start.
function parsePeerUrls(text) {
  const urls = text
    .split(",")
    .map((url) => url.trim())
    .filter(Boolean);
  for (const url of urls.filter((each) => /^https?:/i.test(each))) {
    const port = Number(/:(\d+)$/.exec(url)?.[1]);
    if (!(port >= 1 && port <= MAX_PORT))
      throw new Error(`${url} must end with a port from 1 to ${MAX_PORT}.`);
  }
  return urls;
}

export function addMember(cluster) {
  const voters = cluster.list.filter((candidate) => !candidate.learner);
  const alive = voters.filter((candidate) => candidate.responding).length;
  return dialog("Add a member", (close) => {
    const input = h("input", {
      id: "peer-urls",
      required: true,
      placeholder: "http://10.0.0.4:2380",
      ...PLAIN,
    });
    const message = h("p", { class: "message bad", role: "alert" });
    const add = async () => {
      const what = "Adding a member";
      const request = { method: "POST", body: { peerURLs: parsePeerUrls(input.value) } };
      const result = await administer(cluster, what, "/ui/v2/members", request);
      const [text, kind] = describe(what, result);
      if (result.is !== "ok") throw new Error(text);
      notice("action", text, kind);
      close();
    };
    const submit = (event) => {
      event.preventDefault();
      runAction(message, add);
    };
    return h(
      "form",
      { onsubmit: submit },
      h("label", { for: "peer-urls" }, "Peer URLs, separated by commas"),
      input,
      h(
        "p",
        {},
        `It counts towards the quorum immediately, even before it starts. ${faultTolerance(voters.length + 1, alive)}`,
      ),
      h(
        "p",
        { class: "dim" },
        "Then start it with --initial-cluster-state=existing and all members in --initial-cluster.",
      ),
      message,
      buttons(close, h("button", { class: "primary" }, "Add member")),
    );
  });
}
