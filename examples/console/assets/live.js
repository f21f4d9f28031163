// The API server's Tables, kept current.
import { follow } from "./api.js";
import { every, throttled } from "./dom.js";

/** @typedef {import("./routes.js").Kind & {namespace?: string, fields?: string, labels?: string}} Source */
/** @typedef {{name: string, priority: number}} Definition */
/** @typedef {{namespace: string, name: string, created: string | null, cells: unknown[]}} Sent */
/** @typedef {Sent & {key: string, table: Live, received: number}} Row */
/** @typedef {{table: number, columns?: Definition[], rows?: Sent[], listed?: boolean, deleted?: boolean, refused?: string}} Message */

export class Live {
  /** @type {Definition[]} */ columns = [];
  /** @type {Map<string, Row>} */ rows = new Map();
  /**
   * The list that is arriving; the old rows stay until it is whole.
   * @type {Map<string, Row> | undefined}
   */
  next;
  /** Why there are no rows, if not because there are none. */ state = "Loading…";

  /** @param {Source} source */
  constructor(source) {
    this.source = source;
  }

  /** @param {Message} message */
  take({ columns, rows = [], listed, deleted, refused }) {
    if (refused) [this.rows, this.next, this.state] = [new Map(), undefined, refused];
    if (columns) [this.columns, this.next] = [columns, this.rows.size ? new Map() : this.rows];
    const into = this.next ?? this.rows;
    for (const row of rows) {
      const key = `${this.source.resource}/${row.namespace}/${row.name}`;
      if (deleted) into.delete(key);
      else into.set(key, { ...row, key, table: this, received: Date.now() });
    }
    if (listed) [this.rows, this.next, this.state] = [into, undefined, ""];
  }
}

/**
 * Watches until the page is left. `show` gets the tables after each change, and now and then so that ages advance.
 * @param {Source[]} sources
 * @param {AbortSignal} signal
 * @param {(tables: Live[]) => void} show
 */
export function watch(sources, signal, show) {
  const tables = sources.map((source) => new Live(source));
  const changed = throttled(() => signal.aborted || show(tables));
  const take = (/** @type {Message} */ message) => {
    tables[message.table].take(message);
    changed();
  };
  if (sources.length)
    follow("watch", sources, signal, take, (refused) => {
      for (const table of tables.keys()) take({ table, refused });
    });
  every(5000, signal, changed);
  return changed;
}

/** @param {Live[]} tables */
export const rowsOf = (...tables) => tables.flatMap((table) => [...table.rows.values()]);

/** @param {Live[]} tables */
export const stateOf = (...tables) => [...new Set(tables.map((table) => table.state))].join(" ").trim();

/**
 * The text of a row in the column of that name.
 * @param {Row} row
 * @param {string} name
 */
export function cell(row, name) {
  const text = String(row.cells[row.table.columns.findIndex((column) => column.name === name)] ?? "");
  return text === "<none>" ? "" : text;
}

/** @type {Record<string, number>} */
const UNITS = { y: 31536000, d: 86400, h: 3600, m: 60, s: 1 };

/**
 * How long ago something was, by a column that said so when the row came.
 * @param {Row} row
 * @param {string} name
 */
export function secondsAgo(row, name) {
  if (name === "Age" && row.created) return (Date.now() - Date.parse(row.created)) / 1000;
  const parts = [...cell(row, name).matchAll(/(\d+)([ydhms])/g)];
  return parts.reduce((sum, [, count, unit]) => sum + Number(count) * UNITS[unit], (Date.now() - row.received) / 1000);
}

/** @param {number} seconds */
export function duration(seconds) {
  const [unit, size] = Object.entries(UNITS).find(([, size]) => seconds >= 2 * size) ?? ["s", 1];
  return `${Math.max(0, Math.floor(seconds / size))}${unit}`;
}

/** @param {string} time In RFC 3339, or empty. */
export const since = (time) => (Date.parse(time) ? duration((Date.now() - Date.parse(time)) / 1000) : "");
