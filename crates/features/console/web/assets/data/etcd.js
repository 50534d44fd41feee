// The data browser for etcd keys. Each change is made only if the key is still as it was shown.

import { post } from "../lib/api.js";
import { forRequest, toBytes, unescapeBytes } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { count, duration, size } from "../lib/format.js";
import { ask } from "../ui/dialog.js";
import { ICONS, button, facts, iconButton, mono } from "../ui/parts.js";
import { MEASURED_KEYS, PAGE_SIZE, deleteKeyButton, keyHead, missingKey } from "./store.js";
import { comparison, nameField, valueField, valueView } from "./values.js";

/** @import { Scope } from "./scope.js" */
/** @import { Changed, Store } from "./store.js" */

/**
 * @param {Scope} scope
 * @returns {Store}
 */
export function etcdStore(scope) {
  const namespace = scope.name;
  return {
    searchHint: "Prefix, such as /registry/",
    describe: async () => "etcd keys",
    list: (query, after) => list(namespace, query, after, PAGE_SIZE),
    measure: (query, after) => list(namespace, query, after, MEASURED_KEYS),
    async open(key, changed) {
      /** @type {Api.EtcdPage} */
      const { entries } = await post("/data/etcd/range", { namespace, key });
      return entries.length ? detail(scope, entries[0], changed) : missingKey();
    },
    async create() {
      const [key, value] = [nameField("Key"), valueField("Value")];
      const run = () =>
        post("/data/etcd/put", { namespace, key: key.value(), value: forRequest(value.value()), if_mod_revision: 0 });
      const isCreated = await ask({
        title: "New key",
        body: [key.node, value.node],
        action: "Create",
        run,
        done: "The key is created.",
      });
      return isCreated ? key.value() : undefined;
    },
  };
}

/**
 * A page of the keys with a prefix. A size is that of the key and its value.
 * @param {string} namespace
 * @param {string} prefix
 * @param {Api.Blob | undefined} after
 * @param {number} limit
 */
async function list(namespace, prefix, after, limit) {
  const range = { namespace, key: unescapeBytes(prefix), prefix: true, after, limit, keys_only: true, sizes: true };
  /** @type {Api.EtcdPage} */
  const { entries, more } = await post("/data/etcd/range", range);
  /** @type {import("./store.js").ListedKey[]} */
  const rows = entries.map(({ key, lease, value_bytes }) => ({
    key,
    bytes: typeof value_bytes === "number" ? toBytes(key).length + value_bytes : undefined,
    tag: false,
    note: lease ? "leased" : "",
  }));
  return { rows, next: more ? entries.at(-1)?.key : undefined };
}

/**
 * @param {Scope} scope
 * @param {Api.EtcdEntry} entry
 * @param {Changed} changed
 */
function detail({ name: namespace, writable }, entry, changed) {
  const { key, lease, ttl_seconds } = entry;
  const value = entry.value ?? "";
  const unchanged = { namespace, key, if_mod_revision: entry.mod_revision };
  const edit = async () => {
    const next = valueField("Value", value, 12);
    const run = () => post("/data/etcd/put", { ...unchanged, value: forRequest(next.value()), keep_lease: true });
    const review = () => comparison(value, next.value());
    if (await ask({ title: "Edit the value", body: next.node, review, action: "Save", run, done: "Saved." }))
      changed(key);
  };
  return [
    keyHead(h("span", "type etcd", "etcd"), key, [
      iconButton(ICONS.reload, "Reload the key", () => changed(key)),
      writable && deleteKeyButton(key, () => post("/data/etcd/delete", unchanged), changed),
    ]),
    facts({
      Size: size(toBytes(value).length),
      Version: count(entry.version),
      Created: `revision ${count(entry.create_revision)}`,
      Changed: `revision ${count(entry.mod_revision)}`,
      Lease: lease ? mono(lease) : "none",
      "Expires in": ttl_seconds !== null && duration(ttl_seconds),
    }),
    valueView(value, writable && button("Edit", edit, { kind: "small", icon: ICONS.edit })),
  ];
}
