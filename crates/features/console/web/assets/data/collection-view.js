// A paged table of a key's elements, with search, add, edit and delete.

import { abbreviate } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { ask, askToDelete, inform } from "../ui/dialog.js";
import { Pager } from "../ui/pager.js";
import { ICONS, button, empty, iconButton, mono } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { fitting } from "./redis.js";
import { comparison, valueField, valueView } from "./values.js";

/** @import { Child } from "../lib/dom.js" */
/** @import { OpenKey, RedisType } from "./redis-store.js" */
/** @typedef {{ name: Api.Blob, value: Api.Blob }} Element The name identifies it, and the value can be edited. */
/**
 * @typedef {object} Collection
 * @property {string} noun What an element is called.
 * @property {[string | undefined, string]} titles Of the columns for names and values.
 * @property {string} lengthCommand
 * @property {boolean} [isSearchable]
 * @property {(open: OpenKey, query: string, cursor: any, length: number) => Promise<import("../ui/pager.js").Slice<Element, any>>} page
 * @property {RedisType["form"]} form Its command replies 0 if the element exists.
 * @property {(value: Api.Blob) => { node: Child, value: () => Api.Blob }} [editor] By default, one for any bytes.
 * @property {(open: OpenKey, element: Element, next: Api.Blob) => Promise<unknown>} edit
 * @property {(open: OpenKey, element: Element) => Promise<unknown>} remove
 */

/**
 * @param {Collection} type
 * @returns {RedisType}
 */
export function collection(type) {
  const { noun, lengthCommand, form } = type;
  return {
    lengthCommand,
    lengthTitle: `${noun[0].toUpperCase()}${noun.slice(1)}s`,
    form,
    view: (open) => view(type, open),
  };
}

/**
 * @param {Collection} type
 * @param {OpenKey} open
 */
async function view(type, open) {
  const { noun, titles } = type;
  let query = "";
  /** @param {boolean} hasChanged */
  const reload = async (hasChanged) => {
    if (hasChanged) await Promise.all([pager.reload(), open.refreshFacts()]);
  };
  /** @param {Element} element */
  const actions = (element) => {
    const name = `${noun} ${abbreviate(element.name, 40)}`;
    return [
      iconButton(ICONS.open, `Show ${name}`, () => inform(`The ${name}`, valueView(element.value))),
      open.writable && iconButton(ICONS.edit, `Edit ${name}`, () => edit(type, open, element).then(reload)),
      open.writable && iconButton(ICONS.remove, `Delete ${name}`, () => remove(type, open, element).then(reload)),
    ];
  };
  /** @type {(import("../ui/table.js").Column<Element> | false)[]} */
  const columns = [
    titles[0] !== undefined && { title: titles[0], cell: ({ name }) => mono(abbreviate(name)) },
    { title: titles[1], cell: ({ value }) => mono(abbreviate(value)) },
    { title: "Actions", kind: "buttons", cell: actions },
  ];
  /** @type {Pager<Element, any>} */
  const pager = new Pager(
    (cursor) => fitting((length) => type.page(open, query, cursor, length)),
    (rows, hasMore) =>
      rows.length
        ? table(`${noun}s`, columns, rows)
        : empty(`No ${noun}s`, hasMore && "The next page searches further."),
  );
  const search = h("input", { type: "search", placeholder: `Search ${noun}s`, "aria-label": `Search ${noun}s` });
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    query = search.value;
    pager.restart();
  };
  const add = () => {
    const { node, command } = type.form();
    const run = async () => {
      await open.redis.expectKey(open.key);
      await open.redis.expect(`the ${noun} exists`, ...command(open.key));
    };
    return ask({ title: `Add ${noun}`, body: node, action: "Add", run, done: "Added." }).then(reload);
  };
  await pager.restart();
  const toolbar = h(
    "div",
    "toolbar",
    h("form", { onsubmit }, type.isSearchable && search),
    open.writable && button(`Add ${noun}`, add, { kind: "small", icon: ICONS.add }),
  );
  return h("div", "fill", toolbar, pager.node);
}

/**
 * @param {Collection} type
 * @param {OpenKey} open
 * @param {Element} element
 */
function edit(type, open, element) {
  const next = type.editor?.(element.value) ?? valueField(type.titles[1], element.value);
  return ask({
    title: `Edit ${type.noun} ${abbreviate(element.name, 40)}`,
    body: next.node,
    review: () => comparison(element.value, next.value()),
    action: "Save",
    run: () => type.edit(open, element, next.value()),
    done: "Saved.",
  });
}

/**
 * @param {Collection} type
 * @param {OpenKey} open
 * @param {Element} element
 */
function remove(type, open, element) {
  const warning = [
    `The ${type.noun} `,
    mono(abbreviate(element.name)),
    " is deleted. A key ends with its last element.",
  ];
  return askToDelete({
    title: `Delete the ${type.noun}`,
    warning,
    run: () => type.remove(open, element),
    done: "Deleted.",
  });
}
