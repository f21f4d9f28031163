// The pages that list.
import { call } from "./api.js";
import { every, h, meter } from "./dom.js";
import { health, replicas, toneOf } from "./health.js";
import { cell, duration, rowsOf, secondsAgo, stateOf, watch } from "./live.js";
import { CLAIMS, EVENTS, href, JOBS, listHref, NODES, nameOf, objectHref, PODS, WORKLOADS, within } from "./routes.js";
import { Table } from "./table.js";

/** @typedef {import("./routes.js").Page} Page */
/** @typedef {import("./live.js").Row} Row */
/** @typedef {import("./table.js").Column<Row>} Column */

/** @type {Column} */
const NAME = { name: "Name", text: (row) => row.name, show: (row) => h("a", { href: objectHref(row.table.source, row) }, row.name) };
/** @type {Column} */
const NAMESPACE = { name: "Namespace", text: (row) => row.namespace };
/** @type {Column} */
const KIND = { name: "Kind", text: (row) => row.table.source.kind };

/**
 * A column of the API server's Table.
 * @param {string} name
 * @returns {Column}
 */
function column(name) {
  if (name === "Name") return NAME;
  if (name === "Age" || name === "Last Seen")
    return { name, text: (row) => duration(secondsAgo(row, name)), rank: (row) => secondsAgo(row, name) };
  // The time since the last restart would not advance.
  const text = (/** @type {Row} */ row) => (name === "Restarts" ? cell(row, name).split(" ")[0] : cell(row, name));
  const isStatus = (/** @type {Row} */ row) => !row.table.source.group && name === (row.table.source.kind === "Event" ? "Type" : "Status");
  return { name, text, show: (row) => h("span", { className: isStatus(row) ? toneOf(text(row)) : "" }, text(row)) };
}

/**
 * The object that an event is about, linked if its kind is known.
 * @param {Page} page
 * @returns {Column}
 */
function involved(page) {
  const show = (/** @type {Row} */ row) => {
    const [[name, object], text] = [cell(row, "Object").split("/"), cell(row, "Object")];
    const kind = page.kinds.find(({ kind }) => kind.toLowerCase() === name);
    return kind && object
      ? h("a", { href: objectHref(kind, { namespace: kind.namespaced ? row.namespace : "", name: object }) }, text)
      : h("span", {}, text);
  };
  return { ...column("Object"), show };
}

/**
 * The columns that kubectl shows, and the node of a pod.
 * @param {Page} page
 * @param {import("./live.js").Live} live
 */
function columnsOf(page, { columns, source }) {
  const shown = columns.filter(({ name, priority }) => !priority || (source.kind === "Pod" && name === "Node"));
  const all = shown.map(({ name }) => (source.kind === "Event" && name === "Object" ? involved(page) : column(name)));
  if (source.namespaced && !source.namespace) all.splice(1, 0, NAMESPACE);
  return all;
}

/**
 * A live table of any kind.
 * @param {Page} page
 * @param {import("./live.js").Source} source
 * @param {Table<Row>} table
 */
export function list(page, source, table = new Table(nameOf(source), "None.", "h1")) {
  page.main.append(table.element);
  watch([source], page.signal, ([live]) => table.set(columnsOf(page, live), rowsOf(live), live.state));
}

/**
 * @param {string} title
 * @param {string} link
 * @param {import("./live.js").Live[]} tables
 */
function card(title, link, ...tables) {
  const rows = rowsOf(...tables);
  const ill = rows.filter((row) => health(row).tone !== "good").length;
  const verdict = stateOf(...tables)
    ? h("span", { className: "dim" }, "unknown")
    : h("span", { className: ill ? "warn" : "good" }, ill ? `${ill} unhealthy` : "all healthy");
  return h("a", { href: link }, title, h("b", {}, rows.length.toLocaleString("en")), verdict);
}

/** @param {Page} page */
export function overview(page) {
  const cards = h("div", { className: "cards" });
  /** @type {Table<Row>[]} */
  const [ill, warnings] = [new Table("Unhealthy", "Everything is healthy."), new Table("Warning events")];
  page.main.append(h("h1", {}, "Overview"), cards, ill.element, warnings.element);
  /** @type {Column} */
  const problem = {
    name: "Problem",
    text: (row) => health(row).text,
    show: (row) => h("span", { className: health(row).tone }, health(row).text),
  };
  const sources = [NODES, PODS, CLAIMS, JOBS, ...WORKLOADS].map((kind) => within(page, kind));
  watch([{ ...within(page, EVENTS), fields: "type=Warning" }, ...sources], page.signal, ([events, ...all]) => {
    const [nodes, pods, claims, ...workloads] = all;
    const fresh = [
      card("Nodes", href("nodes"), nodes),
      card("Workloads", href("workloads"), ...workloads),
      card("Pods", listHref(PODS), pods),
      card("PVCs", listHref(CLAIMS), claims),
    ];
    if (!cards.children.length) cards.append(...fresh);
    else for (const [at, card] of fresh.entries()) cards.children[at].replaceChildren(...card.childNodes);
    ill.set(
      [KIND, NAME, NAMESPACE, problem, column("Age")],
      rowsOf(...all).filter((row) => health(row).tone !== "good"),
      stateOf(...all),
    );
    warnings.set(
      columnsOf(page, events).filter(({ name }) => name !== "Type"),
      rowsOf(events),
      events.state,
    );
  });
}

/** @typedef {Record<string, Record<string, number | null> | undefined>} Usage */

/**
 * @param {string} name
 * @param {Usage} usage
 * @returns {Column}
 */
function share(name, usage) {
  const rank = (/** @type {Row} */ row) => usage[row.name]?.[name.toLowerCase()] ?? -1;
  const text = (/** @type {Row} */ row) => (rank(row) < 0 ? "no metrics" : `${rank(row)} %`);
  const show = (/** @type {Row} */ row) =>
    rank(row) < 0 ? h("span", { className: "dim" }, text(row)) : meter(rank(row), text(row), rank(row) < 90 ? "good" : "bad");
  return { name, rank, text, show, extra: 10 };
}

/** @param {Page} page */
export function nodes(page) {
  /** @type {Table<Row>} */ const table = new Table("Nodes", "None.", "h1");
  /** @type {Usage} */ let usage = {};
  page.main.append(table.element);
  const changed = watch([NODES, { ...PODS, fields: "status.phase!=Succeeded,status.phase!=Failed" }], page.signal, ([nodes, pods]) => {
    /** @type {Map<string, number>} */ const counts = new Map();
    for (const node of rowsOf(pods).map((pod) => cell(pod, "Node"))) counts.set(node, (counts.get(node) ?? 0) + 1);
    const count = { name: "Pods", text: (/** @type {Row} */ row) => (pods.state ? "" : String(counts.get(row.name) ?? 0)) };
    table.set(
      [NAME, column("Status"), count, share("CPU", usage), share("Memory", usage), ...["Roles", "Version", "Age"].map(column)],
      rowsOf(nodes),
      nodes.state,
    );
  });
  every(15000, page.signal, async () => {
    usage = await call("usage", {}, page.signal).catch(() => ({}));
    changed();
  });
}

/** @param {Page} page */
export function workloads(page) {
  /** @type {Table<Row>} */ const table = new Table("Workloads", "None.", "h1");
  page.main.append(table.element);
  const rank = (/** @type {Row} */ row) => {
    const { ready, updated, wanted } = replicas(row);
    return wanted ? (100 * Math.min(ready, updated)) / wanted : 100;
  };
  /** @type {Column} */
  const rollout = {
    name: "Rollout",
    rank,
    extra: 10,
    text: (row) => health(row).text,
    show: (row) => meter(rank(row), health(row).text, health(row).tone),
  };
  watch(
    WORKLOADS.map((kind) => within(page, kind)),
    page.signal,
    (all) => {
      table.set([NAME, NAMESPACE, KIND, rollout, column("Age"), column("Images")], rowsOf(...all), stateOf(...all));
    },
  );
}

/** @param {Page} page */
export function kinds(page) {
  const rows = page.kinds.map((kind) => ({ ...kind, key: nameOf(kind) }));
  /** @type {Table<typeof rows[0]>} */ const table = new Table("All kinds", "None.", "h1");
  page.main.append(table.element);
  table.set(
    [
      { name: "Kind", text: (row) => row.kind, show: (row) => h("a", { href: listHref(row) }, row.kind) },
      { name: "API version", text: (row) => (row.group ? `${row.group}/${row.version}` : row.version) },
      { name: "Scope", text: (row) => (row.namespaced ? "Namespaced" : "Cluster") },
    ],
    rows,
  );
}
