// One key: its value, its TTL, and writes that compare before they swap.

import { signIn } from "./actions.js";
import { Unreachable } from "./cluster.js";
import { Directory } from "./directory.js";
import { NUMBER, confirm, h, setText } from "./dom.js";
import { bytes, integer, left, span } from "./measure.js";
import { asItWas, copyOrRename, exportFile, importFile } from "./moving.js";
import { Past } from "./past.js";
import { Value } from "./value.js";

export class Editor {
	// `api` is V2Keys or V3Keys. `go(key)` goes to another key, `leave(key)` back to the tree, at a key if there is one.
	constructor(root, api, { go, leave, create }) {
		Object.assign(this, { root, api, go, leave, create, node: null });
		this.#build();
		setInterval(() => this.#tick(), 500);
	}

	#build() {
		const button = (text, kind, onclick, more) => h("button", { class: kind, onclick, ...more }, text);
		this.title = h("h2", { class: "path", tabindex: "-1" });
		this.facts = h("dl", { class: "facts" });
		this.countdown = h("span", { class: "countdown", role: "timer" });
		this.value = new Value({ edited: () => this.#edited(), save: () => this.save() });
		this.ttl = h("input", { id: `ttl-${this.api.name}`, ...NUMBER, placeholder: "as it is", oninput: () => this.#edited() });
		this.editButton = button("Edit", "primary writes", () => this.edit(), { title: "e" });
		this.saveButton = button("Save", "primary writes", () => this.save(), { title: "Ctrl Enter" });
		this.message = h("div", { class: "message", role: "status" });
		this.conflict = h("div", { class: "conflict", role: "alert", hidden: true });
		this.viewing = h("div", { class: "buttons" }, button("Delete", "quiet danger-text writes", () => this.remove()), h("span", { class: "grow" }), button("Copy or rename", "quiet writes", () => this.#move()), this.editButton);
		this.editing = h("div", {}, h("div", { class: "row" }, h("label", { for: this.ttl.id }, "TTL, seconds"), this.ttl, h("span", { class: "dim" }, "0: none")),
			h("div", { class: "buttons" }, button("Cancel", "quiet", () => this.#view()), this.saveButton));
		this.form = h("div", { class: "value" }, this.value.element, this.conflict, this.viewing, this.editing);
		this.table = new Directory(this.api, this.go);
		this.whole = [button("Delete directory", "quiet danger-text writes", () => this.remove()), button("Copy or rename", "quiet writes", () => this.#move())];
		this.directory = h("div", {}, h("div", { class: "row" }, this.whole, button("As it was", "quiet", () => asItWas(this.api, this.node.key)),
			button("Import", "quiet writes", () => importFile(this.api)), button("Export", "quiet", () => exportFile(this.api, this.node.key).catch((error) => this.#say(error.message, "bad"))),
			button("New key here", "primary writes", () => this.create())), this.table.element);
		this.card = h("div", { class: "card", hidden: true }, button("← Keys", "quiet back", () => this.leave(null)), this.title, this.facts, this.message, this.form, this.directory);
		this.past = new Past(this.api, this);
		this.card.append(this.past.element);
		this.root.append(this.card);
	}

	get dirty() { return this.value.editing && (this.value.changed || this.ttl.value !== ""); }

	#leaves() { return !this.dirty || confirm("Leave the changes behind?", [`The value of ${this.api.show(this.node.key)} is not saved.`], "Leave them"); }

	// Shows what the server has of `key`, which is known to be no directory, or not. False if there
	// is none.
	async open(key, file = false) {
		if (this.node && key !== this.node.key && !(await this.#leaves())) return false;
		const found = await this.#read(key, { file });
		if (!found) return false;
		if (key !== this.node?.key) this.#stop();
		this.#say("");
		this.#hideConflict();
		if (found.is === "ok") this.#show(found.node);
		else this.#clear(key, { missing: "There is no such key.", forbidden: "You may not read this key." }[found.is] ?? found.text);
		return found.is === "ok";
	}

	async #read(key, options) {
		try {
			const found = await this.api.read(key, options);
			this.offset = found.offset;
			return found;
		} catch (error) {
			this.#say(error.message, "bad");
			return null;
		}
	}

	#clear(key, text, kind = "bad") {
		this.#stop();
		this.node = null;
		this.past.show(key);
		this.card.hidden = false;
		this.form.hidden = this.directory.hidden = true;
		setText(this.title, this.api.show(key));
		this.facts.replaceChildren();
		this.#say(text, kind);
	}

	// Shows no key but what there is.
	close() {
		this.#stop();
		this.#say("");
		this.past.show(null);
		this.#show(this.api.top());
	}

	#show(node) {
		this.node = { ...node, key: node.key ?? "/" };
		this.gone = false;
		this.card.hidden = false;
		setText(this.title, this.api.show(this.node.key) || "All keys");
		this.form.hidden = Boolean(node.dir);
		this.directory.hidden = !node.dir;
		for (const one of this.whole) one.hidden = !this.isPart;
		this.table.show(node.dir ? this.node.key : null);
		if (!node.dir) {
			this.value.show(this.node);
			if (this.value.lossy) this.#say("The value holds bytes that a text field cannot keep; saving changes them.", "warn");
			if (node.escaped) this.#say("The value is no text: \\xNN stands for a byte.");
		}
		this.past.show(node.dir ? null : node.key);
		this.#facts();
		this.#edited();
		this.#tick();
	}

	// Whether it is something that can go away: no root, and no prefix.
	get isPart() { return !this.node.dir || ![null, this.node.key].includes(this.api.parent(this.node.key)); }

	#facts() {
		const { node } = this;
		const facts = node.dir ? [] : [["Size", bytes(node.bytes ?? new TextEncoder().encode(node.value).length)]];
		if (node.modifiedIndex) facts.push(["Modified", integer(node.modifiedIndex)], ["Created", integer(node.createdIndex)]);
		if (node.version) facts.push(["Version", integer(node.version)]);
		this.facts.hidden = !this.isPart;
		this.facts.replaceChildren(...[...facts, ["Lives", this.countdown]].map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
	}

	#tick() {
		if (!this.node) return;
		const rest = left(this.node, this.offset ?? 0);
		setText(this.countdown, this.gone ? "no more" : rest === null ? "until it is deleted" : `${span(rest)} more`);
		this.countdown.classList.toggle("soon", rest !== null && rest < 10);
	}

	// A lease lives on as long as somebody keeps it alive.
	renew({ expiration }) {
		this.node.expiration = expiration;
		this.#tick();
	}

	async #move() {
		const key = await copyOrRename(this.api, this.node);
		if (key) this.go(key);
	}

	edit() {
		if (!this.node || this.node.dir || this.value.editing) return;
		this.value.edit();
		this.#edited();
		this.value.field.focus();
	}

	#stop() {
		this.value.stop();
		this.ttl.value = "";
	}

	// Back to what the cluster has.
	#view() {
		const node = this.theirs ?? this.node;
		this.#stop();
		if (this.gone) return this.#edited();
		this.#hideConflict();
		this.#show(node);
		return this.editButton.focus();
	}

	#edited() {
		this.saveButton.disabled = !this.dirty && !this.gone;
		this.viewing.hidden = this.value.editing;
		this.editing.hidden = !this.value.editing;
		this.past.draw();
	}

	#say(text, kind = "") {
		setText(this.message, text);
		this.message.className = `message ${kind}`;
	}

	// Somebody has changed the key that is shown: take it over, or keep what was typed.
	event({ action, node }) {
		this.table.apply({ action, node });
		if (!this.node || !this.isPart || (node.key !== this.node.key && !(this.api.parent(this.node.key) && this.node.key.startsWith(`${node.key}/`)))) return;
		if (this.saving || node.modifiedIndex <= this.node.modifiedIndex) return;
		const removed = ["delete", "compareAndDelete", "expire"].includes(action);
		if (node.key !== this.node.key && !removed) return;
		if (this.node.dir) {
			this.node.expiration = removed ? null : node.expiration;
			if (removed) this.#clear(this.node.key, `Gone: ${action}.`);
			return;
		}
		if (removed) this.#lost(action === "expire" ? "expired" : "was deleted");
		else if (this.dirty) this.#offer(node);
		else { this.#show(node); this.#say(`Changed just now: ${action}.`); }
	}

	#lost(how) {
		this.gone = true;
		this.past.show(this.node.key);
		this.#edited();
		this.#tick();
		this.#conflict([h("p", {}, `The key ${how}. What is above is not stored any more.`),
			h("div", { class: "buttons" }, h("button", { class: "quiet", onclick: () => this.leave(this.api.parent(this.node.key)) }, "Let it go"), h("button", { class: "writes", onclick: () => { if (!this.value.editing) this.value.edit(); this.save(); } }, "Create it again"))]);
	}

	// Mine compared with theirs; nothing is lost until one is chosen.
	#offer(theirs) {
		const keep = () => { this.#hideConflict(); this.#show(theirs); this.save(); };
		this.value.show({ ...theirs, key: this.node.key });
		this.#conflict([
			h("p", {}, `Somebody changed this key while you edited it (${this.api.counter} ${integer(this.node.modifiedIndex)} → ${integer(theirs.modifiedIndex)}). Above is what yours changes of theirs.`),
			h("div", { class: "buttons" }, h("button", { class: "quiet", onclick: () => this.#view() }, "Take theirs"), h("button", { class: "writes", onclick: keep }, "Save mine over it"))], theirs);
	}

	#conflict(parts, theirs = null) { this.theirs = theirs; this.conflict.replaceChildren(...parts); this.conflict.hidden = false; }
	#hideConflict() { this.theirs = null; this.conflict.hidden = true; this.conflict.replaceChildren(); }

	// Writes what the key once was, unless it has changed since it was of revision `seen`.
	async restore(old, seen) {
		if (!(await this.#leaves())) return;
		if (!this.node) { this.#show({ ...old, lease: null, expiration: null }); this.#lost("was deleted"); }
		else this.node.modifiedIndex = seen;
		this.value.edit(old);
		this.ttl.value = "";
		await this.save();
	}

	async save() {
		if (!this.node || this.node.dir || this.saving || (!this.dirty && !this.gone)) return;
		const ttl = this.ttl.value.trim();
		if (ttl && !/^[0-9]+$/.test(ttl)) return this.#say("The TTL is a whole number of seconds.", "bad");
		await this.#write({ value: this.value.text, ttl, escaped: this.value.escaped, offset: this.offset ?? 0 });
	}

	async #write(wanted) {
		this.saving = true;
		this.saveButton.disabled = true;
		const typed = this.value.field.value;
		try {
			const saved = await (this.gone ? this.api.create(this.node.key, wanted) : this.api.write(this.node, wanted));
			this.saving = false;
			if (saved.is !== "ok") return await this.#refused(saved);
			this.offset = saved.offset;
			this.#hideConflict();
			// What was typed while the request was on its way stays typed.
			if (this.value.field.value === typed) this.#stop();
			this.#show(saved.node);
			this.#say(`Saved: ${this.api.counter} ${integer(saved.node.modifiedIndex)}.`, "good");
		} catch (error) {
			this.saving = false;
			if (!(error instanceof Unreachable)) throw error;
			await this.#uncertain(wanted.value);
		} finally {
			this.saving = false;
			this.#edited();
		}
		return undefined;
	}

	async #refused({ is, node, text }) {
		if (is === "forbidden") {
			this.#say("You may not write this key.", "bad");
			if (await signIn(this.api.cluster, this.api.name)) await this.save();
		} else if (is === "changed") {
			this.#say("Not saved: the key was changed meanwhile.", "bad");
			if (!node.dir) { this.gone = false; this.#offer(node); }
		} else if (is === "missing") {
			this.#say("Not saved.", "bad");
			this.#lost("was deleted");
		} else this.#say(`Not saved: ${text}`, "bad");
	}

	// The member did not answer a write: only the key can tell whether it was done.
	async #uncertain(value) {
		const { key, modifiedIndex } = this.node;
		this.#say("The member did not answer. Looking whether the value was saved…", "warn");
		const now = await this.#read(key, { sure: true });
		if (!now) return;
		const changed = now.is === "ok" && now.node.modifiedIndex !== modifiedIndex;
		if (now.is === "failed") this.#say(`Nobody can tell now whether it was saved: ${now.text}`, "bad");
		else if (changed && now.node.value === value) {
			this.#stop();
			this.#show(now.node);
			this.#say("The member did not answer, but the value is saved.", "good");
		} else if (changed) this.#offer(now.node);
		else this.#say("Not saved so far. Save again to be sure: it compares first.", "warn");
	}

	async remove() {
		if (!this.node || !this.isPart) return;
		const { key, dir, modifiedIndex, count } = this.node;
		const sure = await confirm(`Delete ${this.api.show(key)}?`, [dir ? `The directory goes with ${integer(count)} entries and all that is below them.` : `Its value goes, if it is still that of ${this.api.counter} ${integer(modifiedIndex)}.`], dir ? "Delete all of it" : "Delete");
		if (!sure) return;
		try {
			const { is, node, text } = await this.api.remove(this.node);
			if (is === "ok" || is === "missing") {
				this.node = null;
				if (dir) this.leave(this.api.parent(key)); else this.#clear(key, "Deleted.", "good");
			} else if (is === "forbidden" && await signIn(this.api.cluster, this.api.name)) await this.remove();
			else if (is === "changed") {
				this.#show(node);
				this.#say("Not deleted: it was changed meanwhile. This is what it is now.", "bad");
			} else this.#say(`Not deleted: ${text}`, "bad");
		} catch (error) {
			this.#say(error.message, "bad");
		}
	}
}
