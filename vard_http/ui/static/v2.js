// The keys of v2 as the view and the editor take them; v3.js has the same for v3's. What comes of a request is { is,
// node, text, offset }: `is` one of ok, missing, changed (`node` is what there is now), forbidden, failed; `text` says why.

import { path, reason, unpath } from "./cluster.js";
import { left } from "./measure.js";
import { preview } from "./secrets.js";
import { decoded, encoded } from "./text.js";
import { Tree, nameOf, parentOf } from "./tree.js";

const API = "/ui/v2/keys";

function told(answer) {
	const { errorCode, node } = answer.value;
	const is = answer.ok ? "ok" : answer.status === 401 ? "forbidden" : { 100: "missing", 101: "changed", 105: "changed" }[errorCode] ?? "failed";
	return { is, node, text: reason(answer), offset: answer.member.offset };
}

export class V2Keys {
	constructor(cluster, feed) {
		Object.assign(this, { cluster, feed, name: "v2", view: "keys", counter: "index", hint: "Search keys, or a /path and Enter" });
		this.tree = new Tree((target, options) => cluster.request(target, options));
	}

	begin() { return this.tree.reach("/"); }
	link(key) { return `#keys${path(key)}`; }
	linked(text) { return unpath(text); }
	show(key) { return key; }
	short(key) { return nameOf(key); }
	preview(entry) { return preview(entry); }
	parent(key) { return parentOf(key); }
	bytes(text) { return `/${text.trim().replace(/^\/+|\/+$/g, "")}`; }

	isIn(key, directory) { return parentOf(key) === directory; }

	// What a table shows while no key is chosen.
	top() { return this.tree.entry("/"); }

	// Where a new key may begin, while `node` is shown.
	start(node) {
		const at = node ? (node.dir ? node.key : parentOf(node.key)) : "/";
		return at === "/" ? at : `${at}/`;
	}

	// Has the tree read as far as a key.
	async reach(key, node) {
		let directory = "/";
		for (const name of key.split("/").slice(1)) {
			if (this.tree.entry(directory)?.dir) await this.tree.reach(directory, name);
			directory = directory === "/" ? `/${name}` : `${directory}/${name}`;
		}
		if (key !== "/" && node?.dir) await this.tree.reach(key);
	}

	find(text, values, signal) {
		return this.cluster.request(`/ui/search?q=${encodeURIComponent(text)}${values ? "&values=true" : ""}`, { signal, timeout: 15_000 });
	}

	// What the asked member has, which may be old, or if `sure` what the cluster has; `file`: it is known to be no directory.
	async read(key, { file = false, sure = false } = {}) {
		// A directory as /v2/keys tells it comes with all that is in it.
		const answer = file || sure ? null : await this.cluster.request(`/ui/tree${key === "/" ? "" : path(key)}?limit=1`);
		if (answer && answer.value.errorCode !== 104) return told(answer);
		return told(await this.cluster.request(`${API}${path(key)}${sure ? "?quorum=true" : ""}`));
	}

	// A page of what is in a directory, behind the key `last`; values may be cut.
	async list(key, last) {
		const answer = await this.cluster.request(`/ui/tree${key === "/" ? "" : path(key)}?limit=1000${last ? `&after=${encodeURIComponent(nameOf(last))}` : ""}`);
		if (!answer.ok) throw new Error(reason(answer));
		return answer.value;
	}

	// A key or a directory, and all that is in it, the upper ones first; none if there is no such key.
	async all(key) {
		const answer = await this.cluster.request(`${API}${path(key)}?recursive=true&quorum=true`, { timeout: 60_000 });
		if (!answer.ok && answer.value.errorCode !== 100) throw new Error(reason(answer));
		const flat = (node) => [node, ...(node.nodes ?? []).flatMap(flat)];
		return answer.ok ? flat(answer.value.node).filter((node) => node.key) : [];
	}

	// The changes of a key, the last first; of `before` on those before that index. Values are cut but for `whole`.
	async history(key, before, whole = false) {
		const answer = await this.cluster.request("/ui/history", { method: "POST", write: false, body: { key: btoa(encoded(key)), api: 2, before, whole } });
		return answer.ok ? answer.value : { changes: [], more: false };
	}

	// What has changed below a key since a moment, { at } or { then }: each { key, old }, `old` being null if it was not there.
	async was(key, moment) {
		const answer = await this.cluster.request("/ui/history", { method: "POST", write: false, timeout: 60_000, body: { key: btoa(encoded(key)), api: 2, below: true, ...moment } });
		if (!answer.ok) throw new Error(reason(answer));
		const text = (raw) => {
			const found = decoded(atob(raw));
			if (found === null) throw new Error("Some of it is no text: `vardctl restore` can put it back.");
			return found;
		};
		// Hidden keys are left out, as they are of `all`.
		return answer.value.keys.map((one) => ({ key: text(one.key), old: one.value === null ? null : { value: text(one.value) } }))
			.filter((one) => !one.key.includes("/_", key.replace(/\/$/, "").length));
	}

	value() { throw new Error("Some values are no text: `vardctl load` can write them."); }

	// Writes a value unless `node` has changed. An empty `ttl` leaves that as it is.
	write(node, { value, ttl, offset }) {
		const rest = left(node, offset);
		return this.#put(node.key, value, ttl || (rest === null ? "" : String(Math.max(1, Math.round(rest)))), `prevIndex=${node.modifiedIndex}`);
	}

	// Makes a key, or a directory, that is not there yet.
	create(key, { value, ttl, dir }) { return this.#put(key, dir ? null : value, ttl, "prevExist=false"); }

	async #put(key, value, ttl, condition) {
		const form = value === null ? { dir: "true" } : { value };
		if (ttl && ttl !== "0") form.ttl = ttl;
		return this.#unless(key, await this.cluster.request(`${API}${path(key)}?${condition}`, { method: "PUT", form }));
	}

	async remove({ key, dir, modifiedIndex }, { recursive = true } = {}) {
		return this.#unless(key, await this.cluster.request(`${API}${path(key)}?${dir ? `dir=true&recursive=${recursive}` : `prevIndex=${modifiedIndex}`}`, { method: "DELETE" }));
	}

	async #unless(key, answer) {
		const result = told(answer);
		if (result.is !== "changed") return result;
		const now = await this.read(key, { sure: true });
		return now.is === "ok" ? { ...now, is: "changed" } : now;
	}
}
