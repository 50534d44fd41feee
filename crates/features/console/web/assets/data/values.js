// Shows and edits values of any bytes.

import {
  abbreviate,
  escapeBytes,
  fromHex,
  hexDump,
  isPlainText,
  toBlob,
  toBytes,
  toHex,
  unescapeBytes,
} from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { field, labelled, select } from "../ui/fields.js";
import { segments } from "../ui/parts.js";

/** @import { Child } from "../lib/dom.js" */

const COMPARED_CHARS_MAX = 2000;

/** @type {Record<string, { write: (blob: Api.Blob) => string, read: (text: string) => Api.Blob }>} */
const FORMATS = {
  Text: { write: String, read: (text) => toBlob(toBytes(text)) },
  Escaped: { write: escapeBytes, read: unescapeBytes },
  Hex: { write: toHex, read: fromHex },
};

/**
 * Indents JSON without parsing its numbers, which could lose digits. Returns undefined for any other text.
 * @param {string} text
 */
function indentJson(text) {
  try {
    if (typeof JSON.parse(text) !== "object") return undefined;
  } catch {
    return undefined;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, 40))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|[[{]\s*[\]}]|[[{}\],:]|\s+/g, (token) => {
    if (token.length > 1) return token.trim();
    depth += Number("[{".includes(token)) - Number("]}".includes(token));
    if ("]}".includes(token)) return newLine() + token;
    return token === ":" ? ": " : token.trim() && token + newLine();
  });
}

/**
 * A whole value, in a format of the user's choice.
 * @param {Api.Blob} value
 * @param {Child} [actions]
 */
export function valueView(value, actions) {
  const json = isPlainText(value) ? indentJson(value) : undefined;
  /** @type {Record<string, () => string>} */
  const views = {
    ...(json && { JSON: () => json }),
    ...(isPlainText(value) ? { Text: () => String(value) } : { Escaped: () => escapeBytes(value) }),
    Hex: () => hexDump(value),
  };
  const text = h("pre", { class: "value", tabindex: 0, role: "group", "aria-label": "Value" });
  /** @param {string} format */
  const show = (format) => {
    text.classList.toggle("dump", format === "Hex");
    replace(text, views[format]() || h("span", "detail", "empty"));
  };
  const formats = Object.keys(views);
  show(formats[0]);
  return h("div", "value-view", h("div", "toolbar", segments("Format", formats, formats[0], show), actions), text);
}

/**
 * One line for a key or a name, with escapes.
 * @param {string} label
 * @param {Api.Blob} value
 */
export function nameField(label, value = "", hint = "Write \\xNN for any byte, and \\\\ for a backslash.") {
  return field(label, { class: "mono", value: escapeBytes(value), hint, required: true }, unescapeBytes);
}

/**
 * An editor for any bytes. Changing its format converts what was typed.
 * @param {string} label
 * @param {Api.Blob} initial
 */
export function valueField(label, initial = "", rows = 6) {
  let format = isPlainText(initial) ? "Text" : "Escaped";
  const input = h("textarea", { class: "mono", rows, spellcheck: "false", autocapitalize: "off" });
  input.value = FORMATS[format].write(initial);
  const value = () => FORMATS[format].read(input.value);
  const convert = () => {
    try {
      const bytes = value();
      if (formats.value === "Text" && !isPlainText(bytes)) throw new Error("These bytes are not plain text.");
      format = formats.value;
      input.value = FORMATS[format].write(bytes);
    } catch (error) {
      formats.value = format;
      input.setCustomValidity(error instanceof Error ? error.message : "");
      input.reportValidity();
      input.oninput = input.onblur = () => input.setCustomValidity("");
    }
  };
  const formats = select(Object.keys(FORMATS), format, { class: "small", "aria-label": "Format", onchange: convert });
  // The label's line is drawn above the input, but the input is the first to get the focus.
  const node = labelled(label, input);
  node.append(h("div", "field-format", formats));
  return { node, value };
}

/**
 * The review of an edit.
 * @param {Api.Blob} before
 * @param {Api.Blob} after
 */
export function comparison(before, after) {
  /** @type {(title: string, tone: string, value: Api.Blob) => Child} */
  const side = (title, tone, value) =>
    h(
      "div",
      "field",
      h("h3", "", title),
      h("pre", { class: `value ${tone}`, tabindex: 0 }, abbreviate(value, COMPARED_CHARS_MAX)),
    );
  return [side("Now", "bad", before), side("After saving", "good", after)];
}
