// Keeps the tab's user. v2 and v3 have separate users, so each API is asked by itself.
//
// Views keep what they have read. Once a user has been replaced or signed out, `hasFormerUser` is
// therefore set on the cluster, and app.js loads the page again as soon as that loses nothing.

import { reason } from "./cluster.js";
import { buttons, dialog, h, notice, setText } from "./dom.js";
import { keep, recall } from "./tabstore.js";
import { encoded } from "./text.js";

// v2 has no tokens, so the kept session must hold the password.
const SESSION = "session";
const PENDING_NOTICE = "notice";
// Maps each API to the field of the cluster that holds its credential.
const FIELDS = { v2: "authorization", v3: "token" };
const NOBODY = { user: "", password: undefined, authorization: null, token: null };
// v3 answers a wrong password with this gRPC status code.
const INVALID_ARGUMENT = 3;
const TOO_MANY_REQUESTS = 429;

// Holds the renewal that is in progress for each API.
const renewals = {};

// Returns the Authorization header for HTTP Basic authentication.
export const basic = ({ user, password }) => `Basic ${btoa(encoded(`${user}:${password}`))}`;

// Checks a password with one API, and changes nothing. Returns the `credential` for requests, or
// else the `refusal`. Throws if the API cannot tell.
async function logIn(cluster, api, given) {
  const response = await (api === "v2"
    ? cluster.request("/ui/account", { authorization: basic(given) })
    : cluster.request("/ui/v3/auth/authenticate", {
        method: "POST",
        write: false,
        authorization: null,
        body: { name: given.user, password: given.password },
      }));
  const { ok, status, value } = response;
  if (ok) return { credential: api === "v2" ? basic(given) : value.token };
  if (status >= 500 || status === TOO_MANY_REQUESTS) throw new Error(reason(response));
  const refusal = value.code === INVALID_ARGUMENT ? "Wrong name or password" : reason(response);
  return { credential: null, refusal };
}

// Returns the session that a password opens. Throws unless `needed`, or else any API, accepts it.
async function authenticate(cluster, given, needed) {
  const { v2, v3 } = cluster.auth;
  const logins = {
    ...((v2 || !v3) && { v2: await logIn(cluster, "v2", given) }),
    ...(v3 && { v3: await logIn(cluster, "v3", given) }),
  };
  const deciding = needed in logins ? [logins[needed]] : Object.values(logins);
  if (!deciding.some(({ credential }) => credential))
    throw Object.assign(new Error(deciding[0].refusal), { isRefusal: true });
  return { ...given, authorization: logins.v2?.credential, token: logins.v3?.credential };
}

// Makes `session` that of the tab. Nothing else changes its user.
function adopt(cluster, session) {
  const former = cluster.user || cluster.certificate;
  const { user, password, authorization, token } = session;
  // The two APIs may have different users of one name.
  const isNamesake = cluster.user && password !== cluster.password;
  Object.assign(cluster, { user, password, authorization, token });
  if (isNamesake || (former && former !== (user || cluster.certificate))) cluster.hasFormerUser = true;
  keep(SESSION, user ? { user, password, authorization, token } : null);
  showLimits(cluster);
  cluster.dispatchEvent(new Event("credentials"));
}

function showLimits({ user, auth, authorization, token }) {
  const isLimited = user && auth.v2 && auth.v3 && !(authorization && token);
  const text = `${user} is signed in to ${token ? "v3" : "v2"} only: the other API has separate users.`;
  notice("session", isLimited ? text : "");
}

// Shows a notice once the page has been loaded again. It takes the arguments of `notice`.
export const noticeAfterReload = (id, text, kind) => keep(PENDING_NOTICE, [id, text, kind]);

// Signs in again after a reload. Only a refusal of the password ends the session. While the cluster
// cannot check it, the page goes on with the credentials that it had.
export async function resumeSession(cluster) {
  cluster.addEventListener("unauthorized", () => renew(cluster, "v2"));
  const pending = recall(PENDING_NOTICE);
  keep(PENDING_NOTICE, null);
  if (pending) notice(...pending);
  const saved = recall(SESSION);
  if (!saved) return;
  try {
    Object.assign(cluster, cluster.leader ? await authenticate(cluster, saved) : saved);
  } catch (error) {
    if (error.isRefusal) {
      keep(SESSION, null);
      notice("session", `${saved.user} is not signed in again: ${error.message}`, "warn");
      return;
    }
    Object.assign(cluster, saved);
  }
  showLimits(cluster);
}

// Checks the password again after `api` has rejected a request. If no API accepts it any more, the
// user is signed out. An API that cannot tell ends nothing, and the result is then its error.
export function renew(cluster, api) {
  const { user, password } = cluster;
  if (!cluster[FIELDS[api]]) return Promise.resolve();
  const apply = ({ credential, refusal }) => {
    if (user !== cluster.user || password !== cluster.password) return;
    cluster[FIELDS[api]] = credential;
    if (credential) return;
    if (cluster.authorization || cluster.token) return adopt(cluster, cluster);
    adopt(cluster, NOBODY);
    const text = `${user} is signed out: ${refusal}.`;
    notice("session", text, "warn");
    noticeAfterReload("session", text, "warn");
  };
  renewals[api] ??= logIn(cluster, api, { user, password })
    .then(apply, (error) => error)
    .finally(() => delete renewals[api]);
  return renewals[api];
}

// Returns the response of `send()`, which uses the v3 token. A token expires when it is idle or
// when members restart. If `isStale(response)`, the request is sent again with a new one.
export async function withToken(cluster, send, isStale) {
  const { token } = cluster;
  const response = await send();
  if (!token || !isStale(response)) return response;
  const failure = cluster.token === token && (await renew(cluster, "v3"));
  // The response would blame the user's credentials.
  if (failure && !response.ok) throw failure;
  return cluster.token && cluster.token !== token ? send() : response;
}

// Prompts for a user name and password, which `api` ("v2" or "v3") or else any API must accept.
// `why` explains the prompt. Returns whether a user has signed in.
export async function signIn(cluster, { api, why, offersSignOut = false }) {
  const session = await dialog("Sign in", (close) => {
    const user = h("input", { id: "user", autocomplete: "username", value: "root", required: true });
    const password = h("input", {
      id: "password",
      type: "password",
      autocomplete: "current-password",
      autofocus: true,
    });
    const message = h("p", { class: "message bad", role: "alert" });
    const submit = (event) => {
      event.preventDefault();
      setText(message, "");
      authenticate(cluster, { user: user.value, password: password.value }, api).then(
        close,
        (error) => setText(message, error.message),
      );
    };
    const signOut = { type: "button", class: "quiet", onclick: () => close(NOBODY) };
    return h(
      "form",
      { onsubmit: submit },
      why && h("p", {}, why),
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
        offersSignOut && h("button", signOut, "Sign out"),
        h("button", { class: "primary" }, "Sign in"),
      ),
    );
  });
  if (session) adopt(cluster, session);
  return Boolean(session?.user);
}
