// Runs Redis commands in one namespace and database.

import { post } from "../lib/api.js";
import { forRequest, toBlob, toBytes, unescapeBytes } from "../lib/bytes.js";
import { PAGE_SIZE } from "./store.js";

/** @typedef {(Api.Blob | number)[]} Command */
/** @typedef {{ at: string, skip: number }} ScanCursor The node's cursor, and how many strings after it are on earlier pages. */

/** How many elements one call of a search examines. */
const SEARCH_STRIDE = 1000;
/** A page of a search ends after so many calls, even if it is not full. */
const SEARCH_CALLS_MAX = 50;

/**
 * @param {Api.RedisReply} reply
 * @returns {reply is { error: string }}
 */
export const isError = (reply) => typeof reply === "object" && reply !== null && "error" in reply;

export class Redis {
  /** @param {import("./scope.js").Scope} scope */
  constructor(scope) {
    this.scope = scope;
  }

  /**
   * The replies to some commands, errors included.
   * @param {Command[]} commands
   * @returns {Promise<any[]>}
   */
  async pipeline(commands, transaction = false) {
    if (commands.length === 0) return [];
    const words = commands.map((command) =>
      command.map((word) => (typeof word === "number" ? String(word) : forRequest(word))),
    );
    return (await post("/data/redis", { namespace: this.scope.name, db: this.scope.db, commands: words, transaction }))
      .replies;
  }

  /**
   * As `pipeline`, but throws the first error.
   * @param {Command[]} commands
   */
  async all(commands, transaction = false) {
    const replies = await this.pipeline(commands, transaction);
    const errors = replies.filter(isError).map(({ error }) => error);
    if (errors.length) throw new Error(errors.find((error) => !error.startsWith("EXECABORT")) ?? errors[0]);
    return replies;
  }

  /** @param {Command} command */
  async call(...command) {
    return (await this.all([command]))[0];
  }

  /**
   * Runs a conditional write, and throws `why` if it did nothing.
   * @param {string} why
   * @param {Command} command
   */
  async expect(why, ...command) {
    if (!(await this.call(...command))) throw new Error(why);
  }

  /**
   * Throws if a key has expired or was deleted. A write would create it anew, without its expiry.
   * @param {Api.Blob} key
   */
  expectKey(key) {
    return this.expect("the key no longer exists", "EXISTS", key);
  }

  /**
   * One page of SCAN, HSCAN, SSCAN or ZSCAN.
   * @param {Command} start The words before the cursor.
   * @param {Command} filter Options such as MATCH.
   * @param {ScanCursor | undefined} cursor
   * @param {number} length The strings of a page.
   */
  async scan(start, filter, cursor, length = PAGE_SIZE) {
    let { at, skip } = cursor ?? { at: "0", skip: 0 };
    const stride = filter.length ? SEARCH_STRIDE : length;
    /** @type {any[]} */
    const rows = [];
    for (let calls = 0; rows.length < length && calls < SEARCH_CALLS_MAX; calls++) {
      const [next, items] = await this.call(...start, at, ...filter, "COUNT", stride);
      const end = skip + length - rows.length;
      rows.push(...items.slice(skip, end));
      if (items.length > end) return { rows, next: { at, skip: end } };
      if (next === "0") return { rows, next: undefined };
      [at, skip] = [next, Math.max(0, skip - items.length)];
    }
    return { rows, next: { at, skip } };
  }
}

/** @param {string} query */
export const isPattern = (query) => /[*?[]/.test(query);

/**
 * The option MATCH for a search. A text without wildcards matches anywhere.
 * @param {string} query
 * @returns {Command}
 */
export function matching(query) {
  if (!query) return [];
  if (isPattern(query)) return ["MATCH", unescapeBytes(query)];
  const literal = [...toBytes(unescapeBytes(query))].flatMap((byte) =>
    "\\*?[".includes(String.fromCharCode(byte)) ? [92, byte] : byte,
  );
  return ["MATCH", toBlob(Uint8Array.from([42, ...literal, 42]))];
}

/**
 * @template T
 * @param {T[]} flat
 * @returns {[T, T][]}
 */
export const pairs = (flat) =>
  Array.from({ length: flat.length / 2 }, (_, index) => [flat[2 * index], flat[2 * index + 1]]);

/**
 * Loads a page, and a shorter one while the elements are too large for one response.
 * @template T
 * @param {(length: number) => Promise<T>} load
 * @returns {Promise<T>}
 */
export async function fitting(load, length = PAGE_SIZE) {
  try {
    return await load(length);
  } catch (error) {
    if (length <= 1 || !String(error).includes("the replies exceed")) throw error;
    return fitting(load, Math.ceil(length / 10));
  }
}
