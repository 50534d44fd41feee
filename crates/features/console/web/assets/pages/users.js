// Users, roles and API tokens.

import { call, get, pathOf, post } from "../lib/api.js";
import { visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { time } from "../lib/format.js";
import { may, session } from "../lib/session.js";
import { ask, askToDelete, inform } from "../ui/dialog.js";
import { checkField, checksField, durationField, listField, passwordField, textField } from "../ui/fields.js";
import { ICONS, badge, button, card, iconButton, mono, stacked, tags } from "../ui/parts.js";
import { LiveTable } from "../ui/table.js";

/** @typedef {() => unknown} Refresh */

/** @type {import("../pages.js").Page} */
export const page = {
  path: "users",
  title: "Users",
  about: "One set of users and roles holds on every port. The built-in root and OIDC users are not listed.",
  group: "Security",
  icon: "M12 12a4 4 0 1 0 0-8 4 4 0 0 0 0 8ZM4.5 20a7.5 5.5 0 0 1 15 0",
  right: "admin",
  forTenants: true,
  render(view) {
    /** @type {string[]} */
    let roleNames = [];
    const load = async () => {
      /** @type {[{ users: Api.User[] }, { roles: Api.Role[] }]} */
      const [withUsers, withRoles] = await Promise.all([get("/users"), get("/roles")]);
      roleNames = withRoles.roles.map(({ name }) => name);
      users.set(withUsers.users);
      roles.set(withRoles.roles);
      tokens.set(withUsers.users.flatMap((user) => user.tokens));
    };
    const refresh = view.poll("the users", load, 30_000);
    const [users, roles, tokens] = [userTable(() => roleNames, refresh), roleTable(refresh), tokenTable(refresh)];
    view.setActions(
      button("New role", () => editRole().then(refresh), { icon: ICONS.add }),
      button("New user", () => createUser(roleNames).then(refresh), { kind: "primary", icon: ICONS.add }),
    );
    return [
      card("Users", users.node, users.filter),
      card("Roles", roles.node, roles.filter),
      card("API tokens", tokens.node),
    ];
  },
};

/**
 * @param {string} collection
 * @param {string} name
 * @param {string} warning
 * @param {Refresh} refresh
 */
function deleteButton(collection, name, warning, refresh) {
  const title = `Delete ${visible(name)}`;
  const run = () => call("DELETE", pathOf(collection, name));
  return iconButton(ICONS.remove, title, () => askToDelete({ title, warning, run, done: "Deleted." }).then(refresh));
}

/**
 * @param {() => string[]} roleNames
 * @param {Refresh} refresh
 */
function userTable(roleNames, refresh) {
  /** @param {Api.User} user */
  const actions = (user) => [
    button("New token", () => createToken(user.name).then(refresh), {
      kind: "small",
      name: `New token for ${visible(user.name)}`,
    }),
    iconButton(ICONS.edit, `Change ${visible(user.name)}`, () => editUser(user, roleNames()).then(refresh)),
    deleteButton("/users", user.name, "Its API tokens are revoked, and its connections are closed.", refresh),
  ];
  /** @type {LiveTable<Api.User>} */
  const users = new LiveTable({
    label: "Users",
    pageSize: 15,
    empty: ["No users"],
    text: (user) => `${user.name} ${user.roles.join(" ")}`,
    columns: [
      { title: "Name", sort: (user) => user.name, cell: (user) => visible(user.name) },
      { title: "State", cell: userState },
      {
        title: "Roles and rules",
        kind: "wide",
        cell: (user) => [
          isLockedOut(user) &&
            h("div", "detail", "With a password, an API token or a client certificate, it would have:"),
          tags(user.roles),
          user.rules.length > 0 && h("div", "detail mono", visible(user.rules.join(" "))),
        ],
      },
      { title: "Password", kind: "nowrap", cell: passwordKinds },
      { title: "Actions", kind: "buttons", cell: actions },
    ],
  });
  return users;
}

/** @param {Api.User} user */
const isNopass = (user) => user.passwords.includes("nopass");

/**
 * `auth.required` takes `nopass` for no proof, which leaves such a user only its tokens.
 * @param {Api.User} user
 */
function isLockedOut(user) {
  const hasToken = user.tokens.some(({ expires_ms }) => !expires_ms || expires_ms > Date.now());
  return session.login_required && isNopass(user) && !hasToken;
}

/** @param {Api.User} user */
function userState(user) {
  if (!user.enabled) return badge("plain", "disabled");
  if (isLockedOut(user)) return badge("plain", "cannot log in");
  return isNopass(user) && !session.login_required ? badge("warn", "open to anybody") : badge("good", "enabled");
}

/** @param {Api.User} user */
function passwordKinds({ passwords }) {
  const accepted = passwords.filter((kind) => kind !== "nopass" || !session.login_required);
  return [...new Set(accepted)].join(", ") || "none";
}

/** @param {string[]} roleNames */
function createUser(roleNames) {
  const name = textField("Name", { required: true });
  const password = passwordField("Password", {
    minlength: 8,
    hint: "Without one, the user logs in by certificate or API token.",
  });
  const roles = checksField("Roles", roleNames);
  return ask({
    title: "New user",
    body: [name.node, password.node, roles.node],
    action: "Create",
    run: () => post("/users", { name: name.value(), password: password.value() || null, roles: roles.value() }),
    done: "The user is created.",
  });
}

/**
 * @param {Api.User} user
 * @param {string[]} roleNames
 */
function editUser(user, roleNames) {
  const password = passwordField("New password", { minlength: 8, hint: "Leave it empty to keep the current one." });
  const [roles, enabled] = [checksField("Roles", roleNames, user.roles), checkField("Enabled", user.enabled)];
  const change = () => ({
    enabled: enabled.value(),
    password: password.value() || null,
    grant: roles.value().filter((role) => !user.roles.includes(role)),
    revoke: user.roles.filter((role) => !roles.value().includes(role)),
  });
  return ask({
    title: `Change ${visible(user.name)}`,
    body: [roles.node, password.node, enabled.node],
    action: "Save",
    run: () => call("PATCH", pathOf("/users", user.name), change()),
    done: "Saved.",
  });
}

/** @param {Refresh} refresh */
function roleTable(refresh) {
  /** @param {Api.Role} role */
  const actions = (role) => [
    iconButton(ICONS.edit, `Change ${role.name}`, () => editRole(role).then(refresh)),
    deleteButton("/roles", role.name, "Its holders lose it at once.", refresh),
  ];
  /** @type {LiveTable<Api.Role>} */
  const roles = new LiveTable({
    label: "Roles",
    pageSize: 15,
    empty: ["No roles"],
    text: (role) => `${role.name} ${role.namespaces.join(" ")}`,
    columns: [
      { title: "Name", kind: "nowrap", sort: (role) => role.name, cell: (role) => role.name },
      { title: "Admin rights", kind: "nowrap", cell: (role) => role.rights.join(", ") || "–" },
      {
        title: "Namespaces",
        cell: (role) => [
          role.namespaces.join(", ").replace("*", "all") || "–",
          role.unknown_namespaces.length > 0 && h("div", "detail", `Not found: ${role.unknown_namespaces.join(", ")}`),
        ],
      },
      { title: "Rules", kind: "wide", cell: (role) => mono(visible(role.rules.join(" "))) },
      {
        title: "Actions",
        kind: "buttons",
        cell: (role) => (role.built_in ? badge("plain", "built in") : actions(role)),
      },
    ],
  });
  return roles;
}

/** @param {Api.Role} [role] */
function editRole(role) {
  const name = textField("Name", { required: true });
  const ofCluster = may("admin") ? ["view", "operate", "audit", "admin"] : [];
  const rights = checksField("Admin rights", [...ofCluster, "manage"], role?.rights);
  const namespaces = listField("Namespaces", {
    value: role?.namespaces.join(", "),
    hint: `Where the rules and the right manage hold.${may("admin") ? " * stands for all." : ""}`,
  });
  const rules = textField("Rules", {
    class: "mono",
    value: role?.rules.join(" "),
    hint: "As in ACL SETUSER, such as ~cart:* +@read.",
  });
  // A selector in parentheses is one rule.
  const parts = () => ({
    rights: rights.value(),
    namespaces: namespaces.value(),
    rules: rules.value().match(/\([^)]*\)|\S+/g) ?? [],
  });
  return ask({
    title: role ? `Change ${role.name}` : "New role",
    body: [!role && name.node, rights.node, namespaces.node, rules.node],
    action: role ? "Save" : "Create",
    run: () =>
      role ? call("PATCH", pathOf("/roles", role.name), parts()) : post("/roles", { name: name.value(), ...parts() }),
    done: "Saved.",
  });
}

/** @param {Refresh} refresh */
function tokenTable(refresh) {
  /** @type {LiveTable<Api.ApiToken>} */
  const tokens = new LiveTable({
    label: "API tokens",
    empty: ["No API tokens"],
    columns: [
      { title: "Token", cell: (token) => stacked(mono(token.id), token.label) },
      { title: "User", sort: (token) => token.user, cell: (token) => visible(token.user) },
      { title: "Created", kind: "nowrap", sort: (token) => token.created_ms, cell: (token) => time(token.created_ms) },
      {
        title: "Expires",
        kind: "nowrap",
        cell: ({ expires_ms }) => (expires_ms ? new Date(expires_ms).toLocaleString() : "never"),
      },
      {
        title: "Actions",
        kind: "buttons",
        cell: (token) => deleteButton("/api-tokens", token.id, "Its connections are closed.", refresh),
      },
    ],
  });
  return tokens;
}

/** @param {string} user */
async function createToken(user) {
  const label = textField("Label", { hint: "What it is for, without spaces." });
  const life = durationField("Valid for", { value: "90d", hint: "Leave it empty for a token that never expires." });
  let token = "";
  const run = async () => {
    const seconds = life.value();
    ({ token } = await post("/api-tokens", { user, label: label.value(), ttl_ms: seconds && 1000 * seconds }));
  };
  if (
    await ask({
      title: `New token for ${visible(user)}`,
      body: [label.node, life.node],
      action: "Create",
      run,
      done: "The token is created.",
    })
  ) {
    inform("Copy the token now", [h("p", "", "It cannot be shown again."), h("pre", "value secret", token)]);
  }
}
