// SPDX-License-Identifier: Apache-2.0
// Describes elements, and updates the document to match. Elements are changed in place, so the
// focus, a selection and scroll positions survive each refresh. Every string becomes a text node
// or the value of an attribute: nothing in the console is ever parsed as HTML.

import { count, visible } from "./format.js";
import { choices, keptMap } from "./kept.js";

/**
 * Describes an element: h("a.button", {href}, "text"). The properties are optional. They are
 * attributes, event handlers (onclick), `key`, which identifies the element among its siblings, or
 * `update`, a function that is called with the element and manages its children.
 */
export function h(selector, ...rest) {
  const [tag, ...classes] = selector.split(".");

  // A child's description is a plain object too, but has a `tag`.
  const hasProperties = rest[0]?.constructor === Object && !rest[0].tag;
  const properties = hasProperties ? rest.shift() : {};

  if (classes.length > 0) properties.class = [...classes, properties.class ?? ""].join(" ").trim();
  return { tag, properties, children: rest };
}

const lastProperties = new WeakMap();

function updateElement(element, { properties, children }) {
  // The previous names are included, so that a property that is now absent is removed.
  for (const name of Object.keys({ ...lastProperties.get(element), ...properties })) {
    const value = properties[name];
    if (name === "key" || name === "update") continue;
    if (name.startsWith("on")) element[name] = value;
    else if (value == null || value === false) element.removeAttribute(name);
    else if (element.getAttribute(name) !== String(value)) element.setAttribute(name, value);
  }
  lastProperties.set(element, properties);

  if (properties.update) properties.update(element);
  else render(element, children);
}

const identities = new WeakMap();

/** Makes the children of `parent` match a nested list of descriptions. null and false are empty. */
export function render(parent, nested) {
  const children = nested.flat(Infinity);
  const unused = new Set(parent.childNodes);
  const old = new Map([...unused].map((node) => [identities.get(node), node]));

  // A child without a key is matched by its position among those. An empty one gets an empty text
  // node, so that the following elements keep their places when it appears.
  let position = 0;
  const nodes = children.map((child) => {
    const key = child?.properties?.key;
    const identity = `${child?.tag} ${key == null ? position++ : `key ${key}`}`;
    if (unused.delete(old.get(identity))) return old.get(identity);

    const created = child?.tag ? document.createElement(child.tag) : new Text();
    identities.set(created, identity);
    return created;
  });
  unused.forEach((node) => node.remove());

  let next = parent.firstChild;
  children.forEach((child, i) => {
    const node = nodes[i];
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);

    if (child?.tag) {
      updateElement(node, child);
    } else {
      const text = child == null || child === false ? "" : visible(String(child));
      if (node.data !== text) node.data = text;
    }
  });
}

/** Asks main.js to draw the page again. */
export function redraw() {
  dispatchEvent(new Event("redraw"));
}

/** Returns an event handler that sets one of the `choices`. */
export const choose = (name, value) => () => {
  choices.set(name, value);
  redraw();
};

// ---- building blocks ---------------------------------------------------------------------------

/** Returns the address of a page of the console. */
export function address(page, parameters) {
  return `#/${page}${parameters ? "?" + new URLSearchParams(parameters) : ""}`;
}

export const link = (page, name) => h("a.name", { key: name, href: address(page, { name }) }, name);
export const badge = (text, kind = "") => h("span.badge", { class: kind }, text);
export const muted = (...text) => h("span.muted", ...text);
export const empty = (text) => h("p.empty", text);

export function card(title, extra, ...body) {
  return h("section.card", h("header", h("h2", title), extra), body);
}

export function tile(label, value, note, kind = "") {
  const parts = [h("div.label", label), h("div.value", value), h("div.note", note)];
  return h("div.tile", { class: kind }, parts);
}

const ROWS_STEP = 100;
const tableStates = keptMap("tables");

/** Sorts rows by a column. Those that look equal there keep their order. */
function sortRows(rows, { order, look = order }, sign) {
  return rows
    .map((row) => ({ row, order: order(row), look: look(row) }))
    .sort((a, b) => (a.look === b.look ? 0 : sign * compare(a.order, b.order)))
    .map(({ row }) => row);
}

/**
 * Describes a sortable table, in which `key` identifies a row. A column has a `title`, a function
 * `cell`, and optionally `isNumber`, `isMinor`, which hides it on a narrow screen, and a function
 * `order` for sorting. If the cell rounds that, the function `look` returns its text. A column that
 * is false is left out. If `rows` is a List that lacks some, the table says so.
 */
export function table(id, allColumns, rows, key, emptyText) {
  if (rows.length === 0) return empty(emptyText);

  const columns = allColumns.filter(Boolean);
  if (!tableStates.has(id)) tableStates.set(id, { column: -1, sign: 1, limit: ROWS_STEP });
  const state = tableStates.get(id);
  if (columns[state.column]?.order) rows = sortRows(rows, columns[state.column], state.sign);

  const classOf = (column) => `${column.isNumber ? "number" : ""} ${column.isMinor ? "minor" : ""}`;
  const heading = (column, i) => {
    const onclick = () => {
      // A second click reverses the order. Numbers start with the largest.
      if (state.column === i) state.sign = -state.sign;
      else state.sign = column.isNumber ? -1 : 1;
      state.column = i;
      redraw();
    };
    const sort = state.column === i && (state.sign > 0 ? "ascending" : "descending");
    const title = column.order ? h("button", { onclick }, column.title) : column.title;
    return h("th", { class: classOf(column), "aria-sort": sort }, title);
  };

  const line = (row) =>
    h("tr", { key: key(row) }, columns.map((c) => h("td", { class: classOf(c) }, c.cell(row))));
  const showMore = () => {
    state.limit *= 4;
    redraw();
  };

  const body = h("tbody", rows.slice(0, state.limit).map(line));
  return [
    h("div.scroll", h("table", { id }, h("thead", h("tr", columns.map(heading))), body)),
    rows.length > state.limit &&
      h("footer", muted(`${count(state.limit)} of ${count(rows.length)} rows `),
        h("button.button", { onclick: showMore }, "Show more")),
    rows.lacks && h("footer", muted(`These are only those ${rows.lacks}.`)),
  ];
}

const filters = keptMap("filters");

/** Returns an event handler that sets the text of the filter with this id. */
export const setFilter = (id, text) => () => filters.set(id, text);

/**
 * Returns a search `field`, whether it `isFiltered`, and as `matches` the rows whose `text`
 * contains what the field holds.
 */
export function filterRows(id, rows, text) {
  const filter = filters.get(id) ?? "";
  const oninput = (event) => {
    filters.set(id, event.target.value);
    redraw();
  };

  const word = filter.trim().toLowerCase();
  const properties = { type: "search", placeholder: "Filter", "aria-label": "Filter" };
  return {
    field: h("input", { ...properties, key: id, value: filter, oninput }),
    isFiltered: word !== "",
    matches: word ? rows.filter((row) => text(row).toLowerCase().includes(word)) : rows,
  };
}

/** Compares numbers or strings. An unknown value is the smallest. */
export function compare(a, b) {
  if (a == null || b == null) return (a != null) - (b != null);
  if (a < b) return -1;
  return a > b ? 1 : 0;
}
