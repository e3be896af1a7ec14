// A project's latest events, and the dialogs that show, correct and delete one.
import { api, apiExact, can, keepsNumbers, parseExact, projectPath, quote, runSql } from './api.js';
import {
  button,
  card,
  code,
  empty,
  facts,
  field,
  form,
  jsonBlock,
  link,
  preview,
  time,
  toast,
} from './components.js';
import { ask, showDetails } from './dialog.js';
import { h } from './dom.js';
import { asText, capitalize } from './format.js';
import { PAGE_ROWS, pagedTable } from './live.js';
import { withParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */

const LABEL = "if(event = '', type, event)";
/** The columns that nameCell and detailCell need. */
export const EVENT_FIELDS = `toString(event_id) AS id, uuid, ${LABEL} AS name, timestamp, leftUTF8(properties, 300) AS excerpt,
  leftUTF8(coalesce(nullIf(JSONExtractString(properties, '$current_url'), ''), nullIf(JSONExtractString(properties, '$pathname'), ''),
    nullIf(JSONExtractString(context, 'page', 'url'), ''), if(type = 'page', JSONExtractString(properties, 'url'), '')), 300) AS url`;

/** @param {string} project @param {string} id A distinct id or a person's UUID. */
export const personRoute = (project, id) => withParams(`projects/${project}/persons`, { id });

/** @param {string} project @param {string} uuid */
const eventPath = (project, uuid) => `${projectPath(project)}/events/${uuid}`;

const reasonField = () =>
  field('Reason, for the audit log (optional)', h('input', { name: 'reason' }));

/** @param {string} path */
async function correctEvent(path) {
  if (!keepsNumbers)
    throw new Error('This browser would round large numbers. Use tallyman event correct.');
  const { revision, event } = await apiExact(path);
  const editor = h(
    'textarea',
    { rows: 14, spellcheck: 'false', required: true },
    JSON.stringify(event, null, 2),
  );
  /** @param {FormData} data */
  async function action(data) {
    const reason = data.get('reason') || undefined;
    await api(path, {
      method: 'PUT',
      body: { expected_revision: revision, event: parseExact(editor.value), reason },
    });
    toast('Correction saved.');
  }
  ask(
    { title: 'Correct event', confirm: 'Save correction', action },
    field('Event as JSON', editor),
    reasonField(),
  );
}

/** @param {string} path */
async function deleteEvent(path) {
  const { uuid, revision, event } = await api(path);
  /** @param {FormData} data */
  async function action(data) {
    await api(path, {
      method: 'DELETE',
      query: { expected_revision: revision, reason: String(data.get('reason')) },
    });
    toast('Event deleted.');
  }
  ask(
    { title: 'Delete this event?', confirm: 'Delete event', destructive: true, action },
    facts({ Event: event?.event, UUID: code(uuid) }),
    h('p', {}, 'This cannot be undone, and sending the event again does not bring it back.'),
    reasonField(),
  );
}

/** @param {string} project @param {string} uuid */
export const editButtons = (project, uuid) =>
  can('events:edit') && can('events:read')
    ? [
        can('query:read') && button('Correct', () => correctEvent(eventPath(project, uuid))),
        button('Delete', () => deleteEvent(eventPath(project, uuid)), 'danger'),
      ]
    : [];

/** @param {string} project @param {string} uuid */
export async function showEvent(project, uuid) {
  const { state, revision, event } = await apiExact(eventPath(project, uuid));
  const summary = facts({ UUID: code(uuid), State: capitalize(state), Revision: asText(revision) });
  showDetails(
    'Event',
    [summary, event && jsonBlock(event)],
    state !== 'deleted' && editButtons(project, uuid),
  );
}

/** @param {string} project @param {Json} row */
export const nameCell = (project, { name, uuid }) =>
  can('events:read') ? button(name, () => showEvent(project, uuid), 'link') : name;

/** @param {Json} row */
export const detailCell = ({ url, excerpt }) =>
  url
    ? h('span', { class: 'preview', title: url }, url.replace(/^https?:\/\//, ''))
    : preview(excerpt);

/**
 * Finds the page's keys first, so that only its own properties are read.
 * @param {string} search @param {string | undefined} before
 */
function latestSql(search, before) {
  const conditions = [
    before ? `event_id < ${quote(before)}` : '1',
    search
      ? `(positionCaseInsensitiveUTF8(${LABEL}, ${quote(search)}) OR distinct_id = ${quote(search)})`
      : '1',
  ];
  return `SELECT ${EVENT_FIELDS}, distinct_id, received_at
    FROM events WHERE (received_at, uuid) IN (
      SELECT received_at, uuid FROM events WHERE ${conditions.join(' AND ')}
      ORDER BY event_id DESC LIMIT ${PAGE_ROWS + 1})
    ORDER BY event_id DESC`;
}

/** @type {import('./projects.js').Tab} */
export function eventsTab(signal, { id }) {
  let search = '';
  const list = pagedTable(signal, {
    async load(before, current) {
      const { data } = await runSql(id, latestSql(search, before), current);
      return {
        rows: data.slice(0, PAGE_ROWS),
        next: data.length > PAGE_ROWS ? data[PAGE_ROWS - 1].id : null,
      };
    },
    columns: [
      ['Event', (row) => nameCell(id, row)],
      [
        'User',
        (row) =>
          row.distinct_id && link(row.distinct_id, personRoute(id, row.distinct_id), 'preview'),
      ],
      ['Details', detailCell, 'wide'],
      ['Happened', (row) => time(row.timestamp), 'number'],
      ['Received', (row) => time(row.received_at), 'number'],
    ],
    whenEmpty: () =>
      search
        ? empty('No matching events', 'Search for part of an event name, or a whole user ID.')
        : empty(
            'No events yet',
            'They appear here once they are delivered.',
            link('Connect an SDK', `projects/${id}/setup`, 'button primary'),
          ),
  });
  const input = h('input', {
    type: 'search',
    'aria-label': 'Event name or user ID',
    placeholder: 'Event or user ID',
  });
  const filter = form(
    'row',
    () => {
      search = input.value.trim();
      list.restart();
    },
    input,
    h('button', {}, 'Search'),
  );
  return card({ title: 'Latest events', actions: filter }, list);
}
