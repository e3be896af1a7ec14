// Erasing a person, and the progress and report of each erasure.
import { TOKEN_KEY, api, isShared, post, projectPath } from './api.js';
import {
  badge,
  card,
  checkbox,
  facts,
  filled,
  link,
  table,
  textField,
  time,
} from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { capitalize, count, number } from './format.js';
import { PAGE_ROWS, live, pagedTable } from './live.js';
import { announceChange } from './memory.js';

/** @typedef {import('./api.js').Json} Json */

/** @type {Record<string, import('./components.js').Tone>} */
const TONES = {
  done: 'good',
  erased: 'good',
  removed: 'good',
  waiting: 'warn',
  pending: 'warn',
  kept: 'warn',
  blocked: 'bad',
};

const POLL_MS = 1000;

/** @param {string} project */
const erasuresPath = (project) => `${projectPath(project)}/user-erasures`;

/** @param {string} project @param {string} id */
const erasureRoute = (project, id) => `projects/${project}/persons?erasure=${id}`;

/** @param {string} name */
const words = (name) => capitalize(name.replaceAll('_', ' ').replace('sqlite', 'SQLite'));

/** @param {Json} item */
const stateBadge = ({ state }) => badge(words(state), TONES[state]);

/**
 * Until the person is hidden, a new report still counts them. This goes on when the user leaves the page.
 * @param {string} path Of the erasure.
 */
async function announceOnceHidden(path) {
  const erasure = await api(path).catch(() => null);
  if (erasure?.hidden) announceChange(path);
  else if (localStorage.getItem(TOKEN_KEY)) setTimeout(announceOnceHidden, POLL_MS, path);
}

/** Every tab waits for an erasure, because the one that began it may be closed. */
const otherTabs = new BroadcastChannel('tallyman.erasures');
otherTabs.onmessage = (/** @type {{ data: string }} */ { data }) =>
  isShared || announceOnceHidden(data);

/** @param {string} project @param {Json} person @param {string} name */
export function erasePerson(project, person, name) {
  /** @param {FormData} data */
  async function action(data) {
    const { erasure_id: id } = await post(erasuresPath(project), {
      ...filled(data),
      user: person.person_id,
      by: 'person_id',
      physical: data.has('physical'),
    });
    const path = `${erasuresPath(project)}/${id}`;
    otherTabs.postMessage(path);
    announceOnceHidden(path);
    location.replace(`#/${erasureRoute(project, id)}`);
  }
  ask(
    { title: `Erase “${name}”?`, confirm: 'Erase person', destructive: true, action },
    h(
      'p',
      {},
      `This deletes the profile and all events of ${count(person.distinct_ids.length, 'ID')}. It cannot be undone.`,
    ),
    textField('Reason, kept permanently: leave out personal data (optional)', 'reason'),
    checkbox('Also remove the bytes from the database files, which takes longer', 'physical', true),
  );
}

/** What an erasure has achieved, once its searches have ended. @param {Json} erasure */
function outcome({ matched, state }) {
  if (!matched) {
    return 'No events and no profile matched this ID, so this erasure hides nobody. Unless the person is already erased, search for them under Persons.';
  }
  return state === 'done'
    ? 'The person is hidden from all queries.'
    : 'The person is hidden from all queries. You can close this page: the server goes on to remove the bytes, which can take minutes. A backup that starts before the erasure is done can still hold their data.';
}

/** @param {AbortSignal} signal @param {string} project @param {string} id */
export const erasureReport = (signal, project, id) =>
  live(signal, async (current) => {
    const erasure = await api(`${erasuresPath(project)}/${encodeURIComponent(id)}`, {
      signal: current,
    });
    const places = erasure.places.filter(
      (/** @type {Json} */ { state }) => erasure.matched || state === 'kept' || state === 'pending',
    );
    return card(
      { title: `Erasure ${erasure.erasure_id}`, actions: stateBadge(erasure) },
      div(
        'padded',
        erasure.hidden && h('p', { role: 'status' }, outcome(erasure)),
        facts({
          Step: erasure.state !== 'done' && words(erasure.step),
          'Waiting for': erasure.waiting_for,
          Note: erasure.note,
          Deleted: `${count(erasure.deleted, 'event')} of ${count(erasure.ids, 'ID')}`,
          Requested: [time(erasure.requested_at), ` by ${erasure.actor}`],
          Reason: erasure.reason,
        }),
      ),
      places.length > 0 &&
        table(
          [
            ['Place', (row) => words(row.place)],
            ['State', stateBadge],
            ['Items', (row) => 'count' in row && number(row.count), 'number'],
            ['Details', (row) => row.detail],
          ],
          places,
        ),
    );
  });

/** @param {AbortSignal} signal @param {string} project */
export const erasureList = (signal, project) =>
  card(
    { title: 'Erasures' },
    pagedTable(signal, {
      async load(after, current) {
        const page = await api(erasuresPath(project), {
          query: { limit: PAGE_ROWS, after_erasure_id: after },
          signal: current,
        });
        return { rows: page.erasures, next: page.next_after_erasure_id };
      },
      columns: [
        [
          'Erasure',
          (row) => [
            link(`Erasure ${row.erasure_id}`, erasureRoute(project, row.erasure_id)),
            div('muted', row.reason),
          ],
        ],
        ['State', stateBadge],
        ['Events', (row) => number(row.deleted), 'number'],
        ['Requested', (row) => time(row.requested_at), 'number'],
      ],
      whenEmpty: () => h('p', { class: 'padded muted' }, 'None.'),
    }),
  );
