// The keys of v3 by its JSON gateway: the same as v2.js for the view and the editor, and what v3 alone has.

import { reason } from "./cluster.js";
import { Range, below } from "./range.js";
import { preview } from "./secrets.js";
import { encoded, typed, value as shownValue, written } from "./text.js";
import { Watch } from "./watch.js";

const [INVALID, DENIED, UNAUTHENTICATED] = [3, 7, 16]; // codes of gRPC

// Signs in to v3 with a name and a password; the answer.
export async function logIn(cluster, { user, password }) {
	const answer = await cluster.request("/ui/v3/auth/authenticate", { method: "POST", write: false, authorization: null, body: { name: user, password } });
	cluster.token = answer.ok ? answer.value.token : null;
	if (answer.value.code === INVALID) answer.value = { message: "Wrong name or password" };
	return answer;
}

const nodeOf = ({ key, value = "", version = 0, lease = null, mod_revision: modified, create_revision: created }) =>
	({ key: atob(key), ...shownValue(atob(value)), version: Number(version), lease, modifiedIndex: Number(modified), createdIndex: Number(created) });

// Whether a token has ended, or was made before users or roles changed.
const ended = ({ code, message = "" }) => code === UNAUTHENTICATED || message.includes("revision of auth store is old");

const anonymous = ({ code, message = "" }) => code === INVALID && message.includes("user name is empty");

function why(answer) {
	if (answer.status === 404) return "The v3 API is not served as JSON here (--enable-grpc-gateway).";
	return anonymous(answer.value) ? "You may read no keys: sign in." : reason(answer).replace("etcdserver: ", "");
}

function told(answer, kv) {
	const { code } = answer.value;
	const forbidden = code === DENIED || code === UNAUTHENTICATED || anonymous(answer.value);
	const is = !answer.ok ? (forbidden ? "forbidden" : "failed") : kv ? "ok" : "missing";
	return { is, node: kv && nodeOf(kv), text: why(answer), offset: 0 };
}

export class V3Keys {
	constructor(cluster) {
		Object.assign(this, { cluster, name: "v3", view: "v3", counter: "revision", hint: "Keys that begin with…" });
		this.feed = new Watch(this);
		this.tree = new Range(this);
	}

	// An answer of the gateway. Its tokens end when they are not used, or when members start anew: then there is another.
	async call(name, body, { write = false } = {}) {
		const { cluster } = this;
		const { token } = cluster;
		const ask = () => cluster.request(name === "history" ? "/ui/history" : `/ui/v3/${name}`, { method: "POST", write, body, authorization: cluster.token });
		const answer = await ask();
		if (!ended(answer.value) || !token) return answer;
		await (cluster.token === token ? this.enter() : this.entering);
		return ask();
	}

	enter() {
		this.cluster.token = null;
		this.entering ??= (this.cluster.password === undefined ? Promise.resolve() : logIn(this.cluster, this.cluster)).catch(() => null).finally(() => { this.entering = null; });
		return this.entering;
	}

	// The ranges that the signed-in user may read, as [first, end], in order; an end of "\0" is none.
	async readable() {
		const found = [];
		const user = await this.call("auth/user/get", { name: this.cluster.user ?? "" });
		for (const role of (user.ok && user.value.roles) || []) {
			const { perm = [] } = (await this.call("auth/role/get", { role })).value;
			for (const { permType = "READ", key = "", range_end: end = "" } of perm) if (permType !== "WRITE") found.push([atob(key), atob(end) || `${atob(key)}\0`]);
		}
		return found.sort(([a], [b]) => (a < b ? -1 : 1));
	}

	node(kv) { return nodeOf(kv); }
	why(answer) { return why(answer); }

	// All that the user may read.
	async spans() {
		const all = ["\0", "\0"];
		const answer = await this.call("kv/range", { key: btoa(all[0]), range_end: btoa(all[1]), count_only: true });
		return answer.status === 403 ? this.readable() : answer.status === 404 ? [] : [all];
	}

	begin() { return this.tree.opened.size ? undefined : this.tree.narrow(""); }
	link(key) { return `#v3/${encodeURIComponent(written(key))}`; }
	linked(text) { return typed(decodeURIComponent(text.slice(1))); }
	show(key) { return written(key); }
	short(key) { return written(key); }
	preview(entry) { return preview(entry) || `version ${entry.version}`; }
	isIn(key, prefix) { return key.startsWith(prefix); }
	value(bytes) { return shownValue(bytes); }
	top() { return { key: this.tree.prefix, dir: true }; }
	parent() { return null; }
	bytes(text) { return typed(text); }
	start() { return written(this.tree.prefix); }

	reach(key) { return this.tree.reach(key); }

	async read(key) {
		this.shown = key;
		this.since = this.tree.revision;
		const answer = await this.call("kv/range", { key: btoa(key) });
		if (answer.ok && this.shown === key) this.since = Number(answer.value.header.revision);
		return this.#alive(told(answer, answer.value.kvs?.[0]));
	}

	// A page of the keys with a prefix, behind the key `last`.
	async list(prefix, last) {
		const [first, end] = below(prefix);
		const answer = await this.call("kv/range", { key: btoa(last ? `${last}\0` : first), range_end: btoa(end), limit: 200 });
		if (!answer.ok) throw new Error(why(answer));
		return { nodes: (answer.value.kvs ?? []).map(nodeOf), more: Boolean(answer.value.more) };
	}

	// All keys with a prefix.
	async all(prefix) {
		const found = [];
		for (let page = { more: true }; page.more;) {
			page = await this.list(prefix, found[found.length - 1]?.key);
			found.push(...page.nodes);
		}
		return found;
	}

	// With the time that its lease has left.
	async #alive(result) {
		if (result.node?.lease) result.node.expiration = (await this.lease(result.node.lease)).expiration;
		return result;
	}

	// A lease: when it ends, its full time in seconds, and its keys, null if some are not to be read.
	async lease(ID) {
		let answer = await this.call("lease/timetolive", { ID, keys: true });
		const all = answer.ok;
		if (!all) answer = await this.call("lease/timetolive", { ID });
		const { TTL = 0, grantedTTL = 0, keys = [] } = answer.value;
		return { ID, expiration: new Date(Date.now() + 1000 * Math.max(0, Number(TTL))).toISOString(), granted: Number(grantedTTL), keys: all ? keys.map(atob) : null };
	}

	async leases() {
		const answer = await this.call("lease/leases", {});
		return answer.ok ? (answer.value.leases ?? []).map(({ ID }) => ID) : [];
	}

	// Writes a value unless `node` has changed. An empty `ttl` leaves its lease as it is.
	write(node, wanted) { return this.#put(node.key, wanted, node.modifiedIndex); }

	// Makes a key that is not there yet.
	create(key, wanted) { return this.#put(key, wanted, null); }

	async #put(key, { value, escaped, ttl, lease }, revision) {
		const put = { key: btoa(key), value: btoa(escaped ? typed(value) : encoded(value)) };
		if (ttl && ttl !== "0") {
			const granted = await this.call("lease/grant", { TTL: ttl }, { write: true });
			if (!granted.ok) return told(granted);
			put.lease = granted.value.ID;
		} else if (!ttl && revision !== null) put.ignore_lease = true;
		else if (!ttl && lease) put.lease = lease;
		const result = await this.#unless(key, revision, { request_put: put });
		if (put.lease && put.lease !== lease && result.is !== "ok") await this.call("lease/revoke", { ID: put.lease }, { write: true });
		return result;
	}

	remove({ key, modifiedIndex }) { return this.#unless(key, modifiedIndex, { request_delete_range: { key: btoa(key) } }); }

	// One operation, if the key still is of `revision`; null: if there is none.
	async #unless(key, revision, operation) {
		const read = { request_range: { key: btoa(key) } };
		const compare = revision === null ? { target: "VERSION", version: "0" } : { target: "MOD", mod_revision: String(revision) };
		const answer = await this.call("kv/txn", { compare: [{ key: btoa(key), ...compare }], success: [operation, read], failure: [read] }, { write: true });
		if (!answer.ok) return told(answer);
		const kv = answer.value.responses[answer.value.succeeded ? 1 : 0].response_range.kvs?.[0];
		const result = await this.#alive(told(answer, kv));
		if (!answer.value.succeeded) return kv ? { ...result, is: "changed" } : result;
		return { ...result, is: "ok" };
	}

	// The changes of a key, the last first; of `before` on those before that revision. Values are cut but for `whole`.
	async history(key, before, whole = false) {
		const answer = await this.call("history", { key: btoa(key), before, whole });
		return answer.ok ? answer.value : { changes: [], more: false };
	}

	// As V2Keys.was, of the keys that begin with `prefix`.
	async was(prefix, moment) {
		if (!prefix) throw new Error("First type into the search how the keys begin.");
		const answer = await this.call("history", { key: btoa(prefix), below: true, ...moment });
		if (!answer.ok) throw new Error(reason(answer));
		return answer.value.keys.map(({ key, value }) => ({ key: atob(key), old: value === null ? null : shownValue(atob(value)) }));
	}
}
