// Kinds, and the addresses of their pages.

/** @typedef {{group: string, version: string, resource: string, kind: string, namespaced: boolean, scalable?: boolean}} Kind */
/** @typedef {{kinds: Kind[], title: string, home: string, hasEditor: boolean, hasTerminal: boolean}} Cluster */
/** @typedef {Cluster & {namespace: string, signal: AbortSignal, main: HTMLElement}} Page */
/** @typedef {{group: string, kind: string, namespace: string, name: string}} Link */

/**
 * @param {string} group
 * @param {string} resource
 * @param {string} kind
 * @param {boolean} namespaced
 * @returns {Kind}
 */
const v1 = (group, resource, kind, namespaced = true) => ({ group, version: "v1", resource, kind, namespaced });

export const PODS = v1("", "pods", "Pod");
export const NODES = v1("", "nodes", "Node", false);
export const EVENTS = v1("", "events", "Event");
export const CLAIMS = v1("", "persistentvolumeclaims", "PersistentVolumeClaim");
export const NAMESPACES = v1("", "namespaces", "Namespace", false);
export const SERVICES = v1("", "services", "Service");
export const CONFIG_MAPS = v1("", "configmaps", "ConfigMap");
export const SECRETS = v1("", "secrets", "Secret");
export const INGRESSES = v1("networking.k8s.io", "ingresses", "Ingress");
export const CRON_JOBS = v1("batch", "cronjobs", "CronJob");
export const JOBS = v1("batch", "jobs", "Job");
export const POLICIES = v1("networking.k8s.io", "networkpolicies", "NetworkPolicy");
export const WORKLOADS = [
  v1("apps", "deployments", "Deployment"),
  v1("apps", "statefulsets", "StatefulSet"),
  v1("apps", "daemonsets", "DaemonSet"),
];

/**
 * As kubectl takes it, such as `deployments.apps`.
 * @param {Kind} kind
 */
export const nameOf = (kind) => (kind.group ? `${kind.resource}.${kind.group}` : kind.resource);

/** @param {string[]} parts */
export const href = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;

/** @param {Kind} kind */
export const listHref = (kind) => href("list", nameOf(kind));

/**
 * @param {Kind} kind
 * @param {{namespace: string, name: string}} object
 * @param {string[]} tab
 */
export const objectHref = (kind, { namespace, name }, ...tab) => href("object", nameOf(kind), namespace, name, ...tab);

/**
 * A kind within the namespace that the user has chosen.
 * @param {Page} page
 * @param {Kind} kind
 */
export const within = (page, kind) => ({ ...kind, namespace: kind.namespaced ? page.namespace : "" });

/**
 * The object that a link refers to, if the cluster serves its kind.
 * @param {Page} page
 * @param {Link} link
 */
export function resolve(page, { group, kind, namespace, name }) {
  const found = page.kinds.find((it) => it.group === group && it.kind === kind);
  return found && { ...found, namespace: found.namespaced ? namespace : "", name };
}
