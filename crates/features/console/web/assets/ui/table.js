// Tables. On a phone, each row becomes a list of labelled values.

import { h, update } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { ICONS, empty, iconButton, loading } from "./parts.js";

/** @import { Child } from "../lib/dom.js" */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Child} cell
 * @property {(row: Row) => number | string} [sort] Makes the column sortable by this value.
 * @property {"number" | "nowrap" | "wide" | "buttons"} [kind]
 */

/**
 * A table of all its rows.
 * @template Row
 * @param {string} label
 * @param {(Column<Row> | false)[]} columns
 * @param {Row[]} rows
 * @param {(column: Column<Row>) => HTMLElement} heading
 */
export function table(label, columns, rows, heading = plainHeading) {
  const shown = columns.filter((column) => column !== false);
  const cells = (/** @type {Row} */ row) =>
    shown.map(({ title, kind, cell }) => h("td", { class: kind, "data-label": title }, cell(row)));
  const body = h(
    "tbody",
    "",
    rows.map((row) => h("tr", "", cells(row))),
  );
  const content = h("table", "", h("thead", "", h("tr", "", shown.map(heading))), body);
  return h("div", { class: "table", role: "group", "aria-label": label, tabindex: 0 }, content);
}

/** @param {{ title: string, kind?: string }} column */
function plainHeading({ title, kind }) {
  return h("th", { scope: "col", class: kind }, kind === "buttons" ? h("span", "unseen", title) : title);
}

/**
 * The foot of a paged list.
 * @param {string} summary
 * @param {(() => unknown) | false} previous
 * @param {(() => unknown) | false} next
 */
export function pageButtons(summary, previous, next) {
  const buttons = (previous || next) && [
    iconButton(ICONS.back, "Previous page", previous || (() => {}), !previous),
    iconButton(ICONS.next, "Next page", next || (() => {}), !next),
  ];
  return h("div", "pager", h("span", "", summary), buttons);
}

/**
 * A table that filters, sorts and pages rows that are all in memory, and keeps that state when they are replaced.
 * @template Row
 */
export class LiveTable {
  /** @type {Row[] | undefined} */
  #rows;
  /** @type {Column<Row> | undefined} */
  #sorted;
  #isDescending = false;
  #page = 0;
  #options;
  node = h("div");
  /** The input that filters, for the page to place. It needs the option `text`. */
  filter;

  /**
   * @param {object} options
   * @param {string} options.label
   * @param {(Column<Row> | false)[]} options.columns
   * @param {[string, string?]} options.empty A title and a hint.
   * @param {(row: Row) => string} [options.text] What the filter searches.
   * @param {number} [options.pageSize]
   */
  constructor(options) {
    this.#options = options;
    const oninput = () => this.#turnTo(0);
    const name = `Filter ${options.label.toLowerCase()}`;
    this.filter = h("input", { type: "search", placeholder: "Filter", "aria-label": name, oninput });
    this.#render();
  }

  /** @param {Row[]} rows */
  set(rows) {
    this.#rows = rows;
    this.#render();
  }

  /** Shows the rows again, after a change of something else that their cells read. */
  redraw() {
    this.#render();
  }

  /** @param {number} page */
  #turnTo(page) {
    this.#page = page;
    this.#render();
  }

  /** @param {Row[]} all */
  #select(all) {
    const words = this.filter.value.toLowerCase().split(/\s+/).filter(Boolean);
    const rows = all.filter((row) => words.every((word) => this.#options.text?.(row).toLowerCase().includes(word)));
    const [by, sign] = [this.#sorted?.sort, this.#isDescending ? -1 : 1];
    return by ? rows.sort((a, b) => sign * (by(a) < by(b) ? -1 : Number(by(a) > by(b)))) : rows;
  }

  #render() {
    const { label, columns, pageSize = 25 } = this.#options;
    if (!this.#rows) return update(this.node, loading());
    const rows = this.#select(this.#rows);
    if (rows.length === 0) {
      return update(this.node, this.#rows.length ? empty("Nothing matches the filter") : empty(...this.#options.empty));
    }
    const page = (this.#page = Math.min(this.#page, Math.ceil(rows.length / pageSize) - 1));
    const [start, end] = [page * pageSize, Math.min((page + 1) * pageSize, rows.length)];
    const foot = pageButtons(
      `${count(start + 1)}–${count(end)} of ${count(rows.length)}`,
      page > 0 && (() => this.#turnTo(page - 1)),
      end < rows.length && (() => this.#turnTo(page + 1)),
    );
    const body = table(label, columns, rows.slice(start, end), (column) => this.#heading(column));
    update(this.node, body, rows.length > pageSize && foot);
  }

  /** @param {Column<Row>} column */
  #heading(column) {
    if (!column.sort) return plainHeading(column);
    const order = column === this.#sorted && (this.#isDescending ? "descending" : "ascending");
    const onclick = () => {
      [this.#sorted, this.#isDescending] = [column, order === "ascending"];
      this.#turnTo(0);
    };
    const toggle = h("button", { type: "button", onclick }, column.title);
    return h("th", { scope: "col", class: column.kind, "aria-sort": order }, toggle);
  }
}
