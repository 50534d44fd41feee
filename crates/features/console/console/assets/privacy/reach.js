// Searches a namespace for the keys that a rule would cover, before the rule is added.

import { Redis } from "../data/redis.js";
import { messageOf, post } from "../lib/api.js";
import { abbreviate, toBytes } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { notice } from "../ui/parts.js";

/** @typedef {{ keys: Api.Blob[], more: boolean }} Candidates */

/** The keys that are read from each database. */
const CANDIDATES_MAX = 1000;
const EXAMPLES = 5;

/**
 * @param {Api.NamespacePrivacy} namespace
 * @param {string} pattern
 */
export async function reachOf(namespace, pattern) {
  const isOpen = pattern.endsWith("*");
  const [prefix, suffix] = (isOpen ? pattern.slice(0, -1) : pattern).split("{subject}");
  try {
    const { keys, more } = await (namespace.layout === "coordination" ? etcdKeys : redisKeys)(namespace, prefix);
    const [expression, decoder] = [expressionOf(prefix, suffix, isOpen), new TextDecoder()];
    const matches = keys.filter((key) => expression.test(decoder.decode(toBytes(key))));
    const amount = plural(matches.length, "key");
    const examples = matches.slice(0, EXAMPLES).map((key) => abbreviate(key, 80));
    return [
      h(
        "p",
        "",
        more
          ? `A search of part of the namespace found ${amount}. There may be many more.`
          : `The pattern matches ${amount} now.`,
      ),
      examples.length > 0 && h("pre", "value", examples.join("\n"), matches.length > EXAMPLES && "\n…"),
    ];
  } catch (error) {
    return notice("warn", `The matching keys cannot be shown. ${messageOf(error)}`);
  }
}

/**
 * The same keys as `privacy::Pattern` matches: a subject excludes its delimiter.
 * @param {string} prefix
 * @param {string | undefined} suffix What follows the subject, if the pattern has one.
 * @param {boolean} isOpen
 */
function expressionOf(prefix, suffix, isOpen) {
  const literal = (/** @type {string} */ text) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  const delimiter = isOpen ? suffix?.[0] : [suffix?.[0], prefix.at(-1)].find((next) => next === ":" || next === "/");
  const rest = suffix === undefined ? "" : `[^${literal(delimiter ?? "")}]+${literal(suffix)}`;
  return new RegExp(`^${literal(prefix)}${rest}${isOpen ? "" : "$"}`);
}

/** @type {(namespace: Api.NamespacePrivacy, prefix: string) => Promise<Candidates>} */
async function etcdKeys({ name }, prefix) {
  /** @type {Api.EtcdPage} */
  const { entries, more } = await post("/data/etcd/range", {
    namespace: name,
    key: prefix,
    prefix: true,
    keys_only: true,
    limit: CANDIDATES_MAX,
  });
  return { keys: entries.map(({ key }) => key), more };
}

/** @type {(namespace: Api.NamespacePrivacy, prefix: string) => Promise<Candidates>} */
async function redisKeys({ name, layout, databases }, prefix) {
  const filter = ["MATCH", `${prefix.replace(/[\\*?[]/g, "\\$&")}*`];
  const pages = [];
  for (let db = 0; db < databases; db++) {
    const redis = new Redis({ name, layout, databases, db, writable: false });
    pages.push(await redis.scan(["SCAN"], filter, undefined, CANDIDATES_MAX));
  }
  return { keys: pages.flatMap((page) => page.rows), more: pages.some((page) => page.next) };
}
