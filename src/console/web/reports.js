// Requests for the four reports and the catalog, and the page's memory of the latest ones.
import { api, isShared, projectPath, request } from './api.js';
import { parseTime } from './format.js';
import { memory } from './memory.js';

/** @typedef {import('./api.js').Json} Json */

/** Viewers of one link share a result that is at most this old. */
const SHARED_AGE_SECONDS = 30;
const REMEMBERED_MAX = 20;
const REMEMBERED_MS = 60000;

/** @type {ReturnType<typeof memory<Json>>} */
const recent = memory(REMEMBERED_MAX, REMEMBERED_MS);

/** Each project's progress of delivery, from the latest response that had it. @type {Map<string, Json>} */
export const deliveries = new Map();

/** @param {string} project @param {Json} response */
function noteDelivery(project, { delivery }) {
  deliveries.set(project, delivery);
  dispatchEvent(new Event('deliverychange'));
}

/** @param {string} project @param {AbortSignal} signal */
export async function projectStatus(project, signal) {
  const status = await api(`${projectPath(project)}/status`, { signal });
  noteDelivery(project, status);
  return status;
}

/** @param {string} project @param {string} name @param {Json} fields @param {AbortSignal} signal */
async function send(project, name, fields, signal) {
  const response = await request(`${projectPath(project)}/${name}`, {
    method: 'POST',
    readOnly: true,
    body: isShared ? { ...fields, max_age_seconds: SHARED_AGE_SECONDS } : fields,
    signal,
  });
  /** @type {Json} */
  const value = await response.json();
  noteDelivery(project, value);
  // Both times are the server's, because the browser's clock may be wrong.
  const ageMs = Date.parse(response.headers.get('Date') ?? '') - parseTime(value.made_at);
  // A project that waits for its first event must show it at once.
  return { value, ageMs: ageMs > 0 ? ageMs : 0, keep: Boolean(value.delivery.last_success) };
}

/**
 * A report that may be up to a minute old. Callers must not change it.
 * @param {string} project @param {string} name @param {Json} fields @param {AbortSignal} signal
 */
export const report = (project, name, fields, signal) =>
  recent.get(JSON.stringify([project, name, fields]), () => send(project, name, fields, signal));

/** A report that bypasses the page's memory. @type {typeof report} */
export const freshReport = async (project, name, fields, signal) =>
  (await send(project, name, fields, signal)).value;

/**
 * A traffic report that may be up to a minute old. Its `responses` has, for each of `lists`, the
 * one with that list. Only the lists that are not remembered are requested.
 * @param {string} project @param {Json} fields @param {string[]} lists @param {AbortSignal} signal
 * @returns {Promise<Json>}
 */
export async function trafficReport(project, fields, lists, signal, path = 'traffic') {
  /** @param {string[]} names */
  async function load(names) {
    const sent = await send(project, path, { ...fields, lists: names }, signal);
    const responses = Object.fromEntries(names.map((name) => [name, sent.value]));
    return { ...sent, value: { ...sent.value, responses } };
  }
  const known = await recent.get(JSON.stringify([project, 'lists', path, fields]), () =>
    load(lists),
  );
  const missing = lists.filter((name) => !known.responses[name]);
  if (missing.length > 0) Object.assign(known.responses, (await load(missing)).value.responses);
  return known;
}

/**
 * The catalog of events, up to a minute old.
 * @param {string} project @param {{ days: number, names_only?: boolean }} query @param {AbortSignal} signal
 */
export const eventCatalog = (project, query, signal) =>
  recent.get(JSON.stringify([project, 'catalog', query]), async () => {
    const value = await api(`${projectPath(project)}/catalog`, { query, signal });
    return { value, keep: value.events.length > 0 };
  });
