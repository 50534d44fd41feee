// Events as sentences. These rest on kinds and fields, which are stable; other kinds show the node's message.

import { sentence } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { duration, latency, layoutName, size, time } from "../lib/format.js";
import { badge, nodeLink, prose, stacked, toneOf } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

/** @typedef {Record<string, unknown>} Fields */

/** @type {Record<string, string | undefined>} By kind. `{self}` is the node that logged the event. */
const TEMPLATES = {
  starting: "{self} is starting with version {version}",
  started: "{self} accepts connections",
  recovered: "{self} opened its data in {took_ms}",
  stopping: "{self} is shutting down",
  "node-failed": "{self} stopped after an error: {why}",
  "node-suspected": "{self} receives no heartbeats from {peer}",
  "node-stopped": "{peer} shut down",
  "node-back": "{peer} is reachable again after {unreachable_ms}",
  "leader-elected": "{self} became the leader of {shard} in term {term}",
  "snapshot-started": "{self} began to send a snapshot of {shard} to {peer}",
  "snapshot-sent": "{self} sent a snapshot of {shard} to {peer}",
  "snapshot-failed": "{peer} did not install a snapshot of {shard}",
  "snapshot-io-error": "{self} could not read or write a snapshot of {shard}: {reason}",
  "snapshot-installed": "{self} installed a snapshot of {shard}",
  "placement-step": "{reason}",
  "replica-added": "{self} added a replica of {shard}",
  "replica-removed": "{self} removed its replica of {shard}",
  "replica-rebuilt": "{self} rebuilt its replica of {shard}",
  "replica-quarantined": "{self} quarantined its replica of {shard}: {why}",
  "replicas-differ": "the replicas of {shard} differ: {how}",
  "namespace-created": "namespace {namespace} was created",
  "cluster-version-raised": "the cluster version rose to {cluster_version}",
  "backup-problem": "backup job {job} is held up: {why}",
  "quota-nearly-reached": "{holder} has nearly reached its {resource} quota",
  "erasure-certified": "erasure {erasure} is complete",
  "alert-evaluator": "{self} evaluates the alert rules",
  "alert-firing": "an alert fired: {summary}",
  "log-level-changed": "{self} logs at level {to}",
};

/** @type {Record<string, string | undefined>} Admin commands, by outcome. */
const COMMAND_TEMPLATES = {
  success: "{user} ran `{action}`",
  failure: "{user} ran `{action}`, which failed",
  denied: "{user} was not allowed to run `{action}`",
  unknown: "{user} ran `{action}`, with an unknown outcome",
};

/** @param {boolean} namesNodes */
export function eventTable(namesNodes, pageSize = 25) {
  /** @type {LiveTable<Api.Event>} */
  const events = new LiveTable({
    label: "Events",
    pageSize,
    empty: ["No events"],
    text: (event) => [event.kind, ...describeEvent(event)].join(" "),
    columns: [
      { title: "Time", kind: "nowrap", cell: (event) => time(event.time_ms) },
      namesNodes && {
        title: "Node",
        kind: "nowrap",
        sort: (event) => event.node,
        cell: (event) => nodeLink(event.node),
      },
      { title: "Severity", cell: ({ severity }) => badge(severity === "info" ? "plain" : toneOf(severity), severity) },
      {
        title: "Event",
        kind: "wide",
        cell(event) {
          const [summary, details] = describeEvent(event);
          return stacked(prose(summary), prose(details));
        },
      },
      { title: "Kind", kind: "nowrap", sort: (event) => event.kind, cell: (event) => event.kind },
    ],
  });
  return events;
}

/**
 * A sentence, and the fields that it leaves out.
 * @param {Api.Event} event
 */
function describeEvent(event) {
  const { template = "", fields } =
    event.kind === "admin-command"
      ? adminCommand(event.fields)
      : { template: TEMPLATES[event.kind], fields: event.fields };
  /** @type {Fields} */
  const values = { ...fields, self: `node ${event.node}` };
  const names = [...template.matchAll(/\{(\w+)\}/g)].map(([, name]) => name);
  const fits = template !== "" && names.every((name) => name in values);
  const summary = fits ? template.replace(/\{(\w+)\}/g, (_, name) => describeValue(name, values[name])) : event.message;
  const rest = Object.entries(fields).filter(([name]) => !fits || !names.includes(name));
  return [visible(sentence(summary)), visible(describeFields(Object.fromEntries(rest)))];
}

/** @param {Fields} fields */
function adminCommand({ user, outcome, parameters, ...own }) {
  /** @type {Fields} */
  const fields = {
    ...(parseObject(parameters) ?? { parameters }),
    ...own,
    user: user ? `user ${user}` : "an anonymous client",
  };
  if (fields.namespace === fields.name) delete fields.namespace;
  const subject = ["name", "namespace", "shard", "node"].find((name) => name in fields);
  const object = subject && outcome === "success" ? ` for ${subject === "name" ? "" : `${subject} `}{${subject}}` : "";
  return { template: COMMAND_TEMPLATES[String(outcome)]?.concat(object), fields };
}

/**
 * The detail of an audit record, which may be a JSON object.
 * @param {string} detail
 */
export function describeDetail(detail) {
  const fields = parseObject(detail);
  return visible(fields ? describeFields(fields) : detail);
}

/**
 * @param {unknown} text
 * @returns {Fields | undefined}
 */
function parseObject(text) {
  try {
    return typeof text === "string" && text.startsWith("{") ? JSON.parse(text) : undefined;
  } catch {
    // Long parameters are cut off.
    return undefined;
  }
}

/** @param {object} fields */
function describeFields(fields, separator = " · ") {
  return Object.entries(fields)
    .filter(([, value]) => value !== undefined)
    .map(
      ([name, value]) =>
        `${name.replace(/_(ms|bytes|seconds)$/, "").replaceAll("_", " ")}: ${describeValue(name, value)}`,
    )
    .join(separator);
}

/**
 * @param {string} name
 * @param {unknown} value
 * @returns {string}
 */
function describeValue(name, value) {
  if (Array.isArray(value)) return value.map((item) => describeValue(name, item)).join(", ") || "none";
  if (typeof value === "object" && value !== null) return `(${describeFields(value, "; ") || "none"})`;
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value === "number") return describeNumber(name, value);
  if (name === "layout") return layoutName(String(value));
  if (value === null) return "none";
  if (name === "shard") return String(value).replace(/^s(\d+)$/, "shard $1");
  return name === "peer" || name === "previous" ? String(value).replace(/^n(\d+)$/, "node $1") : String(value);
}

/**
 * @param {string} name Its suffix is the unit.
 * @param {number} value
 */
function describeNumber(name, value) {
  if (/^(at|time|until|since|logged)_ms$/.test(name)) return time(value);
  if (name.endsWith("_ms")) return value < 60_000 ? latency(value / 1000) : duration(value / 1000);
  if (name.endsWith("_seconds")) return duration(value);
  return name.endsWith("_bytes") || name === "storage" ? size(value) : String(value);
}
