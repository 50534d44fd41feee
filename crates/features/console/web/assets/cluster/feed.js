// The node's view of the cluster, polled once for all who show it.

import { get, messageOf } from "../lib/api.js";
import { poll } from "../lib/poll.js";

const INTERVAL_MS = 2000;

export class StatusFeed {
  /** @type {Api.Status | undefined} The latest one that arrived. */
  status;
  receivedMs = 0;
  /** Why the latest request failed, or empty. */
  failure = "";
  /** @type {Set<(status: Api.Status) => void>} */
  #subscribers = new Set();

  /**
   * @param {boolean} isAllowed A user without the right `view` gets no status.
   * @param {AbortSignal} signal
   */
  constructor(isAllowed, signal) {
    this.refresh = isAllowed ? poll(() => this.#load(), INTERVAL_MS, signal) : async () => {};
  }

  /**
   * @param {(status: Api.Status) => void} subscriber
   * @param {AbortSignal} signal
   */
  subscribe(subscriber, signal) {
    this.#subscribers.add(subscriber);
    signal.addEventListener("abort", () => this.#subscribers.delete(subscriber));
    if (this.status) subscriber(this.status);
  }

  async #load() {
    /** @type {Api.Status | undefined} */
    const status = await get("/status").catch((error) => void (this.failure = messageOf(error)));
    if (!status) return;
    [this.status, this.receivedMs, this.failure] = [status, Date.now(), ""];
    // Each in a task of its own, so that a fault in one page does not end the polling.
    this.#subscribers.forEach((subscriber) => queueMicrotask(() => subscriber(status)));
  }
}
