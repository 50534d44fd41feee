// The size, keys and load of shards and namespaces.

import { get } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { compact, count, plural, size } from "../lib/format.js";
import { missingNotice } from "../ui/parts.js";

/** @typedef {Pick<Api.ShardStats, "bytes" | "keys" | "requests_per_second">} Usage */

const INTERVAL_MS = 5000;

/** @returns {Promise<Api.ClusterStats>} */
export const loadStats = () => get("/cluster/stats");

/**
 * @param {import("../shell/view.js").View} view
 * @param {(stats: Api.ClusterStats) => void} show
 * @returns The element that names the nodes that did not answer.
 */
export function pollStats(view, show) {
  const missing = h("div");
  const load = async () => {
    const stats = await loadStats();
    update(missing, missingNotice(stats.missing));
    show(stats);
  };
  view.poll("sizes and load", load, INTERVAL_MS);
  return missing;
}

/** @param {Api.ClusterStats} stats */
export const byShard = ({ shards }) => new Map(shards.map((shard) => [shard.shard, shard]));

/**
 * A sum is unknown if any shard's part is. Of several sites, one counts for size and keys.
 * @param {Api.ClusterStats} stats
 */
export function byNamespace({ shards }) {
  /** @type {(a: number | null, b: number | null) => number | null} */
  const add = (a, b) => (a === null || b === null ? null : a + b);
  /** @type {Map<string, Usage>} */
  const sums = new Map();
  for (const shard of shards) {
    const sum = sums.get(shard.namespace) ?? { bytes: 0, keys: 0, requests_per_second: 0 };
    sums.set(shard.namespace, {
      bytes: shard.is_copy ? sum.bytes : add(sum.bytes, shard.bytes),
      keys: shard.is_copy ? sum.keys : add(sum.keys, shard.keys),
      requests_per_second: sum.requests_per_second + shard.requests_per_second,
    });
  }
  return sums;
}

/**
 * @template Row
 * @param {(row: Row) => Usage | undefined} usageOf
 */
export function usageColumns(usageOf) {
  /** @type {(title: string, field: keyof Usage, format: (value: number) => string) => import("../ui/table.js").Column<Row>} */
  const column = (title, field, format) => ({
    title,
    kind: "number",
    sort: (row) => usageOf(row)?.[field] ?? -1,
    cell(row) {
      const value = usageOf(row)?.[field] ?? null;
      return value === null ? "–" : format(value);
    },
  });
  return [
    column("Stored size", "bytes", size),
    column("Keys", "keys", count),
    column("Requests/s", "requests_per_second", compact),
  ];
}

export const STORED_SIZE = "Stored size is one replica's, compressed, with deleted data that awaits compaction.";

/**
 * What a deletion would reach, such as `12 keys (about 3 KiB)`.
 * @param {Usage | undefined} usage
 */
export function describeData(usage) {
  const keys = usage?.keys ?? null;
  // Tables are measured in blocks, so a size of 0 does not mean that there is no data.
  return (keys === null ? "all its keys" : plural(keys, "key")) + (usage?.bytes ? ` (about ${size(usage.bytes)})` : "");
}
