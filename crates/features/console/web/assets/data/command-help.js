// Help and completion for Redis commands, from the node's COMMAND DOCS.

import { h } from "../lib/dom.js";
import { pairs } from "./redis.js";

/** @typedef {{ name: string, summary: string, group: string, syntax?: string, complexity?: string }} Doc */

const SUGGESTIONS_MAX = 12;

export class CommandHelp {
  /** @type {Doc[]} By name, so a command precedes its subcommands. */
  #docs = [];
  /** Resolves when the documentation has arrived, or with the error if it cannot be read. */
  loaded;

  /** @param {import("./redis.js").Redis} redis */
  constructor(redis) {
    this.loaded = redis.call("COMMAND", "DOCS").then(
      (reply) => void (this.#docs = parseDocs(reply).sort((a, b) => (a.name < b.name ? -1 : 1))),
      (/** @type {unknown} */ error) => error,
    );
  }

  /**
   * The answer to `HELP topic`.
   * @param {string} topic A command, `@group`, or empty.
   */
  async explain(topic) {
    const error = await this.loaded;
    if (error) throw error;
    if (!topic) return `Groups: ${[...new Set(this.#docs.map(({ group }) => `@${group}`))].sort().join(" ")}`;
    const wanted = normalize(topic);
    const docs = this.#docs.filter(
      ({ name, group }) => `${name} `.startsWith(`${wanted} `) || normalize(`@${group}`) === wanted,
    );
    if (docs.length === 0) throw new Error(`there is no command or group "${topic}"; HELP lists the groups`);
    return docs
      .map((doc) =>
        [usageOf(doc), doc.summary, doc.complexity && `Complexity: ${doc.complexity}`].filter(Boolean).join("\n  "),
      )
      .join("\n\n");
  }

  /**
   * The syntax of the command that is being typed, and the names that it may become.
   * @param {string} line
   */
  hint(line) {
    const typed = `${normalize(line)} `;
    const doc = this.#docs.findLast(({ name }) => typed.startsWith(`${name} `));
    const names = this.#completions(line).filter((name) => name !== doc?.name);
    return [
      doc && h("div", "", h("span", "mono", usageOf(doc)), h("div", "detail", doc.summary)),
      names.length > 0 &&
        h("pre", "detail", names.slice(0, SUGGESTIONS_MAX).join("   "), names.length > SUGGESTIONS_MAX && "   …"),
    ];
  }

  /**
   * Extends a line as far as all its completions agree.
   * @param {string} line
   */
  complete(line) {
    const names = this.#completions(line);
    if (names.length <= 1) return names.length ? `${names[0]} ` : line;
    let common = names[0];
    while (!names.every((name) => name.startsWith(common))) common = common.slice(0, -1);
    return common.length > normalize(line).length ? common : line;
  }

  /** @param {string} line */
  #completions(line) {
    const typed = normalize(line);
    return this.#docs
      .map(({ name }) => name)
      .filter((name) => typed && name.startsWith(typed) && !name.includes(" ", typed.length));
  }
}

/** @param {string} line */
const normalize = (line) => line.trimStart().replace(/\s+/g, " ").toUpperCase();

/** @param {Doc} doc */
const usageOf = ({ name, syntax }) => (syntax ? `${name} ${syntax}` : name);

/**
 * @param {any[]} reply
 * @returns {Doc[]}
 */
function parseDocs(reply) {
  return pairs(reply).flatMap(([name, fields]) => {
    /** @type {Record<string, any>} */
    const {
      subcommands = [],
      summary,
      group,
      syntax,
      complexity,
    } = Object.fromEntries(pairs(/** @type {any[]} */ (fields)));
    return [{ name: normalize(name.replace("|", " ")), summary, group, syntax, complexity }, ...parseDocs(subcommands)];
  });
}
