// CPU and memory over time. The metrics API has no history, so it is collected here while the console is open.
import { call } from "./api.js";
import { every, h, meter, span } from "./dom.js";
import { duration } from "./live.js";
import { may } from "./permissions.js";

/** @typedef {"cpu" | "memory"} Resource */
/** @typedef {{at: string, used: Record<Resource, number>, allocatable?: Record<Resource, number>}} Sample */
/** @typedef {import("./live.js").Row} Row */

const MAX_SAMPLES = 60;
const MAX_AGE_MILLISECONDS = 900000;
const NAMES = { cpu: "CPU", memory: "Memory" };
/** The least that a chart's height stands for, so that the noise of an idle pod looks flat. */
const FLOOR = { cpu: 0.01, memory: 8 * 2 ** 20 };
/** @type {Map<string, {samples: Sample[], received: number}>} */ const history = new Map();

/** @param {{namespace: string, name: string}} object */
const samplesOf = ({ namespace, name }) => history.get(`${namespace}/${name}`)?.samples ?? [];

/**
 * Samples pods or nodes until the page is left. Returns whether the cluster has metrics that the user may read.
 * @param {import("./routes.js").Page} page
 * @param {import("./live.js").Source & {name?: string}} source
 * @param {() => unknown} changed
 */
export async function collect(page, source, changed) {
  const metrics = { ...source, group: "metrics.k8s.io" };
  if (!page.kinds.some(({ group }) => group === metrics.group) || !(await may(source.name ? "get" : "list", metrics))) return false;
  every(5000, page.signal, async () => {
    /** @type {Record<string, Sample>} */ const fresh = await call("usage", { ...source, fields: "" }, page.signal).catch(() => ({}));
    for (const [key, { received }] of history) if (Date.now() - received > MAX_AGE_MILLISECONDS) history.delete(key);
    for (const [key, sample] of Object.entries(fresh)) {
      const older = history.get(key)?.samples.filter(({ at }) => at !== sample.at) ?? [];
      history.set(key, { samples: [...older, sample].slice(-MAX_SAMPLES), received: Date.now() });
    }
    changed();
  });
  return true;
}

/**
 * @param {Resource} resource
 * @param {number} amount
 */
function format(resource, amount) {
  if (resource === "cpu") return amount < 1 ? `${Math.round(amount * 1000)}m` : amount.toFixed(2);
  return amount < 2 ** 30 ? `${Math.round(amount / 2 ** 20)} MiB` : `${(amount / 2 ** 30).toFixed(1)} GiB`;
}

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {Node[]} children
 */
function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...children);
  return element;
}

/**
 * An area chart that starts at zero.
 * @param {Sample[]} samples
 * @param {Resource} resource
 * @param {number} limit Drawn as a line if the use comes near it.
 */
function chart(samples, resource, limit = 0) {
  const peak = Math.max(FLOOR[resource], ...samples.map(({ used }) => used[resource]));
  const hasLine = limit > 0 && limit < 10 * peak;
  const y = (/** @type {number} */ amount) => (96 - (88 * amount) / (hasLine ? Math.max(peak, limit) : 1.5 * peak)).toFixed(1);
  const times = samples.map(({ at }) => Date.parse(at));
  const x = (/** @type {number} */ at) => ((100 * (times[at] - times[0])) / (times[times.length - 1] - times[0] || 1)).toFixed(1);
  const points = samples.map(({ used }, at) => `${x(at)},${y(used[resource])}`);
  if (samples.length === 1) points.push(`100,${y(samples[0].used[resource])}`);
  return svg(
    "svg",
    { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
    svg("polygon", { points: `0,100 ${points.join(" ")} 100,100` }),
    svg("polyline", { points: points.join(" ") }),
    ...(hasLine ? [svg("line", { x1: 0, x2: 100, y1: y(limit), y2: y(limit) })] : []),
  );
}

/**
 * The CPU and memory charts of one pod or node.
 * @param {{namespace: string, name: string}} object
 * @param {Partial<Record<Resource, number>>} limits
 */
export function charts(object, limits) {
  const samples = samplesOf(object);
  const last = samples.at(-1);
  if (!last) return [];
  const seconds = (Date.parse(last.at) - Date.parse(samples[0].at)) / 1000;
  return /** @type {Resource[]} */ (["cpu", "memory"]).map((resource) => {
    const limit = last.allocatable?.[resource] ?? limits[resource];
    const used = `${format(resource, last.used[resource])}${limit ? ` of ${format(resource, limit)}` : ""}`;
    const period = span("dim", seconds ? `last ${duration(seconds)}` : "first sample");
    const caption = h("figcaption", { className: "bar" }, span("", span("dim", `${NAMES[resource]} `), used), period);
    return h("figure", {}, caption, chart(samples, resource, limit));
  });
}

/**
 * A pod's use with a small chart, or a node's as a share of what it can allocate.
 * @param {Resource} resource
 * @returns {import("./table.js").Column<Row>}
 */
export function usageColumn(resource) {
  const rank = (/** @type {Row} */ row) => {
    const last = samplesOf(row).at(-1);
    return last ? last.used[resource] / (last.allocatable?.[resource] || 1) : -1;
  };
  const isNode = (/** @type {Row} */ row) => !row.namespace;
  const text = (/** @type {Row} */ row) =>
    rank(row) < 0 ? "" : isNode(row) ? `${Math.round(100 * rank(row))} %` : format(resource, rank(row));
  const show = (/** @type {Row} */ row) => {
    if (rank(row) < 0) return span("");
    if (isNode(row)) return meter(100 * rank(row), text(row), rank(row) < 0.9 ? "good" : "bad");
    return span("", chart(samplesOf(row), resource), text(row));
  };
  return { name: NAMES[resource], rank, text, show, extra: 68 };
}
