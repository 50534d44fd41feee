// Command lines and replies as redis-cli writes them.

import { escapeBytes, unescapeBytes, visible } from "../lib/bytes.js";

/**
 * Splits a line at blanks. Escapes count within double quotes, and not within single ones.
 * @param {string} line
 * @returns {Api.Blob[]}
 */
export function splitWords(line) {
  const word = /\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s"']\S*))(?=\s|$)/sy;
  const words = [];
  while (word.lastIndex < line.length) {
    const match = word.exec(line);
    if (!match) throw new Error("a quote is not closed, or not followed by a space");
    const [, double, single, bare] = match;
    words.push(double === undefined ? (single?.replaceAll("\\'", "'") ?? bare) : unescapeBytes(double));
  }
  return words;
}

/**
 * @param {Api.RedisReply | bigint} reply
 * @param {boolean} isNested
 * @returns {string}
 */
export function formatReply(reply, isNested = false) {
  if (reply === null) return "(nil)";
  if (typeof reply === "number" || typeof reply === "bigint") return `(integer) ${reply}`;
  if (Array.isArray(reply)) return formatArray(reply);
  if (typeof reply === "object" && "error" in reply) return `(error) ${visible(reply.error)}`;
  if (typeof reply === "object" && "status" in reply) return visible(reply.status);
  // Reports such as INFO's end with a line break.
  if (typeof reply === "string" && !isNested && reply.endsWith("\n"))
    return reply.trimEnd().split(/\r?\n/).map(visible).join("\n");
  return `"${escapeBytes(reply).replaceAll('"', '\\"')}"`;
}

/** @param {Api.RedisReply[]} items */
function formatArray(items) {
  const width = String(items.length).length;
  const indent = `\n${" ".repeat(width + 2)}`;
  const lines = items.map(
    (item, index) => `${String(index + 1).padStart(width)}) ${formatReply(item, true).replaceAll("\n", indent)}`,
  );
  return lines.join("\n") || "(empty array)";
}
