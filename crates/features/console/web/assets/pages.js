// The pages, in the order of the menu. A new page is one file in pages/ and one line here.

/**
 * @typedef {object} Page
 * @property {string} path Its address is `#/PATH`.
 * @property {string} [parent] The path of the page that stands for it in the menu.
 * @property {string} title
 * @property {string} about One sentence under the title.
 * @property {string} group Its section of the menu.
 * @property {string} icon An SVG path in a box of 24 by 24.
 * @property {Api.Right} [right] Users without it do not see the page.
 * @property {boolean} [forTenants] The right `manage` shows it too. The API then leaves out other namespaces.
 * @property {(view: import("./shell/view.js").View) => Child | Promise<Child>} render
 */
/** @import { Child } from "./lib/dom.js" */

const modules = await Promise.all([
  import("./pages/overview.js"),
  import("./pages/nodes.js"),
  import("./pages/node.js"),
  import("./pages/shards.js"),
  import("./pages/performance.js"),
  import("./pages/keys.js"),
  import("./pages/command-line.js"),
  import("./pages/services.js"),
  import("./pages/sessions.js"),
  import("./pages/namespaces.js"),
  import("./pages/alerts.js"),
  import("./pages/events.js"),
  import("./pages/backups.js"),
  import("./pages/restore.js"),
  import("./pages/quotas.js"),
  import("./pages/cost.js"),
  import("./pages/users.js"),
  import("./pages/personal-data.js"),
  import("./pages/audit.js"),
]);

/** @type {Page[]} */
export const PAGES = modules.map((module) => module.page);
