// Hot shards, hot keys, transactions across shards, and slow requests with their stages.

import { get } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { compact, latency, time } from "../lib/format.js";
import { href } from "../lib/route.js";
import { inform } from "../ui/dialog.js";
import { bar, button, card, empty, facts, missingNotice, mono } from "../ui/parts.js";
import { LiveTable, table } from "../ui/table.js";

/** @import { Child } from "../lib/dom.js" */

const HOT_SHOWN_MAX = 10;

/** @type {import("../pages.js").Page} */
export const page = {
  path: "performance",
  title: "Performance",
  about: "Where the load goes, and where slow requests spend their time.",
  group: "Cluster",
  icon: "M13 3 5 13.5h6L10 21l9-11h-6l0-7Z",
  right: "view",
  forTenants: true,
  render(view) {
    const [missing, shards, keys, threshold] = [h("div"), h("div"), h("div"), h("span", "detail")];
    const transactions = h("div");
    view.poll("the hot shards and keys", async () => {
      /** @type {Api.Hot} */
      const hot = await get("/hot");
      update(missing, missingNotice(hot.missing));
      update(transactions, hot.cross_shard.length > 0 && transactionCards(hot));
      update(
        shards,
        hot.shards.length ? ranking("Shard", hot.shards, ({ shard }) => `Shard ${shard}`) : empty("No shard is busy"),
      );
      const hidden = hot.keys_hidden && "Keys that you may not read here are hidden.";
      update(
        keys,
        hot.keys.length
          ? [ranking("Key", hot.keys, keyLink), hidden && h("p", "padded detail", hidden)]
          : empty("No hot keys", hidden),
      );
    });
    /** @type {LiveTable<Api.SlowRequest>} */
    const slow = new LiveTable({
      label: "Slow requests",
      pageSize: 15,
      empty: ["No slow requests"],
      text: (request) => `${request.command} ${request.namespace} ${request.protocol} ${request.trace_id}`,
      columns: [
        { title: "Time", kind: "nowrap", sort: (request) => request.time_ms, cell: (request) => time(request.time_ms) },
        { title: "Command", sort: (request) => request.command, cell: (request) => mono(visible(request.command)) },
        { title: "Namespace", sort: (request) => request.namespace, cell: (request) => request.namespace },
        { title: "Node", kind: "number", sort: (request) => request.node, cell: (request) => request.node },
        {
          title: "Duration",
          kind: "number",
          sort: (request) => request.duration_seconds,
          cell: (request) => latency(request.duration_seconds),
        },
        { title: "Longest stage", cell: longestStage },
        {
          title: "Details",
          kind: "buttons",
          cell: (request) =>
            button("Stages", () => showStages(request), { kind: "small", name: `Stages of ${request.trace_id}` }),
        },
      ],
    });
    const loadSlow = async () => {
      /** @type {Api.SlowRequests} */
      const { requests, threshold_seconds } = await get("/slow-requests");
      slow.set(requests);
      update(threshold, threshold_seconds > 0 && `Slower than ${latency(threshold_seconds)}`);
    };
    view.poll("the slow requests", loadSlow, 5000);
    const hot = h("div", "columns", card("Hot shards", shards), card("Hot keys", keys));
    return [missing, hot, transactions, card("Slow requests", slow.node, [threshold, slow.filter])];
  },
};

/** @param {Api.Hot} hot */
function transactionCards({ cross_shard, contended_keys }) {
  /** @param {Api.CrossShardRate} row */
  const meter = ({ share }) => h("div", "meter", bar(share), h("span", "", `${Math.round(share * 100)} %`));
  const shares = table(
    "Requests across shards",
    [
      { title: "Namespace", cell: (row) => row.namespace },
      { title: "Per second", kind: "number", cell: (row) => compact(row.requests_per_second) },
      { title: "Share of its requests", kind: "number", cell: meter },
    ],
    cross_shard.slice(0, HOT_SHOWN_MAX),
  );
  const keys = table(
    "Contended keys",
    [
      { title: "Key", cell: (row) => mono(visible(row.key)) },
      { title: "Namespace", cell: (row) => row.namespace },
      { title: "Waiting requests", kind: "number", cell: (row) => row.waiting.toFixed(1) },
    ],
    contended_keys.slice(0, HOT_SHOWN_MAX),
  );
  const contended = contended_keys.length ? keys : empty("No request waits for a lock");
  return h("div", "columns", card("Requests across shards", shares), card("Contended keys", contended));
}

/**
 * A name that was cut leads to no key.
 * @param {Api.HotKey} hotKey
 */
function keyLink({ namespace, db, key }) {
  if (key.endsWith("…")) return mono(visible(key));
  // The node leaves a backslash as it is, unless it would read as `\xNN`.
  const escaped = key.replace(/\\(?!x[0-9a-f]{2})/g, "\\\\");
  return h("a", { class: "mono", href: href("keys", { namespace, db, key: escaped }) }, visible(escaped));
}

/**
 * @template {{ namespace: string, requests_per_second: number }} Row
 * @param {string} title
 * @param {Row[]} rows The busiest first.
 * @param {(row: Row) => Child} name
 */
function ranking(title, rows, name) {
  const most = Math.max(...rows.map((row) => row.requests_per_second)) || 1;
  /** @param {Row} row */
  const meter = ({ requests_per_second: rate }) => h("div", "meter", bar(rate / most), h("span", "", compact(rate)));
  return table(
    `Hot ${title.toLowerCase()}s`,
    [
      { title, cell: name },
      { title: "Namespace", cell: (row) => row.namespace },
      { title: "Requests per second", kind: "number", cell: meter },
    ],
    rows.slice(0, HOT_SHOWN_MAX),
  );
}

/**
 * The stage that explains the time: the longest at each depth, while it takes half of the stage that contains it.
 * @param {Api.SlowRequest} request
 */
function longestStage({ stages, duration_seconds: total }) {
  /** @type {Api.Stage | undefined} */
  let longest;
  for (let depth = 0, within = stages; ; depth++) {
    // A stage that ended after the reply did not delay it.
    const inTime = within.filter((stage) => stage.depth === depth && endOf(stage) <= total + 1e-6);
    const [child] = inTime.sort((a, b) => b.duration_seconds - a.duration_seconds);
    if (!child || child.duration_seconds < (longest?.duration_seconds ?? 0) / 2) break;
    const rest = within.slice(within.indexOf(child) + 1);
    const end = rest.findIndex((stage) => stage.depth <= depth);
    [longest, within] = [child, end < 0 ? rest : rest.slice(0, end)];
  }
  return longest ? `${longest.name} on node ${longest.node}, ${latency(longest.duration_seconds)}` : "–";
}

/** @param {Api.Stage} stage */
const endOf = (stage) => stage.start_seconds + stage.duration_seconds;

/** @param {Api.SlowRequest} request */
function showStages({ command, time_ms, protocol, namespace, duration_seconds, trace_id, error, stages }) {
  const span = Math.max(duration_seconds, ...stages.map(endOf));
  const waterfall = table(
    "Stages",
    [
      { title: "Stage", kind: "nowrap", cell: ({ name, depth }) => "\u2003".repeat(depth) + name },
      { title: "Node", kind: "number", cell: (stage) => stage.node },
      {
        title: "Timeline",
        kind: "wide",
        cell: (stage) => bar(stage.duration_seconds / span, Math.max(stage.start_seconds, 0) / span),
      },
      { title: "Duration", kind: "number", cell: (stage) => latency(stage.duration_seconds) },
    ],
    stages,
  );
  inform(`${visible(command)} took ${latency(duration_seconds)}`, [
    facts({
      Time: time(time_ms),
      Protocol: protocol,
      Namespace: namespace,
      Error: error ?? false,
      Trace: Boolean(trace_id) && mono(trace_id),
    }),
    h("div", "card", stages.length ? waterfall : empty("No stages were recorded")),
  ]);
}
