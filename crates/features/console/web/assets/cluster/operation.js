// Runs an admin command after a preview of its effect.

import { post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { ask } from "../ui/dialog.js";
import { notice, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @import { Child } from "../lib/dom.js" */

const MOVES_SHOWN_MAX = 50;

/**
 * @param {object} operation
 * @param {string} operation.title
 * @param {string} operation.explanation
 * @param {string} operation.action
 * @param {string} operation.done
 * @param {() => Api.Command} operation.command
 * @param {Child} [operation.body] The fields that `command` reads.
 * @param {boolean} [operation.danger]
 */
export function operate({ explanation, command, ...request }) {
  return ask({
    ...request,
    review: async () => [h("p", "", explanation), await previewOf(command())],
    run: () => post("/cluster/commands", command()),
  });
}

/**
 * @param {Api.Command} command
 * @returns {Promise<Child>}
 */
async function previewOf(command) {
  /** @type {Api.Preview} */
  const { changes_map, moves, nodes, warnings } = await post("/cluster/preview", command);
  const summary = moves.length ? `${plural(moves.length, "shard")} would move.` : "No replica would move.";
  const changed = nodes.filter((node) => node.replicas_before !== node.replicas_after);
  const byNode = table(
    "Replicas by node",
    [
      { title: "Node", cell: (row) => `Node ${row.node}` },
      { title: "Replicas now", kind: "number", cell: (row) => count(row.replicas_before) },
      { title: "Afterwards", kind: "number", cell: (row) => h("strong", "", count(row.replicas_after)) },
    ],
    changed,
  );
  const byShard = table(
    "Moves",
    [
      { title: "Shard", kind: "nowrap", cell: (move) => stacked(move.shard, move.namespace) },
      { title: "Nodes", kind: "nowrap", cell: (move) => `${ascending(move.from)} → ${ascending(move.to)}` },
      { title: "Reason", kind: "wide", cell: (move) => move.reason },
    ],
    moves.slice(0, MOVES_SHOWN_MAX),
  );
  return [
    notice("info", changes_map ? summary : "This changes nothing."),
    warnings.map((warning) => notice("warn", warning)),
    changed.length > 0 && h("div", "card", byNode),
    moves.length > 0 && h("div", "card", byShard),
    moves.length > MOVES_SHOWN_MAX && h("p", "detail", `And ${count(moves.length - MOVES_SHOWN_MAX)} more.`),
  ];
}

/** @param {number[]} nodes */
const ascending = (nodes) => nodes.toSorted((a, b) => a - b).join(", ");
