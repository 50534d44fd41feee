// Judges nodes, shards and the cluster from one node's status. This needs no majority.

import { sentence } from "../lib/api.js";
import { nodeList, plural } from "../lib/format.js";
import { toneOf } from "../ui/parts.js";

/** @import { Tone } from "../ui/parts.js" */
/** @typedef {{ tone: Tone, summary: string, remedy: string, page: string }} Problem */
/** @typedef {"healthy" | "under-replicated" | "served elsewhere" | "unavailable"} ShardHealth */

/** @type {Record<ShardHealth, Tone>} */
export const SHARD_TONES = {
  healthy: "good",
  "under-replicated": "warn",
  "served elsewhere": "warn",
  unavailable: "bad",
};

/** @param {Api.NodeStatus} node */
export const isDown = (node) => node.alive === false;

/**
 * @param {Api.NodeStatus} node
 * @returns {Tone}
 */
export function nodeTone(node) {
  if (isDown(node)) return "bad";
  return node.state === "alive" ? "good" : node.state === "draining" ? "info" : "warn";
}

/** @param {Api.Status} status */
export const downNodes = (status) => status.nodes.filter(isDown).map((node) => node.id);

/**
 * A node may not know the leader of a shard that it does not host.
 * @param {Api.ShardStatus} shard
 * @param {number[]} down
 * @param {Api.Status} status
 * @returns {ShardHealth}
 */
export function shardHealth(shard, down, { site_outages = [] }) {
  const outage = site_outages.find(({ shards }) => shards.includes(shard.id));
  if (outage) return outage.served_elsewhere ? "served elsewhere" : "unavailable";
  const missing = shard.replicas.filter((node) => down.includes(node)).length;
  if (2 * missing >= shard.replicas.length || (!shard.leader && shard.hosted !== false)) return "unavailable";
  return missing > 0 ? "under-replicated" : "healthy";
}

/**
 * @param {Api.Status} status
 * @param {ShardHealth} health
 */
export function shardsThatAre(status, health) {
  const down = downNodes(status);
  return status.shards.filter((shard) => shardHealth(shard, down, status) === health);
}

/** @param {Api.Status} status */
export const hasMajority = (status) =>
  !shardsThatAre(status, "unavailable").some((shard) => shard.namespace === "system");

/**
 * How many replicas a node holds, and how many shards it leads.
 * @param {Api.Status} status
 * @param {number} node
 */
export function loadOf({ shards }, node) {
  return {
    replicas: shards.filter((shard) => shard.replicas.includes(node)).length,
    leaders: shards.filter((shard) => shard.leader === node).length,
  };
}

/** The status shows these sooner than their alerts fire. */
const DERIVED_RULES = ["node-down", "shard-unavailable", "shard-under-replicated", "replicas-differ"];

/**
 * What is wrong and what to do about it, the worst first.
 * @param {Api.Status} status
 * @param {Api.Alert[]} alerts
 * @returns {Problem[]}
 */
export function problemsOf(status, alerts) {
  const firing = alerts.filter(
    ({ state, silenced, rule }) => state === "firing" && !silenced && !DERIVED_RULES.includes(rule),
  );
  /** @type {(tone: Tone, page: string, summary: string, remedy?: string) => Problem} */
  const problem = (tone, page, summary, remedy = "") => ({
    tone,
    page,
    summary: sentence(summary),
    remedy: remedy && sentence(remedy),
  });
  const [down, unavailable] = [downNodes(status), shardsThatAre(status, "unavailable").length];
  const exposed = shardsThatAre(status, "under-replicated").length;
  const problems = [];
  if (unavailable > 0) {
    const remedy = down.length
      ? `Start ${nodeList(down)} again, or repair the network. If their data is lost for good, run \`polder cluster recover\`.`
      : "An election takes a few seconds. If this lasts, look at the events.";
    problems.push(problem("bad", "shards", `${plural(unavailable, "shard is", "shards are")} unavailable`, remedy));
  }
  for (const { served_elsewhere, summary, remedy } of status.site_outages ?? []) {
    problems.push(problem(served_elsewhere ? "warn" : "bad", "namespaces", summary, remedy));
  }
  if (down.length > 0) {
    const effect = exposed ? `, so ${plural(exposed, "shard lacks", "shards lack")} a replica` : "";
    const remedy =
      "Check the process, its machine and the network. If a node stays away, its replicas are rebuilt on spare nodes.";
    problems.push(
      problem("warn", "nodes", `${nodeList(down)} ${down.length === 1 ? "is" : "are"} down${effect}`, remedy),
    );
  }
  for (const node of status.nodes.filter((node) => nodeTone(node) === "warn")) {
    problems.push(problem("warn", "nodes", `Node ${node.id} is ${node.state}`, node.evidence[0]?.why));
  }
  problems.push(
    ...status.differences.map((how) =>
      problem("bad", "events", `Replicas differ: ${how}`, "Follow the runbook replicas-differ."),
    ),
    ...firing.map((alert) => problem(toneOf(alert.severity), "alerts", alert.summary, alert.remedy)),
    ...[...status.warnings, ...(status.tls?.warnings ?? [])].map((warning) => problem("warn", "nodes", warning)),
  );
  if (unavailable === 0 && status.unready.length > 0) {
    problems.push(problem("warn", "events", `Node ${status.node} is not ready`, status.unready[0]));
  }
  return problems.sort((a, b) => Number(b.tone === "bad") - Number(a.tone === "bad"));
}
