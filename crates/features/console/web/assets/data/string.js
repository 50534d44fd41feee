// Strings, including bitmaps and HyperLogLogs.

import { toBytes } from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { count, size } from "../lib/format.js";
import { ask } from "../ui/dialog.js";
import { ICONS, button, notice } from "../ui/parts.js";
import { comparison, valueField, valueView } from "./values.js";

/** @import { OpenKey } from "./redis-store.js" */

/** A longer string is shown in part, and cannot be edited. An edit sends the old and the new value in one request. */
const SHOWN_BYTES_MAX = 256 * 1024;

/** @type {import("./redis-store.js").RedisType} */
export const STRING = {
  lengthCommand: "STRLEN",
  lengthTitle: "Bytes",
  form() {
    const value = valueField("Value");
    return { node: value.node, command: (key) => ["SET", key, value.value(), "NX"] };
  },
  async view(open) {
    const node = h("div", "fill");
    await show(node, open);
    return node;
  },
};

/**
 * @param {HTMLElement} node
 * @param {OpenKey} open
 */
async function show(node, open) {
  const { redis, key, writable } = open;
  const [value, length] = await redis.all([
    ["GETRANGE", key, 0, SHOWN_BYTES_MAX - 1],
    ["STRLEN", key],
  ]);
  const isWhole = length <= SHOWN_BYTES_MAX;
  const isHyperLogLog = String.fromCharCode(...toBytes(value).subarray(0, 4)) === "HYLL";
  const [distinct] = isHyperLogLog ? await redis.pipeline([["PFCOUNT", key]]) : [];
  const edit = async () => {
    const next = valueField("Value", value, 12);
    const run = async () => {
      await redis.expect("the value has changed since it was read", "SET", key, next.value(), "IFEQ", value, "KEEPTTL");
      await Promise.all([show(node, open), open.refreshFacts()]);
    };
    await ask({
      title: "Edit the value",
      body: next.node,
      review: () => comparison(value, next.value()),
      action: "Save",
      run,
      done: "Saved.",
    });
  };
  replace(
    node,
    !isWhole && notice("info", `These are the first ${size(SHOWN_BYTES_MAX)} of ${size(length)}.`),
    typeof distinct === "number" &&
      notice("info", `This is a HyperLogLog of about ${count(distinct)} distinct elements.`),
    valueView(value, writable && button("Edit", edit, { kind: "small", icon: ICONS.edit, disabled: !isWhole })),
  );
}
