// Pages through a list that the node delivers by cursors. Only one page is in memory.

import { messageOf } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { loading, notice } from "./parts.js";
import { pageButtons } from "./table.js";

/** @import { Child } from "../lib/dom.js" */
/**
 * @template Row, Cursor
 * @typedef {{ rows: Row[], next: Cursor | undefined }} Slice `next` is undefined on the last page.
 */

/** @template Row, Cursor */
export class Pager {
  /** @type {(Cursor | undefined)[]} The cursors of the pages up to the current one. */
  #cursors = [undefined];
  /** @type {Slice<Row, Cursor> | undefined} */
  #slice;
  #latestRequest = 0;
  #load;
  #show;
  node = h("div", "paged", loading());

  /**
   * @param {(cursor: Cursor | undefined) => Promise<Slice<Row, Cursor>>} load
   * @param {(rows: Row[], hasMore: boolean) => Child} show
   */
  constructor(load, show) {
    this.#load = load;
    this.#show = show;
  }

  /** Loads the first page. */
  restart() {
    return this.#turnTo([undefined]);
  }

  /** Loads the current page again. */
  reload() {
    return this.#turnTo(this.#cursors);
  }

  /** The same for a poll, which must not overtake the user's request for another page. */
  async refresh() {
    if (!this.node.hasAttribute("aria-busy")) await this.reload();
  }

  /** Shows the rows that were loaded last. */
  render() {
    if (!this.#slice) return;
    const [{ rows, next }, cursors] = [this.#slice, this.#cursors];
    const previous = cursors.length > 1 && (() => this.#turnTo(cursors.slice(0, -1)));
    const following = next !== undefined && (() => this.#turnTo([...cursors, next]));
    const foot = (previous || following) && pageButtons(`Page ${cursors.length}`, previous, following);
    update(this.node, h("div", "rows", this.#show(rows, next !== undefined)), foot);
  }

  /** @param {(Cursor | undefined)[]} cursors */
  async #turnTo(cursors) {
    const request = ++this.#latestRequest;
    this.node.setAttribute("aria-busy", "true");
    try {
      const slice = await this.#load(cursors.at(-1));
      if (request !== this.#latestRequest) return;
      if (cursors !== this.#cursors) this.node.firstElementChild?.scrollTo(0, 0);
      [this.#slice, this.#cursors] = [slice, cursors];
      this.render();
    } catch (error) {
      if (request !== this.#latestRequest) return;
      this.#slice = undefined;
      update(this.node, h("div", "padded", notice("bad", messageOf(error))));
    }
    this.node.removeAttribute("aria-busy");
  }
}
