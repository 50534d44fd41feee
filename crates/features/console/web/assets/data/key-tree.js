// Keys grouped by prefix, the largest first. The scan is bounded, and the tree says when it is partial.

import { messageOf } from "../lib/api.js";
import { abbreviate, escapeBytes } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { count, plural, size } from "../lib/format.js";
import { ICONS, bar, button, empty, icon, loading, notice } from "../ui/parts.js";

/** @import { Child } from "../lib/dom.js" */
/** @import { SizedKey, Store } from "./store.js" */
/** @typedef {SizedKey & { name: string }} Entry */
/** @typedef {{ path: string, isFolder: boolean, bytes: number, entries: Entry[] }} Branch A prefix, or one key. */

/** The pages that are read before the user has to ask for more. */
const PAGES_PER_SCAN = 10;
/** The keys that the browser holds. */
const KEYS_MAX = 100_000;
/** The branches that a folder shows at first, and adds with each click. */
const BRANCHES_STEP = 100;

export class KeyTree {
  #scan = newScan("");
  /** How many branches each open folder shows, by its prefix. */
  #open = new Map([["", BRANCHES_STEP]]);
  #store;
  #keyButton;
  node = h("div", "paged tree");

  /**
   * @param {Store} store
   * @param {(key: Api.Blob, content: Child) => Child} keyButton
   */
  constructor(store, keyButton) {
    this.#store = store;
    this.#keyButton = keyButton;
  }

  /** @param {string} query */
  restart(query) {
    this.#scan = newScan(query);
    return this.#extend();
  }

  async #extend() {
    const scan = this.#scan;
    [scan.isBusy, scan.failure] = [true, ""];
    try {
      for (let pages = 0; pages < PAGES_PER_SCAN && !scan.isComplete; pages++) {
        this.render();
        const { rows, next } = await this.#store.measure(scan.query, scan.cursor);
        if (scan !== this.#scan || !this.node.isConnected) return;
        for (const row of rows) {
          const name = escapeBytes(row.key);
          scan.entries.set(name, { ...row, name });
        }
        [scan.cursor, scan.isComplete] = [next, next === undefined];
      }
    } catch (error) {
      scan.failure = messageOf(error);
    }
    scan.isBusy = false;
    this.render();
  }

  render() {
    const { isBusy, isComplete, failure } = this.#scan;
    const entries = [...this.#scan.entries.values()];
    const total = entries.reduce((sum, { bytes }) => sum + (bytes ?? 0), 0);
    const unmeasured = entries.filter(({ bytes }) => bytes === undefined).length;
    const isFull = entries.length >= KEYS_MAX;
    const summary = [
      `${isComplete ? "" : "Partial: "}${plural(entries.length, "key")}, ${size(total)} uncompressed`,
      unmeasured > 0 && `; ${count(unmeasured)} of unknown size`,
      isFull && !isComplete && ". Search to narrow it down.",
    ];
    const more =
      !isComplete && !isFull && button("Scan more", () => this.#extend(), { kind: "small", disabled: isBusy });
    const none = isBusy ? loading() : !failure && empty(isComplete ? "No keys" : "No match so far");
    update(
      this.node,
      h(
        "div",
        { class: "rows", "aria-busy": isBusy && "true" },
        entries.length ? this.#level("", entries, total) : none,
      ),
      h("div", "pager", h("span", "", summary), more),
      failure && h("div", "padded", notice("bad", failure)),
    );
  }

  /**
   * @param {string} prefix
   * @param {Entry[]} entries
   * @param {number} total
   * @returns {Child}
   */
  #level(prefix, entries, total) {
    const [branches, shown] = [branchesOf(prefix, entries), this.#open.get(prefix) ?? 0];
    const items = branches.slice(0, shown).map(({ path, isFolder, bytes, entries }) => {
      const label = path.slice(prefix.length, prefix.length + 200) || abbreviate(entries[0].key) || '""';
      const name = h("span", "mono name", label);
      const isMeasured = entries.some((entry) => entry.bytes !== undefined);
      const weight = h("span", "detail weight", isMeasured ? size(bytes) : "–", bar(bytes / (total || 1)));
      if (!isFolder) return h("li", "", this.#keyButton(entries[0].key, [icon(""), name, weight]));
      const isOpen = this.#open.has(path);
      const attributes = {
        type: "button",
        "aria-expanded": String(isOpen),
        onclick: () => this.#show(path, isOpen ? 0 : BRANCHES_STEP),
      };
      const toggle = h(
        "button",
        attributes,
        icon(ICONS.next),
        name,
        h("span", "detail", plural(entries.length, "key")),
        weight,
      );
      return h("li", "", toggle, isOpen && this.#level(path, entries, total));
    });
    const onclick = () => this.#show(prefix, shown + BRANCHES_STEP);
    const rest =
      branches.length > shown &&
      h(
        "li",
        "",
        h(
          "button",
          { type: "button", class: "detail", onclick },
          icon(ICONS.add),
          `${count(branches.length - shown)} more`,
        ),
      );
    return h("ul", "", items, rest);
  }

  /**
   * @param {string} prefix
   * @param {number} branches 0 closes the folder.
   */
  #show(prefix, branches) {
    if (branches) this.#open.set(prefix, branches);
    else this.#open.delete(prefix);
    this.render();
  }
}

/** @param {string} query */
function newScan(query) {
  /** @type {Map<string, Entry>} By name, because a scan may return a key twice. */
  const entries = new Map();
  return { query, entries, cursor: /** @type {unknown} */ (undefined), isComplete: false, isBusy: false, failure: "" };
}

/**
 * Groups keys by their next segment, which ends with `:` or `/`. A key that is alone in its group gets no folder.
 * @param {string} prefix
 * @param {Entry[]} entries
 * @returns {Branch[]}
 */
function branchesOf(prefix, entries) {
  /** @type {Map<string, Entry[]>} */
  const groups = new Map();
  for (const entry of entries) {
    const rest = entry.name.slice(prefix.length);
    const path = prefix + (/^[:/]*[^:/]+[:/]/.exec(rest)?.[0] ?? rest);
    if (!groups.has(path)) groups.set(path, []);
    groups.get(path)?.push(entry);
  }
  const branches = [...groups].map(([path, entries]) => ({
    path: entries.length > 1 ? path : entries[0].name,
    isFolder: entries.length > 1,
    bytes: entries.reduce((sum, { bytes }) => sum + (bytes ?? 0), 0),
    entries,
  }));
  return branches.sort((a, b) => b.bytes - a.bytes || (a.path < b.path ? -1 : 1));
}
