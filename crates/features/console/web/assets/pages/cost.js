// A month's usage and cost by namespace and user, budgets, and advice.

import { call, get, pathOf, post } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { compact, count, duration, latency, size } from "../lib/format.js";
import { remember } from "../lib/route.js";
import { may } from "../lib/session.js";
import { ask, inform } from "../ui/dialog.js";
import { select, textField } from "../ui/fields.js";
import { badge, button, card, empty, missingNotice, notice, prose, shareBar, stacked } from "../ui/parts.js";
import { Plot, colorClass } from "../ui/plot.js";
import { LiveTable, table } from "../ui/table.js";

const DAY_MS = 86_400_000;
const MONTHS_OFFERED = 13;
/** The plots have as many colours. */
const PLOTTED_MAX = 8;
const BASES = { unpriced: "No prices are set", prices: "By the price sheet", bill: "Shares of the real bill" };

/** @type {{ title: string, format: (value: number) => string, floor: number, isBytes?: boolean, value: (day: Api.CostDay, seconds: number) => number }[]} */
const PLOTS = [
  { title: "Cost per day", format: compact, floor: 0.01, value: (day) => day.approximate_cost },
  { title: "Requests per day", format: compact, floor: 2, value: (day) => day.usage.requests },
  {
    title: "Mean size of all replicas",
    format: size,
    floor: 1024,
    isBytes: true,
    value: (day, seconds) => (1024 * day.usage.storage_kib_seconds) / seconds,
  },
];

/** @type {import("../pages.js").Page} */
export const page = {
  path: "cost",
  title: "Cost",
  about: "What each namespace and user has used in a month, and what that costs.",
  group: "Operations",
  icon: "M6 3h12v18l-3-2-3 2-3-2-3 2V3ZM9.5 8h5M9.5 12h5",
  right: "view",
  forTenants: true,
  async render(view) {
    /** @type {Api.CostSettings} */
    const settings = await get("/cost");
    /** @type {{ namespaces: Api.Namespace[] }} */
    const { namespaces } = await get("/namespaces");
    if (!settings.enabled && !namespaces.some(({ name, layout }) => name === "metering" && layout === "coordination")) {
      return card("Metering", empty("This cluster does not meter", 'Start with "polder cost enable".'));
    }
    const off = !settings.enabled && notice("warn", 'Metering is off. "polder cost enable" turns it on.');
    return [off, monthView(view), may("view") && adviceCard(view)];
  },
};

/** @param {import("../shell/view.js").View} view */
function monthView(view) {
  const months = latestMonths();
  const chosen = months.find((month) => month === view.params.get("month"));
  const picker = select(months, chosen, { "aria-label": "Month", onchange: () => choose() });
  const plots = PLOTS.map((options) => new Plot(options, view.signal));
  const [legend, summary] = [h("div", "legend"), h("span", "detail")];
  const rows = namespaceTable(() => refresh());
  const load = async () => {
    /** @type {Api.CostReport} */
    const report = await post("/cost/report/query", { month: picker.value });
    const ranked = report.namespaces.toSorted(
      (a, b) => Number(b.cost) - Number(a.cost) || b.usage.requests - a.usage.requests,
    );
    const plotted = ranked.slice(0, PLOTTED_MAX);
    const total = (/** @type {string} */ text) => [h("span", "detail", "month"), text];
    const headlines = [total(money(report.cost, report.currency)), total(compact(report.usage.requests)), "\u00a0"];
    PLOTS.forEach(({ value }, index) => plots[index].set(series(report.month, plotted, value), headlines[index]));
    update(
      legend,
      plotted.map(({ namespace }, index) => h("span", "", h("i", `swatch ${colorClass(index)}`), namespace)),
    );
    update(summary, BASES[report.basis]);
    rows.set(ranked.map((namespace) => ({ ...namespace, currency: report.currency })));
  };
  const refresh = view.poll("the cost report", load, 15_000);
  const choose = () => {
    remember({ month: picker.value });
    refresh();
  };
  view.setActions(picker);
  const head = h("div", "section-head", h("h2", "", "By day, in UTC"), legend);
  const drawn = plots.map((plot) => plot.node);
  return [
    h("section", "section", head, h("div", "plots", drawn)),
    card("Namespaces", rows.node, [summary, rows.filter]),
  ];
}

/** This month and those before it. */
function latestMonths() {
  const now = new Date();
  const month = (/** @type {number} */ back) => new Date(Date.UTC(now.getUTCFullYear(), now.getUTCMonth() - back));
  return Array.from({ length: MONTHS_OFFERED }, (_, back) => month(back).toISOString().slice(0, 7));
}

/**
 * One line for each namespace, over the days of a month. A past day without records is zero.
 * @param {string} month
 * @param {Api.NamespaceCost[]} namespaces
 * @param {(day: Api.CostDay, seconds: number) => number} value
 */
function series(month, namespaces, value) {
  const [year, number] = month.split("-").map(Number);
  const startMs = Date.UTC(year, number - 1);
  const length = (Date.UTC(year, number) - startMs) / DAY_MS;
  const lines = namespaces.map(({ namespace, days }, color) => {
    /** @type {(number | null)[]} */
    const values = Array.from({ length }, (_, day) => (startMs + day * DAY_MS <= Date.now() ? 0 : null));
    for (const day of days) {
      const seconds = Math.max(1, Math.min(DAY_MS, Date.now() - day.start_ms) / 1000);
      values[(day.start_ms - startMs) / DAY_MS] = value(day, seconds);
    }
    return { name: namespace, color, values };
  });
  return { startMs, stepMs: DAY_MS, lines };
}

/** @type {(amount: string, currency: string) => string} */
const money = (amount, currency) =>
  `${Number(amount).toLocaleString("en", { minimumFractionDigits: 2, maximumFractionDigits: 2 })} ${currency}`.trim();

/** @type {import("../ui/table.js").Column<{ usage: Api.MeteredUsage }>[]} */
const USAGE_COLUMNS = [
  {
    title: "Requests",
    kind: "number",
    sort: (row) => row.usage.requests,
    cell: ({ usage }) => h("span", { title: count(usage.requests) }, compact(usage.requests)),
  },
  { title: "CPU", kind: "number", sort: (row) => row.usage.cpu_ns, cell: (row) => cpuTime(row.usage.cpu_ns / 1e9) },
  { title: "In", kind: "number", sort: (row) => row.usage.bytes_in, cell: (row) => size(row.usage.bytes_in) },
  { title: "Out", kind: "number", sort: (row) => row.usage.bytes_out, cell: (row) => size(row.usage.bytes_out) },
  {
    title: "Cross-zone",
    kind: "number",
    sort: (row) => row.usage.bytes_between_zones,
    cell: (row) => size(row.usage.bytes_between_zones),
  },
  {
    title: "Storage",
    kind: "number",
    sort: (row) => row.usage.storage_kib_seconds,
    cell: (row) => `${size(Math.round((1024 * row.usage.storage_kib_seconds) / 3600))}·h`,
  },
];

/** @param {number} seconds */
const cpuTime = (seconds) => (seconds < 60 ? latency(seconds) : duration(seconds));

/** @typedef {Api.NamespaceCost & { currency: string }} Row */

/** @param {() => unknown} refresh */
function namespaceTable(refresh) {
  /** @param {Row} row */
  const buttons = (row) => [
    button("Users", () => showUsers(row), { kind: "small", name: `Users of ${row.namespace}` }),
    may("operate") &&
      button("Budget", () => editBudget(row).then(refresh), { kind: "small", name: `Edit budget of ${row.namespace}` }),
  ];
  /** @type {import("../ui/table.js").Column<Row>[]} */
  const columns = [
    { title: "Namespace", sort: (row) => row.namespace, cell: (row) => h("span", "breakable", row.namespace) },
    ...USAGE_COLUMNS,
    { title: "Cost", kind: "number", sort: (row) => Number(row.cost), cell: (row) => money(row.cost, row.currency) },
    { title: "Budget", kind: "number", cell: budgetMeter },
    { title: "Actions", kind: "buttons", cell: buttons },
  ];
  return new LiveTable({
    label: "Namespaces",
    empty: ["Nothing was metered in this month"],
    text: (row) => row.namespace,
    columns,
  });
}

/** @param {Row} row */
function budgetMeter({ cost, budget }) {
  if (budget === null) return "–";
  const share = Number(cost) / Number(budget);
  const percent = `${count(Math.round(100 * share))}%`;
  return stacked(shareBar(share, share >= 1 ? badge("bad", percent) : percent), `of ${money(budget, "")}`);
}

/** @param {Row} row */
function showUsers({ namespace, lines, currency }) {
  /** @type {import("../ui/table.js").Column<Api.CostLine>[]} */
  const columns = [
    { title: "User", cell: ({ user }) => (user ? visible(user) : "–") },
    { title: "Cost", kind: "number", cell: (line) => money(line.cost, currency) },
    ...USAGE_COLUMNS,
  ];
  inform(`Users of ${namespace}`, h("div", "card", table("Users", columns, lines)));
}

/** @param {Row} row */
function editBudget({ namespace, budget }) {
  const amount = textField("Monthly budget", { value: budget ?? "", hint: "Empty for none." });
  const path = pathOf("/cost/budgets", namespace);
  const run = async () => {
    if (amount.value()) await call("PUT", path, { amount: amount.value() });
    else if (budget !== null) await call("DELETE", path);
  };
  return ask({ title: `Budget of ${namespace}`, body: amount.node, action: "Save", run, done: "The budget is saved." });
}

/** @param {import("../shell/view.js").View} view */
function adviceCard(view) {
  const content = h("div");
  const load = async () => {
    /** @type {Api.AdviceList} */
    const { advice, currency, missing } = await post("/cost/advice/query", {});
    /** @type {import("../ui/table.js").Column<Api.Advice>[]} */
    const columns = [
      { title: "Subject", cell: (row) => row.namespace ?? "The cluster" },
      { title: "Finding", kind: "wide", cell: (row) => stacked(visible(row.evidence), prose(row.action)) },
      {
        title: "Saves a month",
        kind: "number",
        cell: ({ monthly_saving: saving }) => (saving === null ? "–" : `up to ${money(saving, currency)}`),
      },
    ];
    const shown = advice.length ? table("Advice", columns, advice) : empty("No advice");
    update(content, missingNotice(missing), shown);
  };
  view.poll("the advice", load, Infinity);
  return card("Advice from the last week", content);
}
