// Why a pod is pending, and whether one pod reaches another.
import { call } from "./api.js";
import { failure, h } from "./dom.js";
import { rowsOf, watch } from "./live.js";
import { NODES, objectHref, PODS, POLICIES, within } from "./routes.js";
import { Table } from "./table.js";

/** @typedef {{key: string, plugin: string, reason: string}} Verdict */
/** @type {import("./table.js").Column<Verdict>[]} */
const VERDICTS = [
  { name: "Node", text: (row) => row.key, show: (row) => h("a", { href: objectHref(NODES, { namespace: "", name: row.key }) }, row.key) },
  { name: "Plugin", text: (row) => row.plugin },
  { name: "Verdict", text: (row) => row.reason, show: (row) => h("span", { className: row.plugin ? "bad" : "good" }, row.reason) },
];

/** @param {import("./object.js").Subject} subject */
export function pending({ page, target }) {
  const summary = h("div", { ariaLive: "polite" });
  /** @type {Table<Verdict>} */ const table = new Table("The scheduler's verdict on each node", { empty: "No node was tried." });
  const ask = async () => {
    summary.replaceChildren(h("p", { className: "dim" }, "Reading nodes and pods…"));
    try {
      /** @type {{message: string, notes: string[], nodes: string[][]}} */
      const { message, notes, nodes } = await call("pending", target, page.signal);
      summary.replaceChildren(h("p", {}, h("b", {}, `${target.name}: `), message), ...notes.map((note) => h("p", {}, note)));
      table.set(
        VERDICTS,
        nodes.map(([key, plugin, reason]) => ({ key, plugin, reason })),
      );
    } catch (error) {
      summary.replaceChildren(failure(error));
    }
  };
  page.main.append(summary, h("p", {}, h("button", { onclick: ask }, "Check again")), table.element);
  ask();
}

/** @param {{text: string, policies: string[], denied: boolean}} side */
function side({ text, policies, denied }) {
  const link = (/** @type {string} */ policy) => {
    const [namespace, name] = policy.split("/");
    return [" ", h("a", { href: objectHref(POLICIES, { namespace, name }, "YAML") }, policy)];
  };
  return h("p", { className: denied ? "bad" : "" }, text, ...policies.flatMap(link), ".");
}

/** @param {import("./routes.js").Page} page */
export function reach(page) {
  const [pods, answer] = [h("datalist", { id: "pods" }), h("section", { ariaLive: "polite" })];
  /** @type {string[]} */ let names = [];
  const suggest = (/** @type {string} */ typed) =>
    pods.replaceChildren(
      ...names
        .filter((name) => name.includes(typed))
        .slice(0, 50)
        .map((value) => h("option", { value })),
    );
  const [from, to] = ["from", "to"].map((name) => {
    const input = h("input", {
      name,
      required: true,
      size: 28,
      placeholder: "namespace/pod, or an IP address",
      autocomplete: "off",
      spellcheck: false,
    });
    input.setAttribute("list", pods.id);
    input.onfocus = input.oninput = () => suggest(input.value);
    return input;
  });
  const port = h("input", { name: "port", type: "number", min: "1", max: "65535", value: "80", required: true });
  const protocol = h("select", { ariaLabel: "Protocol" }, ...["TCP", "UDP", "SCTP"].map((name) => h("option", {}, name)));
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    try {
      /** @type {{allowed: boolean, sides: Parameters<typeof side>[0][], notes: string[]}} */
      const { allowed, sides, notes } = await call(
        "reach",
        { from: from.value, to: to.value, port: port.valueAsNumber, protocol: protocol.value },
        page.signal,
      );
      const [tone, verdict] = allowed ? ["good", "Allowed"] : ["bad", "Denied"];
      const heading = h("h2", { className: notes.length ? "warn" : tone }, notes.length ? `${verdict}, by what you may read` : verdict);
      answer.replaceChildren(heading, ...sides.map(side), ...notes.map((note) => h("p", { className: "warn" }, note)));
    } catch (error) {
      answer.replaceChildren(failure(error));
    }
  };
  const form = h(
    "form",
    { onsubmit },
    h("label", {}, "From ", from),
    h("label", {}, "To ", to),
    h("label", {}, "Port ", port),
    protocol,
    h("button", {}, "Check"),
    pods,
  );
  const hint = "What the NetworkPolicies say; no packet is sent. For a Service, name one of its pods and the target port.";
  page.main.append(h("h1", {}, "Can A reach B?"), h("p", { className: "dim" }, hint), form, answer);
  watch([within(page, PODS)], page.signal, (tables) => (names = rowsOf(...tables).map((pod) => `${pod.namespace}/${pod.name}`)));
}
