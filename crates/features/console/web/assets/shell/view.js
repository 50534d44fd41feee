// What a page gets from the shell while it is shown.

import { messageOf } from "../lib/api.js";
import { h, replace, update } from "../lib/dom.js";
import { ago } from "../lib/format.js";
import { poll } from "../lib/poll.js";
import { notice } from "../ui/parts.js";

export class View {
  /** @type {Map<unknown, string>} Why polls fail at the moment. */
  #failures = new Map();
  heading = h("h1");
  /** The buttons beside the page's title. */
  actions = h("div", "actions");
  problems = h("div", { class: "stack problems", role: "status" });

  /**
   * @param {URLSearchParams} params Those in the address.
   * @param {import("../cluster/feed.js").StatusFeed} cluster
   * @param {AbortSignal} signal Aborts when the user leaves the page.
   */
  constructor(params, cluster, signal) {
    this.params = params;
    this.cluster = cluster;
    this.signal = signal;
  }

  /** @param {string} title */
  setTitle(title) {
    replace(this.heading, title);
    document.title = `${title} · Polder`;
  }

  /** @param {import("../lib/dom.js").Children} buttons */
  setActions(...buttons) {
    replace(this.actions, buttons);
  }

  /** @param {(status: Api.Status) => void} show Runs with every new view of the cluster. */
  onStatus(show) {
    this.cluster.subscribe(show, this.signal);
  }

  /**
   * Runs `load` again and again. While it fails, the page keeps its content and says how old that is.
   * @param {string} what It completes "Cannot load …".
   * @param {() => Promise<void>} load
   * @param {number} intervalMs `Infinity` runs it only on demand.
   * @returns {() => Promise<void>} Runs it again at once.
   */
  poll(what, load, intervalMs = 3000) {
    let loadedMs = 0;
    const work = async () => {
      try {
        await load();
        loadedMs = Date.now();
        this.#failures.delete(load);
      } catch (error) {
        const age = loadedMs ? ` What is shown was loaded ${ago(loadedMs)}.` : "";
        this.#failures.set(load, `Cannot load ${what}. ${messageOf(error)}${age}`);
      }
      // The shell's banner already says so if the node does not answer at all.
      const shown = this.cluster.failure ? [] : [...this.#failures.values()];
      update(
        this.problems,
        shown.map((failure) => notice("warn", failure)),
      );
    };
    return poll(work, intervalMs, this.signal);
  }
}
