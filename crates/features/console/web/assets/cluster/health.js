// Judges nodes, shards and the cluster from one node's status. This needs no majority.

import { sentence } from "../lib/api.js";
import { nodeList, plural } from "../lib/format.js";
import { href } from "../lib/route.js";
import { toneOf } from "../ui/parts.js";

/** @import { Tone } from "../ui/parts.js" */
/** @typedef {{ tone: Tone, summary: string, remedy: string, link: string }} Problem */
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

/**
 * The faults that the nodes' trials have found on a node or its links.
 * @param {Api.Status} status
 * @param {number} node
 */
export const faultsOf = ({ problems = [] }, node) => problems.filter(({ nodes }) => nodes.includes(node));

/** The status shows these sooner than their alerts fire. */
const DERIVED_RULES = ["node-down", "node-degraded", "shard-unavailable", "shard-under-replicated", "replicas-differ"];

/** @type {(tone: Tone, link: string, summary: string, remedy?: string) => Problem} */
const problem = (tone, link, summary, remedy = "") => ({
  tone,
  link,
  summary: sentence(summary),
  remedy: remedy && sentence(remedy),
});

/**
 * What is wrong and what to do about it. The first of the status' own problems leads, because it is the likeliest
 * cause of the others. The rest follow, the worst first.
 * @param {Api.Status} status
 * @param {Api.Alert[]} alerts
 * @returns {Problem[]}
 */
export function problemsOf(status, alerts) {
  const found = (status.problems ?? []).map(({ nodes, summary, remedy }) =>
    problem("warn", nodes.length === 1 ? href("node", { id: nodes[0] }) : href("nodes"), summary, remedy),
  );
  const firing = alerts.filter(
    ({ state, silenced, rule }) => state === "firing" && !silenced && !DERIVED_RULES.includes(rule),
  );
  const rest = [
    ...found.slice(1),
    ...outages(status),
    ...nodeProblems(status),
    ...status.differences.map((how) =>
      problem("bad", href("events"), `Replicas differ: ${how}`, "Follow the runbook replicas-differ."),
    ),
    ...firing.map((alert) => problem(toneOf(alert.severity), href("alerts"), alert.summary, alert.remedy)),
    ...[...status.warnings, ...(status.tls?.warnings ?? [])].map((warning) => problem("warn", href("nodes"), warning)),
  ];
  if (status.unready.length > 0 && shardsThatAre(status, "unavailable").length === 0) {
    rest.push(problem("warn", href("events"), `Node ${status.node} is not ready`, status.unready[0]));
  }
  return [...found.slice(0, 1), ...rest.sort((a, b) => Number(b.tone === "bad") - Number(a.tone === "bad"))];
}

/**
 * The shards and sites that do not serve.
 * @param {Api.Status} status
 */
function outages(status) {
  const [down, unavailable] = [downNodes(status), shardsThatAre(status, "unavailable").length];
  const ofSites = (status.site_outages ?? []).map(({ served_elsewhere, summary, remedy }) =>
    problem(served_elsewhere ? "warn" : "bad", href("namespaces"), summary, remedy),
  );
  if (unavailable === 0) return ofSites;
  const remedy = down.length
    ? `Start ${nodeList(down)} again, or repair the network. If their data is lost for good, run \`polder cluster recover\`.`
    : "An election takes a few seconds. If this lasts, look at the events.";
  const summary = `${plural(unavailable, "shard is", "shards are")} unavailable`;
  return [problem("bad", href("shards"), summary, remedy), ...ofSites];
}

/**
 * What the heartbeats show, unless the status' own problems already say it.
 * @param {Api.Status} status
 */
function nodeProblems(status) {
  const isNamed = (/** @type {number} */ id) => faultsOf(status, id).some(({ nodes }) => nodes.length === 1);
  const down = downNodes(status).filter((id) => !isNamed(id));
  const exposed = shardsThatAre(status, "under-replicated").length;
  const lack = `${plural(exposed, "shard lacks", "shards lack")} a replica`;
  const rebuild = "If a node stays away, its replicas are rebuilt on spare nodes.";
  const problems = [];
  if (down.length > 0) {
    const summary = `${nodeList(down)} ${down.length === 1 ? "is" : "are"} down${exposed ? `, so ${lack}` : ""}`;
    problems.push(
      problem("warn", href("nodes"), summary, `Check the process, its machine and the network. ${rebuild}`),
    );
  } else if (exposed > 0) {
    problems.push(problem("warn", href("shards"), lack, rebuild));
  }
  for (const { id, state, evidence } of status.nodes.filter((node) => nodeTone(node) === "warn")) {
    if (state === "degraded" && isNamed(id)) continue;
    problems.push(problem("warn", href("node", { id }), `Node ${id} is ${state}`, evidence[0]?.why));
  }
  return problems;
}
