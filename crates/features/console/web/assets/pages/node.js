// One node: its state, addresses, metrics, replicas and events.

import { eventTable } from "../cluster/events.js";
import { faultNotice } from "../cluster/faults.js";
import { faultsOf, loadOf, nodeTone } from "../cluster/health.js";
import { nodeActions } from "../cluster/node-actions.js";
import { historyPlots } from "../cluster/plots.js";
import { cpuGauge, diskGauge, uptime } from "../cluster/resources.js";
import { byShard, pollStats, usageColumns } from "../cluster/stats.js";
import { post, sentence } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { count, size } from "../lib/format.js";
import { href } from "../lib/route.js";
import { may } from "../lib/session.js";
import { badge, card, empty, facts, loading, mono, notice } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

/** @typedef {{ shard: Api.ShardStatus, usage?: import("../cluster/stats.js").Usage, lag?: number }} Replica */

/** @type {import("../pages.js").Page} */
export const page = {
  path: "node",
  parent: "nodes",
  title: "Node",
  about: "Its state, load, replicas and recent events.",
  group: "Cluster",
  icon: "",
  right: "view",
  render(view) {
    const unknown = () =>
      h("div", "card", empty("There is no such node", h("a", { href: href("nodes") }, "All nodes")));
    const id = Number(view.params.get("id")?.replace(/^n/i, ""));
    if (!Number.isSafeInteger(id) || id < 1) return unknown();
    view.setTitle(`Node ${id}`);
    const [summary, replicas, events] = [h("div", "stack", loading()), replicaTable(id), eventTable(false, 10)];
    const details = h(
      "div",
      "stack",
      historyPlots(view, { node: id }),
      card("Replicas", replicas.node, replicas.filter),
      card("Events", events.node, events.filter),
    );
    /** @type {Api.ClusterStats} */
    let stats = { shards: [], nodes: [], missing: [] };
    const show = () => {
      const { status } = view.cluster;
      if (!status) return;
      const node = status.nodes.find((node) => node.id === id);
      details.hidden = !node;
      update(summary, node ? describe(node, status, stats) : unknown());
      update(
        view.actions,
        node && may("operate") && nodeActions({ ...node, ...loadOf(status, id) }, view.cluster.refresh),
      );
      replicas.set(replicasOf(id, status, stats));
    };
    view.onStatus(show);
    const missing = pollStats(view, (latest) => {
      stats = latest;
      show();
    });
    view.poll("the events", async () => events.set((await post("/events/query", { node: id })).events), 5000);
    return [missing, summary, details];
  },
};

/**
 * @param {Api.NodeStatus} node
 * @param {Api.Status} status
 * @param {Api.ClusterStats} stats
 */
function describe(node, status, stats) {
  const [{ replicas, leaders }, report] = [loadOf(status, node.id), stats.nodes.find((own) => own.node === node.id)];
  const state = facts({
    State: badge(nodeTone(node), node.state),
    Role: node.role,
    Version: node.report?.version ?? report?.version ?? "–",
    Uptime: uptime(node),
    CPU: cpuGauge(node),
    Disk: diskGauge(node),
    Region: node.region || false,
    Zone: node.zone || false,
    Replicas: count(replicas),
    Leads: count(leaders),
    "Stored size": report ? size(report.replicas.reduce((sum, { bytes }) => sum + bytes, 0)) : "–",
  });
  const address = (/** @type {string} */ text) => text !== "" && mono(text);
  const addresses = facts({
    Redis: address(node.redis),
    "Redis Cluster": address(node.redis_cluster),
    etcd: address(node.etcd),
    HTTP: address(node.http),
    Peers: address(node.peer),
  });
  return [
    faultNotice(faultsOf(status, node.id)),
    node.evidence.map(({ why }) => notice(nodeTone(node), sentence(why))),
    node.link_error && notice("warn", sentence(`Node ${status.node} cannot connect to ${node.link_error}`)),
    report?.unready[0] && notice("warn", sentence(`It is not ready: ${report.unready[0]}`)),
    h("section", { class: "card padded stack", "aria-label": "Summary" }, state, addresses),
  ];
}

/**
 * @param {number} id
 * @param {Api.Status} status
 * @param {Api.ClusterStats} stats
 * @returns {Replica[]}
 */
function replicasOf(id, status, stats) {
  const totals = byShard(stats);
  const reported = new Map(
    stats.nodes.flatMap(({ node, replicas }) => replicas.map((replica) => [`${node}/${replica.shard}`, replica])),
  );
  return status.shards
    .filter((shard) => shard.replicas.includes(id))
    .map((shard) => {
      const [own, leader] = [id, shard.leader].map((node) => reported.get(`${node}/${shard.id}`));
      const total = totals.get(shard.id);
      return {
        shard,
        usage: total && { ...total, bytes: own?.bytes ?? null },
        lag: own && leader && Math.max(0, leader.applied - own.applied),
      };
    });
}

/** @param {number} id */
function replicaTable(id) {
  const roleOf = (/** @type {Replica} */ { shard }) => (shard.leader === id ? "leader" : "follower");
  /** @type {LiveTable<Replica>} */
  const replicas = new LiveTable({
    label: "Replicas",
    pageSize: 10,
    empty: ["This node holds no replicas"],
    text: (row) => `${row.shard.id} ${row.shard.namespace} ${roleOf(row)}`,
    columns: [
      { title: "Shard", sort: ({ shard }) => shard.id, cell: ({ shard }) => shard.id },
      {
        title: "Namespace",
        sort: ({ shard }) => shard.namespace,
        cell: ({ shard }) => h("a", { href: href("shards", { filter: shard.namespace }) }, shard.namespace),
      },
      { title: "Role", sort: roleOf, cell: (row) => badge(row.shard.leader === id ? "info" : "plain", roleOf(row)) },
      ...usageColumns((/** @type {Replica} */ row) => row.usage),
      {
        title: "Entries behind",
        kind: "number",
        sort: ({ lag }) => lag ?? -1,
        cell: ({ lag }) => (lag === undefined ? "–" : count(lag)),
      },
    ],
  });
  return replicas;
}
