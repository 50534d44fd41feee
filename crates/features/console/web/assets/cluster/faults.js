// The notice that names the faults that the nodes' trials have found.

import { h } from "../lib/dom.js";
import { notice, prose } from "../ui/parts.js";

/** @param {Api.Problem[]} faults */
export function faultNotice(faults = []) {
  const items = faults.map(({ summary, remedy }) => h("li", "", h("strong", "", prose(summary)), " ", prose(remedy)));
  return items.length > 0 && notice("warn", h("ul", { "aria-label": "Problems" }, items));
}
