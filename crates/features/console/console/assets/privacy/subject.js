// One subject's data: listing, exporting and erasing it. The subject never enters the address, and so the browser's history.

import { get, messageOf, post, postForText, sentence } from "../lib/api.js";
import { abbreviate, visible } from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { download } from "../lib/download.js";
import { count, plural, time } from "../lib/format.js";
import { ask, confirmation } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { ICONS, button, loading, mono, notice } from "../ui/parts.js";
import { LiveTable, table } from "../ui/table.js";
import { toastError } from "../ui/toast.js";
import { queryErasures } from "./erasures.js";

/** @typedef {{ items: Api.SubjectItem[], holds: Api.LegalHold[], isComplete: boolean }} Found */

/** A listing stops after this many items. */
const LISTED_MAX = 10_000;
/** An export is assembled in the browser's memory. */
const EXPORT_CHARS_MAX = 256 << 20;

/** Subjects are compared byte by byte, so a pasted blank would name another one. */
export const subjectField = () =>
  field("Subject", { required: true, placeholder: "As in your keys, such as 1042" }, (text) => text.trim());

/** @param {() => unknown} refresh Runs after an erasure has begun. */
export function subjectSearch(refresh) {
  const [input, result] = [subjectField(), h("div")];
  const erased = () => {
    replace(result);
    input.input.value = "";
    refresh();
  };
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    // An answer that comes after a later search fills a detached element.
    const slot = h("div", "subject", loading());
    replace(result, slot);
    const failed = (/** @type {unknown} */ error) => h("div", "padded", notice("bad", messageOf(error)));
    replace(slot, await describe(input.value(), erased).catch(failed));
  };
  return [
    h("form", { class: "lookup", onsubmit }, input.node, h("button", { type: "submit", class: "button" }, "Find")),
    result,
  ];
}

/** @param {string} subject */
async function* pagesOf(subject) {
  /** @type {string | null} */
  let cursor = null;
  do {
    const text = await postForText("/privacy/export", { subject, cursor });
    /** @type {Api.SubjectPage} */
    const page = JSON.parse(text);
    yield { ...page, text };
    cursor = page.next;
  } while (cursor !== null);
}

/**
 * @param {string} subject
 * @returns {Promise<Found>}
 */
async function find(subject) {
  const items = [];
  /** @type {Api.SubjectListing | undefined} */
  let page;
  do {
    page = /** @type {Api.SubjectListing} */ (await post("/privacy/find", { subject, cursor: page?.next }));
    items.push(...page.items);
  } while (page.next !== null && items.length < LISTED_MAX);
  return { items, holds: page.holds, isComplete: page.next === null };
}

/** @param {Api.LegalHold} hold */
const describeHold = ({ id, reason }) => `Legal hold ${id} blocks the erasure of this subject: ${visible(reason)}`;

/** @param {Found} found */
const amountOf = ({ items, isComplete }) => `${isComplete ? "" : "at least "}${plural(items.length, "item")}`;

/**
 * @param {string} subject
 * @param {() => void} erased
 */
async function describe(subject, erased) {
  const [found, erasures] = await Promise.all([find(subject), queryErasures({ subject })]);
  /** @type {LiveTable<Api.SubjectItem>} */
  const items = new LiveTable({
    label: "Keys and sessions",
    pageSize: 10,
    empty: [
      "No live data",
      "Only rules, tags and sessions assign data to a subject. Logs and backups may still hold deleted keys.",
    ],
    columns: [
      { title: "Namespace", cell: ({ namespace, db }) => (db ? `${namespace}, database ${db}` : namespace) },
      { title: "Key", kind: "wide", cell: ({ key }) => mono(abbreviate(key)) },
      { title: "Type", cell: ({ type }) => type },
      { title: "Expires", kind: "nowrap", cell: ({ expires }) => (expires ? time(Date.parse(expires)) : "–") },
    ],
  });
  items.set(found.items);
  const earlier = erasures.length > 0 && ` Earlier erasures: ${erasures.map(({ id }) => id).join(", ")}.`;
  const actions = [
    button("Export", () => exportData(subject).catch(toastError), { kind: "small", icon: ICONS.download }),
    button("Erase", async () => (await erase(subject)) && erased(), {
      kind: "small",
      icon: ICONS.remove,
      disabled: found.holds.length > 0,
    }),
  ];
  const summary = h(
    "p",
    "breakable",
    "Subject ",
    h("strong", "", visible(subject)),
    ` has ${amountOf(found)}.`,
    earlier,
  );
  const holds = found.holds.map((hold) =>
    h("div", "padded", notice("warn", `${describeHold(hold)}. After deleting the hold, press Find again.`)),
  );
  return [h("div", "toolbar", summary, h("div", "actions", actions)), holds, items.node];
}

/**
 * Saves the document of `polder privacy export`. Items are copied as text, because parsing would round large integers.
 * @param {string} subject
 */
async function exportData(subject) {
  const parts = [];
  let chars = 0;
  for await (const { items, text } of pagesOf(subject)) {
    chars += text.length;
    if (chars > EXPORT_CHARS_MAX) throw new Error("this is too large for a browser; run `polder privacy export`");
    if (items.length) parts.push(text.slice(text.indexOf("[") + 1, text.lastIndexOf('],"next":')));
  }
  const [name, exported] = [subject, new Date()].map((value) => JSON.stringify(value));
  download("personal-data.json", `{"subject":${name},"exported":${exported},"items":[${parts.join(",")}]}`);
}

/** @param {string} subject */
function erase(subject) {
  const typed = confirmation(visible(subject).trim() || "erase");
  return ask({
    title: `Erase subject ${visible(subject)}`,
    review: async () => [await reachOf(subject), typed.node],
    action: "Erase",
    danger: true,
    run() {
      typed.check();
      return post("/privacy/erasures", { subjects: [subject] });
    },
    done: "The erasure has begun.",
  });
}

/** @param {string} subject */
async function reachOf(subject) {
  /** @type {[Found, Api.PrivacyReport]} */
  const [found, { warnings }] = await Promise.all([find(subject), get("/privacy/report")]);
  if (found.holds.length > 0) throw new Error(describeHold(found.holds[0]));
  const itemsIn = (/** @type {string} */ name) => found.items.filter((item) => item.namespace === name);
  const byNamespace = table(
    "Reach",
    [
      { title: "Namespace", cell: (name) => name },
      { title: "For example", kind: "wide", cell: (name) => mono(abbreviate(itemsIn(name)[0].key, 80)) },
      { title: "Items", kind: "number", cell: (name) => count(itemsIn(name).length) },
    ],
    [...new Set(found.items.map((item) => item.namespace))],
  );
  return [
    notice(
      "bad",
      `This removes ${amountOf(found)} from every node and from sealed backups. It cannot be undone or cancelled, and no restore into this cluster brings the data back.`,
    ),
    found.items.length > 0 && h("div", "card", byNamespace),
    h(
      "p",
      "",
      "Stop the application's writes for this subject first. Each etcd namespace in which it had data loses the history of all keys, and nodes may rewrite all their tables.",
    ),
    warnings.map((warning) => notice("warn", visible(sentence(warning)))),
  ];
}
