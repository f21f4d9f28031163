// The page of one object.
import { actions } from "./actions.js";
import { call, Refusal, showConnection } from "./api.js";
import { every, failure, h, reason, sleep } from "./dom.js";
import { pending } from "./explain.js";
import { logs } from "./logs.js";
import { list } from "./pages.js";
import { EVENTS, listHref, nameOf, objectHref, PODS } from "./routes.js";
import { Table } from "./table.js";

/** @typedef {{yaml: string, hidden: boolean, uid: string, containers: string[], unscheduled: boolean, cordoned: boolean, replicas: number | null, selector: string}} Shown */
/** @typedef {import("./routes.js").Page} Page */
/** @typedef {{page: Page, target: import("./routes.js").Kind & {namespace: string, name: string}, shown: Shown}} Subject */

/** @param {Subject} subject */
function yaml({ page, target, shown }) {
  const [text, note] = [h("pre", { tabIndex: 0, ariaLabel: "YAML" }, shown.yaml), h("p", { className: "bad" })];
  let reveal = false;
  const read = async () => {
    try {
      const { yaml } = /** @type {Shown} */ (await call("object", { target, reveal }, page.signal));
      if (text.textContent !== yaml) text.textContent = yaml;
      note.textContent = "";
      showConnection("");
    } catch (error) {
      if (error instanceof Refusal) note.textContent = error.message;
      else if (!page.signal.aborted) showConnection(reason(error));
    }
  };
  const toggle = h("button", {}, "Show values");
  toggle.onclick = () => {
    reveal = !reveal;
    toggle.textContent = reveal ? "Hide values" : "Show values";
    read();
  };
  page.main.append(...(shown.hidden ? [h("p", {}, toggle)] : []), note, text);
  every(2000, page.signal, read);
}

/**
 * The tabs that apply; the first is the default.
 * @param {Subject} subject
 * @returns {[string, (subject: Subject) => void][]}
 */
function tabs({ page, target, shown }) {
  const pods =
    nameOf(target) === "nodes" ? { fields: `spec.nodeName=${target.name}` } : { namespace: target.namespace, labels: shown.selector };
  // Events of a node name it where others have the UID.
  const about = `involvedObject.kind=${target.kind},involvedObject.name=${target.name.replace(/[\\,=]/g, "\\$&")}`;
  /** @type {[unknown, string, (subject: Subject) => void][]} */
  const all = [
    [shown.unscheduled, "Why pending", pending],
    [pods.fields || pods.labels, "Pods", () => list(page, { ...PODS, ...pods }, new Table("Pods"))],
    [shown.containers.length && !shown.unscheduled, "Logs", logs],
    [true, "YAML", yaml],
    [true, "Events", () => list(page, { ...EVENTS, namespace: target.namespace, fields: about }, new Table("Events"))],
  ];
  return all.filter(([applies]) => applies).map(([, name, show]) => [name, show]);
}

/**
 * @param {Page} page
 * @param {Subject["target"]} target
 * @param {string | undefined} wanted The tab.
 */
export async function object(page, target, wanted) {
  const kind = h("a", { href: listHref(target) }, target.kind);
  const bar = h(
    "div",
    { className: "bar" },
    h("h1", {}, kind, h("span", { className: "dim" }, ` ${target.namespace && `${target.namespace}/`}`), target.name),
  );
  const note = h("div");
  page.main.append(bar, note);
  for (; !page.signal.aborted; await sleep(2000, page.signal)) {
    /** @type {Shown | void} */
    const shown = await call("object", { target }, page.signal).catch((error) => note.replaceChildren(failure(error)));
    if (!shown || page.signal.aborted) continue;
    const subject = { page, target, shown };
    const all = tabs(subject);
    const [chosen, show] = all.find(([name]) => name === wanted) ?? all[0];
    const links = all.map(([name]) =>
      h("a", { href: objectHref(target, target, name), ariaCurrent: name === chosen ? "page" : null }, name),
    );
    bar.append(...actions(subject));
    note.replaceWith(h("div", { className: "tabs" }, ...links));
    return show(subject);
  }
}
