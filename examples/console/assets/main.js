// The frame: navigation, namespace, theme.
import { call, keepToken, Refusal, showConnection } from "./api.js";
import { failure, find, h, reason, sleep } from "./dom.js";
import { reach } from "./explain.js";
import { rowsOf, watch } from "./live.js";
import { object } from "./object.js";
import { kinds, list, nodes, overview, workloads } from "./pages.js";
import { EVENTS, href, listHref, NAMESPACES, nameOf, PODS, within } from "./routes.js";

/** @typedef {import("./routes.js").Page} Page */

/** @type {Map<string, (page: Page) => void>} */
const PAGES = new Map(Object.entries({ "": overview, nodes, workloads, reach, kinds }));
const MENU = {
  Overview: href(""),
  Nodes: href("nodes"),
  Workloads: href("workloads"),
  Pods: listHref(PODS),
  Events: listHref(EVENTS),
  "Can A reach B?": href("reach"),
  "All kinds": href("kinds"),
};

const [main, namespace] = [find("main"), /** @type {HTMLInputElement} */ (find("#namespace"))];
let leave = new AbortController();
/** @type {Pick<Page, "kinds" | "title"> | undefined} */ let cluster;

/**
 * Discovery is read again for the list of kinds and for one that is not known: CRDs come and go.
 * @param {string} name
 * @param {string} resource
 * @param {AbortSignal} signal
 */
async function discover(name, resource, signal) {
  const isStale = name === "kinds" || (resource && !cluster?.kinds.some((kind) => nameOf(kind) === resource));
  for (cluster = isStale ? undefined : cluster; !cluster && !signal.aborted; ) {
    cluster = await call("kinds", {}, signal).catch(async (error) => {
      if (error instanceof Refusal) throw error;
      if (!signal.aborted) showConnection(reason(error));
      await sleep(2000, signal);
    });
  }
  return signal.aborted ? undefined : cluster;
}

/** @param {AbortSignal} signal */
async function open(signal) {
  const [name = "", resource = "", scope = "", objectName = "", tab] = location.hash.split("/").slice(1).map(decodeURIComponent);
  const known = await discover(name, resource, signal);
  if (!known) return;
  showConnection("");
  find("#cluster").textContent = known.title || "Console";
  document.title = [objectName || resource || name || "overview", known.title].filter(Boolean).join(" · ");
  const [page, kind] = [
    { ...known, namespace: namespace.value.trim(), signal, main },
    known.kinds.find((kind) => nameOf(kind) === resource),
  ];
  if (name === "list" && kind) list(page, within(page, kind));
  else if (name === "object" && kind) await object(page, { ...kind, namespace: scope, name: objectName }, tab);
  else if (PAGES.has(name)) PAGES.get(name)?.(page);
  else throw new Error(resource ? `the server doesn't have a resource type "${resource}"` : "there is no such page");
}

function route() {
  keepToken();
  leave.abort();
  leave = new AbortController();
  if (main.contains(document.activeElement)) main.focus();
  main.replaceChildren();
  for (const link of find("nav").querySelectorAll("a")) link.ariaCurrent = link.hash === (location.hash || "#/") ? "page" : null;
  open(leave.signal).catch((error) => main.append(failure(error)));
}

/** @param {string | null} theme */
function setTheme(theme) {
  document.documentElement.style.colorScheme = theme ?? "";
  if (theme) localStorage.setItem("theme", theme);
}

function switchTheme() {
  const isDark = (localStorage.getItem("theme") ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "")) === "dark";
  setTheme(isDark ? "light" : "dark");
}

/** Suggests namespaces while the field has the focus. */
function suggestNamespaces() {
  const stop = new AbortController();
  namespace.onblur = () => stop.abort();
  watch([NAMESPACES], stop.signal, (tables) => {
    const [options, names] = [find("#namespaces"), rowsOf(...tables).map(({ name }) => name)];
    if (options.textContent !== names.join("")) options.replaceChildren(...names.map((name) => h("option", {}, name)));
  });
}

find("nav").append(...Object.entries(MENU).map(([name, href]) => h("a", { href }, name)));
find("#skip").onclick = () => main.focus();
find("#theme").onclick = switchTheme;
namespace.value = sessionStorage.getItem("namespace") ?? "";
namespace.onfocus = suggestNamespaces;
namespace.onchange = () => {
  sessionStorage.setItem("namespace", namespace.value);
  route();
};
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  /** @type {HTMLElement | null} */ (main.querySelector("[type=search]"))?.focus();
});
addEventListener("hashchange", route);
setTheme(localStorage.getItem("theme"));
route();
