// The backups that can be restored, and the progress of restores.

import { askToRestore } from "../backup/restore-dialog.js";
import { call, get, pathOf, sentence } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { duration, size, time } from "../lib/format.js";
import { href } from "../lib/route.js";
import { may } from "../lib/session.js";
import { askToDelete } from "../ui/dialog.js";
import { badge, bar, button, card, mono, prose, stacked } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";
import { toastError } from "../ui/toast.js";
import { restorable } from "./backups.js";

/**
 * @typedef {object} Row A job of this node, or a restore that another client runs.
 * @property {string} path Deleting it cancels the restore.
 * @property {Api.RestoreJobState} state
 * @property {number} timeMs
 * @property {string[]} namespaces
 * @property {string[]} notes
 * @property {Api.RestoreJob} [job]
 * @property {Api.StandbyStatus | null} [standby]
 */

/** @type {Record<Api.RestoreJobState, import("../ui/parts.js").Tone>} */
const TONES = { running: "info", done: "good", failed: "bad", cancelled: "plain", unknown: "warn" };
const ELSEWHERE =
  "To restore users, another cluster's backup, or a destination that is not listed, run `polder backup restore`.";

/** @type {import("../pages.js").Page} */
export const page = {
  path: "restore",
  title: "Restore",
  about: "Bring namespaces back as they were, beside the live data or in its place.",
  group: "Operations",
  icon: "M4 12a8 8 0 1 0 2.5-5.8M4 4v4.5h4.5M12 8v4l3 2",
  right: "admin",
  forTenants: true,
  render(view) {
    /**
     * Reading the catalog takes a while, in which a second click must not open a second dialog.
     * @type {(job: Api.BackupJob) => Promise<void>}
     */
    const open = async (job) => {
      if (backups.node.hasAttribute("aria-busy")) return;
      backups.node.setAttribute("aria-busy", "true");
      await askToRestore(job, view.signal).catch(toastError);
      backups.node.removeAttribute("aria-busy");
      refresh();
    };
    /** @type {LiveTable<Api.BackupJob>} */
    const backups = new LiveTable({
      label: "Backups",
      pageSize: 6,
      empty: ["No backups", "Take one, or start a schedule, on the Backups page."],
      columns: [
        { title: "Job", kind: "nowrap", cell: (job) => `${job.schedule ? "Schedule" : "Backup"} ${job.id}` },
        {
          title: "Destination",
          kind: "wide",
          cell: (job) => stacked(mono(visible(job.destination)), job.namespaces.join(", ") || "All namespaces"),
        },
        { title: "Restorable", kind: "nowrap", cell: restorable },
        {
          title: "Actions",
          kind: "buttons",
          cell: (job) =>
            button("Restore", () => open(job), {
              kind: "small",
              name: `Restore from job ${job.id}`,
            }),
        },
      ],
    });
    /** @type {LiveTable<Row>} */
    const restores = new LiveTable({
      label: "Restores",
      empty: ["No restores", "This lists all running restores, and those that this node has run since it started."],
      columns: [
        { title: "State", cell: stateCell },
        { title: "Namespaces", kind: "wide", cell: namespacesCell },
        { title: "As of", kind: "nowrap", cell: (row) => time(row.timeMs) },
        { title: "Size in backup", kind: "number", cell: ({ job }) => (job ? size(job.effect.bytes) : "–") },
        {
          title: "Actions",
          kind: "buttons",
          cell: (row) =>
            row.state === "running" &&
            button("Stop", () => stop(row).then(refresh), {
              kind: "small",
              name: stopTitle(row),
            }),
        },
      ],
    });
    const load = async () => {
      /** @type {[Api.BackupList, Api.RestoreJobList, Api.RestoreList]} */
      const [{ jobs }, own, all] = await Promise.all([get("/backups"), get("/restore-jobs"), get("/restores")]);
      backups.set(jobs.filter((job) => job.schedule || job.state === "done").toReversed());
      restores.set(rowsOf(own.jobs, all.restores));
    };
    const refresh = view.poll("the restores", load, 2000);
    return [
      card("Backups of this cluster", backups.node),
      card("Restores", restores.node),
      may("admin") && h("p", "detail", prose(ELSEWHERE)),
    ];
  },
};

/**
 * @param {Api.RestoreJob[]} jobs
 * @param {Api.Restore[]} running
 * @returns {Row[]}
 */
function rowsOf(jobs, running) {
  const others = running.filter((restore) => !jobs.some((job) => job.id === restore.request_id));
  return [
    ...others.map((restore) => ({
      path: pathOf("/restores", restore.id),
      state: /** @type {const} */ ("running"),
      timeMs: restore.time_ms,
      namespaces: [...new Set(restore.shards.map((shard) => shard.namespace))],
      notes: [describe(restore), ...restore.notes],
      standby: restore.standby,
    })),
    ...jobs.toReversed().map((job) => ({
      path: pathOf("/restore-jobs", job.id),
      state: job.state,
      timeMs: job.effect.time_ms,
      namespaces: job.effect.namespaces.map(({ name }) => name),
      notes: job.problem ? [job.problem] : job.effect.notes,
      job,
    })),
  ];
}

/** @param {Api.Restore} restore */
function describe({ standby }) {
  if (!standby) return "another node or the command line runs it";
  const lag = standby.lag_ms === null ? "its first load is incomplete" : `it lags ${duration(standby.lag_ms / 1000)}`;
  return `this standby serves no clients until it is promoted; ${lag}`;
}

/** @param {Row} row */
function stateCell({ state, job, standby }) {
  if (standby) return badge("info", standby.promoting ? "promoting" : "standby");
  const share = job ? Math.min(job.done_bytes / (job.effect.bytes || 1), 1) : 0;
  return [
    badge(TONES[state], state),
    job && state === "running" && h("div", "meter", bar(share), `${Math.round(100 * share)}%`),
  ];
}

/** @param {Row} row */
function namespacesCell({ state, namespaces, notes }) {
  const names = namespaces.map((namespace, index) => [
    index > 0 && ", ",
    state === "done" ? h("a", { href: href("keys", { namespace }) }, namespace) : namespace,
  ]);
  return stacked(names, prose(visible(notes.map(sentence).join(" "))));
}

/** @param {Row} row */
function stopTitle({ namespaces, standby }) {
  return standby ? "Stop the standby" : `Stop restoring ${namespaces.join(", ")}`;
}

/** @param {Row} row */
function stop(row) {
  return askToDelete({
    title: stopTitle(row),
    warning: row.standby
      ? "Its copy of the source's data is deleted, and it can no longer be promoted."
      : "What it has loaded is discarded, and the live data stays as it is.",
    action: "Stop",
    run: () => call("DELETE", row.path),
    done: `The ${row.standby ? "standby" : "restore"} is being stopped.`,
  });
}
