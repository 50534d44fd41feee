// Small stateless pieces of pages.

import { h, svg } from "../lib/dom.js";
import { nodeList } from "../lib/format.js";
import { href } from "../lib/route.js";

/** @import { Child, Children } from "../lib/dom.js" */
/** @typedef {"good" | "warn" | "bad" | "info" | "plain"} Tone */

export const ICONS = {
  good: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM8.3 12.3l2.5 2.5 4.9-5.2",
  warn: "M12 4 2.8 19.5h18.4L12 4ZM12 10v4.2M12 17v.1",
  bad: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM12 7.5v5.3M12 16.2v.1",
  info: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM12 11v5.5M12 7.8v.1",
  plain: "M5 12h14",
  add: "M12 5v14M5 12h14",
  edit: "M4 20h4L19 9l-4-4L4 16v4ZM13 7l4 4",
  remove: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5",
  reload: "M20 12a8 8 0 1 1-2.5-5.8M20 4v4.5h-4.5",
  download: "M12 4v11M7.5 11l4.5 4.5 4.5-4.5M5 20h14",
  open: "M14 4h6v6M20 4l-7 7M10 20H4v-6M4 20l7-7",
  back: "M14 6l-6 6 6 6",
  next: "M10 6l6 6-6 6",
  menu: "M4 7h16M4 12h16M4 17h16",
  theme: "M20 14.5A8 8 0 0 1 9.5 4 8.2 8.2 0 1 0 20 14.5Z",
};

/** @param {string} path */
export function icon(path) {
  return svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: path }));
}

/**
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {{ kind?: string, icon?: string, name?: string, disabled?: boolean }} [options] `kind` is any of `primary`,
 *   `danger` and `small`. `name` is for screen readers, where the label alone is ambiguous.
 */
export function button(label, onclick, { kind = "", icon: path, name, disabled } = {}) {
  const attributes = { type: "button", class: `button ${kind}`, "aria-label": name, disabled, onclick };
  return h("button", attributes, path && icon(path), label);
}

/**
 * @param {string} path
 * @param {string} name
 * @param {() => unknown} onclick
 */
export function iconButton(path, name, onclick, disabled = false) {
  return h(
    "button",
    { type: "button", class: "icon-button", "aria-label": name, title: name, disabled, onclick },
    icon(path),
  );
}

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const badge = (tone, text) => h("span", `badge ${tone}`, text);

/** @type {Record<string, Tone | undefined>} */
const SEVERITY_TONES = { critical: "bad", error: "bad", warning: "warn" };

/** @param {string} severity */
export const toneOf = (severity) => SEVERITY_TONES[severity] ?? "info";

/** @param {string[]} names */
export const tags = (names) =>
  names.length > 0 &&
  h(
    "span",
    "tags",
    names.map((name) => badge("plain", name)),
  );

/**
 * @param {Tone} tone
 * @param {Children} children
 */
export const notice = (tone, ...children) =>
  h("div", `notice ${tone}`, icon(ICONS[tone]), h("div", "", children.map(prose)));

/**
 * Shows the `quoted` commands and settings of a message as code. Not for keys or values, whose backticks are data.
 * @param {Child} message
 * @returns {Child}
 */
export function prose(message) {
  if (typeof message !== "string" || !message.includes("`")) return message;
  return message.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", "", part) : part));
}

/** @param {number} id */
export const nodeLink = (id) => h("a", { href: href("node", { id }) }, `Node ${id}`);

/** @param {number[]} missing The nodes that a report lacks. */
export function missingNotice(missing) {
  return missing.length > 0 && notice("warn", `This leaves out ${nodeList(missing)}, which did not answer.`);
}

/**
 * A titled section of a page.
 * @param {string} title
 * @param {Child} content
 * @param {Child} [actions]
 */
export function card(title, content, actions) {
  return h("section", "card", h("div", "card-head", h("h2", "", title), h("div", "actions", actions)), content);
}

/**
 * What stands where there is nothing to show.
 * @param {string} title
 * @param {Child} [hint]
 */
export const empty = (title, hint) => h("div", "empty", h("strong", "", title), hint && h("p", "", prose(hint)));

export const loading = () => h("div", "empty loading", "Loading…");

/** @param {Record<string, Child>} values Those that are false are left out. */
export function facts(values) {
  const shown = Object.entries(values).filter(([, value]) => value !== false);
  return h(
    "dl",
    "facts",
    shown.map(([name, value]) => h("div", "", h("dt", "", name), h("dd", "", value))),
  );
}

/**
 * A cell of two lines.
 * @param {Child} main
 * @param {Child} detail
 */
export const stacked = (main, detail) => h("div", "", h("div", "", main), detail && h("div", "detail", detail));

/** @param {Child} text */
export const mono = (text) => h("span", "mono", text);

/**
 * A horizontal bar that covers a part of its track.
 * @param {number} length From 0 to 1.
 * @param {number} start
 */
export function bar(length, start = 0) {
  const part = svg("rect", { x: `${100 * start}%`, width: `${Math.max(100 * length, 0.5)}%`, height: "100%", rx: 2 });
  return svg("svg", { class: "bar", "aria-hidden": "true" }, part);
}

/**
 * A share in words, above its bar.
 * @param {number} share From 0 to 1. More fills the bar.
 * @param {Child} text
 * @param {Child} [detail]
 */
export function shareBar(share, text, detail) {
  return h("div", "share-bar", text, detail && [" ", h("span", "detail", detail)], bar(Math.min(share, 1)));
}

/**
 * Buttons of which one is pressed.
 * @param {string} label
 * @param {string[]} choices
 * @param {string} chosen
 * @param {(choice: string) => void} onChoose
 */
export function segments(label, choices, chosen, onChoose) {
  /** @type {HTMLButtonElement[]} */
  const buttons = choices.map((choice) => {
    const onclick = () => {
      buttons.forEach((other, index) => other.setAttribute("aria-pressed", String(choices[index] === choice)));
      onChoose(choice);
    };
    return h("button", { type: "button", "aria-pressed": String(choice === chosen), onclick }, choice);
  });
  return h("div", { class: "segments", role: "group", "aria-label": label }, buttons);
}
