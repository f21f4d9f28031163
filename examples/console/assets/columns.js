// The columns of tables whose rows come from the API server.
import { h, span } from "./dom.js";
import { health } from "./health.js";
import { cell, duration, secondsAgo } from "./live.js";
import { objectHref } from "./routes.js";

/** @typedef {import("./routes.js").Page} Page */
/** @typedef {import("./live.js").Row} Row */
/** @typedef {import("./table.js").Column<Row>} Column */

/** @type {Column} */
export const NAME = { name: "Name", text: (row) => row.name, show: (row) => h("a", { href: objectHref(row.table.source, row) }, row.name) };
/** @type {Column} */
export const KIND = { name: "Kind", text: (row) => row.table.source.kind };

/**
 * The namespace column, unless all rows have the same.
 * @param {{namespace?: string}} scope
 * @returns {Column[]}
 */
export const namespaceColumn = ({ namespace }) => (namespace ? [] : [{ name: "Namespace", text: (row) => row.namespace }]);

/**
 * A column of the API server's Table.
 * @param {string} name
 * @returns {Column}
 */
export function column(name) {
  if (name === "Name") return NAME;
  if (name === "Age" || name === "Last Seen")
    return { name, text: (row) => duration(secondsAgo(row, name)), rank: (row) => secondsAgo(row, name) };
  // The time since the last restart would not advance.
  const text = (/** @type {Row} */ row) => (name === "Restarts" ? cell(row, name).split(" ")[0] : cell(row, name));
  const isStatus = (/** @type {Row} */ row) => name === "Status" && ["", "batch"].includes(row.table.source.group);
  return { name, text, show: (row) => span(isStatus(row) ? health(row).tone : "", text(row)) };
}

/**
 * An Event's columns. The type is only a colour and a word for the filter, which leaves the room to the message.
 * @param {Page} page
 * @param {import("./live.js").Source} source
 * @returns {Column[]}
 */
export function eventColumns(page, source) {
  const link = (/** @type {Row} */ row) => {
    const [[name, object], text] = [cell(row, "Object").split("/"), cell(row, "Object")];
    const kind = page.kinds.find(({ kind }) => kind.toLowerCase() === name);
    if (!kind || !object) return span("", text);
    return h("a", { href: objectHref(kind, { namespace: kind.namespaced ? row.namespace : "", name: object }) }, text);
  };
  /** @type {Column} */
  const reason = {
    name: "Reason",
    text: (row) => `${cell(row, "Type")} ${cell(row, "Reason")}`,
    show: (row) => reasonOf(cell(row, "Type"), cell(row, "Reason")),
  };
  const about = source.fields?.includes("involvedObject") ? [] : [...namespaceColumn(source), { ...column("Object"), show: link }];
  return [column("Last Seen"), reason, ...about, column("Message")];
}

/**
 * @param {string} type
 * @param {string} reason
 */
export const reasonOf = (type, reason) => (type === "Warning" ? span("warn", `⚠\ufe0e ${reason}`) : span("", reason));

/**
 * The columns that kubectl shows.
 * @param {import("./live.js").Live} live
 */
export function defaultColumns({ columns, source }) {
  const all = columns.filter(({ priority }) => !priority).map(({ name }) => column(name));
  if (source.namespaced && all.length) all.splice(1, 0, ...namespaceColumn(source));
  return all;
}
