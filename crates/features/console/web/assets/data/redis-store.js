// The data browser for Redis keys: the list, and what all types have in common.

import { ApiError } from "../lib/api.js";
import { escapeBytes, isSame, unescapeBytes } from "../lib/bytes.js";
import { h, replace, update } from "../lib/dom.js";
import { count, duration, plural, size } from "../lib/format.js";
import { ask } from "../ui/dialog.js";
import { durationField, select, selectField } from "../ui/fields.js";
import { ICONS, button, empty, facts, iconButton } from "../ui/parts.js";
import { HASH, LIST, SET, SORTED_SET } from "./collections.js";
import { Redis, isError, isPattern, matching } from "./redis.js";
import { MEASURED_KEYS, deleteKeyButton, keyHead, missingKey } from "./store.js";
import { STREAM } from "./stream.js";
import { STRING } from "./string.js";
import { nameField } from "./values.js";

/** @import { Child } from "../lib/dom.js" */
/** @import { Command, ScanCursor } from "./redis.js" */
/** @import { Changed, Store } from "./store.js" */
/**
 * @typedef {object} OpenKey
 * @property {Redis} redis
 * @property {Api.Blob} key
 * @property {boolean} writable
 * @property {() => Promise<void>} refreshFacts Updates the length and size after a change of the value.
 */
/**
 * @typedef {object} RedisType
 * @property {string} lengthCommand
 * @property {string} lengthTitle
 * @property {() => { node: Child, command: (key: Api.Blob) => Command }} form The inputs for the first value of a new key.
 * @property {(open: OpenKey) => Child | Promise<Child>} view
 */

/** @type {Record<string, RedisType>} By the reply to TYPE. */
const TYPES = { string: STRING, hash: HASH, list: LIST, set: SET, zset: SORTED_SET, stream: STREAM };

/** @param {string} type */
const typeTag = (type) => h("span", `type ${type}`, type);

/**
 * @param {import("./scope.js").Scope} scope
 * @returns {Store}
 */
export function redisStore(scope) {
  const redis = new Redis(scope);
  const filter = select([["", "All types"], ...Object.keys(TYPES)], "", { "aria-label": "Type" });
  return {
    searchHint: "Text, or user:*",
    filter,
    describe: async () => plural(await redis.call("DBSIZE"), "key"),
    list: (query, cursor) => list(redis, query, filter.value, cursor),
    async measure(query, cursor) {
      const { rows, next } = await redis.scan(["SCAN"], scanFilter(query, filter.value), cursor, MEASURED_KEYS);
      const sizes = await sizesOf(redis, rows);
      const sized = rows.map((key, index) => ({ key, bytes: sizes[index] ?? undefined }));
      return { rows: sized.filter((_, index) => sizes[index] !== null), next };
    },
    open: (key, changed) => open(redis, key, changed),
    create: () => create(redis),
  };
}

/** @type {(query: string, type: string) => Command} */
const scanFilter = (query, type) => [...matching(query), ...(type ? ["TYPE", type] : [])];

/**
 * The bytes of each key: null if it was deleted since the scan, and undefined if the user may not ask. The node
 * samples five elements of a collection, so a large key costs no more than a small one.
 * @param {Redis} redis
 * @param {Api.Blob[]} keys
 * @returns {Promise<(number | null | undefined)[]>}
 */
async function sizesOf(redis, keys) {
  try {
    const sizes = await redis.pipeline(keys.map((key) => ["MEMORY", "USAGE", key]));
    return sizes.map((bytes) => (isError(bytes) ? undefined : bytes));
  } catch (error) {
    if (!(error instanceof ApiError) || error.code !== "body_too_large") throw error;
    if (keys.length === 1) return [undefined];
    const half = keys.length >> 1;
    return [...(await sizesOf(redis, keys.slice(0, half))), ...(await sizesOf(redis, keys.slice(half)))];
  }
}

/**
 * @param {Redis} redis
 * @param {string} query
 * @param {string} type
 * @param {ScanCursor | undefined} cursor
 */
async function list(redis, query, type, cursor) {
  const page = await redis.scan(["SCAN"], scanFilter(query, type), cursor);
  // A scan may take many pages to reach the key that was typed in full.
  const exact = query && !type && !isPattern(query) ? [unescapeBytes(query)] : [];
  /** @type {Api.Blob[]} */
  const found = page.rows.filter((key) => !exact.some((other) => isSame(key, other)));
  found.sort((a, b) => escapeBytes(a).localeCompare(escapeBytes(b), "en", { numeric: true }));
  const keys = cursor ? found : [...exact, ...found];
  const questions = keys.flatMap((key) => [
    ["TYPE", key],
    ["PTTL", key],
  ]);
  const [replies, sizes] = await Promise.all([redis.pipeline(questions), sizesOf(redis, keys)]);
  const rows = keys.flatMap((key, index) => {
    const [type, ttl, bytes] = [replies[2 * index], replies[2 * index + 1], sizes[index] ?? undefined];
    if (isError(type)) {
      // Without its type, only the scan or a size proves that the key exists.
      const exists = bytes !== undefined || !exact.includes(key) || page.rows.some((other) => isSame(key, other));
      return exists ? { key, bytes, tag: typeTag("?"), note: "no access" } : [];
    }
    return type.status === "none"
      ? []
      : { key, bytes, tag: typeTag(type.status), note: ttl >= 0 ? `TTL ${duration(Number(ttl) / 1000)}` : "" };
  });
  return { rows, next: page.next };
}

/**
 * @param {Redis} redis
 * @param {Api.Blob} key
 * @param {Changed} changed
 * @returns {Promise<Child>}
 */
async function open(redis, key, changed) {
  const { status: name } = await redis.call("TYPE", key);
  if (name === "none") return missingKey();
  const [type, { writable }, summary] = [TYPES[name], redis.scope, h("div")];
  if (!type) return empty(`The console cannot show the type ${name}`);
  const refreshFacts = async () => {
    const [length, ttl, bytes] = await redis.pipeline([
      [type.lengthCommand, key],
      ["PTTL", key],
      ["MEMORY", "USAGE", key],
    ]);
    if (ttl === -2) return changed(undefined);
    const expiry = ttl >= 0 ? `in ${duration(Number(ttl) / 1000)}` : "never";
    update(
      summary,
      facts({
        [type.lengthTitle]: !isError(length) && count(length),
        Memory: bytes > 0 && size(bytes),
        Expires: !isError(ttl) && expiry,
      }),
    );
  };
  const [value] = await Promise.all([type.view({ redis, key, writable, refreshFacts }), refreshFacts()]);
  const actions = writable && [
    button("Expiry", async () => (await setExpiry(redis, key)) && changed(key), { kind: "small" }),
    button("Rename", () => rename(redis, key, changed), { kind: "small" }),
    deleteKeyButton(key, () => redis.call("DEL", key), changed),
  ];
  return [
    keyHead(typeTag(name), key, [iconButton(ICONS.reload, "Reload the key", () => changed(key)), actions]),
    summary,
    value,
  ];
}

/**
 * Zero would delete the key.
 * @param {number | undefined} seconds
 */
function checkTtl(seconds) {
  if (seconds === 0) throw new Error("the time to live must be at least a second");
  return seconds;
}

/**
 * @param {Redis} redis
 * @param {Api.Blob} key
 */
function setExpiry(redis, key) {
  const ttl = durationField("Time to live", {
    hint: "Such as 90s, 15m or 7d. Leave it empty to keep the key for ever.",
  });
  const run = async () => {
    const seconds = checkTtl(ttl.value());
    if (seconds) await redis.expect("the key no longer exists", "EXPIRE", key, seconds);
    else if (!(await redis.call("PERSIST", key))) await redis.expectKey(key);
  };
  return ask({ title: "Set the expiry", body: ttl.node, action: "Save", run, done: "Saved." });
}

/**
 * @param {Redis} redis
 * @param {Api.Blob} key
 * @param {Changed} changed
 */
async function rename(redis, key, changed) {
  const name = nameField("New name", key);
  const run = () => redis.expect("a key of that name exists", "RENAMENX", key, name.value());
  if (await ask({ title: "Rename the key", body: name.node, action: "Rename", run, done: "The key is renamed." }))
    changed(name.value());
}

/**
 * Writes the first value of a key. Only strings have a command that requires the key to be absent.
 * @param {Redis} redis
 * @param {RedisType} type
 * @param {Api.Blob} key
 * @param {Command} write
 * @param {number | undefined} seconds
 */
async function writeNew(redis, type, key, write, seconds) {
  const taken = "a key of that name exists";
  if (type === STRING) return redis.expect(taken, ...write, ...(seconds ? ["EX", seconds] : []));
  if (await redis.call("EXISTS", key)) throw new Error(taken);
  const [added, length] = await redis.all([write, [type.lengthCommand, key]]);
  if (!added) throw new Error(taken);
  if (length > 1)
    throw new Error("another client wrote this key at the same time; your value is in it, and its expiry is unchanged");
  if (seconds) await redis.call("EXPIRE", key, seconds, "NX");
}

/** @param {Redis} redis */
async function create(redis) {
  const [key, type, ttl] = [
    nameField("Key"),
    selectField("Type", Object.keys(TYPES)),
    durationField("Time to live", { hint: "", placeholder: "For ever" }),
  ];
  let form = STRING.form();
  const inputs = h("div", "stack", form.node);
  type.input.onchange = () => replace(inputs, (form = TYPES[type.value()].form()).node);
  const run = async () =>
    writeNew(redis, TYPES[type.value()], key.value(), form.command(key.value()), checkTtl(ttl.value()));
  const body = [key.node, h("div", "pair", type.node, ttl.node), inputs];
  return (await ask({ title: "New key", body, action: "Create", run, done: "The key is created." }))
    ? key.value()
    : undefined;
}
