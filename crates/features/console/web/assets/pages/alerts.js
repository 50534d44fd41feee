// The built-in alerts, their rules, silences and receivers.

import { call, get, pathOf, post, sentence } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { ago, duration, time } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask } from "../ui/dialog.js";
import { checkField, durationField, numberField, selectField, textField } from "../ui/fields.js";
import { ICONS, badge, button, card, empty, iconButton, loading, notice, prose, stacked, toneOf } from "../ui/parts.js";
import { table } from "../ui/table.js";

/** @typedef {() => unknown} Refresh */

const NOT_EVALUATED =
  "No node evaluates the rules at the moment, so this list may be incomplete. That is normal just after a start, " +
  "and until an upgrade is finalized.";

/** @type {import("../pages.js").Page} */
export const page = {
  path: "alerts",
  title: "Alerts",
  about: "The cluster evaluates these rules itself, and notifies its receivers.",
  group: "Operations",
  icon: "M6 17v-6a6 6 0 0 1 12 0v6l2 1.5H4L6 17ZM10 21h4",
  right: "view",
  render(view) {
    const content = h("div", "stack", loading());
    const refresh = view.poll("the alerts", async () => {
      /** @type {Api.AlertList} */
      const all = await get("/alerts");
      const add =
        may("operate") &&
        button("New silence", () => silence(all.rules).then(refresh), { kind: "small", icon: ICONS.add });
      update(
        content,
        all.evaluator === null && notice("warn", NOT_EVALUATED),
        card("Active", active(all, refresh)),
        card("Silences", silences(all.silences, refresh), add),
        card("Receivers", receivers(all.receivers)),
        card("Rules", rules(all.rules, refresh)),
      );
    });
    return content;
  },
};

/** @param {Record<string, string>} labels */
const describeLabels = (labels) =>
  Object.entries(labels)
    .map((pair) => visible(pair.join(" ")))
    .join(", ");

/**
 * @param {Api.AlertList} all
 * @param {Refresh} refresh
 */
function active({ alerts, rules }, refresh) {
  if (alerts.length === 0) return empty("No alert is firing");
  /** @param {Api.Alert} alert */
  const state = ({ state, severity, silenced }) =>
    badge(silenced || state === "pending" ? "plain" : toneOf(severity), silenced ? "silenced" : state);
  /** @param {Api.Alert} alert */
  const offer = (alert) =>
    !alert.silenced &&
    button("Silence", () => silence(rules, alert).then(refresh), {
      kind: "small",
      name: `Silence ${alert.rule} ${describeLabels(alert.labels)}`,
    });
  return table(
    "Active alerts",
    [
      { title: "State", cell: state },
      { title: "Rule", kind: "nowrap", cell: (alert) => stacked(alert.rule, describeLabels(alert.labels)) },
      {
        title: "What to do",
        kind: "wide",
        cell: (alert) => stacked(prose(sentence(alert.summary)), prose(sentence(alert.remedy))),
      },
      { title: "Since", kind: "nowrap", cell: (alert) => ago(alert.since_ms) },
      may("operate") && { title: "Actions", kind: "buttons", cell: offer },
    ],
    alerts,
  );
}

/**
 * @param {Api.AlertRule[]} rules
 * @param {Api.Alert} [alert]
 */
function silence(rules, alert) {
  const rule = selectField("Rule", [...rules.map(({ name }) => name), ["*", "All rules"]], alert?.rule);
  const node = numberField("Node", { value: alert?.labels.node, min: 1, placeholder: "All" });
  const span = durationField("Duration", { value: "2h", required: true });
  const comment = textField("Comment", { maxlength: 256 });
  const labels = () => (node.value() ? { node: String(node.value()) } : {});
  return ask({
    title: "New silence",
    body: [h("div", "pair", rule.node, node.node), span.node, comment.node],
    action: "Silence",
    run: () =>
      post("/alerts/silences", {
        rule: rule.value(),
        labels: labels(),
        seconds: span.value(),
        comment: comment.value(),
      }),
    done: "The silence is in force.",
  });
}

/**
 * @param {Api.Silence[]} all
 * @param {Refresh} refresh
 */
function silences(all, refresh) {
  if (all.length === 0) return empty("No silences", "A silence holds back the notifications of a rule for a while.");
  /** @param {Api.Silence} silence */
  const end = ({ id, rule }) =>
    ask({
      title: "End the silence",
      body: `Alerts of ${rule === "*" ? "all rules" : rule} are notified again.`,
      action: "End",
      run: () => call("DELETE", pathOf("/alerts/silences", id)),
      done: "The silence has ended.",
    }).then(refresh);
  return table(
    "Silences",
    [
      { title: "Rule", kind: "nowrap", cell: (silence) => stacked(silence.rule, describeLabels(silence.labels)) },
      { title: "Until", kind: "nowrap", cell: (silence) => time(silence.until_ms) },
      {
        title: "Comment",
        kind: "wide",
        cell: (silence) => stacked(visible(silence.comment) || "–", visible(silence.by)),
      },
      may("operate") && {
        title: "Actions",
        kind: "buttons",
        cell: (silence) => button("End", () => end(silence), { kind: "small", name: `End silence ${silence.id}` }),
      },
    ],
    all,
  );
}

/** @param {Api.AlertReceiver[]} all */
function receivers(all) {
  if (all.length === 0)
    return empty("Nobody is notified", "Add a webhook, Slack or Alertmanager to the nodes' configuration.");
  return table(
    "Receivers",
    [
      { title: "Receiver", cell: ({ name }) => name },
      {
        title: "State",
        kind: "wide",
        cell: ({ error }) => stacked(error ? badge("bad", "failing") : badge("good", "ok"), error),
      },
      { title: "Queued", kind: "number", cell: ({ queued }) => queued },
    ],
    all,
  );
}

/**
 * @param {Api.AlertRule[]} all
 * @param {Refresh} refresh
 */
function rules(all, refresh) {
  return table(
    "Rules",
    [
      { title: "Rule", kind: "wide", cell: (rule) => stacked(rule.name, prose(rule.description)) },
      {
        title: "Severity",
        cell: ({ severity, enabled }) => (enabled ? badge(toneOf(severity), severity) : badge("plain", "off")),
      },
      {
        title: "Threshold",
        kind: "number",
        cell: ({ threshold, unit }) =>
          threshold === null ? "–" : `${threshold} ${threshold === 1 ? unit.replace(/s$/, "") : unit}`,
      },
      { title: "For", kind: "number", cell: (rule) => duration(rule.for_seconds) },
      may("operate") && {
        title: "Actions",
        kind: "buttons",
        cell: (rule) => iconButton(ICONS.edit, `Change ${rule.name}`, () => editRule(rule).then(refresh)),
      },
    ],
    all,
  );
}

/** @param {Api.AlertRule} rule */
function editRule(rule) {
  const threshold = numberField(`Threshold in ${rule.unit}`, { value: rule.threshold ?? undefined, step: "any" });
  const wait = durationField("Fires after", { value: `${rule.for_seconds}s`, required: true });
  const enabled = checkField("Enabled", rule.enabled);
  const change = () => ({ threshold: threshold.value(), for_seconds: wait.value(), enabled: enabled.value() });
  return ask({
    title: `Change ${rule.name}`,
    body: [h("p", "", prose(rule.description)), rule.threshold !== null && threshold.node, wait.node, enabled.node],
    action: "Save",
    run: () => call("PATCH", pathOf("/alerts/rules", rule.name), change()),
    done: "Saved.",
  });
}
