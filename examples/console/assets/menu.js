// The menu and the "Go to" field. Both offer only what the user may list.
import { find, h, update } from "./dom.js";
import { listable } from "./permissions.js";
import * as routes from "./routes.js";

/** @typedef {{name: string, href: string, needs: routes.Kind[]}} Entry One of `needs` must be listable, if there are any. */

/**
 * @param {string} name
 * @param {routes.Kind} kind
 * @returns {Entry}
 */
const list = (name, kind) => ({ name, href: routes.listHref(kind), needs: [kind] });

/** @type {Entry[][]} */
const GROUPS = [
  [{ name: "Overview", href: routes.href(""), needs: [] }, list("Events", routes.EVENTS)],
  [
    { name: "Workloads", href: routes.href("workloads"), needs: routes.WORKLOADS },
    list("Pods", routes.PODS),
    list("Jobs", routes.JOBS),
    list("CronJobs", routes.CRON_JOBS),
  ],
  [
    list("Services", routes.SERVICES),
    list("Ingresses", routes.INGRESSES),
    { name: "Can A reach B?", href: routes.href("reach"), needs: [routes.POLICIES] },
  ],
  [list("ConfigMaps", routes.CONFIG_MAPS), list("Secrets", routes.SECRETS), list("PVCs", routes.CLAIMS)],
  [
    { name: "Nodes", href: routes.href("nodes"), needs: [routes.NODES] },
    { name: "Cluster health", href: routes.href("health"), needs: [routes.NODES] },
    { name: "All kinds", href: routes.href("kinds"), needs: [] },
  ],
];

/**
 * @param {routes.Page} page
 * @param {Entry[]} entries
 */
async function offered(page, entries) {
  const allowed = await Promise.all(entries.map(({ needs }) => listable(needs.map((kind) => routes.within(page, kind)))));
  return entries.filter(({ needs }, at) => !needs.length || allowed[at].length);
}

/** @param {routes.Page} page */
export async function showMenu(page) {
  const groups = await Promise.all(GROUPS.map((entries) => offered(page, entries)));
  if (page.signal.aborted) return;
  const link = (/** @type {Entry} */ { name, href }) =>
    h("a", { href, ariaCurrent: href === (location.hash || "#/") ? "page" : null }, name);
  update(find("nav"), ...groups.filter((entries) => entries.length).map((entries) => h("div", {}, ...entries.map(link))));
  const jump = /** @type {HTMLInputElement} */ (find("#jump"));
  jump.onfocus = () => offerDestinations(page, jump);
}

/**
 * @param {routes.Page} page
 * @param {HTMLInputElement} jump
 */
async function offerDestinations(page, jump) {
  const entries = offered(page, [...GROUPS.flat(), ...page.kinds.map((kind) => list(routes.nameOf(kind), kind))]);
  jump.onkeydown = async ({ key }) => {
    const typed = jump.value.trim().toLowerCase();
    if (key !== "Enter" || !typed) return;
    const all = await entries;
    const match =
      all.find(({ name }) => name.toLowerCase().startsWith(typed)) ?? all.find(({ name }) => name.toLowerCase().includes(typed));
    if (!match) return;
    jump.value = "";
    find("main").focus();
    location.hash = match.href;
  };
  update(find("#destinations"), ...(await entries).map(({ name }) => h("option", { value: name })));
}
