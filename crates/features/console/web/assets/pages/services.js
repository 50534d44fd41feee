// The service registry: all services, or the instances of one.

import { chooseScope } from "../data/scope.js";
import { ApiError, get, pathOf, post } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { count, duration } from "../lib/format.js";
import { href } from "../lib/route.js";
import { ask, askToDelete, inform } from "../ui/dialog.js";
import { durationField, listField, numberField, select, selectField, textField } from "../ui/fields.js";
import { ICONS, badge, button, card, facts, iconButton, mono, notice, stacked } from "../ui/parts.js";
import { LiveTable, table } from "../ui/table.js";

/** @import { Scope } from "../data/scope.js" */
/** @import { View } from "../shell/view.js" */
/** @typedef {() => unknown} Refresh */

/** From worst to best. */
const STATES = /** @type {const} */ (["critical", "warning", "maintenance", "passing"]);
const TONES = /** @type {const} */ ({ critical: "bad", warning: "warn", maintenance: "info", passing: "good" });
/** A table shows this many tags in a row, and this many characters of each. */
const [TAGS_MAX, TAG_CHARS_MAX] = [6, 24];
/** The same for a check's output. */
const OUTPUT_CHARS_MAX = 160;

/** @type {import("../pages.js").Page} */
export const page = {
  path: "services",
  title: "Services",
  about: "The registered instances and their health, with the permissions of your roles.",
  group: "Data",
  icon: "M9 4h6v5H9ZM3 15h6v5H3ZM15 15h6v5h-6ZM12 9v3M6 15v-3h12v3",
  render(view) {
    const name = view.params.get("service");
    /** @param {Scope} scope */
    const render = (scope) => (name ? instances(view, scope, name) : services(view, scope));
    return chooseScope(view, () => true, render, "", "/registries");
  },
};

/** @type {(text: string, charsMax: number) => string} */
const brief = (text, charsMax) => visible(text.length > charsMax ? `${text.slice(0, charsMax)}…` : text);

/** @param {Api.ServiceHealth} health */
const healthBadge = (health) => badge(TONES[health], health);

/** @param {Api.HealthCounts} counts */
function countBadges(counts) {
  const present = STATES.filter((state) => counts[state] > 0);
  const badges = present.map((state) => badge(TONES[state], `${count(counts[state])} ${state}`));
  return h("span", "tags", badges);
}

/** @param {string[]} all */
function someTags(all) {
  const shown = all.slice(0, TAGS_MAX).map((tag) => badge("plain", brief(tag, TAG_CHARS_MAX)));
  return all.length > 0 && h("span", "tags", shown, all.length > TAGS_MAX && "…");
}

/** @param {Api.ServiceInstance} instance */
function endpoint({ address, port }) {
  return visible(port ? `${address.includes(":") ? `[${address}]` : address}:${port}` : address);
}

/**
 * @param {View} view
 * @param {Scope} scope
 */
function services(view, { name: namespace, writable }) {
  /** @param {Api.ServiceSummary} service */
  const link = ({ name }) =>
    h("a", { class: "mono", href: href("services", { namespace, service: name }) }, visible(name));
  /** @type {LiveTable<Api.ServiceSummary>} */
  const list = new LiveTable({
    label: "Services",
    empty: ["No services", "Register an instance on the Consul port, or with polder service register."],
    text: ({ name, tags, counts }) => [name, ...tags, ...STATES.filter((state) => counts[state] > 0)].join(" "),
    columns: [
      { title: "Service", sort: ({ name }) => name.toLowerCase(), cell: link },
      { title: "Instances", sort: ({ counts }) => -counts.critical, cell: ({ counts }) => countBadges(counts) },
      { title: "Tags", cell: ({ tags }) => someTags(tags) },
    ],
  });
  const rest = h("div");
  const refresh = view.poll("the services", async () => {
    /** @type {{ services: Api.ServiceSummary[], more: boolean }} */
    const { services, more } = await get(`/services?${new URLSearchParams({ namespace })}`);
    list.set(services);
    update(
      rest,
      more && notice("info", `These are the first ${count(services.length)}. polder service list shows all.`),
    );
  });
  const add = () => register(namespace).then(refresh);
  if (writable) view.actions.append(button("New instance", add, { kind: "primary", icon: ICONS.add }));
  return h("div", "stack", card("All services", list.node, list.filter), rest);
}

/**
 * @param {View} view
 * @param {Scope} scope
 * @param {string} name
 */
function instances(view, { name: namespace }, name) {
  let [state, writable] = ["all", false];
  /** @type {LiveTable<Api.ServiceInstance>} */
  const list = new LiveTable({
    label: "Instances",
    empty: ["No instances"],
    text: (instance) => [instance.id, instance.node, endpoint(instance), ...instance.tags].join(" "),
    columns: [
      {
        title: "Instance",
        sort: ({ id }) => id,
        cell: ({ id, node }) => stacked(mono(visible(id)), mono(visible(node))),
      },
      { title: "Address", cell: (instance) => stacked(mono(endpoint(instance)), someTags(instance.tags)) },
      { title: "Health", sort: ({ health }) => STATES.indexOf(health), cell: healthCell },
      { title: "Actions", kind: "buttons", cell: (instance) => actions(namespace, instance, writable, refresh) },
    ],
  });
  const [totals, rest] = [h("span"), h("div")];
  const refresh = view.poll("the instances", async () => {
    const query = new URLSearchParams({ namespace, ...(state !== "all" && { health: state }) });
    /** @type {Api.ServiceDetail | undefined} */
    const service = await get(`${pathOf("/services", name)}?${query}`).catch((error) => {
      if (!(error instanceof ApiError) || error.code !== "service_not_found") throw error;
    });
    writable = service?.writable ?? false;
    list.set(service?.instances ?? []);
    update(totals, service && countBadges(service.counts));
    update(rest, service?.more && notice("info", "There are more. Choose a state, or run polder service show."));
  });
  const onchange = () => {
    state = choose.value;
    refresh();
  };
  const choose = select([["all", "All states"], ...STATES], state, { "aria-label": "State", onchange });
  const back = h("a", { href: href("services", { namespace }) }, "All services");
  const head = h("div", "tags", back, "/", h("strong", "mono breakable", visible(name)), totals);
  return h("div", "stack", head, card("Instances", list.node, [choose, list.filter]), rest);
}

/** @param {Api.ServiceInstance} instance */
function healthCell({ health, checks }) {
  const cause = health !== "passing" && checks.find((check) => check.health === health);
  const why = cause ? brief(cause.output.trim(), OUTPUT_CHARS_MAX) : checks.length === 0 && "It has no check.";
  return stacked(healthBadge(health), why && h("div", "breakable narrow-text", why));
}

/**
 * @param {string} namespace
 * @param {Api.ServiceInstance} instance
 * @param {boolean} writable
 * @param {Refresh} refresh
 */
function actions(namespace, instance, writable, refresh) {
  const { node, id, checks } = instance;
  const label = `${visible(id)} on ${visible(node)}`;
  const held = checks.findLast((check) => check.health === "maintenance");
  const remove = () =>
    askToDelete({
      title: "Deregister the instance",
      warning: [mono(label), " is removed with its checks. Its application may register it again."],
      action: "Deregister",
      run: () => post("/services/instances/deregister", { namespace, node, id }),
      done: "The instance is deregistered.",
    });
  const [verb, change] = held
    ? ["End maintenance", () => endMaintenance({ namespace, node, id: held.of_node ? undefined : id })]
    : ["Maintenance", () => beginMaintenance({ namespace, node, id })];
  return [
    writable && button(verb, () => change().then(refresh), { kind: "small", name: `${verb} of ${label}` }),
    iconButton(ICONS.open, `Show ${label}`, () => inform("Instance", details(instance))),
    writable && iconButton(ICONS.remove, `Deregister ${label}`, () => remove().then(refresh)),
  ];
}

/** @param {{ namespace: string, node: string, id: string }} subject */
function beginMaintenance(subject) {
  const reason = textField("Reason", { maxlength: 1000 });
  return ask({
    title: "Begin maintenance",
    body: [h("p", "", mono(visible(subject.id)), " leaves DNS and every list of healthy instances."), reason.node],
    action: "Begin",
    run: () => post("/services/instances/maintenance", { ...subject, enabled: true, reason: reason.value() }),
    done: "The instance is in maintenance.",
  });
}

/** @param {{ namespace: string, node: string, id?: string }} subject Without an ID, the whole node. */
function endMaintenance(subject) {
  const what =
    subject.id === undefined ? ["Every instance of ", mono(visible(subject.node))] : mono(visible(subject.id));
  return ask({
    title: "End maintenance",
    body: h("p", "", what, " gets traffic again if its checks pass."),
    action: "End",
    run: () => post("/services/instances/maintenance", { ...subject, enabled: false }),
    done: "The maintenance has ended.",
  });
}

/** @param {Api.ServiceInstance} instance */
function details(instance) {
  const { id, node, weight, tags, meta, checks } = instance;
  /** @param {string[]} all */
  const lines = (all) => all.length > 0 && all.map((line) => h("div", "mono breakable", visible(line)));
  /** @param {Api.ServiceCheck} check */
  const describe = ({ id, kind, target, interval_ms, of_node }) => {
    const rhythm = interval_ms !== null && `every ${duration(interval_ms / 1000)}`;
    return stacked(mono(visible(target ?? id)), [kind, rhythm, of_node && "of the node"].filter(Boolean).join(", "));
  };
  /** @param {Api.ServiceCheck} check */
  const result = ({ health, output }) => stacked(healthBadge(health), mono(visible(output.trim())));
  const columns = [
    { title: "Check", cell: describe },
    { title: "Result", cell: result },
  ];
  return [
    facts({
      ID: lines([id]),
      Node: lines([node]),
      Address: lines([endpoint(instance)]),
      Weight: weight,
      Tags: lines(tags),
      Metadata: lines(Object.entries(meta).map((pair) => pair.join("="))),
    }),
    checks.length > 0 && table("Checks", columns, checks),
  ];
}

/** @param {string} namespace */
function register(namespace) {
  const name = textField("Service", { required: true });
  const id = textField("ID", { placeholder: "As the service" });
  const address = textField("Address", { required: true, placeholder: "192.0.2.7" });
  const port = numberField("Port", { max: 65_535 });
  const tags = listField("Tags");
  const kind = selectField("Check", [["", "None"], "http", "tcp", "grpc"]);
  const target = textField("Target", { required: true, hint: "A URL for http; otherwise host:port." });
  const interval = durationField("Interval", { value: "10s", required: true, hint: undefined });
  kind.input.onchange = () => (target.input.disabled = interval.input.disabled = !kind.value());
  target.input.disabled = interval.input.disabled = true;
  const check = () => ({ kind: kind.value(), target: target.value(), interval_ms: 1000 * (interval.value() ?? 0) });
  const pairs = [h("div", "pair", name.node, id.node), h("div", "pair", address.node, port.node)];
  return ask({
    title: "New instance",
    body: [pairs, tags.node, h("div", "pair", kind.node, interval.node), target.node],
    action: "Register",
    run: () =>
      post("/services", {
        namespace,
        name: name.value(),
        id: id.value(),
        address: address.value(),
        port: port.value(),
        tags: tags.value(),
        checks: kind.value() ? [check()] : [],
      }),
    done: "The instance is registered.",
  });
}
