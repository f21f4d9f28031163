// What the user may do, so that nothing is offered that would be refused.
import { call } from "./api.js";

/** @typedef {{group: string, resource: string, namespace?: string, name?: string}} Target */

const CACHE_MILLISECONDS = 30000;
/** @type {Map<string, Promise<boolean>>} */ const cache = new Map();
/** @type {{check: unknown, resolve: (isAllowed: boolean) => void}[]} */ let batch = [];

async function flush() {
  const waiting = batch;
  batch = [];
  const checks = waiting.map(({ check }) => check);
  // Without an answer, the action is offered, and the API server decides.
  /** @type {boolean[]} */ const answers = await call("allowed", checks).catch(() => []);
  for (const [at, { resolve }] of waiting.entries()) resolve(answers[at] ?? true);
}

/**
 * Checks that are made together share one request.
 * @param {string} verb
 * @param {Target} target
 * @param {string} [subresource]
 */
export function may(verb, { group, resource, namespace = "", name = "" }, subresource = "") {
  const check = { verb, group, resource, subresource, namespace, name };
  const key = JSON.stringify(check);
  const cached = cache.get(key);
  if (cached) return cached;
  /** @type {Promise<boolean>} */
  const answer = new Promise((resolve) => batch.push({ check, resolve }) === 1 && queueMicrotask(flush));
  cache.set(key, answer);
  setTimeout(() => cache.delete(key), CACHE_MILLISECONDS);
  return answer;
}

/**
 * The targets that the user may list.
 * @template {Target} T
 * @param {T[]} targets
 */
export async function listable(targets) {
  const answers = await Promise.all(targets.map((target) => may("list", target)));
  return targets.filter((_, at) => answers[at]);
}

/**
 * Fails with a plain sentence unless the user may list one of the targets.
 * @template {Target} T
 * @param {string} what
 * @param {T[]} targets
 */
export async function requireList(what, ...targets) {
  const allowed = await listable(targets);
  const namespace = targets.find((target) => target.namespace)?.namespace;
  if (allowed.length) return allowed;
  throw new Error(`You may not list ${what}${namespace ? ` in the namespace ${namespace}. Enter another one above` : ""}.`);
}
