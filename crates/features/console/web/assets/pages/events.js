// The recent events of all nodes.

import { eventTable } from "../cluster/events.js";
import { post } from "../lib/api.js";
import { h, update } from "../lib/dom.js";
import { card, missingNotice, segments } from "../ui/parts.js";

const EVENTS_MAX = 1000;
/** @type {Record<string, string>} */
const SEVERITIES = { All: "info", Warnings: "warning", Errors: "error" };

/** @type {import("../pages.js").Page} */
export const page = {
  path: "events",
  title: "Events",
  about: "Elections, failures, moves and admin commands, from the memory of all nodes.",
  group: "Operations",
  icon: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM12 7v5l3.5 2",
  right: "view",
  render(view) {
    let severity = SEVERITIES.All;
    const missing = h("div");
    const events = eventTable(true);
    const load = async () => {
      const page = await post("/events/query", { severity, limit: EVENTS_MAX });
      events.set(page.events);
      update(missing, missingNotice(page.missing));
    };
    const refresh = view.poll("the events", load, 5000);
    const levels = segments("Least severity", Object.keys(SEVERITIES), "All", (choice) => {
      severity = SEVERITIES[choice];
      refresh();
    });
    return [missing, card("Newest first", events.node, [levels, events.filter])];
  },
};
