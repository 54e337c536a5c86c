// The tables of the Traffic, Storage and Locks views. They are updated in
// place, so that a refresh loses neither the keyboard focus nor a click or a selection.

import { h, setText, syncChildren } from "./dom.js";

// A Table shows one row for each record. On a narrow screen, each row becomes a card.
export class Table {
  // A column is { name, kind, cell }: its heading, its CSS class, and a function that returns the
  // content of a record's cell. `idOf(record)` identifies a row across updates. A cell that looks
  // the same is not replaced, so its event handlers may rely only on what identifies the row.
  constructor(label, columns, idOf) {
    Object.assign(this, { columns, idOf, rows: new Map() });
    this.body = h("tbody");
    const headings = columns.map(({ name, kind }) => h("th", { scope: "col", class: kind }, name));
    this.table = h(
      "table",
      { class: "records", "aria-label": label, hidden: true },
      h("thead", {}, h("tr", {}, headings)),
      this.body,
    );
    this.placeholder = h("p", { class: "dim" }, "Loading…");
    this.element = h("div", {}, this.table, this.placeholder);
  }

  // Shows the records, or `placeholder` if there are none.
  update(records, placeholder = "") {
    const focused = document.activeElement;
    const rows = new Map();
    for (const record of records) {
      let id = JSON.stringify(this.idOf(record));
      while (rows.has(id)) id += "+";
      const row = this.rows.get(id) ?? this.#createRow();
      this.columns.forEach(({ cell }, at) => fillCell(row.children[at], cell(record)));
      rows.set(id, row);
    }
    this.rows = rows;
    syncChildren(this.body, [...rows.values()]);
    // A row that has moved has lost the focus.
    if (this.body.contains(focused)) focused.focus({ preventScroll: true });
    this.table.hidden = !records.length;
    this.placeholder.hidden = records.length > 0 || !placeholder;
    setText(this.placeholder, placeholder);
  }

  #createRow() {
    const cells = this.columns.map(({ name, kind }) =>
      h("td", { class: kind, "data-label": name }),
    );
    return h("tr", {}, cells);
  }
}

function fillCell(cell, content) {
  const wanted = h("div", {}, content);
  if (!wanted.isEqualNode(cell.firstChild)) cell.replaceChildren(wanted);
}

// Returns a number with a bar below it that shows `share`, from 0 to 1.
export const withBar = (text, share) => [
  text,
  h("span", { class: "meter" }, h("i", { style: { width: `${Math.round(100 * share)}%` } })),
];

// Returns a panel with a heading. `more` is shown at the other end of the heading's line.
export const panel = (title, more, ...content) =>
  h("div", { class: "panel" }, h("div", { class: "head" }, h("h2", {}, title), more), content);

// Returns a group of buttons of which one is pressed, at first the first. `options` are
// [value, text] pairs, and `chosen(value)` is called when the user presses one.
export function choice(label, options, chosen) {
  const press = (pressed) => {
    buttons.forEach((button, at) => button.setAttribute("aria-pressed", String(at === pressed)));
    chosen(options[pressed][0]);
  };
  const buttons = options.map(([, text], at) =>
    h("button", { class: "small", "aria-pressed": String(!at), onclick: () => press(at) }, text),
  );
  const caption = h("span", { class: "dim" }, label);
  return h("div", { class: "group choice", role: "group", "aria-label": label }, caption, buttons);
}
