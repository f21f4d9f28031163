// A table that can be filtered, sorted and walked with the keyboard. Only the rows in view are in the document.
import { h } from "./dom.js";

/**
 * @template R
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: R) => string} text What is shown, and what the filter searches.
 * @property {(row: R) => number} [rank] The order, where that is not the text's.
 * @property {(row: R) => Node} [show] What is shown in place of the text.
 * @property {number} [extra] How many pixels wider than the text that is.
 */

/** Of a row, as in style.css. */
const HEIGHT = 28;
const MARGIN = 10;
/** Rows that wrap differ in height, so they are all in the document, up to this number. */
const MAX_WRAPPED = 200;
const MAX_COLUMN_WIDTH = 380;
const ruler = h("canvas").getContext("2d");
const byText = new Intl.Collator(undefined, { numeric: true }).compare;

/** @template {{key: string}} R */
export class Table {
  /** @type {Column<R>[]} */ columns = [];
  /** @type {R[]} */ all = [];
  /** @type {R[]} */ shown = [];
  /** The key of the row that Tab leads to. */ current = "";
  order = { name: "", sign: 1 };
  state = "";
  count = h("span", { className: "dim" });
  note = h("p", { className: "dim" });
  filter = h("input", {
    type: "search",
    placeholder: "Filter (/)",
    ariaLabel: "Filter",
    oninput: () => this.arrange(),
    onkeydown: (event) => this.enter(event),
  });
  head = h("tr");
  body = h("tbody", { onkeydown: (event) => this.walk(event) });
  table = h("table", {}, h("thead", {}, this.head), this.body);
  view = h("div", { className: "rows", onscroll: () => this.draw() }, this.table);

  /**
   * @param {string} title
   * @param {{empty?: string, level?: "h1" | "h2", wrap?: boolean}} options `empty` is shown without rows. With `wrap`, the last
   *   column shows its whole text.
   */
  constructor(title, { empty = "None.", level = "h2", wrap = false } = {}) {
    this.empty = empty;
    this.wrap = wrap;
    Object.assign(this.table, { ariaLabel: title, className: wrap ? "wrap" : "" });
    const bar = h("div", { className: "bar" }, h(level, {}, title), this.count, this.filter);
    this.element = h("section", { className: wrap ? "" : "fill" }, bar, this.note, this.view);
    new ResizeObserver(() => this.draw()).observe(this.view);
  }

  /**
   * The first column is the order until the user chooses one.
   * @param {Column<R>[]} columns
   * @param {R[]} rows
   * @param {string} state
   */
  set(columns, rows, state = "") {
    const names = (/** @type {Column<R>[]} */ all) => all.map((column) => column.name).join();
    if (names(columns) !== names(this.columns)) this.head.replaceChildren(...columns.map(({ name }) => this.heading(name)));
    [this.columns, this.all, this.state] = [columns, rows, state];
    this.arrange();
  }

  /** @param {string} name */
  heading(name) {
    const sort = () => {
      this.order = { name, sign: this.order.name === name ? -this.order.sign : 1 };
      this.arrange();
    };
    return h("th", { scope: "col" }, h("button", { onclick: sort }, name));
  }

  arrange() {
    const words = this.filter.value.toLowerCase().split(" ").filter(Boolean);
    const has = (/** @type {R} */ row) => words.every((word) => this.columns.some((it) => it.text(row).toLowerCase().includes(word)));
    const { rank, text } = this.columns.find(({ name }) => name === this.order.name) ?? this.columns[0] ?? { text: () => "" };
    const keyed = this.all.filter(has).map((row) => ({ row, rank: rank?.(row) ?? 0, text: rank ? "" : text(row) }));
    keyed.sort(
      (a, b) => this.order.sign * (a.rank - b.rank || (a.text === b.text ? 0 : byText(a.text, b.text))) || (a.row.key < b.row.key ? -1 : 1),
    );
    this.shown = keyed.slice(0, this.wrap ? MAX_WRAPPED : undefined).map(({ row }) => row);
    this.count.textContent = `${this.shown.length < this.all.length ? `${this.shown.length} of ` : ""}${this.all.length}`;
    this.note.textContent = this.state || (this.all.length ? "" : this.empty);
    [this.note.hidden, this.table.hidden, this.table.ariaRowCount] = [
      !this.note.textContent,
      !this.all.length,
      String(this.shown.length + 1),
    ];
    this.head.querySelectorAll("th").forEach((th, at) => {
      th.ariaSort = this.columns[at].name !== this.order.name ? null : this.order.sign > 0 ? "ascending" : "descending";
    });
    if (!this.wrap) this.measure();
    this.draw();
  }

  /** Widths come from rows all over the list, so that they do not change while it is scrolled. */
  measure() {
    const step = Math.ceil(this.all.length / 300);
    const sample = this.all.filter((_, at) => at % step === 0);
    if (ruler) ruler.font = getComputedStyle(document.body).font;
    const width = (/** @type {string} */ text) => ruler?.measureText(text).width ?? 8 * text.length;
    const widths = this.columns.map(({ name, text, extra = 0 }) => {
      const widest = Math.max(1.15 * width(name) + 12, ...sample.map((row) => width(text(row)) + extra));
      // Rounding keeps the columns still while numbers change.
      return Math.min(MAX_COLUMN_WIDTH, 8 * Math.ceil(widest / 8) + 20);
    });
    this.head.querySelectorAll("th").forEach((th, at) => {
      th.style.width = at < widths.length - 1 ? `${widths[at]}px` : "";
    });
    this.table.style.width = `${widths.reduce((sum, width, at) => sum + (at < widths.length - 1 ? width : Math.min(width, 160)), 0)}px`;
  }

  /** Rows that have not changed stay as they are, with their focus and selection. */
  draw() {
    const count = this.wrap ? MAX_WRAPPED : Math.ceil(this.view.clientHeight / HEIGHT) + 2 * MARGIN;
    const first = Math.max(0, Math.min(Math.floor(this.view.scrollTop / HEIGHT) - MARGIN, this.shown.length - count));
    const [rows, hadFocus] = [this.shown.slice(first, first + count), this.body.contains(document.activeElement)];
    if (!rows.some(({ key }) => key === this.current)) this.current = rows[first ? MARGIN : 0]?.key ?? "";
    rows.forEach((row, at) => {
      const [old, fresh] = [this.body.children[at], this.line(row, first + at)];
      if (!old) this.body.append(fresh);
      else if (!old.isEqualNode(fresh)) old.replaceWith(fresh);
    });
    while (this.body.children.length > rows.length) this.body.lastChild?.remove();
    this.table.style.margin = `${first * HEIGHT}px 0 ${(this.shown.length - first - rows.length) * HEIGHT}px`;
    if (hadFocus) this.focus({ preventScroll: true });
  }

  /**
   * @param {R} row
   * @param {number} at
   */
  line(row, at) {
    const cells = this.columns.map(({ text, show }, at) =>
      h("td", { title: this.wrap && at === this.columns.length - 1 ? "" : text(row) }, show?.(row) ?? text(row)),
    );
    const line = h("tr", { tabIndex: row.key === this.current ? 0 : -1, ariaRowIndex: String(at + 2) }, ...cells);
    line.dataset.key = row.key;
    for (const link of line.querySelectorAll("a")) link.tabIndex = -1;
    return line;
  }

  /** @param {FocusOptions} options */
  focus(options) {
    const line = [...this.body.rows].find((line) => line.dataset.key === this.current);
    line?.focus(options);
    return line;
  }

  /**
   * Leads from the filter to the rows.
   * @param {KeyboardEvent} event
   */
  enter(event) {
    if (event.key !== "ArrowDown" && event.key !== "Enter") return;
    event.preventDefault();
    const line = this.focus({});
    if (event.key === "Enter" && this.shown.length === 1) line?.querySelector("a")?.click();
  }

  /** @param {KeyboardEvent} event */
  walk(event) {
    const line = event.target instanceof Element ? event.target.closest("tr") : null;
    if (event.key === "Enter") line?.querySelector("a")?.click();
    const page = this.wrap ? MARGIN : Math.floor(this.view.clientHeight / HEIGHT) - 1;
    const step = { ArrowDown: 1, ArrowUp: -1, j: 1, k: -1, PageDown: page, PageUp: -page, End: Infinity, Home: -Infinity }[event.key];
    if (!step) return;
    event.preventDefault();
    const at = Math.max(0, Math.min(this.shown.length - 1, this.shown.findIndex(({ key }) => key === line?.dataset.key) + step));
    this.view.scrollTop = Math.max(Math.min(this.view.scrollTop, at * HEIGHT), (at + 2) * HEIGHT - this.view.clientHeight);
    this.current = this.shown[at].key;
    this.draw();
    if (this.wrap) this.focus({})?.scrollIntoView({ block: "nearest" });
  }
}
