// A stream's entries, newest first.

import { abbreviate, escapeBytes, unescapeBytes } from "../lib/bytes.js";
import { h, replace } from "../lib/dom.js";
import { count, time } from "../lib/format.js";
import { ask, askToDelete, inform } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { Pager } from "../ui/pager.js";
import { ICONS, button, empty, iconButton, mono, segments, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { fitting, pairs } from "./redis.js";
import { groupsView } from "./stream-groups.js";
import { nameField } from "./values.js";

/** @import { OpenKey } from "./redis-store.js" */
/** @typedef {{ id: string, fields: [Api.Blob, Api.Blob][] }} Entry */

const FIELDS_SHOWN_MAX = 8;
/** IDs below this are counters that a producer chose, not times. */
const EARLIEST_TIME_MS = 1e12;
const LATEST_TIME_MS = 1e13;

/** @type {import("./redis-store.js").RedisType} */
export const STREAM = {
  lengthCommand: "XLEN",
  lengthTitle: "Entries",
  form,
  async view(open) {
    const tabs = { Entries: await entriesView(open), "Consumer groups": await groupsView(open) };
    const [content, actions] = [h("div", "fill"), h("div", "actions")];
    /** @param {string} name */
    const show = (name) => {
      const tab = tabs[/** @type {keyof typeof tabs} */ (name)];
      replace(content, tab.node);
      replace(actions, open.writable && tab.add);
    };
    show("Entries");
    return h(
      "div",
      "fill",
      h("div", "toolbar", segments("Part of the stream", Object.keys(tabs), "Entries", show), actions),
      content,
    );
  },
};

/** @type {import("./redis-store.js").RedisType["form"]} */
function form() {
  /** @type {{ value: () => Api.Blob }[]} */
  const inputs = [];
  const rows = h("div", "stack");
  const addRow = () => {
    const [name, value] = [nameField("Field", "", ""), field("Value", { class: "mono" }, unescapeBytes)];
    inputs.push(name, value);
    rows.append(h("div", "pair", name.node, value.node));
    return name.input;
  };
  addRow();
  const more = h(
    "div",
    "",
    button("Another field", () => addRow().focus(), { kind: "small", icon: ICONS.add }),
  );
  return { node: [rows, more], command: (key) => ["XADD", key, "*", ...inputs.map((input) => input.value())] };
}

/** @param {OpenKey} open */
async function entriesView({ redis, key, writable, refreshFacts }) {
  /** @type {Pager<Entry, string>} */
  const pager = new Pager(
    (before = "+") =>
      fitting(async (length) => {
        /** @type {[string, Api.Blob[]][]} */
        const entries = await redis.call("XREVRANGE", key, before, "-", "COUNT", length + 1);
        return {
          rows: entries.slice(0, length).map(([id, flat]) => ({ id, fields: pairs(flat) })),
          next: entries[length]?.[0],
        };
      }),
    (entries) => (entries.length ? table("Entries", columns, entries) : empty("No entries")),
  );
  /** @param {Entry} entry */
  const remove = async ({ id }) => {
    const warning = ["The entry ", mono(id), " is deleted, even if a consumer has not acknowledged it."];
    if (
      await askToDelete({
        title: "Delete the entry",
        warning,
        run: () => redis.call("XDEL", key, id),
        done: "Deleted.",
      })
    ) {
      await Promise.all([pager.reload(), refreshFacts()]);
    }
  };
  /** @param {Entry} entry */
  const actions = (entry) => [
    iconButton(ICONS.open, `Show entry ${entry.id}`, () =>
      inform(`Entry ${entry.id}`, fieldList(entry.fields, escapeBytes)),
    ),
    writable && iconButton(ICONS.remove, `Delete entry ${entry.id}`, () => remove(entry)),
  ];
  /** @type {import("../ui/table.js").Column<Entry>[]} */
  const columns = [
    { title: "ID", kind: "nowrap", cell: ({ id }) => stacked(mono(id), timeOf(id)) },
    { title: "Fields", kind: "wide", cell: fieldsCell },
    { title: "Actions", kind: "buttons", cell: actions },
  ];
  const add = async () => {
    const { node, command } = form();
    if (
      await ask({
        title: "Add entry",
        body: node,
        action: "Add",
        run: () => redis.expectKey(key).then(() => redis.call(...command(key))),
        done: "Added.",
      })
    ) {
      await Promise.all([pager.restart(), refreshFacts()]);
    }
  };
  await pager.restart();
  return { node: pager.node, add: button("Add entry", add, { kind: "small", icon: ICONS.add }) };
}

/** @param {string} id */
function timeOf(id) {
  const ms = parseInt(id);
  return ms >= EARLIEST_TIME_MS && ms < LATEST_TIME_MS && time(ms);
}

/**
 * @param {Entry["fields"]} fields
 * @param {(blob: Api.Blob) => string} show
 */
function fieldList(fields, show) {
  return h(
    "dl",
    "fields mono",
    fields.map(([name, value]) => h("div", "", h("dt", "", show(name)), h("dd", "", show(value)))),
  );
}

/** @param {Entry} entry */
function fieldsCell({ fields }) {
  const rest = fields.length - FIELDS_SHOWN_MAX;
  return [
    fieldList(fields.slice(0, FIELDS_SHOWN_MAX), (blob) => abbreviate(blob, 80)),
    rest > 0 && h("div", "detail", `and ${count(rest)} more`),
  ];
}
