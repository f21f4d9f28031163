// A terminal in a container, drawn by xterm.js.
import { connect } from "./api.js";
import { h } from "./dom.js";
import { containerSelect } from "./logs.js";

/** @typedef {import("./vendor/xterm.mjs").Terminal} Terminal */

/** The first byte of a message. */
const [STDIN, STATUS, RESIZE] = [0, 3, 4];
/** Tried in this order if no command is entered. */
const SHELLS = [["bash"], ["sh"]];

/**
 * xterm.js writes style elements and style attributes, which the Content Security Policy forbids. Until the page is left, new
 * elements pass that CSS to the CSS object model instead, so that the policy can stay strict. The option `documentOverride`
 * would be narrower, but xterm.js 6.0.0 ignores it for its rows and its scroll bar.
 * @param {AbortSignal} signal
 */
function redirectInlineStyles(signal) {
  const create = document.createElement.bind(document);
  document.createElement = (/** @type {string} */ tag) => {
    const element = create(tag === "style" ? "template" : tag);
    const setAttribute = element.setAttribute.bind(element);
    element.setAttribute = (name, value) =>
      name === "style" ? Object.assign(element.style, { cssText: value }) : setAttribute(name, value);
    if (tag !== "style") return element;
    const sheet = new CSSStyleSheet();
    document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet];
    return Object.defineProperty(element, "textContent", { set: (css) => sheet.replaceSync(css) });
  };
  signal.addEventListener("abort", () => {
    Reflect.deleteProperty(document, "createElement");
    document.adoptedStyleSheets = [];
  });
}

/**
 * @param {HTMLElement} parent
 * @param {AbortSignal} signal
 */
async function openScreen(parent, signal) {
  const [{ Terminal }, { FitAddon }] = await Promise.all([import("./vendor/xterm.mjs"), import("./vendor/addon-fit.mjs")]);
  signal.throwIfAborted();
  redirectInlineStyles(signal);
  // A process may print links, which stay text.
  const linkHandler = { activate() {} };
  const screen = new Terminal({ linkHandler, fontFamily: "ui-monospace, monospace", fontSize: 13, scrollback: 5000 });
  const fit = new FitAddon();
  screen.loadAddon(fit);
  screen.open(parent);
  screen.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === "Tab" && shiftKey));
  fit.fit();
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(parent);
  signal.addEventListener("abort", () => {
    observer.disconnect();
    screen.dispose();
  });
  return screen;
}

/** One process at a time, connected to a screen. */
class Session {
  /** @type {WebSocket | undefined} */ socket;
  hasInput = false;

  /**
   * @param {Terminal} screen
   * @param {(state: string) => void} report
   */
  constructor(screen, report) {
    this.screen = screen;
    this.report = report;
    screen.onResize(() => this.sendSize());
    screen.onData((data) => {
      this.hasInput = true;
      this.send(STDIN, data);
    });
  }

  /**
   * @param {{namespace: string, pod: string, container: string}} target
   * @param {string[][]} commands The next is tried if one fails before anything was typed.
   */
  start(target, [command, ...others]) {
    this.close();
    this.screen.reset();
    this.report("Connecting…");
    const socket = connect("terminal", { ...target, command });
    [this.socket, this.hasInput] = [socket, false];
    let outcome = { status: "", message: "The connection was lost" };
    socket.onopen = () => {
      this.sendSize();
      this.report(`Running ${command.join(" ")}. Shift+Tab leaves the terminal.`);
      this.screen.focus();
    };
    socket.onmessage = ({ data }) => {
      const [[stream], bytes] = [new Uint8Array(data, 0, 1), new Uint8Array(data, 1)];
      if (stream !== STATUS) this.screen.write(bytes);
      else if (bytes.length) outcome = JSON.parse(new TextDecoder().decode(bytes));
    };
    socket.onclose = () => {
      if (outcome.status === "Failure" && others.length && !this.hasInput) this.start(target, others);
      else this.report(outcome.status === "Success" ? "The process has ended" : outcome.message);
    };
  }

  close() {
    if (this.socket) Object.assign(this.socket, { onopen: null, onmessage: null, onclose: null }).close();
  }

  sendSize() {
    this.send(RESIZE, JSON.stringify({ Width: this.screen.cols, Height: this.screen.rows }));
  }

  /**
   * @param {number} stream
   * @param {string} text
   */
  send(stream, text) {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(new TextEncoder().encode(String.fromCharCode(stream) + text));
  }
}

/** @param {import("./object.js").Subject} subject */
export async function terminal({ page, target, shown }) {
  const isUp = shown.containers.some(({ role, running }) => running && role === "container");
  const container = containerSelect(shown, isUp ? undefined : shown.containers.find(({ running }) => running)?.name);
  const command = h("input", { ariaLabel: "Command", placeholder: "bash, or else sh", spellcheck: false });
  const [state, parent] = [h("span", { className: "dim", ariaLive: "polite" }), h("div")];
  const form = h("form", {}, container, command, h("button", {}, "Connect"), state);
  page.main.append(form, h("div", { className: "terminal-frame" }, parent));
  const session = new Session(await openScreen(parent, page.signal), (text) => state.replaceChildren(text));
  const start = () => {
    const words = command.value.split(" ").filter(Boolean);
    session.start({ namespace: target.namespace, pod: target.name, container: container.value }, words.length ? [words] : SHELLS);
  };
  container.onchange = start;
  form.onsubmit = (event) => {
    event.preventDefault();
    start();
  };
  page.signal.addEventListener("abort", () => session.close());
  start();
}
