// Backup jobs and schedules.

import { call, get, pathOf, post, sentence } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { duration, size, time } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask, askToDelete } from "../ui/dialog.js";
import { durationField, listField, textField } from "../ui/fields.js";
import { badge, bar, button, card, mono, stacked } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

/** @type {Record<string, import("../ui/parts.js").Tone | undefined>} */
const TONES = { running: "info", done: "good", failed: "bad" };

/** @type {import("../pages.js").Page} */
export const page = {
  path: "backups",
  title: "Backups",
  about: 'Running and recent backup jobs. To restore one, run "polder backup restore".',
  group: "Operations",
  icon: "M3 5h18v4H3zM5 9v10h14V9M10 13h4",
  right: "view",
  render(view) {
    /** @param {Api.BackupJob} job */
    const stopButton = (job) =>
      job.state === "running" &&
      button("Stop", () => stop(job).then(refresh), { kind: "small", name: `Stop job ${job.id}` });
    /** @type {LiveTable<Api.BackupJob>} */
    const jobs = new LiveTable({
      label: "Jobs",
      empty: ["No backups", "A schedule lets you restore to any point in time."],
      columns: [
        {
          title: "Job",
          kind: "nowrap",
          cell: (job) => stacked(`${job.schedule ? "Schedule" : "Backup"} ${job.id}`, time(job.started_ms)),
        },
        { title: "State", cell: state },
        { title: "Destination", kind: "wide", cell: (job) => stacked(mono(visible(job.destination)), scope(job)) },
        { title: "Restorable", kind: "nowrap", cell: restorable },
        { title: "Size", kind: "number", cell: (job) => size(job.stored_bytes) },
        may("admin") && { title: "Actions", kind: "buttons", cell: stopButton },
      ],
    });
    const refresh = view.poll("the backups", async () => jobs.set((await get("/backups")).jobs.toReversed()));
    if (may("admin")) {
      view.setActions(
        button("Schedule", () => start(true).then(refresh)),
        button("Back up now", () => start(false).then(refresh), { kind: "primary" }),
      );
    }
    return card("Jobs", jobs.node);
  },
};

/** @param {Api.BackupJob} job */
function state({ state, progress, problem, gap }) {
  const trouble = problem ?? gap;
  const tone = state === "running" && problem ? "warn" : (TONES[state] ?? "plain");
  const share = progress !== null && h("div", "meter", bar(progress), `${Math.round(100 * progress)}%`);
  return [stacked(badge(tone, state), trouble && visible(sentence(trouble))), share];
}

/** @param {Api.BackupJob} job */
function scope({ namespaces, encrypted, schedule }) {
  const plan =
    schedule && `full every ${duration(schedule.full_every_ms / 1000)}, kept ${duration(schedule.keep_ms / 1000)}`;
  return [namespaces.join(", ") || "All namespaces", encrypted ? "encrypted" : "not encrypted", plan]
    .filter(Boolean)
    .join(" · ");
}

/** @param {Api.BackupJob} job */
function restorable({ restorable_from_ms: from, restorable_until_ms: until }) {
  return until === null ? "–" : stacked(time(until), from !== null && from < until && `back to ${time(from)}`);
}

/** @param {boolean} isSchedule */
function start(isSchedule) {
  const destination = textField("Destination", {
    required: true,
    hint: "A folder that all nodes share, or s3://BUCKET/PREFIX.",
  });
  const namespaces = listField("Namespaces", { placeholder: "All" });
  const every = durationField("Full backup every", { value: "1d", required: true });
  const keep = durationField("Keep restorable for", { value: "7d", required: true });
  const schedule = () => ({ full_every_ms: 1000 * Number(every.value()), keep_ms: 1000 * Number(keep.value()) });
  return ask({
    title: isSchedule ? "Schedule backups" : "Back up now",
    body: [
      destination.node,
      namespaces.node,
      isSchedule && [
        h("div", "pair", every.node, keep.node),
        h("p", "detail", "This replaces the running schedule, if there is one."),
      ],
    ],
    action: "Start",
    run: () =>
      post("/backups", {
        destination: destination.value(),
        namespaces: namespaces.value(),
        schedule: isSchedule ? schedule() : null,
      }),
    done: "The job has started.",
  });
}

/** @param {Api.BackupJob} job */
function stop({ id }) {
  const warning = "What it has written stays. Later changes are not backed up.";
  return askToDelete({
    title: `Stop job ${id}`,
    warning,
    action: "Stop",
    run: () => call("DELETE", pathOf("/backups", id)),
    done: "The job is stopped.",
  });
}
