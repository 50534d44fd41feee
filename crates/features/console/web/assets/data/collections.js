// The commands that read and change hashes, lists, sets and sorted sets.

import { isSame } from "../lib/bytes.js";
import { selectField, textField } from "../ui/fields.js";
import { collection } from "./collection-view.js";
import { isError, matching, pairs } from "./redis.js";
import { nameField, valueField } from "./values.js";

/** @import { Element } from "./collection-view.js" */

const CHANGED = "it has changed since it was read; reload the key";

/** @param {Api.Blob} [score] */
const scoreField = (score) => textField("Score", { value: String(score ?? 0), required: true, inputmode: "decimal" });

/**
 * The page that a range by position has returned. It asked for one element more than fits, to learn whether others follow.
 * @param {Element[]} rows
 * @param {number} start
 * @param {number} length
 */
const byPosition = (rows, start, length) => ({
  rows: rows.slice(0, length),
  next: rows.length > length ? start + length : undefined,
});

export const HASH = collection({
  noun: "field",
  titles: ["Field", "Value"],
  lengthCommand: "HLEN",
  isSearchable: true,
  async page({ redis, key }, query, cursor, length) {
    const { rows, next } = await redis.scan(["HSCAN", key], matching(query), cursor, 2 * length);
    return { rows: pairs(rows).map(([name, value]) => ({ name, value })), next };
  },
  form() {
    const [name, value] = [nameField("Field"), valueField("Value")];
    return { node: [name.node, value.node], command: (key) => ["HSETNX", key, name.value(), value.value()] };
  },
  edit: ({ redis, key }, { name }, next) =>
    redis.expect(CHANGED, "HSETEX", key, "FXX", "KEEPTTL", "FIELDS", 1, name, next),
  remove: ({ redis, key }, { name }) => redis.call("HDEL", key, name),
});

/**
 * Positions shift when others push and pop, so the element is looked at once more.
 * @param {import("./redis-store.js").OpenKey} open
 * @param {Element} element
 */
async function checkPosition({ redis, key }, { name, value }) {
  const current = await redis.call("LINDEX", key, name);
  if (current === null || !isSame(current, value)) throw new Error(CHANGED);
}

export const LIST = collection({
  noun: "element",
  titles: ["Index", "Element"],
  lengthCommand: "LLEN",
  async page({ redis, key }, _, start = 0, length) {
    /** @type {Api.Blob[]} */
    const values = await redis.call("LRANGE", key, start, start + length);
    return byPosition(
      values.map((value, index) => ({ name: String(start + index), value })),
      start,
      length,
    );
  },
  form() {
    const [value, end] = [
      valueField("Element"),
      selectField("Position", [
        ["RPUSH", "At the tail"],
        ["LPUSH", "At the head"],
      ]),
    ];
    return { node: [value.node, end.node], command: (key) => [end.value(), key, value.value()] };
  },
  async edit(open, element, next) {
    await checkPosition(open, element);
    await open.redis.call("LSET", open.key, element.name, next);
  },
  async remove(open, element) {
    const [{ redis, key }, { name: index, value }] = [open, element];
    await checkPosition(open, element);
    if ((await redis.call("LPOS", key, value)) === Number(index)) return redis.call("LREM", key, 1, value);
    // Redis removes only by value, so a duplicate first gets a value of its own.
    const marker = `deleted-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;
    const [marked, removed] = await redis.pipeline(
      [
        ["LSET", key, index, marker],
        ["LREM", key, 1, marker],
      ],
      true,
    );
    if (!isError(removed)) return;
    if (!isError(marked)) await redis.call("LSET", key, index, value);
    throw new Error(removed.error);
  },
});

export const SET = collection({
  noun: "member",
  titles: [undefined, "Member"],
  lengthCommand: "SCARD",
  isSearchable: true,
  async page({ redis, key }, query, cursor, length) {
    const { rows, next } = await redis.scan(["SSCAN", key], matching(query), cursor, length);
    return { rows: rows.map((member) => ({ name: member, value: member })), next };
  },
  form() {
    const member = valueField("Member", "", 3);
    return { node: member.node, command: (key) => ["SADD", key, member.value()] };
  },
  async edit({ redis, key }, { name }, next) {
    await redis.expect(CHANGED, "SISMEMBER", key, name);
    if (isSame(name, next)) return;
    // Adding first keeps a set of one member, and so its expiry.
    const [added, removed] = await redis.all(
      [
        ["SADD", key, next],
        ["SREM", key, name],
      ],
      true,
    );
    if (removed) return;
    // The member went away after the check.
    if (added) await redis.call("SREM", key, next);
    throw new Error(CHANGED);
  },
  remove: ({ redis, key }, { name }) => redis.call("SREM", key, name),
});

export const SORTED_SET = collection({
  noun: "member",
  titles: ["Member", "Score"],
  lengthCommand: "ZCARD",
  isSearchable: true,
  async page({ redis, key }, query, cursor, length) {
    /** @param {Api.Blob[]} flat */
    const members = (flat) => pairs(flat).map(([name, value]) => ({ name, value }));
    if (query) {
      const { rows, next } = await redis.scan(["ZSCAN", key], matching(query), cursor, 2 * length);
      return { rows: members(rows), next };
    }
    const start = cursor ?? 0;
    return byPosition(members(await redis.call("ZRANGE", key, start, start + length, "WITHSCORES")), start, length);
  },
  form() {
    const [member, score] = [nameField("Member"), scoreField()];
    return { node: [member.node, score.node], command: (key) => ["ZADD", key, "NX", score.value(), member.value()] };
  },
  editor: scoreField,
  async edit({ redis, key }, { name }, score) {
    // The reply is also 0 if the member has this score already.
    if (!(await redis.call("ZADD", key, "XX", "CH", score, name))) await redis.expect(CHANGED, "ZSCORE", key, name);
  },
  remove: ({ redis, key }, { name }) => redis.call("ZREM", key, name),
});
