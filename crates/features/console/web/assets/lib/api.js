// Calls the admin API of the node that served the page.

const KEY_ITEM = "polder.session";
/** A read that takes longer counts as failed, so that a frozen node shows as one. */
const READ_TIMEOUT_MS = 15_000;
/** Longer than the node waits for a change of a namespace. */
const CHANGE_TIMEOUT_MS = 90_000;

export class ApiError extends Error {
  /**
   * @param {string} code The API's code, or `unreachable`.
   * @param {string} message
   */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

let onLoggedOut = () => {};
let inFlight = new AbortController();

/** Abandons the requests that wait for their answers. */
export function cancelRequests() {
  inFlight.abort();
  inFlight = new AbortController();
}

/** @param {() => void} handler Runs when the node no longer accepts the session. */
export function whenLoggedOut(handler) {
  onLoggedOut = handler;
}

/** The half of a session that is not in the cookie. All tabs share it. */
export const sessionKey = {
  get: () => localStorage.getItem(KEY_ITEM),
  /** @param {string} key */
  set: (key) => localStorage.setItem(KEY_ITEM, key),
  clear: () => localStorage.removeItem(KEY_ITEM),
};

/**
 * @param {"GET" | "POST" | "PUT" | "PATCH" | "DELETE"} method
 * @param {string} path Below `/api/v1`.
 * @param {object} [body]
 * @returns {Promise<any>}
 */
export async function call(method, path, body) {
  return parse(await send(method, path, body), path.startsWith("/data/"));
}

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @returns {Promise<string>} The body of a success.
 */
async function send(method, path, body) {
  const key = sessionKey.get();
  const isRead = method === "GET" || path.endsWith("/query");
  let response, text;
  try {
    response = await fetch(`../api/v1${path}`, {
      method,
      headers: { "Polder-Session": key ?? "none", ...(body && { "Content-Type": "application/json" }) },
      body: body && JSON.stringify(body),
      signal: AbortSignal.any([inFlight.signal, AbortSignal.timeout(isRead ? READ_TIMEOUT_MS : CHANGE_TIMEOUT_MS)]),
    });
    text = await response.text();
  } catch {
    const outcome = isRead ? "" : ", so the request may or may not have been carried out";
    throw new ApiError("unreachable", `the node does not answer${outcome}`);
  }
  if (response.ok) return text;
  const answer = parse(text, false);
  if (response.status === 401 && key && key === sessionKey.get() && path !== "/session") {
    sessionKey.clear();
    onLoggedOut();
  }
  throw new ApiError(answer?.error?.code ?? "unreachable", answer?.error?.message ?? `status ${response.status}`);
}

/** @param {string} path */
export const get = (path) => call("GET", path);

/**
 * @param {string} path
 * @param {object} [body]
 */
export const post = (path, body) => call("POST", path, body);

/** @type {(path: string, body: object) => Promise<string>} */
export const postForText = (path, body) => send("POST", path, body);

/**
 * The path of a named thing.
 * @param {string} collection
 * @param {string | number} name
 */
export const pathOf = (collection, name) => `${collection}/${encodeURIComponent(name)}`;

/**
 * @param {string} text
 * @param {boolean} exact Keeps integers beyond 2^53 as `bigint`, in browsers that tell a reviver the source.
 */
function parse(text, exact) {
  /** @type {(name: string, value: unknown, context?: { source: string }) => unknown} */
  const revive = (_, value, context) =>
    typeof value === "number" && !Number.isSafeInteger(value) && context ? BigInt(context.source) : value;
  try {
    return JSON.parse(text, exact ? revive : undefined);
  } catch {
    return null;
  }
}

/**
 * An error as a sentence.
 * @param {unknown} error
 */
export function messageOf(error) {
  return sentence(error instanceof Error ? error.message : String(error));
}

/**
 * Capitalises a message of the node, unless it begins with a name, and ends it with a period.
 * @param {string} text
 */
export function sentence(text) {
  const isName = /^(etcd|polder|\w+[._]\w)/.test(text);
  return (isName ? text : text.charAt(0).toUpperCase() + text.slice(1)) + (/[.!?]$/.test(text) ? "" : ".");
}
