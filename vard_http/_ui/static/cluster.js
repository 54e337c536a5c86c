// Tracks the state of the cluster. Everything goes through the member that served the page, which
// may be the only one that the browser can reach. Only while that fails are the others tried.

import { Samples } from "./samples.js";
import { percentEncode } from "./text.js";

const POLL_INTERVAL_MS = 1000;
const HIDDEN_POLL_INTERVAL_MS = 5000;
const STATUS_TIMEOUT_MS = 2000;
const READ_TIMEOUT_MS = 6000;
const WRITE_TIMEOUT_MS = 12000;
// The longest delay that browser timers support.
const NO_TIMEOUT_MS = 2 ** 31 - 1;
// A member counts as lost only after this long, so that one missed poll does not matter.
const LOST_AFTER_MS = 1500;
const ELECTION_POLL_INTERVAL_MS = 250;
const HEALTH_INTERVAL_MS = 1000;

// A member or a proxy answers with one of these when a write times out or its leader is lost.
const UNKNOWN_OUTCOME_STATUSES = [500, 502, 503, 504];

const NO_MEMBER = "This page reaches no member";

// A request has no definite result. If `sent` is true, a write may still have been applied.
class Unreachable extends Error {
  constructor(sent, cause = NO_MEMBER) {
    super(sent ? `${cause}; the request may have been applied.` : `${cause}.`);
    this.sent = sent;
  }
}

// A Member holds the last status of one member and the state of its polling. `missedAt` is when it
// began to miss polls, or 0. `lostAt` is set to the same time once it counts as lost. `offset` is
// how many milliseconds the browser's clock is ahead of the member's. `direct` is true if the last
// poll of its own URL succeeded.
class Member {
  constructor(id) {
    Object.assign(this, {
      id,
      name: "",
      urls: [],
      peerURLs: [],
      clientURLs: [],
      learner: false,
      status: null,
      missedAt: 0,
      lostAt: 0,
      offset: 0,
      urlIndex: 0,
      direct: false,
      polling: false,
      samples: new Samples(),
    });
  }

  get label() {
    return this.name || this.id;
  }
  // A member publishes its client URLs when it first starts.
  get hasStarted() {
    return this.clientURLs.length > 0 || this.status !== null;
  }
  get url() {
    return this.urls[this.urlIndex % this.urls.length];
  }
  get responding() {
    return this.status !== null && !this.lostAt;
  }
  get isTooOld() {
    return /^0\.(\d|1[0-2])\./.test(this.status?.version);
  }
  get last() {
    return this.samples.last;
  }
}

// A proxy or another application may serve this member's API below a path of its own.
const MOUNT_PREFIX = new URL("..", import.meta.url).pathname.slice(0, -1);

const baseOf = (url) => url + (url === location.origin ? MOUNT_PREFIX : "");

// Returns the URL of the web UI at a member's client URL.
export const pageOf = (url) => `${baseOf(url)}/ui`;

// A Cluster polls the members and sends requests to them. It dispatches the events "change",
// "credentials", "unauthorized" (v2 has rejected a request of the user) and "lost" (a member has
// stopped responding).
export class Cluster extends EventTarget {
  #resolveReady;

  constructor() {
    super();
    this.members = new Map();
    // The ID of the member that served the page.
    this.home = null;
    // The ID of the member that served the last request.
    this.current = null;
    // session.js sets the user and the next three fields.
    this.user = "";
    this.hasFormerUser = false;
    // This Authorization header is sent with v2 requests.
    this.authorization = null;
    // This auth token is sent with v3 requests.
    this.token = null;
    // The common name of the browser's certificate, which is the user until one signs in.
    this.certificate = "";
    // The user sets this with the "Read only" button.
    this.readOnly = false;
    // Holds the findings of `vardctl check`, and the URL of the reporting member's `page`.
    this.check = null;
    this.ready = new Promise((resolve) => {
      this.#resolveReady = resolve;
    });
    // The content security policy allows connections only to these client URLs.
    this.allowed = document
      .querySelector("meta[name=vard-members]")
      .content.split(" ")
      .filter(Boolean);
  }

  // Returns the members in a stable order.
  get list() {
    return [...this.members.values()].sort(
      (a, b) => a.label.localeCompare(b.label) || a.id.localeCompare(b.id),
    );
  }
  get respondingMembers() {
    return this.list.filter((member) => member.responding);
  }

  // Returns the responding member with the highest term and applied index.
  get view() {
    return this.respondingMembers.reduce(
      (best, candidate) =>
        !best ||
        candidate.status.term > best.status.term ||
        (candidate.status.term === best.status.term &&
          candidate.status.applied > best.status.applied)
          ? candidate
          : best,
      null,
    );
  }

  // Returns the leader according to the members that responded to the last poll. A leader must be
  // in contact with a quorum, and a follower must have heard from it recently. If all responses are
  // late, the page or its network is probably slow, so the previous ones count until they are lost.
  get leader() {
    const responding = this.respondingMembers.sort((a, b) => b.status.term - a.status.term);
    const punctual = responding.filter((member) => !member.missedAt);
    const fresh = punctual.length ? punctual : responding;
    const hasContact = ({ role, progress, heard, timeout }) =>
      role === "Leader"
        ? Object.values(progress).filter((follower) => follower.contact < timeout / 2).length >=
          this.quorum - 1
        : heard < timeout / 2;
    const witness = fresh.find(
      ({ status }) => status.term === fresh[0].status.term && status.leader && hasContact(status),
    );
    return witness ? (this.members.get(witness.status.leader) ?? null) : null;
  }

  // Returns why members that respond cannot serve, or null if nothing says so.
  get outage() {
    const responding = this.respondingMembers;
    if (!responding.length || this.leader) return null;
    const voters = responding.filter(({ learner }) => !learner).length;
    return voters < this.quorum
      ? `The cluster has no leader, because it has no quorum: it needs ${this.quorum} members, and ${voters} can be reached`
      : "The cluster has no leader";
  }

  get quorum() {
    return Math.floor(this.list.filter((member) => !member.learner).length / 2) + 1;
  }
  // Returns which APIs have auth enabled.
  get auth() {
    return { v2: Boolean(this.view?.status.auth), v3: Boolean(this.view?.status.auth_v3) };
  }

  // Returns which APIs hold data. In a new cluster, neither does.
  get used() {
    const statuses = this.respondingMembers.map(({ status }) => status);
    return {
      v2: statuses.some(({ v2, store }) => v2 && store.has_keys),
      v3: statuses.some(({ store_v3: store }) => store?.keys > 0 || store?.leases > 0),
    };
  }

  // `prepare` runs once the first status is known, and before the views send requests.
  async start(prepare) {
    for (;;) {
      try {
        const status = await this.#fetch(location.origin, "/ui/status", {}, STATUS_TIMEOUT_MS).then(
          (response) => response.json(),
        );
        this.home = this.current = status.id;
        this.certificate = status.certificate ?? "";
        const member = this.#member(status.id);
        member.urls = [location.origin];
        member.direct = true;
        this.#recordStatus(member, status);
        break;
      } catch {
        this.dispatchEvent(new Event("change"));
        await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
      }
    }
    await prepare?.();
    this.#resolveReady();
    this.#pollAll();
    this.#pollHealth();
    document.addEventListener("visibilitychange", () => {
      if (!document.hidden) this.#pollAll();
    });
  }

  #pollAll() {
    clearTimeout(this.timer);
    this.pollStartedAt = Date.now();
    for (const member of this.members.values()) this.#poll(member);
    const interval = this.leader ? POLL_INTERVAL_MS : ELECTION_POLL_INTERVAL_MS;
    this.timer = setTimeout(
      () => this.#pollAll(),
      document.hidden ? HIDDEN_POLL_INTERVAL_MS : interval,
    );
    this.dispatchEvent(new Event("change"));
  }

  async #pollHealth() {
    for (;;) {
      this.healthRequest = new AbortController();
      try {
        const response = await this.request("/ui/check", {
          signal: this.healthRequest.signal,
          token: this.token,
        });
        this.check = response.ok ? { ...response.value, page: pageOf(response.member.url) } : null;
      } catch {
        this.check = null;
      }
      this.dispatchEvent(new Event("change"));
      await new Promise((resolve) =>
        setTimeout(resolve, document.hidden ? HIDDEN_POLL_INTERVAL_MS : HEALTH_INTERVAL_MS),
      );
    }
  }

  async #poll(member) {
    const now = Date.now();
    if (member.polling && now - member.polledAt > POLL_INTERVAL_MS / 2) member.missedAt ||= now;
    if (member.polling || !(member.url || member.clientURLs.length)) return;
    Object.assign(member, { polling: true, polledAt: now });
    try {
      const attempts = this.#sourcesOf(member).map((source) => this.#readStatus(member, source));
      this.#recordStatus(member, await Promise.any(attempts));
    } catch {
      this.#recordMiss(member);
    }
    member.polling = false;
  }

  // Returns the members to ask for a member's status. The content security policy forbids
  // connections to one that joined after the page was loaded, so that has no `url`.
  #sourcesOf(member) {
    const home = this.members.get(this.home);
    if (member === home) return [home];
    const isCutOff = !home?.status.leader && this.leader;
    if (home && !home.missedAt && !isCutOff) return [home];
    const other = member.url ? member : this.members.get(this.current);
    return [...new Set([home, other])].filter(Boolean);
  }

  async #readStatus(member, source) {
    const path = source === member ? "/ui/status" : `/ui/status/${member.id}`;
    const status = await this.#fetch(source.url, path, {}, STATUS_TIMEOUT_MS)
      .then((response) => response.json())
      .catch(() => null);
    // Through a tunnel, an advertised URL such as 127.0.0.1:2379 may lead to another member.
    const isValid = status?.id === member.id;
    if (source === member) member.direct = isValid;
    if (!isValid) throw new Unreachable(false);
    return status;
  }

  #recordMiss(member) {
    const { leader } = this;
    member.urlIndex++;
    member.missedAt ||= Date.now();
    if (leader && !this.leader) this.#pollAll();
    if (member.lostAt || Date.now() - member.missedAt < LOST_AFTER_MS) return;
    member.lostAt = member.missedAt;
    member.samples.miss(this.pollStartedAt);
    if (member.id === this.current) this.healthRequest?.abort();
    this.dispatchEvent(new CustomEvent("lost", { detail: member }));
  }

  #recordStatus(member, status) {
    const now = Date.now();
    member.missedAt = 0;
    member.lostAt = 0;
    if (!(now - member.last?.t < POLL_INTERVAL_MS / 2))
      member.samples.add(status, this.pollStartedAt ?? now);
    const isNew = !member.status;
    Object.assign(member, { status, offset: now - status.now });
    if (isNew) this.#loadSamples(member);
    const view = this.view;
    if (view === member) this.#updateMembers(status.members);
  }

  // Loads the samples that a member has recorded in the last hour, so the charts start filled.
  async #loadSamples(member) {
    const [url, path] = member.direct
      ? [member.url, "/ui/figures"]
      : [location.origin, `/ui/figures-of/${member.id}`];
    const samples = await this.#fetch(url, path, {}, READ_TIMEOUT_MS)
      .then((response) => (response.ok ? response.json() : []))
      .catch(() => []);
    member.samples.begin(samples, member.offset);
  }

  #member(id) {
    if (!this.members.has(id)) this.members.set(id, new Member(id));
    return this.members.get(id);
  }

  #updateMembers(reported) {
    for (const id of this.members.keys())
      if (!reported.some((entry) => entry.id === id)) this.members.delete(id);
    for (const entry of reported) {
      const member = this.#member(entry.id);
      Object.assign(member, {
        name: entry.name,
        learner: entry.learner,
        peerURLs: entry.peerURLs,
        clientURLs: entry.clientURLs,
      });
      member.urls =
        entry.id === this.home
          ? [location.origin]
          : entry.clientURLs
              .filter((url) => this.allowed.includes(url))
              .sort((a, b) => b.startsWith(location.protocol) - a.startsWith(location.protocol));
    }
  }

  // Sends one request to a member that responds. A failed read is retried on other members; a
  // write is sent only once. Throws Unreachable, also for a write whose outcome is unknown.
  async request(
    path,
    {
      method = "GET",
      write = method !== "GET",
      body,
      form,
      signal,
      timeout,
      authorization = this.authorization,
      token,
    } = {},
  ) {
    const options = { method, signal, headers: {} };
    if (authorization) options.headers.Authorization = authorization;
    if (token) options.headers["Grpc-Metadata-Token"] = token;
    if (method !== "GET") options.headers["X-Vard-UI"] = "1";
    if (form) {
      options.headers["Content-Type"] = "application/x-www-form-urlencoded";
      options.body = Object.entries(form)
        .map(([name, bytes]) => `${name}=${percentEncode(bytes)}`)
        .join("&");
    }
    if (body !== undefined) {
      options.headers["Content-Type"] = "application/json";
      options.body = JSON.stringify(body);
    }
    if (write && this.readOnly) throw new Error("This page is set to read only.");
    const candidates = this.#candidates();
    const limit = timeout ?? (write ? WRITE_TIMEOUT_MS : READ_TIMEOUT_MS);
    let [failed, silent] = [null, null];
    for (const candidate of candidates) {
      const response = await this.#exchange(candidate, path, options, limit).catch((error) => {
        if (signal?.aborted) throw error;
        if (write) throw new Unreachable(true, this.outage ?? "The member did not respond");
        if (error.name === "TimeoutError" && candidate.responding) silent = candidate;
      });
      if (write && UNKNOWN_OUTCOME_STATUSES.includes(response.status))
        throw new Unreachable(true, this.outage ?? reason(response));
      if (response?.status >= 500 && !write) failed = response;
      if (!response || response === failed) continue;
      this.current = candidate.id;
      if (response.status === 401 && authorization && authorization === this.authorization)
        this.dispatchEvent(new Event("unauthorized"));
      return response;
    }
    if (this.outage && (failed || silent)) throw new Unreachable(false, this.outage);
    if (failed) return failed;
    throw new Unreachable(false, silent ? `${silent.label} did not answer in ${limit / 1000} s` : NO_MEMBER);
  }

  // Sends a request to one member, and returns its response with the parsed body as `value`.
  async #exchange(member, path, options, timeout) {
    const response = await this.#fetch(member.url, path, options, timeout);
    return {
      status: response.status,
      ok: response.ok,
      value: parsed(await response.text()),
      index: Number(response.headers.get("X-Etcd-Index")),
      member,
    };
  }

  // Reads a streaming response and passes its JSON lines to `take` in batches. Throws if the
  // stream cannot be opened or is interrupted.
  async stream(path, body, take, { authorization, signal }) {
    const headers = {
      "Content-Type": "application/json",
      "X-Vard-UI": "1",
      ...(authorization && { Authorization: authorization }),
    };
    const [member] = this.#candidates();
    if (!member) throw new Unreachable(false);
    const response = await this.#fetch(
      member.url,
      path,
      { method: "POST", headers, body, signal },
      NO_TIMEOUT_MS,
    );
    if (!response.ok)
      throw new Error(reason({ status: response.status, value: parsed(await response.text()) }));
    this.current = member.id;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop();
      if (lines.length) take(lines.map((line) => JSON.parse(line)));
    }
  }

  // Orders the members that the browser has reached. Those that respond and know a leader come
  // first, and among them the one that served the page, or else the last request. Throws if the
  // first is too old, because such a member ignores parameters that keep keys and values exact.
  #candidates() {
    const score = (member) =>
      (member.responding ? 8 : 0) +
      (member.status?.leader ? 4 : 0) +
      (member.id === this.home && !member.missedAt ? 2 : 0) +
      (member.id === this.current ? 1 : 0);
    const reached = this.list
      .filter((member) => member.url && (member.direct || member.id === this.home))
      .sort((a, b) => score(b) - score(a));
    if (reached[0]?.isTooOld)
      throw new Error(`${reached[0].label} is older than 0.13, and must be upgraded.`);
    return reached.filter((member) => !member.isTooOld);
  }

  #fetch(base, path, options, timeout) {
    const signal = options.signal
      ? AbortSignal.any([options.signal, AbortSignal.timeout(timeout)])
      : AbortSignal.timeout(timeout);
    const crossOriginCredentials = base.startsWith("https:") ? "include" : "omit";
    return fetch(baseOf(base) + path, {
      ...options,
      signal,
      mode: "cors",
      cache: "no-store",
      credentials: base === location.origin ? "same-origin" : crossOriginCredentials,
      redirect: "error",
    });
  }
}

// Parses a response body as JSON, or wraps it as an error message if it is not JSON.
function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return { message: text.trim() };
  }
}

// Returns the error message of a failed response.
export const reason = (response) =>
  response.value?.cause && response.value?.message
    ? `${response.value.message} (${response.value.cause})`
    : response.value?.message || `Status ${response.status}`;
