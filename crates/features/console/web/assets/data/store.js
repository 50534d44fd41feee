// What the data browser needs of a protocol, and the parts that the protocols share.

import { abbreviate } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { askToDelete } from "../ui/dialog.js";
import { ICONS, button, empty, mono } from "../ui/parts.js";

/** @import { Child } from "../lib/dom.js" */
/** @typedef {SizedKey & { tag: Child, note: string }} ListedKey */
/** @typedef {{ key: Api.Blob, bytes: number | undefined }} SizedKey The size is unknown if the user may not read it. */
/** @typedef {(next: Api.Blob | undefined) => void} Changed Reloads the list and shows the key `next`. */
/**
 * @typedef {object} Store
 * @property {string} searchHint
 * @property {HTMLSelectElement} [filter] A further control of the search.
 * @property {() => Promise<string>} describe A few words above the list.
 * @property {(query: string, cursor: any) => Promise<import("../ui/pager.js").Slice<ListedKey, any>>} list
 * @property {(query: string, cursor: any) => Promise<import("../ui/pager.js").Slice<SizedKey, any>>} measure
 * @property {(key: Api.Blob, changed: Changed) => Promise<Child>} open
 * @property {() => Promise<Api.Blob | undefined>} create Asks for a new key, and returns it unless the user cancels.
 */

export const PAGE_SIZE = 100;
/** The keys of a page of `measure`: the most that one request can ask about. */
export const MEASURED_KEYS = 1000;
const TITLE_CHARS_MAX = 500;

/**
 * @param {Child} tag
 * @param {Api.Blob} key
 * @param {Child} actions
 */
export function keyHead(tag, key, actions) {
  return h(
    "div",
    "key-head",
    tag,
    h("h2", "mono", abbreviate(key, TITLE_CHARS_MAX) || '""'),
    h("div", "actions", actions),
  );
}

export const missingKey = () => empty("This key does not exist", "It may have expired or been deleted.");

/**
 * @param {Api.Blob} key
 * @param {() => Promise<unknown>} run
 * @param {Changed} changed
 */
export function deleteKeyButton(key, run, changed) {
  const request = {
    title: "Delete the key",
    warning: [mono(abbreviate(key)), " and its value are deleted."],
    run,
    done: "The key is deleted.",
  };
  return button("Delete", async () => (await askToDelete(request)) && changed(undefined), {
    kind: "small",
    icon: ICONS.remove,
    name: "Delete the key",
  });
}
