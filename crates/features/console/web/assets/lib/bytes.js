// Byte strings: between the API's form, bytes, and text that shows every byte unambiguously.

const ENCODER = new TextEncoder();
const DECODER = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** Characters that are invisible, break a line, or reorder their neighbours. */
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
/** @type {Record<string, string>} */
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
/** @type {Record<string, number>} */
const ESCAPED_BYTES = { n: 10, r: 13, t: 9, "\\": 92, '"': 34 };

/** @param {number} byte */
const hex = (byte) => byte.toString(16).padStart(2, "0");

/** @param {Api.Blob} blob */
export function toBytes(blob) {
  return typeof blob === "string" ? ENCODER.encode(blob) : Uint8Array.from(atob(blob.base64), (c) => c.charCodeAt(0));
}

/** @param {Uint8Array} bytes */
function decode(bytes) {
  try {
    return DECODER.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * @param {Uint8Array} bytes
 * @returns {Api.Blob}
 */
export function toBlob(bytes) {
  return decode(bytes) ?? toBase64(bytes);
}

/** @param {Uint8Array} bytes */
const toBase64 = (bytes) => ({ base64: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) });

/**
 * The form to send. JSON's escapes take up to six bytes for one, so a text that needs them travels as base64.
 * @param {Api.Blob} blob
 * @returns {Api.Blob}
 */
export const forRequest = (blob) =>
  typeof blob === "string" && /[\p{Cc}"\\]/u.test(blob) ? toBase64(toBytes(blob)) : blob;

/**
 * @param {Api.Blob} one
 * @param {Api.Blob} other
 */
export const isSame = (one, other) => JSON.stringify(one) === JSON.stringify(other);

/**
 * Replaces the characters of a text that could mislead by their escapes.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(HIDDEN, (c) => ESCAPES[c] ?? Array.from(ENCODER.encode(c), (byte) => `\\x${hex(byte)}`).join(""));
}

/**
 * One line that `unescapeBytes` turns back into the same bytes.
 * @param {Api.Blob} blob
 * @returns {string}
 */
export function escapeBytes(blob) {
  if (typeof blob === "string") return visible(blob.replaceAll("\\", "\\\\"));
  const bytes = toBytes(blob);
  let text = "";
  for (let at = 0; at < bytes.length;) {
    const length = bytes[at] >= 0xf0 ? 4 : bytes[at] >= 0xe0 ? 3 : bytes[at] >= 0xc2 ? 2 : 1;
    const mayBeValid = length === 1 ? bytes[at] < 0x80 : (bytes[at + 1] & 0xc0) === 0x80;
    const character = mayBeValid ? decode(bytes.subarray(at, at + length)) : null;
    text += character === null ? `\\x${hex(bytes[at])}` : escapeBytes(character);
    at += character === null ? 1 : length;
  }
  return text;
}

/**
 * Reads `\xNN`, `\n`, `\r`, `\t`, `\"` and `\\`. Any other backslash stands for itself.
 * @param {string} text
 */
export function unescapeBytes(text) {
  const parts = text.split(/\\(x[0-9a-fA-F]{2}|[nrt\\"])/).flatMap((part, index) => {
    if (index % 2 === 0) return [...ENCODER.encode(part)];
    return [ESCAPED_BYTES[part] ?? parseInt(part.slice(1), 16)];
  });
  return toBlob(Uint8Array.from(parts));
}

/**
 * The start of a value, for a table's cell.
 * @param {Api.Blob} blob
 */
export function abbreviate(blob, length = 200) {
  // A multiple of four characters of base64 is valid by itself.
  const start = typeof blob === "string" ? blob.slice(0, length + 1) : { base64: blob.base64.slice(0, 4 * length) };
  const text = escapeBytes(start);
  return text.length > length ? `${text.slice(0, length)}…` : text;
}

/**
 * Whether a text area shows it and returns it unchanged.
 * @param {Api.Blob} blob
 * @returns {blob is string}
 */
export const isPlainText = (blob) => typeof blob === "string" && blob.replace(/[\n\t]|\u200d/g, "").search(HIDDEN) < 0;

/** @param {Api.Blob} blob */
export const toHex = (blob) => Array.from(toBytes(blob), hex).join(" ");

/** @param {string} text */
export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error("write each byte as two hexadecimal digits");
  return toBlob(Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16)));
}

/**
 * Lines of 16 bytes: the offset, the bytes, and those that are printable.
 * @param {Api.Blob} blob
 */
export function hexDump(blob) {
  const bytes = toBytes(blob);
  const lines = Array.from({ length: Math.ceil(bytes.length / 16) }, (_, line) => {
    const row = [...bytes.subarray(16 * line, 16 * line + 16)];
    const ascii = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    return `${(16 * line).toString(16).padStart(6, "0")}  ${row.map(hex).join(" ").padEnd(47)}  ${ascii}`;
  });
  return lines.join("\n");
}
