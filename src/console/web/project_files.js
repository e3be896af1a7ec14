// Says how many of a project's files wait for delivery, and why.
import { api, can } from './api.js';
import { notice, stats } from './components.js';
import { h } from './dom.js';
import { bytes, number, relative } from './format.js';
import { live } from './live.js';
import { concernsFiles, problemList } from './problems.js';
import { projectStatus } from './reports.js';

/** @typedef {import('./api.js').Json} Json */

/** @param {Json} files Of a project's status. */
const figures = ({ waiting, waiting_bytes: size, parked, oldest_accepted_at: oldest, refused }) =>
  stats(
    [
      'In delivery',
      number(waiting),
      oldest ? `${bytes(size)}; oldest arrived ${relative(oldest)}` : 'Nothing is in delivery',
    ],
    ['Parked', number(parked), 'Not retried automatically'],
    ['Refused uploads', number(refused), 'Since the server started'],
  );

/** @param {Json} files */
const latestRefusal = ({ last_refusal: reason, last_refused_at: at }) =>
  reason && h('p', { class: 'muted' }, `Last refused ${relative(at)}: ${reason}`);

/** The server's own problems, such as a pause, hold up every project. @param {AbortSignal} signal */
async function serverProblems(signal) {
  /** @type {Json[]} */
  const problems = can('instance:admin') ? (await api('/api/v1/status', { signal })).problems : [];
  return problems.filter(({ code, subject }) => !subject || code.startsWith('child_'));
}

/** For a key that may list deliveries, but not read the status. @param {string} project @param {AbortSignal} signal */
async function latestFailure(project, signal) {
  const query = { project, state: 'retry_wait', limit: 1, newest_first: true };
  const [failed] = (await api('/api/v1/deliveries', { query, signal })).deliveries;
  return (
    failed?.error &&
    notice(h('strong', {}, 'Files cannot be delivered'), h('p', { class: 'detail' }, failed.error))
  );
}

/** @param {AbortSignal} signal @param {string} project */
export const waitingFiles = (signal, project) =>
  live(signal, async (current) => {
    if (!can('events:read', 'query:read')) return latestFailure(project, current);
    const [{ files, problems }, general] = await Promise.all([
      projectStatus(project, current),
      serverProblems(current),
    ]);
    return [
      problemList([...general, ...problems].filter(concernsFiles)),
      files && figures(files),
      files && latestRefusal(files),
    ];
  });
