// Shows the size, the revisions and the remaining lifetime of the key in the editor.

import { h, setText } from "./dom.js";
import { bytes, duration, integer, remainingSeconds } from "./measure.js";

const COUNTDOWN_INTERVAL_MS = 500;

// Metadata is the list below the editor's title.
export class Metadata {
  constructor(editor) {
    this.editor = editor;
    this.element = h("dl", { class: "metadata" });
    this.countdown = h("span", { class: "countdown", role: "timer" });
    setInterval(() => this.updateCountdown(), COUNTDOWN_INTERVAL_MS);
  }

  // Shows a node, or nothing for null.
  show(node) {
    this.element.hidden = !node;
    const rows = node ? [...rowsOf(node), ["Expires", this.countdown]] : [];
    this.element.replaceChildren(
      ...rows.map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value))),
    );
    this.updateCountdown();
  }

  updateCountdown() {
    const { node, offset, gone } = this.editor;
    if (!node) return;
    const secondsLeft = remainingSeconds(node, offset);
    let expires = node.lease ? "with its lease" : "never";
    if (secondsLeft !== null) expires = `in ${duration(secondsLeft)}`;
    setText(this.countdown, gone ? "deleted" : expires);
    this.countdown.classList.toggle("soon", secondsLeft !== null && secondsLeft < 10);
  }
}

function rowsOf(node) {
  const { kind, namespace, name, api_version: version, summary } = node.object ?? {};
  const object = kind
    ? { Kind: `${kind} (${version})`, Namespace: namespace, Name: name }
    : { Object: summary };
  return Object.entries({
    ...object,
    Size: !node.dir && bytes(node.bytes),
    Modified: node.modifiedIndex && integer(node.modifiedIndex),
    Created: node.createdIndex && integer(node.createdIndex),
    Version: node.version && integer(node.version),
  }).filter(([, text]) => text);
}
