// Scale, restart, cordon and delete, each after a confirmation.
import { call } from "./api.js";
import { h, reason } from "./dom.js";
import { may } from "./permissions.js";
import { listHref, nameOf, WORKLOADS } from "./routes.js";

/** @typedef {import("./object.js").Subject} Subject */

/**
 * The dialog stays open with the API server's answer if that refuses. Cancel has the focus, unless there is a field.
 * @param {Subject} subject
 * @param {string} verb
 * @param {string} effect
 * @param {() => unknown} action
 * @param {Node[]} fields
 */
function confirm({ page, target, shown }, verb, effect, action, ...fields) {
  const problem = h("p", { className: "bad" });
  problem.setAttribute("role", "alert");
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    try {
      await call("act", { target, uid: shown.uid, action: action() });
      dialog.close();
      location.replace(verb === "Delete" ? listHref(target) : location.hash);
      if (verb !== "Delete") dispatchEvent(new Event("hashchange"));
    } catch (error) {
      problem.textContent = reason(error);
    }
  };
  const title = `${verb} ${target.kind} ${target.namespace && `${target.namespace}/`}${target.name}?`;
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const form = h(
    "form",
    { onsubmit },
    h("h2", {}, title),
    h("p", {}, effect),
    h("p", { className: "dim" }, page.title),
    ...fields,
    problem,
    cancel,
    h("button", {}, verb),
  );
  /** @type {HTMLDialogElement} */
  const dialog = h("dialog", { ariaLabel: title, onclose: () => dialog.remove() }, form);
  page.main.append(dialog);
  dialog.showModal();
}

/**
 * The buttons that apply to an object, and that the user may use.
 * @param {Subject} subject
 */
export async function actions(subject) {
  const { target, shown } = subject;
  const [mayScale, mayPatch, mayDelete] = await Promise.all([may("patch", target, "scale"), may("patch", target), may("delete", target)]);
  const button = (/** @type {Parameters<typeof confirm> extends [unknown, ...infer Rest] ? Rest : never} */ ...rest) => {
    return h("button", { className: rest[0] === "Delete" ? "bad" : "", onclick: () => confirm(subject, ...rest) }, rest[0]);
  };
  const count = h("input", { type: "number", min: "0", required: true, value: String(shown.replicas ?? "") });
  const cordon = () => ({ cordon: !shown.cordoned });
  const offered = [
    mayScale &&
      target.scalable &&
      button("Scale", "Pods are added or terminated.", () => ({ scale: count.valueAsNumber }), h("label", {}, "Replicas ", count)),
    mayPatch &&
      WORKLOADS.some((kind) => nameOf(kind) === nameOf(target)) &&
      button("Restart", "A rollout replaces its pods.", () => ({ restart: new Date().toISOString() })),
    mayPatch &&
      nameOf(target) === "nodes" &&
      (shown.cordoned
        ? button("Uncordon", "Pods are scheduled to it again.", cordon)
        : button("Cordon", "It gets no new pods; those on it stay.", cordon)),
    mayDelete && button("Delete", "What it owns is deleted too. This cannot be undone.", () => ({ delete: null })),
  ];
  return offered.flatMap((button) => button || []);
}
