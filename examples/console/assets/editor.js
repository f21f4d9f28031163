// An object as YAML, and its editor: edit, review the diff of a dry run, save.
import { call, poll } from "./api.js";
import { failure, h, plainTable, span } from "./dom.js";
import { may } from "./permissions.js";

/** @typedef {import("./object.js").Subject} Subject */
/** @typedef {import("./object.js").Shown} Shown */
/** @typedef {{path: string, theirs: string, mine: string}} Conflict */
/** @typedef {{saved: boolean, conflicts: Conflict[], diff: string[]}} Outcome */

/**
 * Unsaved edits by UID, which survive a visit to another page.
 * @type {Map<string, {base: string, yaml: string}>}
 */
const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size && event.preventDefault());

const reload = () => dispatchEvent(new Event("hashchange"));

/** @param {Subject} subject */
export async function yaml(subject) {
  const { page, target, shown } = subject;
  const [container, stop] = [h("div", { className: "contents" }), new AbortController()];
  page.signal.addEventListener("abort", () => stop.abort());
  page.main.append(container);
  const draft = drafts.get(shown.uid);
  if (draft) return edit(subject, container, draft);
  const [text, note] = [h("pre", { tabIndex: 0, ariaLabel: "YAML" }, shown.yaml), span("bad")];
  let reveal = false;
  const show = (/** @type {Shown} */ { yaml }) => {
    if (text.textContent !== yaml) text.textContent = yaml;
    note.textContent = "";
  };
  const refused = (/** @type {string} */ message) => (note.textContent = message);
  const refresh = poll("object", () => ({ target, reveal }), stop.signal, show, refused);
  const toggle = h("button", { hidden: !shown.hidden }, "Show values");
  toggle.onclick = () => {
    reveal = !reveal;
    toggle.textContent = reveal ? "Hide values" : "Show values";
    refresh();
  };
  const open = h("button", { hidden: !(page.hasEditor && (await may("update", target))) }, shown.hidden ? "Show values and edit" : "Edit");
  open.onclick = async () => {
    /** @type {Shown | void} */
    const fresh = await call("object", { target, reveal: true }, page.signal).catch((error) => note.replaceChildren(failure(error)));
    if (!fresh) return;
    stop.abort();
    edit(subject, container, { base: fresh.yaml, yaml: fresh.yaml });
  };
  container.append(h("div", { className: "bar" }, note, toggle, open), text);
}

/**
 * @param {Subject} subject
 * @param {HTMLElement} container
 * @param {{base: string, yaml: string}} draft
 */
function edit(subject, container, draft) {
  const { uid } = subject.shown;
  const [position, problem] = [span("dim"), h("div", { ariaLive: "assertive" })];
  const text = h("textarea", { value: draft.yaml, ariaLabel: "YAML", spellcheck: false, selectionStart: 0, selectionEnd: 0 });
  const check = () => submit(subject, container, draft, undefined).catch((error) => problem.replaceChildren(failure(error)));
  text.oninput = () => {
    draft.yaml = text.value;
    if (draft.yaml === draft.base) drafts.delete(uid);
    else drafts.set(uid, draft);
  };
  text.onkeyup =
    text.onclick =
    text.onfocus =
      () => {
        position.textContent = `Line ${text.value.slice(0, text.selectionStart).split("\n").length}. Ctrl+Enter reviews the changes.`;
      };
  text.onkeydown = (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    const indent = text.value.slice(0, text.selectionStart).split("\n").at(-1)?.match(/^ */)?.[0];
    // Unlike a change of the value, this command can be undone.
    if (event.ctrlKey || event.metaKey) check();
    else document.execCommand("insertText", false, `\n${indent}`);
  };
  const buttons = [h("button", { onclick: () => close(uid) }, "Discard"), h("button", { className: "primary", onclick: check }, "Review")];
  container.replaceChildren(h("div", { className: "bar" }, position, ...buttons), problem, text);
  text.focus();
}

/** @param {string} uid */
function close(uid) {
  drafts.delete(uid);
  reload();
}

/**
 * Saves the draft over the conflicts in `overwrite`, or without them makes a dry run. Shows the review unless it was saved.
 * @param {Subject} subject
 * @param {HTMLElement} container
 * @param {{base: string, yaml: string}} draft
 * @param {Conflict[] | undefined} overwrite
 */
async function submit(subject, container, draft, overwrite) {
  /** @type {Outcome} */
  const { saved, conflicts, diff } = await call("edit", { target: subject.target, ...draft, dryRun: !overwrite, overwrite });
  if (saved) return close(subject.shown.uid);
  const problem = h("div", { ariaLive: "assertive" }, ...(conflicts.length ? [conflictNotice(conflicts)] : []));
  const onclick = () => submit(subject, container, draft, conflicts).catch((error) => problem.replaceChildren(failure(error)));
  const save = h("button", { className: "primary", onclick, disabled: !diff.length }, conflicts.length ? "Overwrite" : "Save");
  const back = h("button", { onclick: () => edit(subject, container, draft) }, "Back");
  const discard = h("button", { onclick: () => close(subject.shown.uid) }, "Discard");
  const verdict = diff.length ? "The API server accepts this change in a dry run. Nothing is saved yet." : "Saving would change nothing.";
  const lines = diff.map((line) => h("div", { className: { "+": "good", "-": "bad" }[line[0]] ?? "dim" }, line));
  const view = h("pre", { className: "diff", tabIndex: 0, ariaLabel: "Changes" }, ...lines);
  container.replaceChildren(h("div", { className: "bar" }, span("", verdict), discard, back, save), problem, view);
  (conflicts.length || !diff.length ? back : save).focus();
}

/** @param {Conflict[]} conflicts */
function conflictNotice(conflicts) {
  const value = (/** @type {string} */ text) => h("span", { title: text }, text || "(removed)");
  const rows = conflicts.map(({ path, theirs, mine }) => [value(path), value(theirs), value(mine)]);
  const notice = h("div", { className: "verdict warn" }, h("p", {}, "These fields were changed by someone else while you were editing."));
  return h("section", {}, notice, plainTable(["Field", "Now", "Yours"], rows));
}
