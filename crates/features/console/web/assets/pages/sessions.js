// The sessions of an application's users. It does not poll, because audit rules may record each query.

import { chooseScope } from "../data/scope.js";
import { valueView } from "../data/values.js";
import { messageOf, post } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h, update } from "../lib/dom.js";
import { ago, duration, time } from "../lib/format.js";
import { remember } from "../lib/route.js";
import { askToDelete, inform } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { Pager } from "../ui/pager.js";
import { button, card, empty, facts, mono, stacked } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { toast } from "../ui/toast.js";

/** @import { Scope } from "../data/scope.js" */

const PAGE_SIZE = 50;

/** @type {import("../pages.js").Page} */
export const page = {
  path: "sessions",
  title: "Sessions",
  about: "Who is logged in to your applications.",
  group: "Data",
  icon: "M4 5h16v14H4V5ZM9 12a2 2 0 1 0 0-4 2 2 0 0 0 0 4ZM6.5 16c.5-2 4.5-2 5 0M14.5 10h3M14.5 14h3",
  render(view) {
    const render = (/** @type {Scope} */ scope) => listing(scope, view.params.get("user") ?? "");
    return chooseScope(view, ({ layout }) => layout === "coordination", render, "sessions");
  },
};

/**
 * @param {Scope} scope
 * @param {string} user Empty for all users.
 */
function listing(scope, user) {
  const namespace = scope.name;
  const filter = field("User", { value: user, placeholder: "All users" }, (text) => text);
  const actions = h("span");
  /** @type {Pager<Api.UserSession, string>} */
  const sessions = new Pager(
    async (after) => {
      /** @type {Api.UserSessionPage} */
      const page = await post("/sessions/query", { namespace, user: user || null, after, limit: PAGE_SIZE });
      const canRevokeAll = scope.writable && user !== "" && page.sessions.length > 0;
      update(
        actions,
        canRevokeAll && button("Revoke all", () => revokeAll(namespace, user).then(restart), { kind: "small" }),
      );
      return { rows: page.sessions, next: page.next ?? undefined };
    },
    (rows, hasMore) => {
      if (rows.length > 0) return sessionTable(scope, rows, () => sessions.reload());
      if (hasMore) return empty("No live sessions on this page", "The next page may have some.");
      return empty(
        "No sessions",
        user ? "The name must match exactly." : "Applications create them under /api/v1/sessions.",
      );
    },
  );
  const restart = () => sessions.restart();
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    user = filter.value();
    remember({ user: user || undefined });
    update(actions);
    restart();
  };
  restart();
  const search = h("div", "", h("button", { type: "submit", class: "button" }, "Search"));
  return card(
    "Live sessions",
    [h("form", { class: "filters", onsubmit }, filter.node, search), sessions.node],
    actions,
  );
}

/** @param {Api.UserSession} session */
const userOf = ({ user }) => (user === null ? h("span", "detail", "anonymous") : visible(user));

/**
 * @param {Scope} scope
 * @param {Api.UserSession[]} sessions
 * @param {() => unknown} reload
 */
function sessionTable({ name: namespace, writable }, sessions, reload) {
  /** @param {Api.UserSession} session */
  const buttons = (session) => [
    button("Show", () => show(namespace, session), { kind: "small", name: `Show session ${session.handle}` }),
    writable &&
      button("Revoke", () => revoke(namespace, session).then(reload), {
        kind: "small",
        name: `Revoke session ${session.handle}`,
      }),
  ];
  return table(
    "Sessions",
    [
      { title: "User", kind: "wide", cell: (session) => stacked(userOf(session), visible(session.label)) },
      { title: "Handle", kind: "nowrap", cell: (session) => mono(session.handle) },
      { title: "Created", kind: "nowrap", cell: (session) => time(session.created_ms) },
      { title: "Last used", kind: "nowrap", cell: (session) => ago(session.touched_ms) },
      { title: "Expires in", kind: "nowrap", cell: (session) => duration((session.expires_ms - Date.now()) / 1000) },
      { title: "Actions", kind: "buttons", cell: buttons },
    ],
    sessions,
  );
}

/**
 * @param {string} namespace
 * @param {Api.UserSession} listed
 */
async function show(namespace, { handle }) {
  try {
    /** @type {{ session: Api.UserSession, data: unknown }} */
    const { session, data } = await post("/sessions/inspect", { namespace, handle });
    const details = facts({
      User: userOf(session),
      Label: session.label !== "" && visible(session.label),
      Handle: mono(handle),
      Created: time(session.created_ms),
      "Idle timeout": duration(session.idle_timeout_seconds),
      Expires: time(session.expires_ms),
      "At the latest": time(session.absolute_deadline_ms),
      Version: String(session.version),
    });
    inform("Session", [details, valueView(JSON.stringify(data))]);
  } catch (error) {
    toast(messageOf(error), "bad");
  }
}

/**
 * @param {string} namespace
 * @param {Api.UserSession} session
 */
function revoke(namespace, { handle, user }) {
  return askToDelete({
    title: "Revoke the session",
    warning: `This session of ${user === null ? "an anonymous visitor" : visible(user)} ends at once, and its data is deleted.`,
    action: "Revoke",
    run: () => post("/sessions/revoke", { namespace, handle }),
    done: "The session is revoked.",
  });
}

/**
 * @param {string} namespace
 * @param {string} user
 */
function revokeAll(namespace, user) {
  return askToDelete({
    title: "Revoke all sessions of a user",
    warning: `All sessions of ${visible(user)} end at once, and their data is deleted.`,
    action: "Revoke",
    run: () => post("/sessions/revoke-all", { namespace, user }),
    done: "The sessions are revoked.",
  });
}
