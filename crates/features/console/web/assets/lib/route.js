// Addresses of pages: `#/PATH?PARAMETERS`. Browsers do not send this part, so keys in it stay out of logs.

/** The page and parameters in the address bar. */
export function currentRoute() {
  const [, path = "", query = ""] = /^#\/([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { path, params: new URLSearchParams(query) };
}

/**
 * @param {string} path
 * @param {Record<string, string | number | undefined>} [params]
 */
export function href(path, params = {}) {
  const given = Object.entries(params).filter(([, value]) => value !== undefined);
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return `#/${path}${query && "?"}${query}`;
}

/**
 * Records a page's state in the address bar, without rendering it again.
 * @param {Record<string, string | number | undefined>} changes
 */
export function remember(changes) {
  const { path, params } = currentRoute();
  history.replaceState(null, "", href(path, { ...Object.fromEntries(params), ...changes }));
}
