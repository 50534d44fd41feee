// The labelled inputs of forms. Each has a `node`, and a `value()` that throws if the input is invalid.

import { h, newId } from "../lib/dom.js";
import { parseDuration, parseTime, time } from "../lib/format.js";

/** @import { Attributes } from "../lib/dom.js" */
/** @typedef {Attributes & { hint?: string }} Options The input's attributes, and a line of help. */

/**
 * @param {string} label
 * @param {HTMLElement} control
 * @param {string} [hint]
 */
export function labelled(label, control, hint) {
  control.id = newId();
  const help = hint && h("p", { class: "detail", id: newId() }, hint);
  if (help) control.setAttribute("aria-describedby", help.id);
  return h("div", "field", h("label", { for: control.id }, label), control, help);
}

/**
 * @template T
 * @param {string} label
 * @param {Options} options
 * @param {(text: string) => T} parse
 */
export function field(label, { hint, ...attributes }, parse) {
  const input = h("input", {
    type: "text",
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    ...attributes,
  });
  return { node: labelled(label, input, hint), input, value: () => parse(input.value) };
}

/** @type {(label: string, options?: Options) => ReturnType<typeof field<string>>} */
export const textField = (label, options = {}) => field(label, options, (text) => text.trim());

/** @type {(label: string, options?: Options) => ReturnType<typeof field<string>>} */
export const passwordField = (label, options = {}) =>
  field(label, { type: "password", autocomplete: "new-password", ...options }, (text) => text);

/** @type {(label: string, options?: Options) => ReturnType<typeof field<number | undefined>>} */
export const numberField = (label, options = {}) =>
  field(label, { type: "number", min: 0, ...options }, (text) => (text ? Number(text) : undefined));

/** @type {(label: string, options?: Options) => ReturnType<typeof field<number | undefined>>} In seconds. */
export const durationField = (label, options = {}) =>
  field(label, { hint: "Such as 90s, 15m, 12h or 7d.", ...options }, (text) =>
    text.trim() ? parseDuration(text) : undefined,
  );

/** @type {(label: string, options?: Options) => ReturnType<typeof field<string[]>>} Names between commas or blanks. */
export const listField = (label, options = {}) => field(label, options, (text) => text.split(/[\s,]+/).filter(Boolean));

/**
 * A time as text, so that one can be pasted from a table. Its value is in milliseconds since 1970.
 * @param {string} label
 * @param {number | undefined} ms
 * @param {Options} options
 */
export function timeField(label, ms, options = {}) {
  const attributes = { placeholder: "YYYY-MM-DD hh:mm:ss", value: ms ? time(ms) : undefined, ...options };
  return field(label, attributes, (text) => (text.trim() ? parseTime(text.trim()) : undefined));
}

/**
 * @param {(string | [string, string])[]} choices Values, or pairs of a value and its text.
 * @param {string | undefined} chosen
 * @param {Attributes} attributes
 */
export function select(choices, chosen, attributes = {}) {
  const pairs = choices.map((choice) => (typeof choice === "string" ? [choice, choice] : choice));
  return h(
    "select",
    attributes,
    pairs.map(([value, text]) => h("option", { value, selected: value === chosen }, text)),
  );
}

/**
 * @param {string} label
 * @param {(string | [string, string])[]} choices
 * @param {string} [chosen]
 */
export function selectField(label, choices, chosen) {
  const input = select(choices, chosen);
  return { node: labelled(label, input), input, value: () => input.value };
}

/**
 * @param {string} label
 * @param {boolean} checked
 */
export function checkField(label, checked) {
  const input = h("input", { type: "checkbox", checked });
  return { node: h("label", "check", input, label), value: () => input.checked };
}

/**
 * Any number of choices.
 * @param {string} label
 * @param {string[]} choices
 * @param {string[]} chosen
 */
export function checksField(label, choices, chosen = []) {
  const checks = choices.map((choice) => checkField(choice, chosen.includes(choice)));
  return {
    node: h(
      "fieldset",
      "field",
      h("legend", "", label),
      h(
        "div",
        "checks",
        checks.map((check) => check.node),
      ),
    ),
    value: () => choices.filter((_, index) => checks[index].value()),
  };
}
