// Who is logged in, and the ways to log in and out.

import { call, get, post, sessionKey } from "./api.js";

const RETURN_ITEM = "polder.return";

/** @type {Api.Session} */
export let session = { login_required: true, oidc: false, user: null };

export async function loadSession() {
  session = await get("/session");
  return session;
}

/** @param {Api.Right} right */
export const may = (right) => session.user?.rights.includes(right) ?? false;

/** Whether the user is an admin of the cluster, or of a tenant. */
export const administers = () => may("admin") || may("manage");

/** @param {object} credentials The body of `POST /session`. */
export async function logIn(credentials) {
  sessionKey.set((await post("/session", credentials)).key);
}

export async function logOut() {
  try {
    await call("DELETE", "/session");
  } finally {
    sessionKey.clear();
  }
}

const redirectUri = () => location.origin + location.pathname;

/** Leaves for the OIDC provider. */
export async function beginOidcLogin() {
  const { url } = await post("/session/oidc", { redirect_uri: redirectUri() });
  sessionStorage.setItem(RETURN_ITEM, location.hash);
  location.assign(url);
}

/** Completes the login if the provider has just sent the browser back. */
export async function finishOidcLogin() {
  const query = new URLSearchParams(location.search);
  const [state, code, page] = [query.get("state"), query.get("code"), sessionStorage.getItem(RETURN_ITEM)];
  if (state === null) return;
  sessionStorage.removeItem(RETURN_ITEM);
  history.replaceState(null, "", location.pathname + (page ?? ""));
  // Anybody can write a link with these parameters.
  if (page === null) return;
  if (code === null) throw new Error(`the provider refused: ${query.get("error_description") ?? query.get("error")}`);
  await logIn({ oidc: { code, state, redirect_uri: redirectUri() } });
}
