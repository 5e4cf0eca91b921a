// Numbers as text, and elements of the page. Whatever comes from the cluster enters the page as text, never as markup.

export const SLOTS = 16384;
// How many characters fit into one column of a list of facts.
const COLUMN_CHARACTERS = 10;

export const sum = (items, of) => items.reduce((total, item) => total + (of(item) ?? 0), 0);
const orDash = (format) => (value) => (Number.isFinite(value) ? format(value) : "–");
export const count = orDash((value) => Math.round(value).toLocaleString("en"));
export const rate = orDash((value) => (value < 10 ? String(Number(value.toFixed(1))) : count(value)));
export const percent = orDash((value) => `${Math.round(value)}%`);
export const share = orDash((slots) => `${((100 * slots) / SLOTS).toFixed(1)}%`);
export const bytes = withUnits({ B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 });
export const duration = withUnits({ µs: 1, ms: 1e3, s: 1e6, min: 6e7, h: 3.6e9, d: 8.64e10 });

function withUnits(sizes) {
  const units = Object.entries(sizes);
  return orDash((value) => {
    const [unit, size] = units.findLast(([, size]) => value >= size) ?? units[0];
    return `${Number((value / size).toPrecision(3))} ${unit}`;
  });
}

export const byId = (id) => document.getElementById(id);
export const html = (tag, ...rest) => filled(document.createElement(tag), ...rest);
export const svg = (tag, ...rest) => filled(document.createElementNS(byId("ring").namespaceURI, tag), ...rest);
export const note = (text) => html("p", { class: "note" }, text);
export const facts = (values) => Object.entries(values).map(([name, value]) => fact(name, value));

function fact(name, value) {
  const attributes = value.length > COLUMN_CHARACTERS ? { class: "long" } : {};
  return html("div", attributes, html("dt", {}, name), html("dd", {}, value));
}

export function filled(element, attributes, ...children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.replaceChildren(...children);
  return element;
}

// Replaces an element's content only if it differs, which keeps selections and spares screen readers repetitions.
export function show(id, ...children) {
  const next = filled(byId(id).cloneNode(), {}, ...children);
  if (!next.isEqualNode(byId(id))) byId(id).replaceChildren(...next.childNodes);
}

export function table(heads, rows, ifEmpty) {
  const row = (tag, cells) => html("tr", {}, ...cells.map((cell) => html(tag, {}, cell)));
  return rows.length ? html("table", {}, row("th", heads), ...rows.map((cells) => row("td", cells))) : note(ifEmpty);
}
