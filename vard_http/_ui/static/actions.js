// The administrative actions (move the leader, add or remove a member) and
// the sign-in dialog. Each action first explains its effect on the quorum.

// `h(tag, attributes, ...children)` creates an HTML element.
import { PLAIN, buttons, confirm, dialog, h, notice, setText } from "./dom.js";
import { Unreachable, reason } from "./cluster.js";
import { plural } from "./measure.js";
import { logIn } from "./v3.js";

const majority = (n) => Math.floor(n / 2) + 1;

// Describes how many more failures a cluster of `voters` tolerates while `alive` of them are up.
const faultTolerance = (voters, alive) =>
  `Of ${plural(voters, "member")}, ${majority(voters)} must be up. ${alive >= majority(voters) ? `With ${alive} up, ${alive - majority(voters) || "no"} more may fail.` : `With only ${alive} up, the cluster would stop accepting writes.`}`;

// Returns the Authorization header for HTTP Basic authentication.
const basic = (user, password) =>
  `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`;

// Sends an administrative request. It needs the root role in every API that has auth enabled, so
// the password is sent even if only v3 knows the user.
const administer = (cluster, path, options) =>
  cluster.request(path, {
    ...options,
    authorization: cluster.user ? basic(cluster.user, cluster.password) : null,
  });

// Runs `send` and reports the result in a notice. After a 401 it offers to sign in and retries.
async function attempt(cluster, what, send) {
  try {
    const response = await send();
    if (response.status === 401) {
      notice("action", `${what}: root's credentials are needed.`, "error");
      if (await signIn(cluster)) return attempt(cluster, what, send);
    } else
      notice(
        "action",
        response.ok ? `${what}: done.` : `${what}: ${reason(response)}`,
        response.ok ? "info" : "error",
      );
    return response.ok;
  } catch (error) {
    if (!(error instanceof Unreachable)) throw error;
    notice("action", `${what}: ${error.message}`, "error");
    return false;
  }
}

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
  if (confirmed)
    await attempt(cluster, `Moving the leader to ${member.label}`, () =>
      administer(cluster, "/ui/leader", {
        method: "POST",
        body: { to: member.id, forward: true },
      }),
    );
}

export async function removeMember(cluster, member) {
  const voters = cluster.list.filter((candidate) => !candidate.learner);
  const alive = voters.filter((candidate) => candidate.responding && candidate !== member).length;
  const remaining = voters.length - (member.learner ? 0 : 1);
  const texts = [
    `${member.label} is removed permanently: its process exits, and its ID cannot be reused. To bring it back, add it as a new member with an empty data directory.`,
    remaining ? faultTolerance(remaining, alive) : "It is the last member.",
  ];
  if (member.status?.role === "Leader" && member.responding)
    texts.push("It is the leader: another is elected first.");
  if (member.id === cluster.home)
    texts.push("It serves this page, which you may then have to open on another member.");
  const confirmed = await confirm(`Remove ${member.label}?`, texts, `Remove ${member.label}`);
  if (confirmed)
    await attempt(cluster, `Removing ${member.label}`, () =>
      administer(cluster, `/ui/v2/members/${member.id}`, { method: "DELETE" }),
    );
}

export async function addMember(cluster) {
  const voters = cluster.list.filter((candidate) => !candidate.learner).length;
  const urls = await dialog("Add a member", (close) => {
    const input = h("input", {
      id: "peer-urls",
      required: true,
      placeholder: "http://10.0.0.4:2380",
      ...PLAIN,
    });
    return h(
      "form",
      {
        onsubmit: (event) => {
          event.preventDefault();
          close(
            input.value
              .split(",")
              .map((url) => url.trim())
              .filter(Boolean),
          );
        },
      },
      h("label", { for: "peer-urls" }, "Peer URLs, separated by commas"),
      input,
      h(
        "p",
        {},
        `It counts towards the quorum immediately, even before it starts. ${faultTolerance(voters + 1, cluster.respondingMembers.filter((candidate) => !candidate.learner).length)}`,
      ),
      h(
        "p",
        { class: "dim" },
        "Then start it with --initial-cluster-state=existing and all members in --initial-cluster.",
      ),
      buttons(close, h("button", { class: "primary" }, "Add member")),
    );
  });
  if (urls?.length)
    await attempt(cluster, "Adding a member", () =>
      administer(cluster, "/ui/v2/members", { method: "POST", body: { peerURLs: urls } }),
    );
}

// Session storage belongs to one tab and origin. v2 has no tokens, so it must hold the password.
const SESSION_KEY = `vard-session ${new URL(".", import.meta.url).pathname}`;

function saveSession({ user, password }) {
  try {
    if (user) sessionStorage.setItem(SESSION_KEY, JSON.stringify({ user, password }));
    else sessionStorage.removeItem(SESSION_KEY);
  } catch {
    /* The browser forbids it, so a reload signs out. */
  }
}

// Logs in to every API that has auth enabled. `open` lists those that accept the password.
async function authenticate(cluster, given) {
  const authorization = basic(given.user, given.password);
  const { v2, v3 } = cluster.auth;
  const responses = {
    v2: v2 || !v3 ? await cluster.request("/ui/account", { authorization }) : null,
    v3: v3 ? await logIn(cluster, given) : null,
  };
  const open = Object.keys(responses).filter((apiName) => responses[apiName]?.ok);
  return { responses, open, authorization: responses.v2?.ok ? authorization : null };
}

// Signs in again after a reload, if the password is still valid.
export async function resumeSession(cluster) {
  try {
    const saved = JSON.parse(sessionStorage.getItem(SESSION_KEY));
    if (!saved) return;
    const { open, authorization } = await authenticate(cluster, saved);
    if (open.length) Object.assign(cluster, saved, { authorization });
  } catch {
    /* The user can still sign in. */
  }
}

// Prompts for a user name and password and logs in to every API that has auth enabled, because v2
// and v3 have separate users. The credentials last as long as the tab. Returns whether `api` ("v2"
// or "v3") accepted them or, without `api`, whether any API did.
export async function signIn(cluster, api, { offersSignOut = false } = {}) {
  const given = await dialog("Sign in", (close) => {
    const user = h("input", {
      id: "user",
      autocomplete: "username",
      value: "root",
      required: true,
    });
    const password = h("input", {
      id: "password",
      type: "password",
      autocomplete: "current-password",
      autofocus: true,
    });
    const message = h("p", { class: "message bad", role: "alert" });
    const submit = async (event) => {
      event.preventDefault();
      const given = { user: user.value, password: password.value };
      try {
        const { responses, open, authorization } = await authenticate(cluster, given);
        if (open.length && open.includes(api ?? open[0]))
          close({ ...given, open, authorization });
        else setText(message, reason(responses[api] ?? responses.v2 ?? responses.v3));
      } catch (error) {
        setText(message, error.message);
      }
    };
    return h(
      "form",
      { onsubmit: submit },
      h("label", { for: "user" }, "User"),
      user,
      h("label", { for: "password" }, "Password"),
      password,
      message,
      h(
        "p",
        { class: "dim" },
        "Credentials are held until this tab is closed, and sent only to this cluster.",
      ),
      buttons(
        close,
        offersSignOut
          ? h(
              "button",
              {
                type: "button",
                class: "quiet",
                onclick: () => close({ user: "", authorization: null, open: [] }),
              },
              "Sign out",
            )
          : null,
        h("button", { class: "primary" }, "Sign in"),
      ),
    );
  });
  if (!given) return false;
  const { user, password, authorization, open } = given;
  Object.assign(cluster, { user, password, authorization });
  saveSession(given);
  if (!open.includes("v3")) cluster.token = null;
  notice(
    "action",
    cluster.auth.v2 && cluster.auth.v3 && open.length === 1
      ? `${user} is signed in to ${open[0]} only: the other API has separate users.`
      : "",
  );
  cluster.dispatchEvent(new Event("credentials"));
  return Boolean(user);
}

// Signs in, or replaces or signs out the current user. After that the page is loaded again, at the
// fragment `start`, so that nothing remains of what that user could see.
export async function changeUser(cluster, start) {
  const { user } = cluster;
  await signIn(cluster, undefined, { offersSignOut: Boolean(user) });
  if (!user || cluster.user === user) return;
  document.body.hidden = true;
  history.replaceState(null, "", start);
  location.reload();
}
