// Short messages that disappear by themselves.

import { messageOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { notice } from "./parts.js";

const SHOWN_MS = 5000;

/** The region that shows them. The shell places it. */
export const toasts = h("div", { class: "toasts", role: "status" });

/**
 * @param {string} message
 * @param {import("./parts.js").Tone} tone
 */
export function toast(message, tone = "good") {
  const node = notice(tone, message);
  toasts.replaceChildren(node);
  setTimeout(() => node.remove(), SHOWN_MS);
}

/** @param {unknown} error */
export const toastError = (error) => toast(messageOf(error), "bad");
