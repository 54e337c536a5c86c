// The entry point of the web UI. It switches between the views and handles the colour
// theme, the keyboard shortcuts and the health indicator.

import { Changes } from "./changes.js";
import { Cluster, pageOf } from "./cluster.js";
import { $, dialog, h, hasDialogInUse, notice, setText } from "./dom.js";
import { Events } from "./events.js";
import { Feed } from "./feed.js";
import { Keys } from "./keys.js";
import { Locks } from "./locks.js";
import { onNavigation, record } from "./navigation.js";
import { isActing } from "./outcome.js";
import { Overview } from "./overview.js";
import { isInProgress } from "./progress.js";
import { resumeSession, signIn } from "./session.js";
import { Storage } from "./storage.js";
import { TopClients, Traffic } from "./traffic.js";
import { offerUndoAgain } from "./undo.js";
import { showUnfinished } from "./unfinished.js";
import { V2Keys } from "./v2.js";
import { V3Keys } from "./v3.js";

const VIEWS = ["cluster", "keys", "events", "traffic", "storage", "locks"];
// Maps the URL fragments that lead to the Keys view to their API.
const KEY_FRAGMENTS = new Map(Object.entries({ keys: "v2", v3: "v3", folder: "v3", prefix: "v3" }));
const RELOAD_CHECK_INTERVAL_MS = 100;
const THEMES = ["auto", "light", "dark"];
const THEME_TEXTS = { auto: ["◐", "system default"], light: ["☀", "light"], dark: ["☾", "dark"] };
const SHORTCUTS = [
  ["1 2 3", "Cluster, keys, events"],
  ["4 5 6", "Traffic, storage, locks"],
  ["/", "Search keys, or filter events or locks"],
  ["n", "New key"],
  ["↑ ↓ ← →", "Navigate the tree"],
  ["Enter", "Open the key, or the directory"],
  ["e", "Edit the value"],
  ["Ctrl Enter", "Save the value"],
  ["Delete", "Delete the open key or directory"],
  ["r", "Toggle read-only mode"],
  ["p", "Pause or resume the events or the traffic"],
  ["t", "Colours"],
  ["Esc", "Close a dialog, stop its action, leave a field"],
  ["?", "Show this list"],
];

// Returns the CSS class and the text of the status badge.
function describeState({ leader, respondingMembers, check }) {
  if (!respondingMembers.length) return ["bad", "not connected"];
  if (!leader) return ["bad", "no leader"];
  if (!check) return ["", "checking"];
  const states = {
    ok: ["good", "healthy"],
    warn: ["warn", "warnings"],
    fail: ["bad", "not healthy"],
  };
  return states[check.level];
}

const cluster = new Cluster();
const feed = new Feed(cluster);
const apis = { v2: new V2Keys(cluster, feed), v3: new V3Keys(cluster) };
const topClients = new TopClients(apis);
new Overview($("view-cluster"), cluster, topClients.element);
// These views load their data only between `open(path)` and `close()`.
const reports = {
  traffic: new Traffic($("view-traffic"), apis),
  storage: new Storage($("view-storage"), apis),
  locks: new Locks($("view-locks"), apis.v3),
};
const changes = new Changes(apis.v3);
const events = new Events($("view-events"), cluster, [
  [feed, apis.v2],
  [changes, apis.v3],
]);

// `current` names the visible view. `views` holds the Keys view of each API, and `keys` is the
// chosen one.
let current = "";
let keys = null;
const views = {};

// Shows the keys of one API, "v2" or "v3". Each API has its own list and editor.
function choose(name) {
  if (!views[name]) {
    const button = (apiName) =>
      h(
        "button",
        {
          "aria-pressed": String(apiName === name),
          onclick: async () => {
            if (apiName === name || (hasEdit() && !(await mayLeave()))) return;
            reports.storage.prefer(apiName);
            choose(apiName).shown();
            record(keys.fragment);
          },
        },
        apiName,
      );
    const root = h("div", { id: `keys-${name}` });
    $("view-keys").append(root);
    views[name] = new Keys(
      root,
      apis[name],
      h(
        "div",
        { class: "group apis", role: "group", "aria-label": "API" },
        button("v2"),
        button("v3"),
      ),
    );
    views[name].root = root;
  }
  keys = views[name];
  for (const keysView of Object.values(views)) keysView.root.hidden = keysView !== keys;
  watch();
  return keys;
}

// Runs the v3 watch only while its keys are visible.
function watch() {
  apis.v3.feed.setActive(current === "keys" && keys === views.v3);
}

// Shows a view. `path` is the part of the URL fragment that follows the view's name.
function show(view, path = "") {
  reports[view]?.open(path);
  if (view === current) return;
  reports[current]?.close();
  topClients.poller.setActive(view === "cluster");
  changes.setActive(view === "events");
  current = view;
  for (const name of VIEWS) {
    $(`view-${name}`).hidden = name !== view;
    const tab = $(`tab-${name}`);
    tab.setAttribute("aria-selected", String(name === view));
    tab.tabIndex = name === view ? 0 : -1;
  }
  if (view === "keys") keys.shown();
  if (view === "events") events.draw(true);
  watch();
}

const hasEdit = () => keys.editor.dirty;
const mayLeave = () => keys.editor.confirmLeave();

// Goes to a view as a new step in the browser's history, and then calls `arrived`. Without an edit
// to ask about, all that happens at once, so that the next keystroke finds the view.
async function visit(view, arrived) {
  if (view !== current && hasEdit() && !(await mayLeave())) return;
  show(view);
  record(view === "keys" ? keys.fragment : `#${view}`);
  arrived?.();
}

// Shows the view and the key that the URL fragment names.
function followHash() {
  const [, view, path] = /^#?(\w*)(.*)$/.exec(location.hash);
  const api = KEY_FRAGMENTS.get(view);
  if (!api) {
    const isKnown = VIEWS.includes(view);
    show(isKnown ? view : "cluster", path);
    if (!isKnown) record("#cluster", { replace: true });
    return;
  }
  if (path) reports.storage.prefer(api);
  choose(api);
  show("keys");
  const key = keys.api.linked(path);
  if (view === "prefix") keys.openPrefix(key);
  else if (path) keys.open(key, { dir: view === "folder", isLinked: true });
  else keys.openTop();
}

for (const view of VIEWS) {
  $(`tab-${view}`).addEventListener("click", () => visit(view));
  $(`tab-${view}`).addEventListener("keydown", (event) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    const next = VIEWS[(VIEWS.indexOf(view) + step + VIEWS.length) % VIEWS.length];
    visit(next, () => $(`tab-${next}`).focus());
  });
}
onNavigation(mayLeave, followHash);
window.addEventListener("beforeunload", (event) => {
  if (hasEdit() || hasDialogInUse() || isInProgress()) event.preventDefault();
});
// The link's own fragment names no view.
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  $("main").focus();
});

// Reads a preference from local storage. Returns null if the browser forbids that.
function stored(name) {
  try {
    return localStorage.getItem(`vard-${name}`);
  } catch {
    return null;
  }
}

function store(name, value) {
  try {
    localStorage.setItem(`vard-${name}`, value);
  } catch {
    /* Saving a preference is optional. */
  }
}

function setReadOnly(on) {
  cluster.readOnly = on;
  document.documentElement.classList.toggle("read-only", on);
  $("read-only").setAttribute("aria-pressed", String(on));
  $("read-only").textContent = `Read only: ${on ? "on" : "off"}`;
  store("read-only", String(on));
}

function setTheme(theme) {
  if (!THEMES.includes(theme)) theme = "auto";
  document.documentElement.dataset.theme = theme;
  const [sign, text] = THEME_TEXTS[theme];
  setText($("theme"), sign);
  $("theme").setAttribute("aria-label", `Colours: ${text}`);
  $("theme").title = `Colours: ${text} (t)`;
  store("theme", theme);
}

const nextTheme = () =>
  setTheme(THEMES[(THEMES.indexOf(document.documentElement.dataset.theme) + 1) % THEMES.length]);

const help = () =>
  dialog("Keyboard shortcuts", (close) => [
    h(
      "dl",
      { class: "shortcuts" },
      SHORTCUTS.map(([key, text]) => [
        h(
          "dt",
          {},
          key.split(" ").map((keyName) => h("kbd", {}, keyName)),
        ),
        h("dd", {}, text),
      ]),
    ),
    h(
      "div",
      { class: "buttons" },
      h("button", { class: "quiet", onclick: () => close() }, "Close"),
    ),
  ]);

document.addEventListener("keydown", (event) => {
  const isTyping = event.target.closest("input, textarea, dialog[open]");
  if (event.key === "Escape" && isTyping && !event.target.closest("dialog[open]"))
    return event.target.blur();
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return undefined;
  const actions = {
    ...Object.fromEntries(VIEWS.map((view, at) => [at + 1, () => visit(view)])),
    "?": help,
    t: nextTheme,
    "/": () => {
      if (current === "events") events.filter.focus();
      else if (current === "locks") reports.locks.search.focus();
      else visit("keys", () => keys.search.field.focus());
    },
    n: () => {
      if (!cluster.readOnly) visit("keys", () => keys.create());
    },
    e: () => {
      if (current === "keys" && !cluster.readOnly) keys.editor.draft.edit();
    },
    r: () => setReadOnly(!cluster.readOnly),
    p: () => {
      if (current === "events") events.pause();
      if (current === "traffic") reports.traffic.pause();
    },
    Delete: () => {
      if (current === "keys" && !cluster.readOnly) keys.editor.remove();
    },
  };
  if (!(event.key in actions)) return undefined;
  event.preventDefault();
  return actions[event.key]();
});

$("theme").addEventListener("click", nextTheme);
$("help").addEventListener("click", help);
$("read-only").addEventListener("click", () => setReadOnly(!cluster.readOnly));
$("sign-in").addEventListener("click", async () => {
  if (userName() && hasEdit() && !(await mayLeave())) return;
  await signIn(cluster, { offersSignOut: Boolean(cluster.user) });
  // The fragment may name a key of the former user.
  if (cluster.hasFormerUser) record(`#${current === "keys" ? keys.api.view : current}`, { replace: true });
  reloadAfterUser();
});

const userName = () => cluster.user || cluster.certificate;

// Loads the page again once a user has left, so that nothing remains of what that user could see.
// It waits for an action to end, and for the user to save or discard what is typed.
function reloadAfterUser() {
  const isBusy = () => isActing() || isInProgress() || hasEdit() || document.querySelector("dialog[open]");
  if (!cluster.hasFormerUser || document.body.hidden || isBusy()) return;
  document.body.hidden = true;
  location.reload();
}

// Returns the notice that says through which member the page works, unless that is its own.
function describeConnection({ home, members, respondingMembers, list }) {
  const served = members.get(home);
  if (!home || served?.responding) return [""];
  const what = served
    ? `${served.label}, which served this page, does not respond.`
    : "The member that served this page has been removed.";
  const other = served && respondingMembers.find(({ direct }) => direct);
  const links = (other ? [other] : list.filter((member) => member !== served))
    .flatMap(({ url, clientURLs }) => url ?? clientURLs.slice(0, 1))
    .filter((url) => /^https?:/.test(url))
    .flatMap((url) => [" ", h("a", { href: pageOf(url) }, pageOf(url))]);
  if (other) return [`${what} The page now uses ${other.label}; if you reload, open`, links];
  const others = " The others may be up, but this page cannot reach them. Open";
  return [what + (links.length ? others : ""), links];
}

let connection = "";

function renderClusterState() {
  const state = $("state");
  const [kind, text] = describeState(cluster);
  setText(state, text);
  state.className = `pill ${kind}`;
  $("sign-in").hidden = !cluster.user && !cluster.auth.v2 && !cluster.auth.v3;
  setText($("sign-in"), userName() || "Sign in");
  document.title = `${cluster.leader?.label ?? text} · vard_http`;
  const [description, links] = describeConnection(cluster);
  if (description !== connection) notice("home", description, "warn", links);
  connection = description;
}

cluster.addEventListener("change", renderClusterState);
cluster.addEventListener("credentials", renderClusterState);
setInterval(reloadAfterUser, RELOAD_CHECK_INTERVAL_MS);

setTheme(stored("theme"));
setReadOnly(stored("read-only") === "true");
choose("v2");
followHash();
cluster.start(() => resumeSession(cluster));
offerUndoAgain(apis);
cluster.ready.then(() => {
  showUnfinished(cluster);
  const { used } = cluster;
  const servesV2 = cluster.view.status.v2;
  document.documentElement.classList.toggle("without-v2", !servesV2);
  const linksToV2Key = location.hash.startsWith("#keys/");
  if (keys === views.v3 || (servesV2 && (used.v2 || !used.v3 || linksToV2Key))) return;
  choose("v3");
  if (current !== "keys") return;
  keys.shown();
  record(keys.fragment, { replace: true });
});
