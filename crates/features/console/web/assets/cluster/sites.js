// The sites of available namespaces.

import { count, duration, size } from "../lib/format.js";
import { badge, card, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";

const TONES = /** @type {const} */ ({ joining: "info", serving: "good", leaving: "warn", detached: "bad" });

/** @param {number | null} ms */
function lag(ms) {
  if (ms === null) return "unknown";
  return ms < 10_000 ? `${count(ms)} ms` : duration(ms / 1000);
}

/** @param {Api.Site} site */
function lagCell({ state, lag_ms, peers }) {
  if (state === "detached") return "–";
  if (lag_ms === null) return badge("bad", "unreachable");
  return stacked(lag(lag_ms), peers.map((peer) => `${lag(peer.lag_ms)} behind ${peer.site}`).join(", "));
}

/**
 * The number of shards of one full copy.
 * @param {Api.Namespace} namespace
 */
export function shardsPerCopy({ shards, sites }) {
  const main = sites?.find(({ state }) => state === "serving");
  return shards.filter(({ site_id }) => !main || site_id === main.id).length;
}

/**
 * Nothing if no namespace has sites.
 * @param {Api.Namespace[]} namespaces
 */
export function sitesCard(namespaces) {
  const rows = namespaces.flatMap(({ name, sites = [] }) => sites.map((site) => ({ ...site, namespace: name })));
  /** @type {import("../ui/table.js").Column<(typeof rows)[number]>[]} */
  const columns = [
    { title: "Namespace", cell: ({ namespace }) => namespace },
    { title: "Site", cell: ({ name, id }) => stacked(name, `ID ${id}`) },
    {
      title: "State",
      cell: ({ state, obstacle }) => stacked(badge(TONES[state], state), obstacle && `The copy is stuck: ${obstacle}.`),
    },
    { title: "Lag", cell: lagCell },
    {
      title: "Tombstones",
      kind: "number",
      cell: ({ tombstones, tombstone_bytes }) =>
        tombstones === null ? "–" : stacked(count(tombstones), size(tombstone_bytes ?? 0)),
    },
  ];
  return rows.length > 0 && card("Sites", table("Sites", columns, rows));
}
