// Draws a treemap: rectangles whose areas are proportional to their weights.

import { h } from "./dom.js";

// A smaller rectangle has no space for text.
const MIN_LABELLED_PX = { width: 56, height: 26 };
// The stylesheet has this many colours.
const COLOURS = 7;

const sum = (numbers) => numbers.reduce((a, b) => a + b, 0);

// Returns the worst aspect ratio in a strip of `areas` along a side of the given length.
function worstRatio(areas, side) {
  const thickness = sum(areas) / side;
  return Math.max(...areas.map((area) => Math.max(area / thickness ** 2, thickness ** 2 / area)));
}

// Divides a rectangle among positive weights, which should be in descending order. Each strip along
// the shorter side grows for as long as that makes its parts more square ("squarified" layout).
export function layOut(weights, width, height) {
  const scale = (width * height) / sum(weights);
  const areas = weights.map((weight) => weight * scale);
  const boxes = [];
  let [left, top] = [0, 0];
  while (areas.length) {
    const isColumn = width - left >= height - top;
    const side = isColumn ? height - top : width - left;
    const strip = [areas.shift()];
    while (areas.length && worstRatio([...strip, areas[0]], side) <= worstRatio(strip, side))
      strip.push(areas.shift());
    const thickness = sum(strip) / side;
    let offset = 0;
    for (const area of strip) {
      const length = area / thickness;
      boxes.push(
        isColumn
          ? { left, top: top + offset, width: thickness, height: length }
          : { left: left + offset, top, width: length, height: thickness },
      );
      offset += length;
    }
    if (isColumn) left += thickness;
    else top += thickness;
  }
  return boxes;
}

// A Treemap shows items as links that fill its element.
export class Treemap {
  constructor(label) {
    this.items = [];
    this.element = h("div", { class: "treemap", role: "group", "aria-label": label });
    new ResizeObserver(() => this.#draw()).observe(this.element);
  }

  // An item is { name, note, weight, hatched, href }. `hatched` is the share of its area that is
  // hatched. An item without `href` is grey.
  update(items) {
    this.items = items.filter(({ weight }) => weight > 0).sort((a, b) => b.weight - a.weight);
    this.#draw();
  }

  #draw() {
    const { clientWidth: width, clientHeight: height } = this.element;
    if (!width) return;
    const weights = this.items.map(({ weight }) => weight);
    const boxes = layOut(weights, width, height);
    this.element.replaceChildren(...this.items.map((item, at) => rectangle(item, boxes[at], at)));
  }
}

function rectangle({ name, note, hatched, href }, box, at) {
  const isLabelled = box.width >= MIN_LABELLED_PX.width && box.height >= MIN_LABELLED_PX.height;
  const style = Object.fromEntries(Object.entries(box).map(([side, px]) => [side, `${px}px`]));
  return h(
    href ? "a" : "div",
    {
      class: href ? `c${(at % COLOURS) + 1}` : "dim",
      href,
      title: `${name}: ${note}`,
      // The table has the same links, so the keyboard skips those that are too small to see.
      tabindex: href && !isLabelled ? "-1" : null,
      style,
    },
    h("i", { class: "hatched", style: { height: `${100 * hatched}%` } }),
    isLabelled ? [h("b", {}, h("bdi", { dir: "ltr" }, name)), h("span", {}, note)] : null,
  );
}
