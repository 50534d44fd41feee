// The quotas of namespaces and users, their use, and fair shares.

import { call, get, pathOf } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { count, exactSize, parseCount, parseSize, size } from "../lib/format.js";
import { may } from "../lib/session.js";
import { ask, askToDelete } from "../ui/dialog.js";
import { field, selectField, textField } from "../ui/fields.js";
import { ICONS, badge, bar, button, card, iconButton, notice, stacked } from "../ui/parts.js";
import { LiveTable, table } from "../ui/table.js";

/** @typedef {{ kind: string, name: string, limits: Api.QuotaLimit[] }} Holder A namespace or a user. */
/** @typedef {{ title: string, hint: string, format: (value: number) => string, unit?: RegExp, isSize?: boolean, namespaceOnly?: boolean }} Resource */

/** From this share of a limit on, the cluster warns too. */
const WARNING_SHARE = 0.8;

/** @type {Record<string, Resource>} */
const RESOURCES = {
  rate: { title: "Rate", hint: "Requests per second", unit: /\/s$/, format: (value) => `${count(value)}/s` },
  burst: { title: "Burst", hint: "Requests at once after a pause", format: count },
  bandwidth: {
    title: "Bandwidth",
    hint: "Per second, such as 10 MiB",
    unit: /\/s$/,
    format: (value) => `${size(value)}/s`,
    isSize: true,
  },
  connections: { title: "Connections", hint: "Open on all nodes together", format: count },
  "script-time": {
    title: "Script time",
    hint: "Milliseconds per second",
    unit: /ms(\/s)?$/,
    format: (value) => `${value} ms/s`,
  },
  weight: { title: "Weight", hint: "Share under overload; 1 by default", format: count },
  storage: { title: "Storage", hint: "Logical size, such as 2 GiB", format: size, isSize: true, namespaceOnly: true },
  cache: {
    title: "Cache",
    hint: "Percent of each node's value cache",
    unit: /%$/,
    format: (value) => `${value}%`,
    namespaceOnly: true,
  },
};

/** @type {import("../pages.js").Page} */
export const page = {
  path: "quotas",
  title: "Quotas",
  about:
    "The limits of namespaces and users, and their use on all nodes together. Storage is the logical size of one copy, before compression.",
  group: "Operations",
  icon: "M5 19a9 9 0 1 1 14 0M12 14l4-5",
  right: "view",
  forTenants: true,
  render(view) {
    /** @type {LiveTable<Holder>} */
    const quotas = new LiveTable({
      label: "Quotas",
      empty: ["No quotas", "A quota keeps one tenant from using up the cluster."],
      text: ({ kind, name }) => `${kind} ${name}`,
      columns: [
        { title: "Tenant", sort: ({ name }) => name, cell: ({ kind, name }) => stacked(visible(name), kind) },
        { title: "State", sort: highestShare, cell: (holder) => badge(...stateOf(highestShare(holder))) },
        { title: "Use and limits", kind: "wide", cell: ({ limits }) => h("div", "gauges", limits.map(gauge)) },
        may("operate") && {
          title: "Actions",
          kind: "buttons",
          cell: (holder) => [
            iconButton(ICONS.edit, `Change the quota of ${nameOf(holder)}`, () => edit(holder).then(refresh)),
            iconButton(ICONS.remove, `Delete the quota of ${nameOf(holder)}`, () => remove(holder).then(refresh)),
          ],
        },
      ],
    });
    const fairShares = h("div", "actions");
    const refresh = view.poll("the quotas", async () => {
      /** @type {Api.QuotaList} */
      const { limits, fair_shares: isOn } = await get("/quotas");
      quotas.set(holdersOf(limits));
      const toggle = button(isOn ? "Turn off" : "Turn on", () => setFairShares(!isOn).then(refresh), { kind: "small" });
      update(fairShares, isOn ? badge("good", "on") : badge("warn", "off"), may("operate") && toggle);
    });
    view.setActions(
      may("operate") && button("New quota", () => edit().then(refresh), { kind: "primary", icon: ICONS.add }),
    );
    const about = "Under overload, heavy tenants wait so that light ones keep their latency. This needs no quota.";
    return [
      card("Tenants with a quota", quotas.node, quotas.filter),
      card("Fair shares", h("p", "padded", about), fairShares),
    ];
  },
};

/** @param {{ kind: string, name: string }} holder */
const nameOf = ({ kind, name }) => `${kind} ${visible(name)}`;

/** @param {Holder} holder */
const highestShare = ({ limits }) => Math.max(...limits.map(({ used, limit }) => (used ?? 0) / limit));

/** @type {(share: number) => [import("../ui/parts.js").Tone, string]} */
const stateOf = (share) =>
  share >= 1 ? ["bad", "at a limit"] : share >= WARNING_SHARE ? ["warn", "near a limit"] : ["good", "within limits"];

/** @param {Api.QuotaLimit[]} limits Those of one holder are adjacent. */
function holdersOf(limits) {
  /** @type {Holder[]} */
  const holders = [];
  for (const limit of limits) {
    const last = holders.at(-1);
    if (last?.kind === limit.kind && last.name === limit.name) last.limits.push(limit);
    else holders.push({ kind: limit.kind, name: limit.name, limits: [limit] });
  }
  return holders;
}

/** @param {Api.QuotaLimit} limit */
function gauge({ resource, used, limit, stored_responses }) {
  const { title, format } = RESOURCES[resource];
  if (used === null) return h("div", "", h("div", "detail", title), format(limit));
  const [tone] = stateOf(used / limit);
  return h(
    "div",
    tone,
    h("div", "detail", title),
    `${format(used)} of ${format(limit)}`,
    bar(Math.min(used / limit, 1)),
    stored_responses > 0 && h("div", "detail", `${size(stored_responses)} in stored responses`),
  );
}

/**
 * @param {{ kind: string, name: string }} holder
 * @param {{ resource: string, value?: number }[]} changes No value removes the limit.
 */
function save({ kind, name }, changes) {
  const body = Object.fromEntries(changes.map(({ resource, value }) => [resource.replace("-", "_"), value ?? null]));
  return call("PATCH", pathOf(`/quotas/${kind}s`, name), body);
}

/**
 * @param {Resource} resource
 * @param {number | undefined} limit
 */
function limitField({ title, hint, unit, isSize }, limit) {
  return field(title, { hint, value: limit && (isSize ? exactSize(limit) : limit) }, (text) => {
    if (/^(none)?$/i.test(text.trim())) return undefined;
    const amount = (isSize ? parseSize : parseCount)(
      text
        .trim()
        .replace(unit ?? "", "")
        .trim(),
    );
    if (amount === 0) throw new Error("a limit is at least 1; an empty field sets none");
    return amount;
  });
}

/**
 * Sends only the fields that were edited, so that it keeps what others have changed meanwhile.
 * @param {Holder} [holder]
 */
function edit(holder) {
  const kind = selectField("Tenant", ["namespace", "user"], holder?.kind);
  const name = textField("Name", { required: true });
  const inputs = Object.entries(RESOURCES).map(([resource, about]) => {
    const initial = holder?.limits.find((limit) => limit.resource === resource)?.limit;
    return { resource, initial, ...limitField(about, initial) };
  });
  const showApplicable = () => {
    for (const { resource, node, input } of inputs)
      node.hidden = input.disabled = kind.value() === "user" && Boolean(RESOURCES[resource].namespaceOnly);
  };
  kind.input.onchange = showApplicable;
  showApplicable();
  const chosen = () => holder ?? { kind: kind.value(), name: name.value() };
  const changes = () =>
    inputs
      .filter(({ input, value, initial }) => !input.disabled && value() !== initial)
      .map(({ resource, value }) => ({ resource, value: value() }));
  return ask({
    title: holder ? `Quota of ${nameOf(holder)}` : "New quota",
    body: [
      !holder && h("div", "pair", kind.node, name.node),
      h(
        "div",
        "pair",
        inputs.map(({ node }) => node),
      ),
      h("p", "detail", "An empty field sets no limit."),
    ],
    review: () => review(chosen(), changes()),
    action: "Save",
    run: () => save(chosen(), changes()),
    done: "The quota is in force.",
  });
}

/**
 * @param {{ kind: string, name: string }} holder
 * @param {{ resource: string, value?: number }[]} changes
 */
async function review(holder, changes) {
  if (changes.length === 0) throw new Error("change at least one limit");
  /** @type {Api.QuotaList} */
  const { limits } = await get("/quotas");
  const own = limits.filter(({ kind, name }) => kind === holder.kind && name === holder.name);
  const rows = changes.map(({ resource, value }) => ({
    ...RESOURCES[resource],
    value,
    now: own.find((limit) => limit.resource === resource),
  }));
  const exceeded = rows.filter(({ now, value }) => (now?.used ?? 0) > (value ?? Infinity));
  const comparison = table(
    "Changes",
    [
      { title: "Limit", cell: ({ title }) => title },
      { title: "Now", kind: "number", cell: ({ now, format }) => (now ? format(now.limit) : "none") },
      {
        title: "Afterwards",
        kind: "number",
        cell: ({ value, format }) => h("strong", "", value === undefined ? "none" : format(value)),
      },
    ],
    rows,
  );
  return [
    h("p", "", `This applies to ${nameOf(holder)} at once, also on open connections.`),
    h("div", "card", comparison),
    exceeded.map(({ title, now, format }) =>
      notice("warn", `${title} is already at ${format(now?.used ?? 0)}, so requests will be refused.`),
    ),
  ];
}

/** @param {Holder} holder */
function remove(holder) {
  const limits = holder.limits.map(({ resource, limit }) => `${resource} ${RESOURCES[resource].format(limit)}`);
  return askToDelete({
    title: `Delete the quota of ${nameOf(holder)}`,
    warning: `These limits are removed: ${limits.join(", ")}.`,
    run: () => save(holder, holder.limits),
    done: "The quota is deleted.",
  });
}

/** @param {boolean} enabled */
function setFairShares(enabled) {
  const word = enabled ? "on" : "off";
  return ask({
    title: `Turn fair shares ${word}`,
    body: enabled
      ? "Heavy tenants are slowed down while lighter ones wait."
      : "One heavy tenant can then slow down all others. Quotas still apply.",
    action: `Turn ${word}`,
    danger: !enabled,
    run: () => call("PUT", "/quotas/fair-shares", { enabled }),
    done: `Fair shares are ${word}.`,
  });
}
