// A container's log, which scrolls along while its end is in view.
import { follow } from "./api.js";
import { h, throttled } from "./dom.js";

/** Characters that are kept. */
const MOST = 500000;
/** Colours and cursor movements. */
const ESCAPES = /\p{Cc}\[[0-9;?]*[A-Za-z]/gu;

/** @param {import("./object.js").Subject} subject */
export function logs({ page, target, shown }) {
  const container = h("select", { onchange: start }, ...shown.containers.map((name) => h("option", {}, name)));
  const previous = h("input", { type: "checkbox", onchange: start });
  const [state, view] = [h("span", { className: "dim" }), h("pre", { className: "log", tabIndex: 0, ariaLabel: "Log" })];
  let [text, stop] = ["", new AbortController()];
  const draw = throttled(() => {
    const isAtEnd = view.scrollHeight - view.scrollTop - view.clientHeight < 20;
    text = text.slice(-MOST);
    if (view.textContent !== text) view.textContent = text;
    if (isAtEnd) view.scrollTop = view.scrollHeight;
  });
  /** @param {{begin?: boolean, text?: string}} message */
  function take(message) {
    text = message.begin ? "" : text + message.text?.replace(ESCAPES, "");
    state.textContent = "Following";
    draw();
  }
  function start() {
    stop.abort();
    [text, stop] = ["", new AbortController()];
    const input = { namespace: target.namespace, pod: target.name, container: container.value, previous: previous.checked };
    follow("logs", input, stop.signal, take, (refusal) => {
      state.textContent = refusal || "The log has ended";
      draw();
    });
  }
  page.signal.addEventListener("abort", () => stop.abort());
  page.main.append(h("form", {}, h("label", {}, "Container ", container), h("label", {}, previous, " Previous"), state), view);
  start();
}
