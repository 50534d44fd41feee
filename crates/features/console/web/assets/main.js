// Starts the console: finds out who the user is, then shows the login form or the pages.

import { ApiError, cancelRequests, messageOf, whenLoggedOut } from "./lib/api.js";
import { finishOidcLogin, loadSession, logOut } from "./lib/session.js";
import { showLogin, showWaiting } from "./shell/login.js";
import { showShell } from "./shell/shell.js";
import { applyTheme } from "./shell/theme.js";

const RETRY_MS = 2000;

/** Ends whatever the current screen does in the background. */
let screen = new AbortController();

/** @param {string} [problem] Why the login form is shown. */
async function start(problem) {
  screen.abort();
  const { signal } = (screen = new AbortController());
  try {
    const session = await loadSession();
    if (signal.aborted) return;
    if (session.user && !problem) showShell(signal, { logIn: () => logIn(), logOut: leave });
    else logIn(problem);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    showWaiting(error);
    setTimeout(() => signal.aborted || start(problem), RETRY_MS);
  }
}

/** @param {string} [problem] */
function logIn(problem) {
  screen.abort();
  showLogin(() => start(), problem);
}

/** Polling stops first, so that no request arrives after its session has ended. */
function leave() {
  screen.abort();
  cancelRequests();
  logOut().then(
    () => start(),
    (error) => start(messageOf(error)),
  );
}

applyTheme();
whenLoggedOut(() => start("Your session has ended. Log in again."));
finishOidcLogin().then(
  () => start(),
  (error) => start(messageOf(error)),
);
