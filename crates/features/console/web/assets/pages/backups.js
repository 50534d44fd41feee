// Backup jobs and schedules.

import { call, get, pathOf, post, sentence } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { duration, size, time } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask, askToDelete } from "../ui/dialog.js";
import { durationField, listField, textField } from "../ui/fields.js";
import { badge, bar, button, card, mono, notice, prose, stacked } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

/** @type {Record<string, import("../ui/parts.js").Tone | undefined>} */
const TONES = { running: "info", done: "good", failed: "bad" };
const DAY_MS = 86_400_000;

/** @type {import("../pages.js").Page} */
export const page = {
  path: "backups",
  title: "Backups",
  about: "Running and recent backup jobs.",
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
        { title: "Last proven", kind: "nowrap", cell: proven },
        { title: "Size", kind: "number", cell: (job) => size(job.stored_bytes) },
        may("admin") && { title: "Actions", kind: "buttons", cell: stopButton },
      ],
    });
    /** @type {Api.BackupJob | undefined} */
    let running;
    const pause = h("div", { hidden: true });
    const refresh = view.poll("the backups", async () => {
      /** @type {Api.BackupList} */
      const { jobs: list, paused } = await get("/backups");
      pause.hidden = !paused;
      replace(pause, paused && pausedNotice(paused));
      running = list.find((job) => job.schedule && job.state === "running");
      jobs.set(list.toReversed());
    });
    if (may("admin")) {
      view.setActions(
        button("Schedule", () => start(true, running).then(refresh)),
        button("Back up now", () => start(false).then(refresh), { kind: "primary" }),
      );
    }
    return [pause, card("Jobs", jobs.node)];
  },
};

/** @param {Api.PausedBackups} paused */
function pausedNotice({ destination, inherited }) {
  const command = h("code", "", `polder backup resume${inherited ? " --to NEW_URL" : ""}`);
  const text = `The schedule to ${visible(destination)} is paused. Continue it with `;
  return notice("warn", h("span", "", text, command, "."));
}

/** @param {Api.BackupJob} job */
function state({ state, progress, problem, gap, grace, proof }) {
  const failure = problem ?? proof?.problem;
  const notes = [
    failure ?? gap,
    ...(proof?.damage ?? []).map(
      ({ from_ms, until_ms, cause }) => `times from ${time(from_ms)} to ${time(until_ms)} may not restore: ${cause}`,
    ),
    grace &&
      `times before ${time(grace.expires_before_ms)} expire at ${time(grace.until_ms)}, unless you keep backups for longer`,
  ];
  const trouble = notes.flatMap((note) => (note ? sentence(note) : [])).join(" ");
  const tone = state === "running" && (failure || proof?.damage.length) ? "warn" : (TONES[state] ?? "plain");
  const share = progress !== null && h("div", "meter", bar(progress), `${Math.round(100 * progress)}%`);
  return [stacked(badge(tone, state), trouble && prose(visible(trouble))), share];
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
export function restorable({ restorable_from_ms: from, restorable_until_ms: until }) {
  return until === null ? "–" : stacked(time(until), from !== null && from < until && `back to ${time(from)}`);
}

/** @param {Api.BackupJob} job */
function proven({ proof }) {
  if (!proof) return "–";
  if (proof.proven_ms === null) return "Not yet";
  return stacked(time(proof.proven_ms), `read ${size(proof.decoded_bytes)} of ${size(proof.needed_bytes)}`);
}

/**
 * A duration that is left out of the request while it is empty, so that the schedule keeps its value.
 * @param {string} label
 * @param {number} currentMs
 */
function settingField(label, currentMs) {
  const { node, value } = durationField(label, { placeholder: duration(currentMs / 1000) });
  return { node, ms: () => (value() === undefined ? undefined : 1000 * Number(value())) };
}

/**
 * @param {boolean} isSchedule
 * @param {Api.BackupJob} [running] The schedule to change.
 */
function start(isSchedule, running) {
  const destination = textField("Destination", {
    value: running?.destination,
    required: true,
    hint: "A folder that all nodes share, or an s3://, gs:// or az:// URL.",
  });
  const namespaces = listField("Namespaces", { value: running?.namespaces.join(", "), placeholder: "All" });
  const subjectKeys = textField("Subject keys", {
    placeholder: "Those of earlier jobs, if any",
    hint: "Another folder or prefix, for the keys that let erasures reach backups. Losing them loses the backups.",
  });
  const every = settingField("Full backup every", running?.schedule?.full_every_ms ?? DAY_MS);
  const keep = settingField("Keep restorable for", running?.schedule?.keep_ms ?? 7 * DAY_MS);
  const schedule = () => ({ full_every_ms: every.ms(), keep_ms: keep.ms() });
  return ask({
    title: isSchedule ? "Schedule backups" : "Back up now",
    body: [
      destination.node,
      namespaces.node,
      subjectKeys.node,
      isSchedule && [
        h("div", "pair", every.node, keep.node),
        h("p", "detail", "A schedule keeps the settings that you leave out. A shorter span applies after a day."),
      ],
    ],
    action: running ? "Save" : "Start",
    run: () =>
      post("/backups", {
        destination: destination.value(),
        namespaces: running || namespaces.value().length > 0 ? namespaces.value() : undefined,
        subject_keys: subjectKeys.value() || undefined,
        schedule: isSchedule ? schedule() : null,
      }),
    done: running ? "The schedule is changed." : "The job has started.",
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
