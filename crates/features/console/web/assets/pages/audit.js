// Searches the audit log. It does not poll, because each query is recorded in that log.

import { describeDetail } from "../cluster/events.js";
import { call, get, post, sentence } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { duration, plural, size, time } from "../lib/format.js";
import { currentRoute, href, remember } from "../lib/route.js";
import { may } from "../lib/session.js";
import { ask } from "../ui/dialog.js";
import { listField, selectField, textField, timeField } from "../ui/fields.js";
import { Pager } from "../ui/pager.js";
import { badge, button, card, empty, mono, notice, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";

const PAGE_SIZE = 50;
/** @type {Api.AuditCategory[]} */
const CATEGORIES = ["login", "admin", "read", "write", "system"];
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
  forTenants: true,
  render(view) {
    const filters = filterForm(view.params, () => records.restart());
    /** @type {Pager<Api.AuditRecord, number>} */
    const records = new Pager(async (cursor) => {
      /** @type {Api.AuditPage} */
      const page = await post("/audit/query", { ...filters.query(), cursor, newest_first: true, limit: PAGE_SIZE });
      return { rows: page.records, next: page.more ? page.next : undefined };
    }, recordTable);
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
    return [off, filters.mistake, card("Records", [filters.node, records.node], retention)];
  },
};

/**
 * The filters are kept in the address, so that a search can be shared.
 * @param {URLSearchParams} params
 * @param {() => unknown} search
 */
function filterForm(params, search) {
  const given = (/** @type {string} */ name) => params.get(name) ?? undefined;
  const fields = {
    user: listField("User", { value: given("user") }),
    action: listField("Action", { value: given("action") }),
    namespace: listField("Namespace", { value: given("namespace") }),
    keys: textField("Key pattern", { value: given("keys") }),
    category: selectField("Category", [["", "Any"], ...CATEGORIES], given("category")),
    outcome: selectField("Outcome", [["", "Any"], ...Object.keys(OUTCOMES)], given("outcome")),
    since: timeField("From", Number(given("since")) || undefined),
    until: timeField("Until", Number(given("until")) || undefined),
  };
  const read = () => ({
    users: fields.user.value(),
    actions: fields.action.value(),
    namespaces: fields.namespace.value(),
    keys: fields.keys.value() || null,
    categories: [fields.category.value()].filter(Boolean),
    outcomes: [fields.outcome.value()].filter(Boolean),
    since_ms: fields.since.value(),
    until_ms: fields.until.value(),
  });
  const mistake = h("div");
  /** @type {ReturnType<typeof read> | undefined} */
  let query;
  const isRead = () => {
    try {
      query = read();
      update(mistake);
      return true;
    } catch (error) {
      update(mistake, notice("bad", sentence(/** @type {Error} */ (error).message)));
      return false;
    }
  };
  isRead();
  /** @param {Event} [event] */
  const onsubmit = (event) => {
    event?.preventDefault();
    if (!isRead()) return;
    remember(
      Object.fromEntries(Object.entries(fields).map(([name, { value }]) => [name, String(value() ?? "") || undefined])),
    );
    search();
  };
  const clear = () => {
    Object.values(fields).forEach(({ input }) => (input.value = ""));
    onsubmit();
  };
  const buttons = h(
    "div",
    "actions",
    h("button", { type: "submit", class: "button primary" }, "Search"),
    button("Clear", clear),
  );
  const inputs = Object.values(fields).map(({ node }) => node);
  return { node: h("form", { class: "filters roomy", onsubmit }, inputs, buttons), mistake, query: () => query };
}

/**
 * A link that adds a filter to the current ones.
 * @param {string} filter
 * @param {string} value
 */
function narrowTo(filter, value) {
  // The filters split their text at these characters.
  if (/[\s,]/.test(value)) return visible(value);
  const params = { ...Object.fromEntries(currentRoute().params), [filter]: value };
  return h("a", { href: href("audit", params), title: `Show only this ${filter}` }, visible(value));
}

/**
 * @param {Api.AuditRecord[]} records
 * @param {boolean} hasMore
 */
function recordTable(records, hasMore) {
  if (records.length === 0)
    return empty("No records", hasMore && "None in this part of the log. The next page searches further back.");
  /** @param {Api.AuditRecord} record */
  const subject = ({ category, namespace, keys, detail }) => {
    // The keys of an admin record name what the command acted on.
    const names =
      category === "admin"
        ? keys.filter((key) => key !== namespace).map((key) => key.replace(/^\d+$/, "(ID $&)"))
        : keys;
    // The log limits its own records, not the requests.
    const note = detail === "rate limited" ? "repeats, counted in one record" : describeDetail(detail);
    return stacked(mono(visible([namespace, ...names].filter(Boolean).join(" "))), note);
  };
  return table(
    "Records",
    [
      { title: "Time", kind: "nowrap", cell: (record) => time(Date.parse(record.time)) },
      {
        title: "User",
        cell: (record) =>
          stacked(
            record.user ? narrowTo("user", record.user) : record.source ? "no login" : "the cluster",
            record.source && h("span", "nowrap", `${record.source} · ${record.port}`),
          ),
      },
      {
        title: "Action",
        kind: "nowrap",
        cell: (record) => stacked(narrowTo("action", record.action), record.count > 1 && plural(record.count, "time")),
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
