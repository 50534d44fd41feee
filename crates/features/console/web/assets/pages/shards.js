// The shards with their leaders, and what placement moves and why.

import { SHARD_TONES, downNodes, shardHealth } from "../cluster/health.js";
import { operate } from "../cluster/operation.js";
import { STORED_SIZE, byShard, pollStats, usageColumns } from "../cluster/stats.js";
import { get, sentence } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { count, duration, nodeList } from "../lib/format.js";
import { may } from "../lib/session.js";
import { numberField } from "../ui/fields.js";
import { badge, button, card, nodeLink, notice, prose, stacked } from "../ui/parts.js";
import { LiveTable, table } from "../ui/table.js";

/** @import { Tone } from "../ui/parts.js" */
/** @import { Column } from "../ui/table.js" */
/** @typedef {Api.ShardStatus & { down: number[], health: import("../cluster/health.js").ShardHealth }} Row */
/** @typedef {{ tone: Tone, when: string, reason: string }} Step */

/** The most namespaces that one cell names. */
const NAMES_MAX = 12;

/** @type {import("../pages.js").Page} */
export const page = {
  path: "shards",
  title: "Shards",
  about: `Where the replicas are, which of them lead, and what moves. ${STORED_SIZE}`,
  group: "Cluster",
  icon: "M4 4h7v7H4zM13 4h7v7h-7zM4 13h7v7H4zM13 13h7v7h-7z",
  right: "view",
  render(view) {
    /** @type {Set<string>} The namespaces whose shards can be split and merged. */
    let sharded = new Set();
    /** @type {Map<number, Api.ShardStats>} */
    let usage = new Map();
    const shards = shardTable(
      (shard) => sharded.has(shard.namespace),
      (shard) => usage.get(shard.id),
    );
    const missing = pollStats(view, (stats) => {
      usage = byShard(stats);
      shards.redraw();
    });
    shards.filter.value = view.params.get("filter") ?? "";
    view.onStatus((status) => {
      const down = downNodes(status);
      shards.set(status.shards.map((shard) => ({ ...shard, down, health: shardHealth(shard, down, status) })));
    });
    const loadLayouts = async () => {
      /** @type {Api.Namespace[]} */
      const all = (await get("/namespaces")).namespaces;
      sharded = new Set(all.filter(({ layout }) => layout === "sharded").map(({ name }) => name));
      await view.cluster.refresh();
    };
    if (may("operate")) view.poll("the namespaces", loadLayouts, 60_000);

    /** @type {LiveTable<Step>} */
    const moves = new LiveTable({
      label: "Moves",
      pageSize: 6,
      empty: ["Nothing moves", "Every replica is where placement wants it."],
      columns: [
        { title: "When", kind: "nowrap", cell: (step) => badge(step.tone, step.when) },
        { title: "What and why", kind: "wide", cell: (step) => prose(sentence(step.reason)) },
      ],
    });
    const pause = h("div");
    const losses = h("div");
    const refresh = view.poll("the plan", async () => {
      /** @type {Api.Plan} */
      const plan = await get("/cluster/plan");
      moves.set(stepsOf(plan));
      update(losses, plan.region_losses && card("If a region is lost", lossTable(plan.region_losses)));
      update(pause, plan.paused && notice("warn", "Placement is paused: nothing is repaired, drained or balanced."));
      update(view.actions, may("operate") && pauseButton(plan.paused, refresh));
    });
    return [missing, pause, card("Moves", moves.node), card("Shards", shards.node, shards.filter), losses];
  },
};

/**
 * @param {(shard: Row) => boolean} isSharded
 * @param {(shard: Row) => Api.ShardStats | undefined} usageOf
 */
function shardTable(isSharded, usageOf) {
  /** @param {Row} shard */
  const replicas = ({ replicas, leader, down }) =>
    replicas
      .toSorted((a, b) => a - b)
      .map((node) => {
        const state = down.includes(node) ? "down" : node === leader ? "leader" : "follower";
        return h(
          "span",
          {
            class: `replica ${state}`,
            role: "img",
            "aria-label": `node ${node}, ${state}`,
            title: `Node ${node}: ${state}`,
          },
          node,
        );
      });
  /** @type {LiveTable<Row>} */
  const shards = new LiveTable({
    label: "Shards",
    empty: ["No shards"],
    text: (shard) => `${shard.id} ${shard.namespace} ${shard.health}`,
    columns: [
      { title: "Shard", sort: (shard) => shard.id, cell: (shard) => shard.id },
      {
        title: "Namespace",
        sort: (shard) => shard.namespace,
        cell: ({ namespace, site, slots }) =>
          stacked(
            site ? `${namespace}@${site}` : namespace,
            slots[1] - slots[0] < 16_383 && `slots ${slots.join("–")}`,
          ),
      },
      { title: "State", sort: (shard) => shard.health, cell: ({ health }) => badge(SHARD_TONES[health], health) },
      {
        title: "Leader",
        kind: "nowrap",
        sort: ({ leader }) => leader ?? 0,
        cell: ({ leader }) => (leader ? nodeLink(leader) : "–"),
      },
      { title: "Replicas", cell: (shard) => h("span", "tags unbroken", replicas(shard)) },
      ...usageColumns(usageOf),
      {
        title: "Applied",
        kind: "number",
        sort: (shard) => shard.applied,
        cell: (shard) => stacked(shard.hosted ? count(shard.applied) : "–", `term ${count(shard.term)}`),
      },
      may("operate") && { title: "Actions", kind: "buttons", cell: (shard) => isSharded(shard) && actions(shard) },
    ],
  });
  return shards;
}

/** @param {Api.Loss[]} losses */
function lossTable(losses) {
  /** @type {(title: string, outcome: Api.LossOutcome, tone: Tone) => Column<Api.Loss>} */
  const column = (title, outcome, tone) => ({
    title,
    cell: (loss) => {
      const names = loss.namespaces.filter((namespace) => namespace.outcome === outcome).map(({ name }) => name);
      const tags = names.slice(0, NAMES_MAX).map((name) => badge(tone, name));
      const more = names.length > NAMES_MAX && `and ${count(names.length - NAMES_MAX)} more`;
      return names.length > 0 ? h("span", "tags", tags, more) : "–";
    },
  });
  /** @type {Column<Api.Loss>[]} */
  const columns = [
    { title: "Region", kind: "nowrap", cell: (loss) => stacked(loss.without.join(", "), nodeList(loss.nodes)) },
    column("Lost", "lost", "bad"),
    column("Needs recovery", "needs-recovery", "warn"),
    column("Serves", "serves", "good"),
  ];
  return table("Namespaces after the loss of each region", columns, losses);
}

/**
 * @param {Api.Plan} plan
 * @returns {Step[]}
 */
function stepsOf(plan) {
  /** @type {(tone: Tone, when: string, reason: string) => Step} */
  const step = (tone, when, reason) => ({ tone, when, reason });
  /** @param {string} shard */
  const why = (shard) => plan.decided.findLast(({ reason }) => new RegExp(`\\bshard ${shard}\\b`).test(reason))?.reason;
  return [
    ...Object.entries(plan.moving).map(([shard, to]) =>
      step("info", "now", why(shard) ?? `shard ${shard} moves to ${nodeList(to)}`),
    ),
    ...Object.entries(plan.splitting).map(([shard, slot]) =>
      step("info", "now", `shard ${shard} is split at slot ${slot}`),
    ),
    ...Object.entries(plan.merging).map(([shard, into]) =>
      step("info", "now", `shard ${shard} is merged into shard ${into}`),
    ),
    ...plan.next.map(({ reason }) => step("warn", "next", reason)),
    ...plan.later.map(({ reason }) => step("plain", "later", reason)),
    ...plan.decided
      .toReversed()
      .map(({ seconds_ago, reason }) => step("plain", `${duration(seconds_ago)} ago`, reason)),
  ];
}

/**
 * @param {boolean} isPaused
 * @param {() => unknown} refresh
 */
function pauseButton(isPaused, refresh) {
  const action = isPaused ? "Resume" : "Pause";
  const command = isPaused ? "resume" : "pause";
  const explanation = isPaused
    ? "Placement starts moves again."
    : "No further move starts, not even one that repairs or drains.";
  const title = `${action} placement`;
  return button(title, () =>
    operate({ title, explanation, action, done: `Placement is ${command}d.`, command: () => ({ command }) }).then(
      refresh,
    ),
  );
}

/** @param {Row} shard */
function actions({ id, slots }) {
  const split = () => {
    const at = numberField("First slot of the new shard", {
      min: slots[0] + 1,
      max: slots[1],
      hint: "Leave it empty to halve the data.",
    });
    return operate({
      title: `Split shard ${id}`,
      body: at.node,
      explanation: "A new shard takes the upper slots. Both keep serving meanwhile.",
      action: "Split",
      done: `Shard ${id} is being split.`,
      command: () => ({ command: "split", shard: id, at: at.value() }),
    });
  };
  const merge = () =>
    operate({
      title: `Merge shard ${id}`,
      explanation: `The shard that ends at slot ${slots[0] - 1} takes its slots and data. Only a small shard can be merged.`,
      action: "Merge",
      done: `Shard ${id} is being merged.`,
      command: () => ({ command: "merge", shard: id }),
    });
  return [
    button("Split", split, { kind: "small", name: `Split shard ${id}`, disabled: slots[0] === slots[1] }),
    button("Merge", merge, { kind: "small", name: `Merge shard ${id}`, disabled: slots[0] === 0 }),
  ];
}
