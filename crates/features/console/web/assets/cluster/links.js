// The matrix of links: each node's round trip to every other, or what is wrong with the link.

import { h } from "../lib/dom.js";
import { latency, nodeList } from "../lib/format.js";
import { empty, nodeLink } from "../ui/parts.js";

/** @import { Child } from "../lib/dom.js" */
/** @typedef {{ symbol: string, name: string, tone: import("../ui/parts.js").Tone }} Mark */

/** With more nodes, a cell has room for a symbol, and none for a word. */
const ROOMY_NODES_MAX = 8;
/** A cell is shaded once more for each of these round trips that it reaches. */
const SHADES_US = [2000, 20_000, 100_000];
const MILLISECONDS = new Intl.NumberFormat("en", {
  maximumSignificantDigits: 2,
  maximumFractionDigits: 2,
  roundingPriority: "lessPrecision",
  useGrouping: false,
});

/** @type {Record<string, Mark | undefined>} By the state of a link. */
const FAULTS = {
  interrupted: { symbol: "!", name: "interrupted", tone: "warn" },
  down: { symbol: "×", name: "down", tone: "bad" },
  "one-way": { symbol: "→", name: "one-way", tone: "bad" },
  flapping: { symbol: "~", name: "flapping", tone: "warn" },
  restarting: { symbol: "↻", name: "restarting", tone: "warn" },
  "drops-large-packets": { symbol: "MTU", name: "drops large packets", tone: "bad" },
};
/** @type {Mark} */
const NO_REPORT = { symbol: "?", name: "no report", tone: "plain" };

/** @param {Api.NodeStatus[]} members */
export function linkMatrix(members) {
  if (members.length < 2) return empty("A single node has no links");
  if (!members.some(({ report }) => report)) {
    return empty("No node reports its links", "Nodes report them once an upgrade is finished.");
  }
  const nodes = members.toSorted((a, b) => placeOf(a).localeCompare(placeOf(b)) || a.id - b.id);
  const head = h(
    "tr",
    "",
    h("th", { scope: "col" }, "From \\ to"),
    nodes.map((node) => h("th", { scope: "col", title: placeOf(node) }, h("span", "word", "Node "), node.id)),
  );
  const rows = nodes.map((from) =>
    h(
      "tr",
      "",
      rowHeading(from),
      nodes.map((to) => cell(from, to.id)),
    ),
  );
  const attributes = {
    class: `matrix ${nodes.length > ROOMY_NODES_MAX ? "dense" : "roomy"}`,
    role: "group",
    "aria-label": "Links",
    tabindex: 0,
  };
  return [faultList(members), h("div", attributes, h("table", "", h("thead", "", head), h("tbody", "", rows)))];
}

/** @param {Api.NodeStatus} node */
const placeOf = (node) => [node.region, node.zone].filter(Boolean).join(" / ");

/** @param {Api.NodeStatus} node */
function rowHeading(node) {
  return h("th", { scope: "row", title: placeOf(node) }, nodeLink(node.id), h("span", "word place", placeOf(node)));
}

/**
 * A state that only a later release knows is a fault too.
 * @param {Api.LinkStatus} link
 * @returns {Mark | undefined}
 */
function faultOf({ state }) {
  return state === "up" ? undefined : (FAULTS[state] ?? { symbol: "!", name: state, tone: "warn" });
}

/** @param {Mark} mark */
const symbolOf = ({ symbol }) => h("b", { "aria-hidden": "true" }, symbol);

/**
 * @param {Api.NodeStatus} from
 * @param {number} to
 */
function cell({ id, report }, to) {
  if (id === to) return h("td", "self");
  /** @type {(kind: string, meaning: string, content: Child) => Child} */
  const show = (kind, meaning, content) =>
    h("td", { class: kind, title: `Node ${id} to node ${to}: ${meaning}` }, content);
  const link = report?.links.find((link) => link.to === to);
  const mark = report ? link && faultOf(link) : NO_REPORT;
  if (mark) return show(`marked ${mark.tone}`, mark.name, [symbolOf(mark), h("span", "word", ` ${mark.name}`)]);
  if (!link) return show("", "no link", "–");
  const micros = link.round_trip_us;
  if (micros === null) return show("shade-0", "up", "up");
  const shade = SHADES_US.filter((bound) => micros >= bound).length;
  const content = [MILLISECONDS.format(micros / 1000), h("span", "word", " ms")];
  return show(`shade-${shade}`, `up, ${latency(micros / 1e6)}`, content);
}

/**
 * The marked cells in words. It is the matrix's legend, and saves a search in a large one.
 * @param {Api.NodeStatus[]} nodes
 */
function faultList(nodes) {
  /** @type {Map<string, { mark: Mark, from: number[], to: number[] }>} Nodes with the same fault to the same peers. */
  const groups = new Map();
  for (const { id, report } of nodes) {
    const links = report?.links ?? [];
    for (const link of new Map(links.map((link) => [link.state, link])).values()) {
      const mark = faultOf(link);
      if (!mark) continue;
      const to = links.filter(({ state }) => state === link.state).map(({ to }) => to);
      const key = `${link.state} ${to.join()}`;
      groups.set(key, { mark, from: [...(groups.get(key)?.from ?? []), id], to });
    }
  }
  /** @type {(mark: Mark, where: string) => Child} */
  const item = (mark, where) =>
    h("li", "", h("span", `badge ${mark.tone}`, symbolOf(mark), ` ${mark.name}`), ` ${where}`);
  const items = [...groups.values()].map(({ mark, from, to }) =>
    item(mark, `from ${nodeRanges(from)} to ${nodeRanges(to)}`),
  );
  const unreported = nodes.filter(({ report }) => !report).map(({ id }) => id);
  if (unreported.length > 0) items.push(item(NO_REPORT, `from ${nodeRanges(unreported)}`));
  return h(
    "ul",
    { class: "link-faults", "aria-label": "Faulty links" },
    items.length ? items : h("li", "detail", "Every link is up."),
  );
}

/**
 * Such as `nodes 1–16, 18, 19`.
 * @param {number[]} ids In ascending order.
 */
function nodeRanges(ids) {
  if (ids.length === 1) return nodeList(ids);
  /** @type {number[][]} */
  const runs = [];
  ids.forEach((id, index) => (id === ids[index - 1] + 1 ? runs.at(-1)?.push(id) : runs.push([id])));
  return `nodes ${runs.map((run) => (run.length > 2 ? `${run[0]}–${run.at(-1)}` : run.join(", "))).join(", ")}`;
}
