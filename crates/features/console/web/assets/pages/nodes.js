// The nodes, the operations on them, and the findings of `polder doctor`.

import { loadOf, nodeTone } from "../cluster/health.js";
import { nodeActions } from "../cluster/node-actions.js";
import { get, post, sentence } from "../lib/api.js";
import { count } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask } from "../ui/dialog.js";
import { badge, button, card, mono, nodeLink, prose, stacked, toneOf } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

/** @typedef {Api.NodeStatus & { replicas: number, leaders: number }} Row */

/** @type {import("../pages.js").Page} */
export const page = {
  path: "nodes",
  title: "Nodes",
  about: "The members of the cluster. Drain a node before you remove it.",
  group: "Cluster",
  icon: "M4 5h16v6H4zM4 13h16v6H4zM7.5 8h.1M7.5 16h.1",
  right: "view",
  render(view) {
    /** @type {LiveTable<Row>} */
    const nodes = new LiveTable({
      label: "Nodes",
      empty: ["No nodes"],
      text: (node) => `node ${node.id} ${node.state} ${node.role} ${node.region} ${node.zone} ${node.redis}`,
      columns: [
        {
          title: "Node",
          kind: "nowrap",
          sort: (node) => node.id,
          cell: (node) => stacked(nodeLink(node.id), node.role !== "all" && node.role),
        },
        {
          title: "State",
          sort: (node) => node.state,
          cell: (node) => stacked(badge(nodeTone(node), node.state), prose(node.evidence[0]?.why)),
        },
        { title: "Zone", sort: (node) => node.zone, cell: (node) => stacked(node.zone || "–", node.region) },
        { title: "Redis", kind: "nowrap", cell: (node) => mono(node.redis) },
        { title: "etcd", kind: "nowrap", cell: (node) => mono(node.etcd) },
        { title: "Replicas", kind: "number", sort: (node) => node.replicas, cell: (node) => count(node.replicas) },
        { title: "Leads", kind: "number", sort: (node) => node.leaders, cell: (node) => count(node.leaders) },
        may("operate") && {
          title: "Actions",
          kind: "buttons",
          cell: (node) => nodeActions(node, view.cluster.refresh),
        },
      ],
    });
    view.onStatus((status) => nodes.set(status.nodes.map((node) => ({ ...node, ...loadOf(status, node.id) }))));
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
    return [card("Members", nodes.node, nodes.filter), card("Advice from this node", findings.node)];
  },
};

function compareReplicas() {
  return ask({
    title: "Compare replicas",
    body: "Every node reads all of its data once, in the background. Differences appear on the overview.",
    action: "Compare",
    run: () => post("/cluster/check"),
    done: "The comparison has started.",
  });
}
