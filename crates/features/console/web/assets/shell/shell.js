// The frame around the pages: the menu, the top bar, and routing.

import { StatusFeed } from "../cluster/feed.js";
import { messageOf } from "../lib/api.js";
import { h, replace, update } from "../lib/dom.js";
import { currentRoute, href } from "../lib/route.js";
import { may, session } from "../lib/session.js";
import { PAGES } from "../pages.js";
import { ICONS, button, empty, icon, iconButton, notice } from "../ui/parts.js";
import { toasts } from "../ui/toast.js";
import { freshness } from "./freshness.js";
import { toggleTheme } from "./theme.js";
import { View } from "./view.js";

/** @import { Page } from "../pages.js" */
/** @typedef {{ logIn: () => void, logOut: () => void }} Exits */

/**
 * @param {AbortSignal} signal
 * @param {Exits} exits
 */
export function showShell(signal, exits) {
  const pages = PAGES.filter((page) => !page.right || may(page.right) || (page.forTenants && may("manage")));
  const feed = new StatusFeed(may("view"), signal);
  const { indicator, banner } = freshness(feed, signal);
  const [links, name, version] = [h("div", "links"), h("strong", "cluster-name"), h("div", "version")];
  const main = h("main", { tabindex: -1 });
  const brand = h("div", "brand", h("img", { src: "icon.svg", alt: "", width: 28, height: 28 }), "Polder");
  const nav = h("nav", { "aria-label": "Pages", onclick: () => showMenu(false) }, brand, links, version);
  const toggle = iconButton(ICONS.menu, "Menu", () => showMenu(!nav.classList.contains("open")));
  /** @type {(isOpen: boolean) => void} */
  const showMenu = (isOpen) => toggle.setAttribute("aria-expanded", String(nav.classList.toggle("open", isOpen)));
  toggle.classList.add("menu-toggle");
  const theme = iconButton(ICONS.theme, "Switch between light and dark", toggleTheme);
  const skip = button("Skip to the content", () => main.focus(), { kind: "skip" });
  const top = h("header", "top", skip, toggle, name, indicator, theme, account(exits));
  replace(document.body, h("div", "shell", top, nav, h("div", "content", banner, main)), toasts);
  feed.subscribe((status) => {
    update(name, status.cluster);
    update(version, `Version ${status.version}`);
  }, signal);

  let visit = new AbortController();
  const route = () => {
    visit.abort();
    visit = new AbortController();
    const { path, params } = currentRoute();
    const page = path ? pages.find((page) => page.path === path) : pages[0];
    showMenu(false);
    update(
      links,
      menu(
        pages.filter(({ parent }) => !parent),
        page?.parent ?? page?.path,
      ),
    );
    document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
    document.title = `${page?.title ?? "Not found"} · Polder`;
    if (page) showPage(main, page, new View(params, feed, AbortSignal.any([signal, visit.signal])));
    else
      replace(
        main,
        h("h1", "", "Not found"),
        h("div", "card", empty("There is no such page", "Or your roles do not allow it.")),
      );
  };
  const navigate = () => {
    route();
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  };
  addEventListener("hashchange", navigate, { signal });
  addEventListener("keydown", focusSearch, { signal });
  route();
}

/**
 * @param {HTMLElement} main
 * @param {Page} page
 * @param {View} view
 */
async function showPage(main, page, view) {
  const body = h("div", { class: "stack", "aria-busy": "true" });
  const head = h("div", "page-head", h("div", "", view.heading, h("p", "", page.about)), view.actions);
  view.setTitle(page.title);
  replace(main, head, view.problems, body);
  try {
    replace(body, await page.render(view));
  } catch (error) {
    replace(body, notice("bad", messageOf(error)));
  }
  body.removeAttribute("aria-busy");
}

/**
 * @param {Page[]} pages
 * @param {string | undefined} current
 */
function menu(pages, current) {
  return pages.map((page, index) => [
    page.group !== pages[index - 1]?.group && h("div", "group", page.group),
    h("a", { href: href(page.path), "aria-current": page.path === current && "page" }, icon(page.icon), page.title),
  ]);
}

/** @param {Exits} exits */
function account({ logIn, logOut }) {
  const { user } = session;
  if (!user || user.method === "anonymous") {
    // Without `auth.required`, a login adds something only if the default user has a password or is restricted.
    return !may("admin") && button("Log in", logIn, { kind: "small" });
  }
  const who = h("span", { class: "user", title: `Roles: ${user.roles.join(", ") || "none"}` }, user.name);
  return [who, user.method !== "certificate" && button("Log out", logOut, { kind: "small" })];
}

/** @param {KeyboardEvent} event */
function focusSearch(event) {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  const search = document.querySelector("main input[type=search]");
  if (event.key !== "/" || isTyping || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
}
