// One subject's data: listing, exporting and erasing it. The subject never enters the address, and so the browser's history.

import { get, messageOf, post, postForText, sentence } from "../lib/api.js";
import { abbreviate, visible } from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { download } from "../lib/download.js";
import { plural, time } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask, confirmation } from "../ui/dialog.js";
import { field, selectField } from "../ui/fields.js";
import { ICONS, button, loading, mono, notice } from "../ui/parts.js";
import { amountOf as amountReached, orUncounted, reachView } from "../ui/reach.js";
import { LiveTable } from "../ui/table.js";
import { toastError } from "../ui/toast.js";
import { queryErasures } from "./erasures.js";

/** @typedef {{ items: Api.SubjectItem[], holds: Api.LegalHold[], isComplete: boolean }} Found */

/** @typedef {{ subject: string, namespace: string | null }} Who */

/** A listing stops after this many items. */
const LISTED_MAX = 10_000;
/** An export is assembled in the browser's memory. */
const EXPORT_CHARS_MAX = 256 << 20;

/** Subjects are compared byte by byte, so a pasted blank would name another one. */
export const subjectField = () =>
  field("Subject", { required: true, placeholder: "As in your keys, such as 1042" }, (text) => text.trim());

/**
 * The same name may be another person's in another namespace. Only the cluster's admins can choose all.
 * @param {{ name: string }[]} namespaces
 */
export function scopeField(namespaces) {
  /** @type {[string, string][]} */
  const all = may("admin") ? [["", "All namespaces"]] : [];
  const { node, value } = selectField("Limit to", [...all, ...namespaces.map(({ name }) => name)]);
  return { node, value: () => value() || null };
}

/**
 * @param {{ name: string }[]} namespaces
 * @param {() => unknown} refresh Runs after an erasure has begun.
 */
export function subjectSearch(namespaces, refresh) {
  const [input, scope, result] = [subjectField(), scopeField(namespaces), h("div")];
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
    replace(slot, await describe({ subject: input.value(), namespace: scope.value() }, erased).catch(failed));
  };
  return [
    h(
      "form",
      { class: "lookup", onsubmit },
      input.node,
      scope.node,
      h("button", { type: "submit", class: "button" }, "Find"),
    ),
    result,
  ];
}

/** @param {Who} who */
async function* pagesOf(who) {
  /** @type {string | null} */
  let cursor = null;
  do {
    const text = await postForText("/privacy/export", { ...who, cursor });
    /** @type {Api.SubjectPage} */
    const page = JSON.parse(text);
    yield { ...page, text };
    cursor = page.next;
  } while (cursor !== null);
}

/**
 * @param {Who} who
 * @returns {Promise<Found>}
 */
async function find(who) {
  const items = [];
  /** @type {Api.SubjectListing | undefined} */
  let page;
  do {
    page = /** @type {Api.SubjectListing} */ (await post("/privacy/find", { ...who, cursor: page?.next }));
    items.push(...page.items);
  } while (page.next !== null && items.length < LISTED_MAX);
  return { items, holds: page.holds, isComplete: page.next === null };
}

/** @param {Api.LegalHold} hold */
const describeHold = ({ id, reason }) => `Legal hold ${id} blocks the erasure of this subject: ${visible(reason)}`;

/** @param {Found} found */
const amountOf = ({ items, isComplete }) => `${isComplete ? "" : "at least "}${plural(items.length, "item")}`;

/**
 * @param {Who} who
 * @param {() => void} erased
 */
async function describe(who, erased) {
  const [found, erasures] = await Promise.all([find(who), queryErasures({ subject: who.subject })]);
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
    button("Export", () => exportData(who).catch(toastError), { kind: "small", icon: ICONS.download }),
    button("Erase", async () => (await erase(who)) && erased(), {
      kind: "small",
      icon: ICONS.remove,
      disabled: found.holds.length > 0,
    }),
  ];
  const summary = h(
    "p",
    "breakable",
    "Subject ",
    h("strong", "", visible(who.subject)),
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
 * @param {Who} who
 */
async function exportData(who) {
  const parts = [];
  let chars = 0;
  for await (const { items, text } of pagesOf(who)) {
    chars += text.length;
    if (chars > EXPORT_CHARS_MAX) throw new Error("this is too large for a browser; run `polder privacy export`");
    if (items.length) parts.push(text.slice(text.indexOf("[") + 1, text.lastIndexOf('],"next":')));
  }
  const [name, exported] = [who.subject, new Date()].map((value) => JSON.stringify(value));
  download("personal-data.json", `{"subject":${name},"exported":${exported},"items":[${parts.join(",")}]}`);
}

/** @param {Who} who */
const erasureOf = ({ subject, namespace }) => ({ subjects: [subject], namespace });

/** @param {Who} who */
function erase(who) {
  const typed = confirmation(visible(who.subject).trim() || "erase");
  return ask({
    title: `Erase subject ${visible(who.subject)}`,
    review: async () => [await reachOf(who), typed.node],
    action: "Erase",
    danger: true,
    run() {
      typed.check();
      return post("/privacy/erasures", erasureOf(who));
    },
    done: "The erasure has begun.",
  });
}

/** @param {Who} who */
async function reachOf(who) {
  /** @type {[Api.Reach, Api.PrivacyReport]} */
  const [reach, report] = await Promise.all([
    orUncounted(post("/privacy/erasures/preview", erasureOf(who))),
    get("/privacy/report"),
  ]);
  const warnings = report.warnings.filter((warning) => !warning.startsWith("Not covered"));
  return [
    notice(
      "bad",
      `This removes ${amountReached(reach, "item")} from every node and from sealed backups. It cannot be undone or cancelled, and no restore into this cluster brings the data back.`,
    ),
    reachView(reach),
    h(
      "p",
      "",
      "Stop the application's writes for this subject first. Each etcd namespace in which it had data loses the history of all keys, and nodes may rewrite all their tables.",
    ),
    warnings.map((warning) => notice("warn", visible(sentence(warning)))),
  ];
}
