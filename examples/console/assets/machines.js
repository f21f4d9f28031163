// The cluster's own health, as its machines report it.
import { call, poll } from "./api.js";
import { every, failure, h, plainTable, span, update } from "./dom.js";
import { since } from "./live.js";
import { may } from "./permissions.js";
import { href, NODES, objectHref } from "./routes.js";
import { Table } from "./table.js";

/** @typedef {{part: string, severity: string, reason: string, cause: string, remedy: string, since: string}} Problem */
/** @typedef {{name: string, source: "live" | "stored" | null, build: string, kubelet: string, problems: Problem[]}} Machine */

const MAX_PROBLEMS = 200;
const SOURCES = { live: "live", stored: "last stored", none: "Node conditions only" };

/** @param {Problem[]} problems */
const toneOf = (problems) => (problems.some(({ severity }) => severity === "error") ? "bad" : problems.length ? "warn" : "good");

/** @param {Machine} machine */
const link = ({ name }) => h("a", { href: objectHref(NODES, { namespace: "", name }) }, name);

/** @param {Machine} machine */
const stateOf = ({ problems }) => problems.map(({ reason }) => reason).join(", ") || "Healthy";

/** @type {import("./table.js").Column<Machine & {key: string}>[]} */
const COLUMNS = [
  { name: "Node", text: (row) => row.name, show: link },
  { name: "Health", text: stateOf, show: (row) => span(toneOf(row.problems), stateOf(row)) },
  { name: "Build", text: (row) => row.build },
  { name: "Kubelet", text: (row) => row.kubelet },
  { name: "Report", text: (row) => SOURCES[row.source ?? "none"] },
];

/** @param {Machine[]} machines */
function verdict(machines) {
  const problems = machines.flatMap((machine) => machine.problems);
  const count = `${problems.length} ${problems.length === 1 ? "problem needs" : "problems need"} attention.`;
  if (machines.some(({ source }) => source)) {
    return h("div", { className: `verdict ${toneOf(problems)}` }, h("p", {}, problems.length ? count : "No machine reports a problem."));
  }
  const text = "Stock clusters and older releases say nothing about their store, backups or certificates. Only Node conditions are shown.";
  return h("div", { className: "verdict dim" }, h("p", {}, "This cluster does not report its own health."), h("p", {}, text));
}

/** @param {Machine[]} machines */
function problemTable(machines) {
  const all = machines.flatMap((machine) => machine.problems.map((problem) => ({ machine, problem })));
  all.sort((a, b) => Number(b.problem.severity === "error") - Number(a.problem.severity === "error"));
  const rows = all.slice(0, MAX_PROBLEMS).map(({ machine, problem }) => {
    const explanation = h("div", {}, h("p", {}, problem.cause), h("p", { className: "dim" }, problem.remedy));
    return [link(machine), problem.part, span(toneOf([problem]), problem.reason), since(problem.since), explanation];
  });
  return rows.length ? [h("section", {}, plainTable(["Node", "Part", "Problem", "Since", "Cause and remedy"], rows))] : [];
}

/**
 * The overview's line on the cluster's own problems. It is empty while there are none.
 * @param {import("./routes.js").Page} page
 */
export function healthNotice(page) {
  const notice = h("div", { className: "contents" });
  every(30000, page.signal, async () => {
    /** @type {Machine[]} */ const machines = (await may("list", NODES)) ? await call("health", {}, page.signal).catch(() => []) : [];
    const problems = machines.flatMap((machine) => machine.problems).filter(({ part }) => part !== "node");
    const reasons = [...new Set(problems.map(({ reason }) => reason))].slice(0, 5).join(", ");
    const line = h("p", {}, `The cluster reports ${reasons}. `, h("a", { href: href("health") }, "Causes and remedies"));
    update(notice, ...(problems.length ? [h("div", { className: `verdict ${toneOf(problems)}` }, line)] : []));
  });
  return notice;
}

/** @param {import("./routes.js").Page} page */
export async function machines(page) {
  const top = h("div", { className: "contents" });
  /** @type {Table<Machine & {key: string}>} */ const table = new Table("Machines");
  page.main.append(h("h1", {}, "Cluster health"), top);
  if (!(await may("list", NODES))) throw new Error("The cluster's health is stored on its nodes, which you may not list.");
  page.main.append(table.element);
  const draw = (/** @type {Machine[]} */ machines) => {
    const rows = machines.map((machine) => ({ ...machine, key: machine.name }));
    update(top, verdict(machines), ...problemTable(machines));
    table.set(COLUMNS, rows);
  };
  const refused = (/** @type {string} */ message) => update(top, failure(message));
  poll("health", () => ({}), page.signal, draw, refused);
}
