// Subject rules, retention rules and legal holds.

import { call, pathOf, post } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { duration } from "../lib/format.js";
import { administers } from "../lib/session.js";
import { ask, askToDelete, confirmation } from "../ui/dialog.js";
import { durationField, selectField, textField } from "../ui/fields.js";
import { ICONS, button, card, iconButton, mono, notice } from "../ui/parts.js";
import { amountOf, orUncounted, reachView } from "../ui/reach.js";
import { LiveTable } from "../ui/table.js";
import { scopeField, subjectField } from "./subject.js";

/** @typedef {{ namespace: string, pattern: string }} Rule */

/** @type {import("../ui/table.js").Column<Rule>[]} */
const RULE_COLUMNS = [
  { title: "Namespace", cell: ({ namespace }) => namespace },
  { title: "Pattern", cell: ({ pattern }) => mono(visible(pattern)) },
];

/** @param {Rule} rule */
const keysOf = ({ namespace, pattern }) => `the keys ${visible(pattern)} in ${namespace}`;

/** @param {() => unknown} refresh */
export function policyCards(refresh) {
  /** @type {Api.NamespacePrivacy[]} */
  let namespaces = [];
  const rules = listCard(refresh, {
    title: "Subject rules",
    path: "/privacy/rules",
    hint: "A rule such as user:{subject}:* says which keys are whose.",
    columns: RULE_COLUMNS,
    add: () => addRule(namespaces),
    warning: (/** @type {Api.PrivacyRule} */ rule) =>
      `Exports and erasures will miss ${keysOf(rule)}, and later backups will not seal them.`,
  });
  const retention = listCard(refresh, {
    title: "Retention rules",
    path: "/privacy/retention",
    hint: "A retention rule deletes keys when they reach an age.",
    warning: (/** @type {Api.RetentionRule} */ rule) =>
      `This lifts the limit on the life of ${keysOf(rule)}. Redis keys lose the expiry that the rule gave them.`,
    columns: [...RULE_COLUMNS, { title: "Kept for", kind: "number", cell: (rule) => duration(rule.max_age_seconds) }],
    add: () => addRetention(namespaces),
  });
  const holds = listCard(refresh, {
    title: "Legal holds",
    path: "/privacy/holds",
    hint: "A hold blocks the erasure of a subject.",
    warning: (/** @type {Api.LegalHold} */ hold) =>
      `"${visible(hold.reason)}" will no longer block the subject's erasure.`,
    columns: [
      { title: "Hold", cell: ({ id }) => id },
      { title: "Pseudonym", cell: ({ pseudonym }) => mono(pseudonym) },
      { title: "Namespace", cell: ({ namespace }) => namespace ?? "All" },
      { title: "Reason", kind: "wide", cell: ({ reason }) => visible(reason) },
    ],
    add: () => addHold(namespaces),
  });
  return {
    node: [h("div", "columns", rules.node, retention.node), holds.node],
    /** @param {Api.PrivacyReport} report */
    set(report) {
      namespaces = report.namespaces;
      rules.list.set(report.policy.rules);
      retention.list.set(report.policy.retention);
      holds.list.set(report.policy.holds);
    },
  };
}

/**
 * @template {{ id: number }} Row
 * @param {() => unknown} refresh
 * @param {object} kind
 * @param {string} kind.title A plural that ends in "s".
 * @param {string} kind.path
 * @param {string} kind.hint
 * @param {import("../ui/table.js").Column<NoInfer<Row>>[]} kind.columns
 * @param {() => Promise<unknown>} kind.add
 * @param {(row: Row) => string} kind.warning The effect of deleting a row.
 */
function listCard(refresh, { title, path, hint, columns, add, warning }) {
  const noun = title.toLowerCase().slice(0, -1);
  /** @param {Row} row */
  const deleteButton = (row) => {
    const request = {
      title: `Delete ${noun} ${row.id}`,
      warning: warning(row),
      run: () => call("DELETE", pathOf(path, row.id)),
      done: `The ${noun} is deleted.`,
    };
    return iconButton(ICONS.remove, request.title, () => askToDelete(request).then(refresh));
  };
  /** @type {LiveTable<Row>} */
  const list = new LiveTable({
    label: title,
    pageSize: 10,
    empty: [`No ${noun}s`, hint],
    columns: [...columns, administers() && { title: "Actions", kind: "buttons", cell: deleteButton }],
  });
  const addButton = button("Add", () => add().then(refresh), { kind: "small", icon: ICONS.add, name: `Add ${noun}` });
  return { list, node: card(title, list.node, administers() && addButton) };
}

/**
 * @param {Api.NamespacePrivacy[]} namespaces
 * @param {string} hint
 */
function ruleFields(namespaces, hint) {
  const namespace = selectField(
    "Namespace",
    namespaces.map(({ name }) => name),
    "default",
  );
  const pattern = textField("Pattern", { required: true, class: "mono", hint });
  return {
    node: [namespace.node, pattern.node],
    value: () => ({ namespace: namespace.value(), pattern: pattern.value() }),
  };
}

/**
 * @param {string} path
 * @param {object} rule
 */
async function matchesOf(path, rule) {
  const reach = await orUncounted(post(`${path}/preview`, rule));
  return [h("p", "", `The pattern matches ${amountOf(reach, "key")} now.`), reachView(reach)];
}

/** @param {Api.NamespacePrivacy[]} namespaces */
function addRule(namespaces) {
  const rule = ruleFields(
    namespaces,
    "Such as user:{subject}:*. A shape may follow the subject, as in {subject:email}: email, uuid, digits or any.",
  );
  return ask({
    title: "Add a subject rule",
    body: rule.node,
    review: () => matchesOf("/privacy/rules", rule.value()),
    action: "Add",
    run: () => post("/privacy/rules", rule.value()),
    done: "The rule is added.",
  });
}

/** @param {Api.NamespacePrivacy[]} namespaces */
function addRetention(namespaces) {
  const rule = ruleFields(namespaces, "Such as cart:*. Only a * at the end is a wildcard.");
  const age = durationField("Keep for", { required: true });
  const request = () => ({ ...rule.value(), max_age_seconds: age.value() });
  /** @type {ReturnType<typeof confirmation>} */
  let typed;
  return ask({
    title: "Add a retention rule",
    body: [rule.node, age.node],
    async review() {
      typed = confirmation(rule.value().namespace);
      const effect = `Unless they are written again, ${keysOf(rule.value())} are deleted within ${duration(Number(age.value()))}.`;
      return [notice("bad", h("span", "", effect)), await matchesOf("/privacy/retention", request()), typed.node];
    },
    action: "Add",
    danger: true,
    run() {
      typed.check();
      return post("/privacy/retention", request());
    },
    done: "The rule is added.",
  });
}

/** @param {Api.NamespacePrivacy[]} namespaces */
function addHold(namespaces) {
  const [subject, scope] = [subjectField(), scopeField(namespaces)];
  const reason = textField("Reason", { required: true, hint: "Every viewer can read it, so do not name the person." });
  return ask({
    title: "Add a legal hold",
    body: [
      subject.node,
      scope.node,
      reason.node,
      h("p", "detail", "A hold blocks erasures. It does not stop deletions, expiry or retention rules."),
    ],
    action: "Add",
    run: () => post("/privacy/holds", { subject: subject.value(), namespace: scope.value(), reason: reason.value() }),
    done: "The hold is in force.",
  });
}
