// Events, corrections and deletions that ClickHouse refused.
import { api, can, post, projectPath } from './api.js';
import { button, card, code, empty, time, toast } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { editButtons, showEvent } from './events.js';
import { capitalize, count } from './format.js';
import { PAGE_ROWS, pagedTable, postButton, refreshAll } from './live.js';

/** @typedef {import('./api.js').Json} Json */

/** @type {Record<number, string>} */
const CAUSES = { 40: 'Damaged on disk', 469: 'Violates a constraint', 321: 'Value out of range' };

/** @param {Json} row */
const cause = ({ error_code: errorCode }) =>
  `${CAUSES[errorCode] ?? 'ClickHouse error'} (code ${errorCode})`;

/** @param {AbortSignal} signal @param {string} id */
function rejectedMutations(signal, id) {
  const path = `${projectPath(id)}/mutations`;
  /** @param {Json} row */
  const discard = (row) =>
    ask(
      {
        title: 'Discard this correction?',
        confirm: 'Discard correction',
        destructive: true,
        action: () => post(`${path}/${row.revision}/cancel`),
      },
      h('p', {}, 'The previous revision of ', code(row.uuid), ' becomes current again.'),
    );
  return card(
    { title: 'Rejected corrections and deletions' },
    pagedTable(signal, {
      async load(after, current) {
        const query = { state: 'rejected', limit: PAGE_ROWS, after_revision: after };
        const page = await api(path, { query, signal: current });
        return { rows: page.mutations, next: page.next_after_revision };
      },
      columns: [
        ['Event', (row) => code(row.uuid)],
        ['Kind', (row) => capitalize(row.kind)],
        ['Cause', cause],
        [
          'Actions',
          (row) =>
            can('events:edit') && [
              postButton('Retry', `${path}/${row.revision}/retry`, 'Queued for delivery.'),
              row.kind === 'correction' && button('Discard', () => discard(row), 'danger'),
            ],
          'actions',
        ],
      ],
      whenEmpty: () => h('p', { class: 'padded muted' }, 'None.'),
    }),
  );
}

/** Adds each event's name and user, which the list does not have. @param {string} project */
function describer(project) {
  /** @type {Map<string, Json | undefined>} */
  let known = new Map();
  return async (/** @type {Json[]} */ rows, /** @type {AbortSignal} */ signal) => {
    const found = new Map();
    for (const { uuid } of can('query:read') ? rows : []) {
      // A damaged event cannot be read, and is listed by its UUID alone.
      found.set(
        uuid,
        known.has(uuid)
          ? known.get(uuid)
          : await api(`${projectPath(project)}/events/${uuid}`, { signal }).then(
              ({ event }) => event,
              () => undefined,
            ),
      );
    }
    if (!signal.aborted) known = found;
    return rows.map((row) => ({ ...row, content: found.get(row.uuid) }));
  };
}

/** @type {import('./projects.js').Tab} */
export function quarantineTab(signal, { id }) {
  const path = `${projectPath(id)}/quarantined-events`;
  const describe = describer(id);
  const retryAll = button('Retry all', async () => {
    toast(`${count((await post(`${path}/retry`, {})).requeued, 'event')} queued for delivery.`);
    refreshAll();
  });
  const list = pagedTable(signal, {
    async load(after, current) {
      const page = await api(path, {
        query: { limit: PAGE_ROWS, after_event_id: after },
        signal: current,
      });
      retryAll.hidden = page.events.length === 0;
      return { rows: await describe(page.events, current), next: page.next_after_event_id };
    },
    columns: [
      [
        'Event',
        ({ uuid, content }) => [
          button(content?.event || content?.type || code(uuid), () => showEvent(id, uuid), 'link'),
          content && div('muted', content.distinct_id),
        ],
      ],
      ['Cause', cause],
      ['Since', (row) => time(row.quarantined_at)],
      [
        'Actions',
        (row) =>
          can('events:edit') && [
            postButton('Retry', `${path}/${row.event_id}/retry`, 'Queued for delivery.'),
            ...editButtons(id, row.uuid),
          ],
        'actions',
      ],
    ],
    whenEmpty: () =>
      empty('Nothing is quarantined', 'Events that ClickHouse refuses are kept here.'),
  });
  const note = 'Fix the cause in ClickHouse and retry, or correct or delete the event.';
  return [
    card({ title: 'Quarantined events', note, actions: can('events:edit') && retryAll }, list),
    rejectedMutations(signal, id),
  ];
}
