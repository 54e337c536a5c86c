// Builds DOM elements, dialogs and notices. Strings always become text nodes and are
// never parsed as HTML.

const SVG = "http://www.w3.org/2000/svg";

function fill(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "style")
      for (const [key, it] of Object.entries(value)) element.style.setProperty(key, it);
    else if (name in element && ["value", "checked", "disabled", "hidden"].includes(name))
      element[name] = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(
    ...children.flat(3).filter((it) => it !== null && it !== undefined && it !== false),
  );
  return element;
}

// Creates an HTML element with the given attributes, event handlers and children.
export const h = (tag, properties, ...children) =>
  fill(document.createElement(tag), properties, children);

// Does the same for an SVG element.
export const s = (tag, properties, ...children) =>
  fill(document.createElementNS(SVG, tag), properties, children);

// Creates a button that submits no form. `kind` has its CSS classes, and `more` further attributes.
export const button = (text, kind, onclick, more) =>
  h("button", { type: "button", class: kind, onclick, ...more }, text);

// These attributes suit input fields for keys and values, which need no spell check.
export const PLAIN = { spellcheck: "false", autocomplete: "off" };
export const NUMBER = { ...PLAIN, inputmode: "numeric", placeholder: "none", size: 8 };

// Returns the element with this ID.
export const $ = (id) => document.getElementById(id);

// `setText` and `setAttribute` touch the DOM only if the value differs.
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

export function setAttribute(element, name, value) {
  if (element.getAttribute(name) !== value) element.setAttribute(name, value);
}

// Shows a warning in `element`, or hides it if the text is empty.
export function setProblem(element, text) {
  element.hidden = !text;
  setText(element, text);
}

// Calls `act(element)` for a click on a descendant of `root` that matches `selector`. It reports
// the element that was pressed, even if another moved under the pointer before the release.
export function onPress(root, selector, act) {
  const under = (event) => event.target.closest(selector);
  let pressed = null;
  root.addEventListener("pointerdown", (event) => {
    pressed = { element: under(event), x: event.clientX, y: event.clientY };
  });
  root.addEventListener("click", (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    const steady = pressed && Math.hypot(event.clientX - pressed.x, event.clientY - pressed.y) < 6;
    const element = steady ? pressed.element : under(event);
    pressed = null;
    if (!element) return;
    event.preventDefault();
    act(element);
  });
}

// Makes `wanted` the children of `root`. Elements that stay are not detached, because that would
// lose a click in progress.
export function syncChildren(root, wanted) {
  const staying = new Set(wanted);
  for (const old of [...root.children]) if (!staying.has(old)) old.remove();
  let next = root.firstElementChild;
  for (const element of wanted)
    if (element === next) next = next.nextElementSibling;
    else root.insertBefore(element, next);
}

// Shows a modal dialog whose content comes from `build(close)`. Resolves to the argument of
// `close`, or to undefined if the dialog was dismissed. A click beside it does not dismiss it,
// because the end of a selection or the second half of a double click looks the same.
export function dialog(title, build, { wide = false } = {}) {
  // A double click asks twice, if the page reads something before it shows the dialog.
  const titles = [...document.querySelectorAll("dialog[open] > h2")];
  if (titles.some((open) => open.textContent === title)) return Promise.resolve();
  return new Promise((resolve) => {
    let result;
    const close = (value) => {
      result = value;
      element.close();
    };
    const heading = h("h2", { id: "dialog-title" }, title);
    const element = h(
      "dialog",
      { class: wide ? "wide" : "", "aria-labelledby": "dialog-title" },
      heading,
      build(close),
    );
    element.addEventListener("close", () => {
      element.remove();
      resolve(result);
    });
    element.addEventListener("input", () => element.classList.add("typed"));
    document.body.append(element);
    element.showModal();
    (
      element.querySelector("[autofocus]") ?? element.querySelector("input, textarea, button")
    )?.focus();
  });
}

// Returns whether a dialog is open that the user has typed into, or whose action is running.
export const hasDialogInUse = () => Boolean(document.querySelector("dialog[open]:is(.typed, .busy)"));

// Returns a dialog's button row: "Cancel", followed by `more`.
export const buttons = (close, ...more) =>
  h("div", { class: "buttons" }, button("Cancel", "quiet", () => close()), more);

// Shows a confirmation dialog. Resolves to true only if the `action` button was pressed.
export const confirm = (title, paragraphs, action, { danger = true } = {}) =>
  dialog(title, (close) => [
    paragraphs.map((text) => (typeof text === "string" ? h("p", {}, text) : text)),
    buttons(
      close,
      h("button", { class: danger ? "danger" : "primary", onclick: () => close(true) }, action),
    ),
  ]);

// Shows a banner at the top until it is replaced by a notice with the same id, or closed. Returns
// its element, which dispatches "dismiss" when the user closes it.
export function notice(id, text, kind = "info", ...more) {
  const old = document.getElementById(`notice-${id}`);
  if (!text) return old?.remove();
  const dismiss = () => {
    element.remove();
    element.dispatchEvent(new Event("dismiss"));
  };
  const element = h(
    "div",
    { id: `notice-${id}`, class: `notice ${kind}`, role: kind === "error" ? "alert" : null },
    h("span", {}, text, more),
    h("button", { class: "quiet icon", "aria-label": "Close", onclick: dismiss }, "×"),
  );
  if (old) old.replaceWith(element);
  else $("notices").append(element);
  if (kind === "info") setTimeout(() => element.remove(), 8000);
  return element;
}
