// What a node reports of its uptime, CPU and disk. A node without a report gets dashes.

import { duration, size } from "../lib/format.js";
import { shareBar } from "../ui/parts.js";

/** @param {Api.NodeStatus} node */
export const uptime = ({ report }) => (report ? duration(report.uptime_seconds) : "–");

/** @param {Api.NodeStatus} node */
export const cpuGauge = ({ report }) =>
  report ? shareBar(report.cpu_percent / 100, `${Math.round(report.cpu_percent)}%`) : "–";

/**
 * The used share of a node's disk, from 0 to 1. A gateway has none.
 * @param {Api.NodeStatus} node
 */
export function diskShare({ report }) {
  const [used, free] = [report?.disk_used_bytes ?? null, report?.disk_free_bytes ?? null];
  return used === null || free === null ? undefined : used / (used + free || 1);
}

/** @param {Api.NodeStatus} node */
export function diskGauge(node) {
  const share = diskShare(node);
  if (share === undefined) return "–";
  return shareBar(share, `${Math.round(100 * share)}%`, `${size(node.report?.disk_free_bytes ?? 0)} free`);
}
