// A stream's consumer groups: their lag, pending entries, consumers and dead letters.

import { abbreviate, escapeBytes, unescapeBytes, visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { count, duration, plural } from "../lib/format.js";
import { href } from "../lib/route.js";
import { ask, askToDelete, inform } from "../ui/dialog.js";
import { field, numberField, selectField } from "../ui/fields.js";
import { Pager } from "../ui/pager.js";
import { ICONS, button, card, empty, iconButton, mono, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { isError, pairs } from "./redis.js";
import { PAGE_SIZE } from "./store.js";
import { nameField } from "./values.js";

/** @import { OpenKey } from "./redis-store.js" */
/**
 * @typedef {object} Group
 * @property {Api.Blob} name
 * @property {Record<string, any>} info The fields of XINFO GROUPS.
 * @property {{ maxDeliveries: number, deadLetter: Api.Blob | null, delayMs: number, error?: string }} policy With `error`, it is unknown.
 * @property {Api.RedisReply} deadLetters The length of the dead-letter stream.
 */

/** @param {any[]} flat */
const toObject = (flat) => /** @type {Record<string, any>} */ (Object.fromEntries(pairs(flat)));

/**
 * @param {OpenKey} open
 * @param {number} start
 */
async function loadGroups({ redis, key }, start) {
  /** @type {any[][]} */
  const all = await redis.call("XINFO", "GROUPS", key);
  const infos = all.slice(start, start + PAGE_SIZE).map(toObject);
  const replies = await redis.pipeline(infos.map(({ name }) => ["XGROUP", "GETPOLICY", key, name]));
  const policies = replies.map((reply) => {
    const fields = isError(reply) ? {} : toObject(reply);
    return {
      maxDeliveries: fields["max-deliveries"] ?? 0,
      deadLetter: fields["dead-letter"] ?? null,
      delayMs: fields.delay ?? 0,
      error: isError(reply) ? reply.error : undefined,
    };
  });
  const lengths = await redis.pipeline(policies.map(({ deadLetter }) => ["XLEN", deadLetter ?? key]));
  /** @type {Group[]} */
  const rows = infos.map((info, index) => ({
    name: info.name,
    info,
    policy: policies[index],
    deadLetters: lengths[index],
  }));
  return { rows, next: all.length > start + PAGE_SIZE ? start + PAGE_SIZE : undefined };
}

/** @param {OpenKey} open */
export async function groupsView(open) {
  const { redis, key, writable } = open;
  /** @param {Group} group */
  const deadLetters = ({ policy: { deadLetter, maxDeliveries, error }, deadLetters }) => {
    if (error) return stacked("unknown", visible(error));
    if (deadLetter === null) return "–";
    const link = href("keys", { namespace: redis.scope.name, db: redis.scope.db, key: escapeBytes(deadLetter) });
    const length = typeof deadLetters === "number" ? `${count(deadLetters)} in ` : "";
    return stacked(
      [length, h("a", { class: "mono", href: link }, abbreviate(deadLetter))],
      `after ${plural(maxDeliveries, "delivery", "deliveries")}`,
    );
  };
  /** @param {Group} group */
  const actions = (group) => {
    const name = `group ${abbreviate(group.name, 40)}`;
    const destroy = () => redis.call("XGROUP", "DESTROY", key, group.name);
    const request = {
      title: `Delete ${name}`,
      warning: "Its consumers and pending entries are forgotten.",
      run: destroy,
      done: "Deleted.",
    };
    return [
      iconButton(ICONS.open, `Show ${name}`, () => showGroup(open, group)),
      writable &&
        !group.policy.error &&
        iconButton(ICONS.edit, `Policy of ${name}`, () => editPolicy(open, group).then(() => pager.reload())),
      writable && iconButton(ICONS.remove, `Delete ${name}`, () => askToDelete(request).then(() => pager.reload())),
    ];
  };
  /** @type {import("../ui/table.js").Column<Group>[]} */
  const columns = [
    {
      title: "Group",
      cell: ({ name, policy }) =>
        stacked(mono(abbreviate(name)), policy.delayMs > 0 && `delay of ${count(policy.delayMs)} ms`),
    },
    { title: "Consumers", kind: "number", cell: ({ info }) => count(info.consumers) },
    { title: "Pending", kind: "number", cell: ({ info }) => count(info.pending) },
    { title: "Lag", kind: "number", cell: ({ info }) => (info.lag === null ? "unknown" : count(info.lag)) },
    { title: "Dead letters", cell: deadLetters },
    { title: "Actions", kind: "buttons", cell: actions },
  ];
  /** @type {Pager<Group, number>} */
  const pager = new Pager(
    (start = 0) => loadGroups(open, start),
    (groups) => (groups.length ? table("Consumer groups", columns, groups) : empty("No consumer groups")),
  );
  const add = () => {
    const [name, from] = [
      nameField("Name"),
      selectField("It reads", [
        ["$", "New entries only"],
        ["0", "All entries"],
      ]),
    ];
    const run = () => redis.call("XGROUP", "CREATE", key, name.value(), from.value());
    return ask({ title: "Add group", body: [name.node, from.node], action: "Add", run, done: "Added." }).then(() =>
      pager.reload(),
    );
  };
  await pager.restart();
  return { node: pager.node, add: button("Add group", add, { kind: "small", icon: ICONS.add }) };
}

/**
 * @param {OpenKey} open
 * @param {Group} group
 */
function editPolicy({ redis, key }, { name, policy }) {
  const limit = numberField("Deliveries at most", {
    value: policy.maxDeliveries || undefined,
    placeholder: "No limit",
  });
  const target = field(
    "Dead-letter stream",
    { class: "mono", value: escapeBytes(policy.deadLetter ?? "") },
    unescapeBytes,
  );
  const delay = numberField("Delay in milliseconds", { value: policy.delayMs || undefined, placeholder: "None" });
  const run = async () => {
    const most = limit.value();
    if (most && !target.value()) throw new Error("a limit needs a dead-letter stream");
    const deadLetters = most ? ["MAXDELIVERIES", most, "DEADLETTER", target.value()] : [];
    await redis.call("XGROUP", "SETPOLICY", key, name, ...deadLetters, "DELAY", delay.value() ?? 0);
  };
  return ask({
    title: `Policy of ${abbreviate(name, 40)}`,
    body: [h("div", "pair", limit.node, target.node), delay.node],
    action: "Save",
    run,
    done: "Saved.",
  });
}

/**
 * @param {OpenKey} open
 * @param {Group} group
 */
function showGroup({ redis, key }, { name }) {
  /** @type {import("../ui/table.js").Column<Record<string, any>>[]} */
  const consumerColumns = [
    { title: "Consumer", cell: (consumer) => mono(abbreviate(consumer.name)) },
    { title: "Pending", kind: "number", cell: (consumer) => count(consumer.pending) },
    { title: "Idle", kind: "number", cell: (consumer) => duration(consumer.idle / 1000) },
  ];
  /** @type {Pager<Record<string, any>, number>} */
  const consumers = new Pager(
    async (start = 0) => {
      const [all, end] = [await redis.call("XINFO", "CONSUMERS", key, name), start + PAGE_SIZE];
      return { rows: all.slice(start, end).map(toObject), next: all.length > end ? end : undefined };
    },
    (rows) => (rows.length ? table("Consumers", consumerColumns, rows) : empty("No consumers")),
  );
  /** @type {import("../ui/table.js").Column<[string, Api.Blob, number, number]>[]} */
  const pendingColumns = [
    { title: "ID", kind: "nowrap", cell: ([id]) => mono(id) },
    { title: "Consumer", cell: ([, consumer]) => mono(abbreviate(consumer)) },
    { title: "Idle", kind: "number", cell: ([, , idleMs]) => duration(idleMs / 1000) },
    { title: "Deliveries", kind: "number", cell: ([, , , deliveries]) => count(deliveries) },
  ];
  /** @type {Pager<[string, Api.Blob, number, number], string>} */
  const pending = new Pager(
    async (from = "-") => {
      const rows = await redis.call("XPENDING", key, name, from, "+", PAGE_SIZE + 1);
      return { rows: rows.slice(0, PAGE_SIZE), next: rows[PAGE_SIZE]?.[0] };
    },
    (rows) => (rows.length ? table("Pending entries", pendingColumns, rows) : empty("Nothing is pending")),
  );
  consumers.restart();
  pending.restart();
  inform(`Group ${abbreviate(name, 40)}`, [card("Consumers", consumers.node), card("Pending entries", pending.node)]);
}
