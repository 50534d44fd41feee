// The nodes, their links, the operations on them, and the findings of `polder doctor`.

import { faultNotice } from "../cluster/faults.js";
import { loadOf, nodeTone } from "../cluster/health.js";
import { linkMatrix } from "../cluster/links.js";
import { nodeActions } from "../cluster/node-actions.js";
import { cpuGauge, diskGauge, diskShare, uptime } from "../cluster/resources.js";
import { loadStats } from "../cluster/stats.js";
import { get, post, sentence } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask } from "../ui/dialog.js";
import { badge, button, card, loading, nodeLink, prose, stacked, toneOf } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

/** @typedef {Api.NodeStatus & { replicas: number, leaders: number, version?: string }} Row */

/** @type {import("../pages.js").Page} */
export const page = {
  path: "nodes",
  title: "Nodes",
  about: "The members of the cluster, and their links. Drain a node before you remove it.",
  group: "Cluster",
  icon: "M4 5h16v6H4zM4 13h16v6H4zM7.5 8h.1M7.5 16h.1",
  right: "view",
  render(view) {
    const [faults, nodes, links] = [h("div", "stack"), nodeTable(view.cluster.refresh), h("div", "", loading())];
    /** @type {Map<number, string>} */
    let versions = new Map();
    view.onStatus((status) => {
      const versionOf = (/** @type {Api.NodeStatus} */ { id, report }) => report?.version ?? versions.get(id);
      update(faults, faultNotice(status.problems));
      nodes.set(status.nodes.map((node) => ({ ...node, ...loadOf(status, node.id), version: versionOf(node) })));
      update(links, linkMatrix(status.nodes));
    });
    // During an upgrade the status has no reports, and versions matter most.
    const loadVersions = async () => {
      const isUpgrading = view.cluster.status?.nodes.every(({ report }) => !report);
      versions = new Map(isUpgrading ? (await loadStats()).nodes.map(({ node, version }) => [node, version]) : []);
    };
    view.poll("the versions", loadVersions, 5000);
    /** @type {LiveTable<Api.Finding>} */
    const findings = new LiveTable({
      label: "Findings",
      empty: ["Nothing unsafe or unwise was found"],
      columns: [
        { title: "Severity", cell: (finding) => badge(toneOf(finding.severity), finding.severity) },
        {
          title: "Finding",
          kind: "wide",
          cell: (finding) => stacked(prose(sentence(finding.message)), prose(sentence(finding.remedy))),
        },
      ],
    });
    view.poll("the findings", async () => findings.set((await get("/doctor")).findings), 60_000);
    view.setActions(may("operate") && button("Compare replicas", compareReplicas));
    return [
      faults,
      card("Members", nodes.node, nodes.filter),
      card("Links", links, h("span", "detail", "Median round trip in milliseconds, as the row's node measures it")),
      card("Advice from this node", findings.node),
    ];
  },
};

/** @param {() => unknown} refresh */
function nodeTable(refresh) {
  /** @param {Row} node */
  const identify = ({ id, role, redis }) =>
    stacked(
      h("span", "nowrap", nodeLink(id), role !== "all" && h("span", "detail", ` ${role}`)),
      h("span", { class: "address", title: redis }, shortAddress(redis)),
    );
  /** @type {LiveTable<Row>} */
  const nodes = new LiveTable({
    label: "Nodes",
    pageSize: 15,
    empty: ["No nodes"],
    text: (node) =>
      [`node ${node.id}`, node.state, node.role, node.region, node.zone, node.redis, node.version].join(" "),
    columns: [
      { title: "Node", sort: (node) => node.id, cell: identify },
      {
        title: "State",
        sort: (node) => node.state,
        cell: (node) => stacked(badge(nodeTone(node), node.state), prose(node.evidence[0]?.why)),
      },
      { title: "Zone", sort: (node) => node.zone, cell: (node) => stacked(node.zone || "–", node.region) },
      { title: "Version", sort: (node) => node.version ?? "", cell: (node) => node.version ?? "–" },
      { title: "Uptime", kind: "nowrap", sort: (node) => node.report?.uptime_seconds ?? -1, cell: uptime },
      { title: "CPU", sort: (node) => node.report?.cpu_percent ?? -1, cell: cpuGauge },
      { title: "Disk", sort: (node) => diskShare(node) ?? -1, cell: diskGauge },
      { title: "Replicas", kind: "number", sort: (node) => node.replicas, cell: (node) => count(node.replicas) },
      { title: "Leads", kind: "number", sort: (node) => node.leaders, cell: (node) => count(node.leaders) },
      may("operate") && { title: "Actions", kind: "buttons", cell: (node) => nodeActions(node, refresh) },
    ],
  });
  return nodes;
}

/**
 * An address without the domain of its host, which the nodes share. The node's page has all of it.
 * @param {string} address
 */
const shortAddress = (address) => address.replace(/^([a-z][^.:]*)\.[^:]+/i, "$1");

function compareReplicas() {
  return ask({
    title: "Compare replicas",
    body: "Every node reads all of its data once, in the background. Differences appear on the overview.",
    action: "Compare",
    run: () => post("/cluster/check"),
    done: "The comparison has started.",
  });
}
