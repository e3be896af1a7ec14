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

/** The catalog of events, up to a minute old. @param {string} project @param {number} days @param {AbortSignal} signal */
export const eventCatalog = (project, days, signal) =>
  recent.get(JSON.stringify([project, 'catalog', days]), async () => {
    const value = await api(`${projectPath(project)}/catalog`, { query: { days }, signal });
    return { value, keep: value.events.length > 0 };
  });
