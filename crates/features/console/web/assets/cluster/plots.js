// The plots of the nodes' history.

import { post } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { compact, latency, size } from "../lib/format.js";
import { Plot, colorClass } from "../ui/plot.js";
import { TimeRange } from "./time-range.js";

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
 * @param {object} options
 * @param {number} [options.node] The only node to show.
 * @param {(history: Api.History) => void} [options.onCurrent] Gets a history that ends now, whatever range is shown.
 */
export function historyPlots(view, { node: only, onCurrent }) {
  const range = new TimeRange(view.params, () => refresh());
  /** @type {(fromMs: number, untilMs: number) => void} */
  const onSelect = (fromMs, untilMs) => range.set((untilMs - fromMs) / 1000, untilMs);
  const plots = PLOTS.map((options) => new Plot({ ...options, onSelect }, view.signal));
  const legend = h("div", "legend");
  const isShown = (/** @type {number} */ node) => only === undefined || node === only;
  const load = async () => {
    const { query } = range;
    /** @type {Api.History} */
    const all = await post("/history/query", query);
    const history = {
      ...all,
      nodes: all.nodes.filter(({ node }) => isShown(node)),
      missing: all.missing.filter(isShown),
    };
    const nodes = history.nodes.map(({ node, series }) => ({ name: `Node ${node}`, color: node - 1, series }));
    PLOTS.forEach(({ series, format, combine }, index) => {
      const lines = nodes.map((node) => ({ ...node, values: node.series[series] ?? [] }));
      const now = latest(history, series);
      plots[index].set(
        { startMs: history.start_ms, stepMs: history.step_ms, lines },
        now.length ? [!only && h("span", "detail", combine === sum ? "total" : "worst"), format(combine(now))] : "–",
      );
    });
    update(
      legend,
      nodes.map(({ name, color }) => h("span", "", h("i", `swatch ${colorClass(color)}`), name)),
      history.missing.map((node) => h("span", "", h("i", "swatch"), `Node ${node}: no answer`)),
    );
    onCurrent?.(query.until_ms ? await post("/history/query", { range_seconds: 10 }) : history);
  };
  const refresh = view.poll("the history", load, 5000);
  const head = h("div", "section-head", h("h2", "", "Metrics"), legend, range.node);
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
