// Whether the cluster is healthy, its nodes, and its load.

import { isDown, loadOf, nodeTone, problemsOf, shardsThatAre } from "../cluster/health.js";
import { historyPlots, total } from "../cluster/plots.js";
import { get } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { compact, count, plural, size } from "../lib/format.js";
import { href } from "../lib/route.js";
import { ICONS, badge, icon, nodeLink, prose } from "../ui/parts.js";

/** @import { Child } from "../lib/dom.js" */

/** @type {import("../pages.js").Page} */
export const page = {
  path: "overview",
  title: "Overview",
  about: "The health and load of the cluster.",
  group: "Cluster",
  icon: "M3 13h4l3-8 4 14 3-6h4",
  right: "view",
  render(view) {
    const summary = h("div", "stack");
    /** @type {Api.Alert[]} */
    let alerts = [];
    /** @type {Api.History | undefined} */
    let history;
    const show = () => {
      const { status } = view.cluster;
      if (status) update(summary, verdict(status, alerts), tiles(status, history), zones(status));
    };
    view.onStatus(show);
    view.poll("the alerts", async () => {
      ({ alerts } = await get("/alerts"));
      show();
    });
    const plots = historyPlots(view, {
      onCurrent(latest) {
        history = latest;
        show();
      },
    });
    return [summary, plots];
  },
};

/**
 * @param {Api.Status} status
 * @param {Api.Alert[]} alerts
 */
function verdict(status, alerts) {
  const problems = problemsOf(status, alerts);
  const [first, ...rest] = problems;
  const tone = problems.some(({ tone }) => tone === "bad") ? "bad" : (first?.tone ?? "good");
  /** @param {import("../cluster/health.js").Problem} problem */
  const linkTo = ({ link, summary }) => h("a", { href: link }, prose(summary));
  // Only this is announced, because a summary may hold a figure that changes with each poll.
  const urgency = h(
    "span",
    { class: "urgency", "aria-live": "polite" },
    first && (tone === "bad" ? "The cluster needs help now" : "The cluster needs attention"),
  );
  const head = h("div", "verdict-head", h("h2", "", first ? linkTo(first) : "The cluster is healthy"), urgency);
  const detail = first
    ? prose(first.remedy)
    : "Every node is up, and every shard has a leader and all of its replicas.";
  const items = rest.map((problem) => h("li", "", linkTo(problem), " ", prose(problem.remedy)));
  return h(
    "section",
    `verdict ${tone}`,
    icon(ICONS[tone]),
    h("div", "", head, h("p", "", detail), items.length > 0 && h("ul", "", items)),
  );
}

/**
 * @param {Api.Status} status
 * @param {Api.History | undefined} history
 */
function tiles(status, history) {
  /** @type {(series: string, format: (value: number) => string) => string} */
  const now = (series, format) => {
    const value = history && total(history, series);
    return value === undefined ? "–" : format(value);
  };
  /** @type {(title: string, value: string, detail: Child, page: string) => Child} */
  const tile = (title, value, detail, page) =>
    h(
      "a",
      { class: "card tile", href: href(page) },
      h("span", "", title),
      h("strong", "", value),
      h("span", "detail", detail),
    );
  const down = status.nodes.filter(isDown).length;
  const [unavailable, absent, exposed] = [
    shardsThatAre(status, "unavailable").length,
    shardsThatAre(status, "served elsewhere").length,
    shardsThatAre(status, "under-replicated").length,
  ];
  const shardNote = [
    unavailable > 0 && badge("bad", `${count(unavailable)} unavailable`),
    absent > 0 && badge("warn", `${count(absent)} served elsewhere`),
    exposed > 0 && badge("warn", `${count(exposed)} under-replicated`),
    unavailable + absent + exposed === 0 && "all fully replicated",
  ];
  const impaired = status.nodes.filter((node) => nodeTone(node) === "warn").length;
  const nodeNote = [
    down > 0 && badge("bad", `${down} down`),
    impaired > 0 && badge("warn", `${impaired} impaired`),
    down + impaired === 0 && "none down",
  ];
  return h(
    "div",
    "tiles",
    tile("Nodes up", `${status.nodes.length - down} of ${status.nodes.length}`, nodeNote, "nodes"),
    tile("Shards", count(status.shards.length), shardNote, "shards"),
    tile(
      "Requests per second",
      now("requests_per_second", compact),
      `${now("errors_per_second", compact)} errors per second`,
      "performance",
    ),
    tile("Memory", now("memory_bytes", size), `of ${now("memory_limit_bytes", size)}`, "nodes"),
    tile("Disk used", now("disk_used_bytes", size), `${now("disk_free_bytes", size)} free`, "nodes"),
  );
}

/** @param {Api.Status} status */
function zones(status) {
  /** @param {Api.NodeStatus} node */
  const zoneOf = (node) => [node.region, node.zone].filter(Boolean).join(" / ");
  const names = [...new Set(status.nodes.map(zoneOf))].sort();
  const groups = names.map((name) => {
    const nodes = status.nodes.filter((node) => zoneOf(node) === name).map((node) => nodeCard(status, node));
    return h(
      "div",
      "zone",
      (name || names.length > 1) && h("h3", "", name || "No zone"),
      h("div", "zone-nodes", nodes),
    );
  });
  return h("section", "section", h("div", "section-head", h("h2", "", "Nodes")), h("div", "zones", groups));
}

/**
 * @param {Api.Status} status
 * @param {Api.NodeStatus} node
 */
function nodeCard(status, node) {
  const { replicas, leaders } = loadOf(status, node.id);
  const tone = nodeTone(node);
  return h(
    "div",
    { class: `card node ${tone}`, role: "group", "aria-label": `Node ${node.id}` },
    h(
      "div",
      "node-head",
      h("strong", "", nodeLink(node.id)),
      h("span", "detail mono", node.redis),
      badge(tone, node.state),
    ),
    h("div", "detail", node.role === "gateway" ? "Gateway" : `${plural(replicas, "replica")}, leads ${count(leaders)}`),
  );
}
