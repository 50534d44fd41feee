// Chooses the namespace and database that a data page works in.

import { ApiError, get, sentence } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { currentRoute, href } from "../lib/route.js";
import { select } from "../ui/fields.js";
import { badge, empty, notice } from "../ui/parts.js";

/** @import { Child } from "../lib/dom.js" */
/** @typedef {Api.DataNamespace & { db: number }} Scope */

const LAST_ITEM = "polder.namespace";

/**
 * Puts the choices beside the page's title, and renders the page for the chosen scope.
 * @param {import("../shell/view.js").View} view
 * @param {(namespace: Api.DataNamespace) => boolean} isSupported
 * @param {(scope: Scope) => Child} render
 * @param {string} [preferred] The page's own default, instead of the namespace that was used last.
 * @param {string} source The operation that lists the namespaces.
 * @returns {Promise<Child>}
 */
export async function chooseScope(view, isSupported, render, preferred, source = "/data/namespaces") {
  /** @type {Api.DataNamespaceList} */
  const all = await get(source).catch((error) => {
    if (!(error instanceof ApiError) || error.code !== "unauthenticated") throw error;
    return { namespaces: [], refusal: "log in first: the default user has a password" };
  });
  if (view.signal.aborted) return false;
  const namespaces = all.namespaces.filter(isSupported);
  if (namespaces.length === 0) {
    const why = all.refusal
      ? sentence(all.refusal)
      : "Your roles cover no namespace for this page. An admin can grant you a role for one.";
    return h("div", "card", empty("No access to data", why));
  }
  const named = view.params.get("namespace");
  const wanted = namespaces.find(({ name }) => name === (named ?? preferred ?? sessionStorage.getItem(LAST_ITEM)));
  const chosen = wanted ?? namespaces[0];
  const db = chosen.layout === "single" ? Number(view.params.get("db")) || 0 : 0;
  const isRefused = named !== null && !wanted;
  /** @param {Record<string, string>} params */
  const go = (params) => location.assign(href(currentRoute().path, params));
  const choices = [...(isRefused ? [named] : []), ...namespaces.map(({ name }) => name)];
  const names = select(choices, isRefused ? named : chosen.name, { onchange: () => go({ namespace: names.value }) });
  const numbers = Array.from({ length: chosen.databases }, (_, number) => String(number));
  const databases = select(numbers, String(db), {
    onchange: () => go({ namespace: chosen.name, db: databases.value }),
  });
  view.setActions(
    !chosen.writable && badge("plain", "read-only"),
    h("label", "inline", "Namespace", names),
    chosen.layout === "single" && !isRefused && h("label", "inline", "Database", databases),
  );
  if (isRefused) return notice("warn", "That namespace does not exist, or your roles allow none of its keys.");
  if (preferred === undefined) sessionStorage.setItem(LAST_ITEM, chosen.name);
  return render({ ...chosen, db });
}
