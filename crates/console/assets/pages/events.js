// The recent events of all nodes.

import { post, sentence } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { time } from "../lib/format.js";
import { badge, card, missingNotice, segments, stacked, toneOf } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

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
    /** @type {LiveTable<Api.Event>} */
    const events = new LiveTable({
      label: "Events",
      empty: ["No events"],
      text: (event) => `${event.kind} ${event.message} ${fieldsOf(event)}`,
      columns: [
        { title: "Time", kind: "nowrap", cell: (event) => time(event.time_ms) },
        { title: "Node", kind: "number", sort: (event) => event.node, cell: (event) => event.node },
        {
          title: "Severity",
          cell: ({ severity }) => badge(severity === "info" ? "plain" : toneOf(severity), severity),
        },
        { title: "Kind", kind: "nowrap", sort: (event) => event.kind, cell: (event) => event.kind },
        { title: "Event", kind: "wide", cell: (event) => stacked(visible(sentence(event.message)), fieldsOf(event)) },
      ],
    });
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

/** @param {Api.Event} event */
function fieldsOf({ fields }) {
  return visible(
    Object.entries(fields)
      .map((pair) => pair.join(": "))
      .join(" · "),
  );
}
