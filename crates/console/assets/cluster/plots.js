// The plots of the nodes' history.

import { post } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { compact, latency, size } from "../lib/format.js";
import { remember } from "../lib/route.js";
import { segments } from "../ui/parts.js";
import { Plot, colorClass } from "../ui/plot.js";

/** @type {Record<string, number | undefined>} */
const RANGE_SECONDS = { "5m": 300, "15m": 900, "1h": 3600, "6h": 21_600, "24h": 86_400 };
const DEFAULT_RANGE = "15m";
const MIB = 1024 * 1024;

/** @typedef {(values: number[]) => number} Combine */
/** @type {Combine} */
const sum = (values) => values.reduce((total, value) => total + value, 0);
/** @type {Combine} */
const worst = (values) => Math.max(...values);

const PLOTS = [
  { series: "requests_per_second", title: "Requests per second", format: compact, floor: 2, combine: sum },
  { series: "latency_p99_seconds", title: "Latency, 99th percentile", format: latency, floor: 0.001, combine: worst },
  { series: "errors_per_second", title: "Errors per second", format: compact, floor: 2, combine: sum },
  { series: "memory_bytes", title: "Memory", format: size, floor: MIB, isBytes: true, combine: sum },
  { series: "disk_used_bytes", title: "Disk used", format: size, floor: MIB, isBytes: true, combine: sum },
  { series: "cpu_cores", title: "CPU cores", format: compact, floor: 0.1, combine: sum },
  { series: "latency_p50_seconds", title: "Latency, median", format: latency, floor: 0.001, combine: worst },
  { series: "fsync_p99_seconds", title: "Disk sync, 99th percentile", format: latency, floor: 0.001, combine: worst },
  { series: "connections", title: "Connections", format: compact, floor: 2, combine: sum },
];

/**
 * The current value of a series on each node that has one. The last point may still be empty.
 * @param {Api.History} history
 * @param {string} series
 */
function latest({ nodes }, series) {
  return nodes.flatMap((node) => node.series[series]?.slice(-2).findLast((value) => value !== null) ?? []);
}

/**
 * @param {Api.History} history
 * @param {string} series
 */
export function total(history, series) {
  const values = latest(history, series);
  return values.length ? sum(values) : undefined;
}

/**
 * @param {import("../shell/view.js").View} view
 * @param {(history: Api.History) => void} onHistory
 */
export function historyPlots(view, onHistory) {
  const wanted = view.params.get("range") ?? "";
  let range = Object.hasOwn(RANGE_SECONDS, wanted) ? wanted : DEFAULT_RANGE;
  const plots = PLOTS.map((options) => new Plot(options, view.signal));
  const legend = h("div", "legend");
  const load = async () => {
    /** @type {Api.History} */
    const history = await post("/history/query", { range_seconds: RANGE_SECONDS[range] });
    const nodes = history.nodes.map(({ node, series }) => ({ name: `Node ${node}`, color: node - 1, series }));
    PLOTS.forEach(({ series, format, combine }, index) => {
      const lines = nodes.map((node) => ({ ...node, values: node.series[series] ?? [] }));
      const now = latest(history, series);
      plots[index].set(
        { startMs: history.start_ms, stepMs: history.step_ms, lines },
        now.length ? [h("span", "detail", combine === sum ? "total" : "worst"), format(combine(now))] : "–",
      );
    });
    update(
      legend,
      nodes.map(({ name, color }) => h("span", "", h("i", `swatch ${colorClass(color)}`), name)),
      history.missing.map((node) => h("span", "", h("i", "swatch"), `Node ${node}: no answer`)),
    );
    onHistory(history);
  };
  const refresh = view.poll("the history", load, 5000);
  const ranges = segments("Time range", Object.keys(RANGE_SECONDS), range, (choice) => {
    range = choice;
    remember({ range });
    refresh();
  });
  const head = h("div", "section-head", h("h2", "", "Metrics"), legend, ranges);
  return h(
    "section",
    "section",
    head,
    h(
      "div",
      "plots",
      plots.map((plot) => plot.node),
    ),
  );
}
