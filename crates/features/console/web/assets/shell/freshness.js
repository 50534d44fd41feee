// Says whose view of the cluster is shown, and how old it is.

import { hasMajority, isDown } from "../cluster/health.js";
import { h, update } from "../lib/dom.js";
import { ago, clock, duration } from "../lib/format.js";
import { notice } from "../ui/parts.js";

/** @import { StatusFeed } from "../cluster/feed.js" */

/** Several missed polls. */
const STALE_MS = 8000;

/**
 * @param {StatusFeed} feed
 * @param {AbortSignal} signal
 */
export function freshness(feed, signal) {
  const [indicator, banner] = [h("div", "freshness"), h("div", "banner")];
  const show = () => {
    const { status, receivedMs, failure } = feed;
    if (!status) return update(banner, failure && notice("bad", failure));
    const isStale = Boolean(failure) || Date.now() - receivedMs > STALE_MS;
    const tone = isStale ? "bad" : hasMajority(status) ? "good" : "warn";
    update(
      indicator,
      h("i", `dot ${tone}`),
      h("span", "source", `Node ${status.node} · `),
      `updated ${ago(receivedMs)}`,
    );
    update(banner, failure ? unreachable(status, receivedMs) : tone === "warn" && withoutMajority(status));
    document.body.classList.toggle("stale", Boolean(failure));
  };
  const timer = setInterval(show, 1000);
  feed.subscribe(show, signal);
  signal.addEventListener("abort", () => {
    clearInterval(timer);
    document.body.classList.remove("stale");
  });
  return { indicator, banner };
}

/**
 * @param {Api.Status} status
 * @param {number} receivedMs
 */
function unreachable(status, receivedMs) {
  const others = status.nodes.filter((node) => node.id !== status.node && node.http && !isDown(node)).slice(0, 4);
  const links = others.map((node, index) => [
    index > 0 && ", ",
    h("a", { href: `${location.protocol}//${node.http}/ui/` }, `node ${node.id}`),
  ]);
  return notice(
    "bad",
    h("strong", "", `Node ${status.node} does not answer. `),
    `This view is from ${clock(receivedMs)}, ${ago(receivedMs)}. `,
    links.length > 0 && ["Try the console of ", links, "."],
  );
}

/** @param {Api.Status} status */
function withoutMajority(status) {
  const spans = status.nodes.filter(isDown).flatMap((node) => node.evidence.flatMap(({ seconds }) => seconds ?? []));
  const age = spans.length > 0 ? ` It last heard from the missing nodes ${duration(Math.min(...spans))} ago.` : "";
  return notice(
    "warn",
    h("strong", "", `Node ${status.node} reaches no majority. `),
    `This is what it knows by itself, and changes will fail.${age}`,
  );
}
