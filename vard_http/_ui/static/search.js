// The search field of the Keys view, and the results of its search.

import { PLAIN, h, setText } from "./dom.js";
import { isInSubtree } from "./dump.js";
import { Limit } from "./limit.js";
import { integer } from "./measure.js";
import { HIDDEN_KEYS } from "./nothing.js";
import { hasEscape } from "./text.js";
import { isRemoval } from "./tree.js";

const TYPING_DELAY_MS = 250;
const INITIAL_MATCHES = 200;
const MAX_MATCHES = 25_000;

// A Search holds the matches in `found`, which is null while the tree is shown.
export class Search {
  // `changed()` is called when the user has changed what to search for, or wants more matches.
  constructor(api, changed) {
    // `running` aborts the latest search. It is null while the user is not searching.
    Object.assign(this, { api, found: null, running: null });
    const changedSoon = () => {
      this.limit.reset();
      clearTimeout(this.timer);
      this.timer = setTimeout(changed, TYPING_DELAY_MS);
    };
    this.field = h("input", {
      type: "search",
      placeholder: api.hint,
      "aria-label": "Search keys",
      ...PLAIN,
      oninput: changedSoon,
    });
    this.anywhere = h("input", { type: "checkbox", onchange: changedSoon });
    this.values = h("input", { type: "checkbox", onchange: changedSoon });
    this.note = h("span", { class: "dim", role: "status" });
    this.limit = new Limit(INITIAL_MATCHES, changed, MAX_MATCHES);
    this.elements = [
      this.field,
      api.isV2 ? null : h("label", { class: "check" }, this.anywhere, "anywhere in the key"),
      h("label", { class: "check" }, this.values, "include values"),
    ];
  }

  get text() {
    return this.field.value.trim();
  }

  // Returns whether the field holds a v3 prefix, rather than text to search for.
  get isPrefix() {
    return !this.api.isV2 && !this.anywhere.checked && !this.values.checked;
  }

  setPrefix(prefix) {
    this.anywhere.checked = this.values.checked = false;
    this.field.value = this.api.show(prefix);
  }

  // Empties the field and drops the matches.
  end() {
    this.field.value = "";
    this.begin();
  }

  // Abandons the last search. Returns the signal for `run`, or nothing if there is nothing to search.
  begin() {
    clearTimeout(this.timer);
    this.running?.abort();
    this.running = this.text && !this.isPrefix ? new AbortController() : null;
    if (!this.running) this.found = null;
    setText(this.note, this.running ? "searching…" : "");
    this.limit.say("");
    return this.running?.signal;
  }

  async run(signal) {
    const options = { values: this.values.checked, limit: this.limit.value, signal };
    try {
      const { nodes, more } = await this.#find(this.text, options);
      this.found = nodes;
      const hint = this.api.isV2 && !nodes.length ? `; the search omits ${HIDDEN_KEYS}` : "";
      setText(this.note, `${integer(nodes.length)} found${more ? ", and there may be more" : hint}`);
      this.limit.say(more ? "The search has stopped early." : "");
    } catch (error) {
      if (signal.aborted) return;
      this.found = [];
      setText(this.note, error.message);
    }
  }

  // Finds the text as it is typed, and also with each \xNN in it as a byte.
  async #find(text, options) {
    const literal = await this.api.find(text, options);
    if (!hasEscape(text)) return literal;
    const escaped = await this.api.find(text, { ...options, escapes: true }).catch((error) => {
      // A member of 0.14 cannot search v3 for bytes.
      if (error.status !== 400) throw error;
      return literal;
    });
    const byKey = new Map([...literal.nodes, ...escaped.nodes].map((node) => [node.key, node]));
    return { nodes: [...byKey.values()], more: literal.more || escaped.more };
  }

  // Updates or removes the match that an event concerns.
  apply({ action, node }) {
    const isRemoved = (key) => (this.api.isV2 ? isInSubtree(key, node.key) : key === node.key);
    this.found &&= isRemoval(action)
      ? this.found.filter(({ key }) => !isRemoved(key))
      : this.found.map((match) => (match.key === node.key && !node.dir ? node : match));
  }
}
