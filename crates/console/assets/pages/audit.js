// Searches the audit log. It does not poll, because each query is recorded in that log.

import { call, get, post } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { duration, plural, size, time } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask } from "../ui/dialog.js";
import { listField, selectField, textField } from "../ui/fields.js";
import { Pager } from "../ui/pager.js";
import { badge, button, card, empty, mono, notice, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";

const PAGE_SIZE = 50;
/** @type {Record<string, import("../ui/parts.js").Tone>} */
const OUTCOMES = { success: "good", failure: "warn", denied: "bad", unknown: "warn", started: "plain" };

/** @type {import("../pages.js").Page} */
export const page = {
  path: "audit",
  title: "Audit log",
  about: "Who did what, and when.",
  group: "Security",
  icon: "M12 3 5 6v6c0 4 3 7.5 7 9 4-1.5 7-5 7-9V6l-7-3ZM9 12l2 2 4-4",
  right: "audit",
  render(view) {
    const [users, actions, namespaces] = [listField("User"), listField("Action"), listField("Namespace")];
    const keys = textField("Key pattern");
    const outcome = selectField("Outcome", [["", "Any"], ...Object.keys(OUTCOMES)]);
    let filters = {};
    /** @type {Pager<Api.AuditRecord, number>} */
    const records = new Pager(async (cursor) => {
      /** @type {Api.AuditPage} */
      const page = await post("/audit/query", { ...filters, cursor, newest_first: true, limit: PAGE_SIZE });
      return { rows: page.records, next: page.more ? page.next : undefined };
    }, recordTable);
    /** @param {Event} event */
    const onsubmit = (event) => {
      event.preventDefault();
      const outcomes = outcome.value() ? [outcome.value()] : [];
      filters = {
        users: users.value(),
        actions: actions.value(),
        namespaces: namespaces.value(),
        keys: keys.value() || null,
        outcomes,
      };
      records.restart();
    };
    const [off, retention] = [h("div"), h("span", "detail")];
    const load = async () => {
      const { enabled, max_age_ms, max_bytes } = await get("/audit");
      update(off, !enabled && notice("info", "The audit log is off, so nothing is being recorded."));
      update(retention, `Kept for ${duration(max_age_ms / 1000)}, up to ${size(max_bytes)}`);
      view.setActions(
        may("admin") && button(enabled ? "Turn off" : "Turn on", () => setEnabled(!enabled).then(refresh)),
      );
      await records.restart();
    };
    const refresh = view.poll("the audit policy", load, Infinity);
    const inputs = [users, actions, namespaces, keys, outcome].map((field) => field.node);
    const form = h(
      "form",
      { class: "filters", onsubmit },
      inputs,
      h("button", { type: "submit", class: "button" }, "Search"),
    );
    return [off, card("Records", [form, records.node], retention)];
  },
};

/**
 * @param {Api.AuditRecord[]} records
 * @param {boolean} hasMore
 */
function recordTable(records, hasMore) {
  if (records.length === 0)
    return empty("No records", hasMore && "None in this part of the log. The next page searches further back.");
  /** @param {Api.AuditRecord} record */
  const subject = ({ namespace, keys, detail }) =>
    stacked(mono(visible([namespace, ...keys].filter(Boolean).join(" "))), visible(detail));
  return table(
    "Records",
    [
      { title: "Time", kind: "nowrap", cell: (record) => time(Date.parse(record.time)) },
      {
        title: "User",
        cell: (record) =>
          stacked(
            visible(record.user) || "no login",
            record.source && h("span", "nowrap", `${record.source} · ${record.port}`),
          ),
      },
      {
        title: "Action",
        kind: "nowrap",
        cell: (record) => stacked(visible(record.action), record.count > 1 && plural(record.count, "time")),
      },
      { title: "Subject", kind: "wide", cell: subject },
      { title: "Outcome", cell: (record) => badge(OUTCOMES[record.outcome] ?? "plain", record.outcome) },
    ],
    records,
  );
}

/** @param {boolean} enabled */
function setEnabled(enabled) {
  const word = enabled ? "on" : "off";
  return ask({
    title: `Turn the audit log ${word}`,
    body: enabled
      ? "Nodes record logins, refusals and admin commands."
      : "Nodes record nothing more. Existing records stay.",
    action: `Turn ${word}`,
    danger: !enabled,
    run: () => call("PATCH", "/audit", { enabled }),
    done: `The audit log is ${word}.`,
  });
}
