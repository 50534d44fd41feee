// The preview of a change that cannot be undone: counts by namespace and rule, with samples.

import { ApiError, get, messageOf, pathOf } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { mono, notice } from "./parts.js";
import { table } from "./table.js";

/**
 * @param {Api.Reach} reach
 * @param {string} noun
 */
export function amountOf({ entries, is_partial }, noun) {
  const total = entries.reduce((sum, { keys }) => sum + keys, 0);
  return `${is_partial ? "at least " : ""}${plural(total, noun)}`;
}

/** @param {Api.ReachSample} sample */
const sampleLine = ({ key, subject }) => h("div", "", mono(key), subject !== null && ` (subject ${subject})`);

/** @param {Api.Reach} reach */
export function reachView({ entries, warnings }) {
  const found = entries.filter(({ keys }) => keys > 0);
  const counts = table(
    "Reach",
    [
      { title: "Namespace", cell: ({ namespace }) => namespace },
      { title: "Rule", cell: ({ rule }) => mono(visible(rule)) },
      { title: "For example", kind: "wide", cell: ({ samples }) => samples.map(sampleLine) },
      { title: "Keys", kind: "number", cell: ({ keys }) => count(keys) },
    ],
    found,
  );
  return [found.length > 0 && h("div", "card", counts), warnings.map((warning) => notice("warn", visible(warning)))];
}

/**
 * A change stays possible while its keys cannot be counted. Any other refusal of a preview is the change's too.
 * @param {Promise<Api.Reach>} request
 * @returns {Promise<Api.Reach>}
 */
export const orUncounted = (request) =>
  request.catch((error) => {
    if (!(error instanceof ApiError) || !["upgrade_required", "unavailable"].includes(error.code)) throw error;
    return { entries: [], is_partial: true, warnings: [`The keys cannot be counted. ${messageOf(error)}`] };
  });

/**
 * What deleting or replacing a namespace removes. Without `auth.required`, a caller may delete what it may not read.
 * @param {string} name
 */
export const lossOf = (name) =>
  get(pathOf("/reach", name)).then(reachView, (error) =>
    notice("warn", `The keys cannot be shown. ${messageOf(error)}`),
  );
