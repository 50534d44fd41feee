// Saves a JSON document as a file.

import { h } from "./dom.js";

/** The browser has begun to save the file by then. */
const URL_LIFE_MS = 60_000;

/**
 * @param {string} name
 * @param {string} json
 */
export function download(name, json) {
  const url = URL.createObjectURL(new Blob([json, "\n"], { type: "application/json" }));
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), URL_LIFE_MS);
}
