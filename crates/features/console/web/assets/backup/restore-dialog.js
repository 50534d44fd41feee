// Asks what to restore, shows what that would create and delete, and starts the job.

import { byNamespace, describeData, loadStats } from "../cluster/stats.js";
import { ApiError, get, messageOf, post, sentence } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { size, time } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask, confirmation } from "../ui/dialog.js";
import { checksField, selectField, textField, timeField } from "../ui/fields.js";
import { facts, notice } from "../ui/parts.js";
import { lossOf } from "../ui/reach.js";
import { table } from "../ui/table.js";

/** @type {(request: Api.InspectBackup) => Promise<Api.BackupContents>} */
const inspect = (request) => post("/backups/inspect", request);

/**
 * @param {Api.BackupJob} job
 * @param {AbortSignal} signal
 */
export async function askToRestore(job, signal) {
  const contents = await inspect({ backup: job.id, at_ms: job.restorable_until_ms });
  /** @type {Api.NamespaceList | undefined} A tenant creates no namespace, so it chooses among its own. */
  const own = may("admin") ? undefined : await get("/namespaces");
  if (signal.aborted) return false;
  if (contents.windows.length === 0) throw new Error(contents.problem ?? "this destination has no complete backup yet");
  const namespaces = namespaceChoice(job.id, contents);
  const point = restorePoint(contents.windows, job.restorable_until_ms, namespaces.load);
  const destination = own ? ownNamespace(own.namespaces.map(({ name }) => name)) : copyOrReplacement();
  /** @type {() => Promise<unknown>} Starts exactly what was reviewed last. */
  let start;
  const review = async () => {
    const sources = namespaces.value();
    if (sources.length === 0) throw new Error("choose at least one namespace");
    /** @type {Api.StartRestoreJob} */
    const request = {
      backup: job.id,
      at_ms: point.value(),
      namespaces: sources.map((source) => ({ source, target: destination.target(source) })),
      replace: destination.replaces(),
    };
    const typed = request.replace
      ? confirmation(sources.length === 1 ? destination.target(sources[0]) : `${sources.length} namespaces`)
      : undefined;
    start = () => {
      typed?.check();
      return post("/restore-jobs", request);
    };
    return [await preview(request), typed?.node];
  };
  return ask({
    title: `Restore from job ${job.id}`,
    body: [point.node, namespaces.node, destination.node],
    review,
    action: "Restore",
    danger: destination.replaces,
    run: () => start(),
    done: "The restore has started.",
  });
}

/** @typedef {{ node: import("../lib/dom.js").Child, replaces: () => boolean, target: (source: string) => string }} Destination */

/** @returns {Destination} */
function copyOrReplacement() {
  const mode = selectField("Restore as", [
    ["copy", "A copy beside the live data"],
    ["replace", "A replacement of the live data"],
  ]);
  const suffix = textField("Suffix of the copy's name", { value: "-restored", required: true });
  const replaces = () => mode.value() === "replace";
  mode.input.onchange = () => (suffix.node.hidden = suffix.input.disabled = replaces());
  return {
    node: [mode.node, suffix.node],
    replaces,
    target: (source) => (replaces() ? source : source + suffix.value()),
  };
}

/**
 * @param {string[]} names
 * @returns {Destination}
 */
function ownNamespace(names) {
  /** @type {[string, string][]} */
  const choices = names.map((name) => [name, name]);
  const choice = selectField("Replace the data of", [["", "Each restored namespace itself"], ...choices]);
  return { node: choice.node, replaces: () => true, target: (source) => choice.value() || source };
}

/**
 * @param {Api.RestoreWindow[]} all
 * @param {number | null} preferredMs
 * @param {(ms: number) => unknown} onChange
 */
function restorePoint(all, preferredMs, onChange) {
  const windows = all.toSorted((a, b) => b.until_ms - a.until_ms);
  const isInstant = (/** @type {Api.RestoreWindow} */ { from_ms, until_ms }) => from_ms === until_ms;
  const labels = windows.map((span) =>
    isInstant(span) ? time(span.until_ms) : `${time(span.from_ms)} to ${time(span.until_ms)}`,
  );
  const initial = windows.findLastIndex(
    (span) => preferredMs !== null && span.from_ms <= preferredMs && preferredMs <= span.until_ms,
  );
  const choice = selectField(
    "Backup",
    labels.map((label, index) => [String(index), label]),
    String(initial),
  );
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const at = timeField("Point in time", undefined, {
    hint: `In the time zone ${zone}, or such as 10m ago. Leave it empty for the end of the backup.`,
  });
  const chosen = () => windows[Number(choice.value())];
  const value = () => {
    const [ms, { from_ms, until_ms }] = [at.value(), chosen()];
    // The field has whole seconds, and a window begins within one.
    return ms === undefined ? until_ms : ms < from_ms && from_ms - ms < 1000 ? from_ms : ms;
  };
  at.node.hidden = isInstant(chosen());
  at.input.oninput = () => {
    try {
      const ms = value();
      if (chosen().from_ms <= ms && ms <= chosen().until_ms) onChange(ms);
    } catch {
      // It may be incomplete. The review reports a time that cannot be read or restored.
    }
  };
  choice.input.onchange = () => {
    [at.input.value, at.node.hidden] = ["", isInstant(chosen())];
    onChange(value());
  };
  return { node: [choice.node, at.node], value };
}

/**
 * The namespaces that existed at the chosen time, including those that were deleted since.
 * @param {number} backup
 * @param {Api.BackupContents} initial
 */
function namespaceChoice(backup, initial) {
  let [names, checks, latestMs] = [initial.namespaces, checksField("Namespaces", initial.namespaces), 0];
  const warning = (/** @type {string | null} */ text) => text && notice("warn", sentence(text));
  const [list, problem] = [h("div", "", checks.node), h("div", { role: "status" }, warning(initial.problem))];
  /** @param {number} ms */
  const load = async (ms) => {
    latestMs = ms;
    const found = await inspect({ backup, at_ms: ms }).catch((error) => ({
      namespaces: names,
      problem: messageOf(error),
    }));
    if (ms !== latestMs) return;
    replace(problem, warning(found.problem));
    if (found.problem || found.namespaces.join() === names.join()) return;
    [names, checks] = [found.namespaces, checksField("Namespaces", found.namespaces, checks.value())];
    replace(list, checks.node);
  };
  return { node: [problem, list], load, value: () => checks.value() };
}

/** @param {Api.StartRestoreJob} request */
async function preview(request) {
  /** @type {Api.RestoreEffect} */
  const effect = await post("/restore-jobs/preview", request).catch((error) => {
    const isTaken = error instanceof ApiError && error.code === "namespace_not_empty";
    throw isTaken ? new Error("a namespace with the copy's name holds data; choose another suffix") : error;
  });
  const live = byNamespace(await loadStats());
  /** @param {Api.RestoredNamespace} namespace */
  const consequence = ({ name, replaced }) => {
    if (replaced) return h("strong", "", `Deletes ${describeData(live.get(name))}`);
    return live.has(name) ? "Fills an empty namespace" : "Creates the namespace";
  };
  const namespaces = table(
    "Effect",
    [
      { title: "In the backup", cell: ({ source }) => source },
      { title: "Restored as", cell: ({ name }) => name },
      { title: "Effect", cell: consequence },
    ],
    effect.namespaces,
  );
  return [
    facts({ "State as of": time(effect.time_ms), "To read": size(effect.bytes) }),
    h("div", "card", namespaces),
    await Promise.all(effect.namespaces.filter(({ replaced }) => replaced).map(({ name }) => lossOf(name))),
    effect.notes.map((note) => notice("warn", sentence(note))),
    request.replace
      ? notice("bad", "All later writes to these namespaces are lost, including those made while the restore runs.")
      : notice("info", "No live data is changed. Roles that are limited to a namespace need a grant for its copy."),
  ];
}
