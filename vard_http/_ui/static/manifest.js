// Shows a Kubernetes object as YAML, in place of the value field. The server decodes it.

import { h, setText } from "./dom.js";
import { isRevealed, maskedYaml, reveal } from "./secrets.js";

export class Manifest {
  // `toggled()` is called when the user shows or hides the secrets.
  constructor(api, toggled) {
    this.api = api;
    this.node = null;
    this.text = h("pre", { class: "difference manifest", tabindex: "0", "aria-label": "Object" });
    const toggle = () => {
      reveal(this.node.key, !isRevealed(this.node.key));
      this.refresh();
      toggled();
    };
    this.mask = h("button", { class: "quiet small", onclick: toggle });
    const buttons = h("div", { class: "row under" }, h("span", { class: "grow" }), this.mask);
    this.element = h("div", { hidden: true }, this.text, buttons);
  }

  // Shows the object of a node, or nothing for null.
  show(node) {
    if (node?.key !== this.node?.key) {
      setText(this.text, "");
      this.mask.hidden = true;
    }
    this.node = node;
    this.element.hidden = !node;
    this.refresh();
  }

  // Has one request in flight at a time, however often the object changes.
  async refresh() {
    const { node } = this;
    if (!node || this.loading) return;
    const { key, object, modifiedIndex } = node;
    const revealed = isRevealed(key);
    this.loading = true;
    const [yaml] = await this.api.render(key, [modifiedIndex]).catch((error) => [error.message]);
    this.loading = false;
    const isCurrent = key === this.node?.key && revealed === isRevealed(key);
    if (isCurrent) {
      const shown = maskedYaml(key, object, yaml);
      setText(this.text, shown);
      setText(this.mask, revealed ? "Hide" : "Show");
      this.mask.hidden = !revealed && shown === yaml && object.kind !== "Secret";
    }
    if (!isCurrent || node !== this.node) this.refresh();
  }
}
