// The screens before the pages: the login form, and the wait for a node that cannot serve yet.

import { messageOf, sentence } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { beginOidcLogin, logIn, session } from "../lib/session.js";
import { passwordField, textField } from "../ui/fields.js";
import { button, notice } from "../ui/parts.js";

/** An API token or a JWT. */
const TOKEN = /^(polder_api_\w+|ey[\w-]+\.[\w-]+\.[\w-]+)$/;

/**
 * Tokens are often pasted with blanks around them. In a password, blanks count.
 * @param {string} secret
 */
const trimToken = (secret) => (TOKEN.test(secret.trim()) ? secret.trim() : secret);

/**
 * @param {string} title
 * @param {import("../lib/dom.js").Child} content
 */
function showPanel(title, content) {
  document.title = title;
  const logo = h("img", { src: "icon.svg", alt: "", width: 44, height: 44 });
  replace(document.body, h("main", "entry", h("div", "card stack", logo, h("h1", "", title), content)));
}

/**
 * @param {() => void} onDone
 * @param {string} [reason]
 */
export function showLogin(onDone, reason) {
  const user = textField("User", { autocomplete: "username" });
  const password = passwordField("Password or API token", { autocomplete: "current-password", required: true });
  const problem = h("div", { role: "alert" }, reason && notice("warn", reason));
  const submit = h("button", { type: "submit", class: "button primary" }, "Log in");
  /** @param {unknown} error */
  const fail = (error) => replace(problem, notice("bad", messageOf(error)));
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    submit.disabled = true;
    await logIn({ user: user.value() || "default", password: trimToken(password.value()) }).then(onDone, (error) => {
      fail(error);
      password.input.select();
    });
    submit.disabled = false;
  };
  showPanel("Log in to Polder", [
    problem,
    session.oidc && [button("Log in with single sign-on", () => beginOidcLogin().catch(fail)), h("div", "or", "or")],
    h("form", { class: "stack", onsubmit }, user.node, password.node, submit),
    !session.login_required && button("Continue without a login", onDone),
  ]);
  user.input.focus();
}

/** @param {import("../lib/api.js").ApiError} error */
export function showWaiting(error) {
  const isWaiting = error.code === "waiting_for_peers";
  showPanel(isWaiting ? "This node is waiting for its peers" : "This node cannot be used", [
    error.message.split("\n").map((line) => notice(isWaiting ? "warn" : "bad", sentence(line))),
    h("p", "detail", "The console opens as soon as the node can serve it."),
  ]);
}
