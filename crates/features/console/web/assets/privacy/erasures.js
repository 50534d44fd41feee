// Erasures, newest first, with their progress and certificates.

import { post } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { download } from "../lib/download.js";
import { count, time } from "../lib/format.js";
import { Pager } from "../ui/pager.js";
import { ICONS, badge, button, empty, mono, prose, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";

const PAGE_SIZE = 10;

/** @type {(query: Api.ErasureQuery) => Promise<Api.Erasure[]>} */
export const queryErasures = async (query) => (await post("/privacy/erasures/query", query)).erasures;

export function erasureList() {
  let newest = 0;
  /** @type {Pager<Api.Erasure, number>} The cursor is the highest ID of a page. */
  const pager = new Pager(async (cursor) => {
    const last = cursor ?? (newest = await newestId(newest));
    const after = Math.max(0, last - PAGE_SIZE);
    const rows = (await queryErasures({ after, limit: PAGE_SIZE })).filter(({ id }) => id <= last).toReversed();
    return { rows, next: after > 0 && rows.length === PAGE_SIZE ? after : undefined };
  }, erasureTable);
  return pager;
}

/**
 * The API lists the oldest first, so this finds the end by an exponential search.
 * @param {number} known An ID that exists, or 0.
 */
async function newestId(known) {
  for (let step = 1; step >= 1;) {
    const [found] = await queryErasures({ after: known + step - 1, limit: 1 });
    [known, step] = found ? [found.id, step * 2] : [known, step / 2];
  }
  return known;
}

/** @param {Api.Erasure[]} erasures */
function erasureTable(erasures) {
  if (erasures.length === 0) return empty("No erasures");
  /** @param {Api.Erasure} erasure */
  const progress = ({ stage, waiting_for }) =>
    stacked(
      badge(stage === "certified" ? "good" : "info", stage),
      waiting_for.length > 0 && prose(visible(`Waiting for ${waiting_for.join("; ")}`)),
    );
  /** @param {Api.Erasure} erasure */
  const saveButton = ({ id, certificate }) =>
    certificate &&
    button("Certificate", () => download(`erasure-${id}.json`, JSON.stringify(certificate, null, 2)), {
      kind: "small",
      icon: ICONS.download,
      name: `Certificate of erasure ${id}`,
    });
  return table(
    "Erasures",
    [
      { title: "Erasure", cell: ({ id }) => id },
      { title: "Requested", kind: "nowrap", cell: ({ requested }) => time(Date.parse(requested)) },
      { title: "Pseudonym", cell: ({ pseudonym }) => mono(pseudonym) },
      { title: "Limited to", cell: ({ namespace }) => namespace ?? "–" },
      { title: "Stage", cell: progress },
      { title: "Deleted", kind: "number", cell: ({ deleted }) => count(deleted) },
      { title: "Actions", kind: "buttons", cell: saveButton },
    ],
    erasures,
  );
}
