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
  time,
  toast,
} from './components.js';
import { ask, showDetails } from './dialog.js';
import { isDailyId } from './daily_id.js';
import { h } from './dom.js';
import { errorStack } from './error_stack.js';
import { EVENT_FIELDS, EVENT_NAME, interaction, isView, ownText } from './event_text.js';
import { asText, capitalize } from './format.js';
import { PAGE_ROWS, pagedTable, recentFirst } from './live.js';
import { routeParams, setParams, withParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */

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
    [summary, errorStack(event?.properties?.$exception_list), event && jsonBlock(event)],
    state !== 'deleted' && editButtons(project, uuid),
  );
}

/** @param {string} project @param {Json} row @param {string} label */
export const eventButton = (project, { uuid }, label) =>
  can('events:read') ? button(label, () => showEvent(project, uuid), 'link') : label;

/** @param {Json} row */
function detailCell(row) {
  const place = row.url.replace(/^https?:\/\//, '') || row.path;
  const text = (isView(row) && place) || interaction(row) || ownText(row) || place;
  return h('span', { class: 'preview', title: text }, text);
}

/**
 * The listed events with all their properties, in the same order.
 * @param {AbortSignal} signal @param {string} project @param {Json[]} rows @returns {Promise<Json[]>}
 */
export async function wholeEvents(signal, project, rows) {
  const keys = rows.map((row) => `(${quote(row.received_at)}, ${quote(row.uuid)})`);
  const sql = `SELECT toString(event_id) AS id, uuid, ${EVENT_NAME} AS name, timestamp, received_at,
      distinct_id, session_id, properties, context
    FROM events WHERE (received_at, uuid) IN (${keys})
    ORDER BY indexOf([${rows.map((row) => quote(row.id))}], id)`;
  return (await runSql(project, sql, signal)).data;
}

/**
 * Finds the page's keys first, so that only its own properties are read.
 * @param {string} search @param {string[]} users @param {string | undefined} before
 * @param {Json} [span] Of the operation get-arrivals.
 */
function latestSql(search, users, before, span) {
  const arrived = span ? `toDate(received_at) >= ${quote(span.since)}` : '1';
  const conditions = [
    arrived,
    span ? `event_id > ${quote(span.after_id)}` : '1',
    before ? `event_id < ${quote(before)}` : '1',
    search
      ? `(positionCaseInsensitiveUTF8(${EVENT_NAME}, ${quote(search)}) OR distinct_id IN (${users.map(quote)}))`
      : '1',
  ];
  return `SELECT ${EVENT_FIELDS}
    FROM events WHERE ${arrived} AND (received_at, uuid) IN (
      SELECT received_at, uuid FROM events WHERE ${conditions.join(' AND ')}
      ORDER BY event_id DESC LIMIT ${PAGE_ROWS + 1})
    ORDER BY event_id DESC`;
}

/** A search of persons returns no more of a person's IDs. */
const FOUND_IDS_MAX = 10;
const EMAIL = /^\s*[^\s@]{1,64}@[^\s@]{1,190}\s*$/;

/**
 * The text as an ID, and the IDs of those who have it as their email address. Their daily IDs' events may be
 * someone else's.
 * @param {string} project @param {string} text @param {AbortSignal} signal @returns {Promise<string[]>}
 */
async function usersOf(project, text, signal) {
  if (!EMAIL.test(text)) return [text];
  const { persons } = await api(`${projectPath(project)}/persons/search`, {
    query: { text },
    signal,
  });
  const owners = persons.filter(
    (/** @type {Json} */ { email }) => email.toLowerCase() === text.trim().toLowerCase(),
  );
  const ids = [text];
  for (let owner of owners) {
    if (owner.distinct_ids.length === FOUND_IDS_MAX) {
      const query = { distinct_id: owner.person_id };
      owner = await api(`${projectPath(project)}/persons`, { query, signal });
    }
    ids.push(...owner.distinct_ids.filter((/** @type {string} */ id) => !isDailyId(id)));
  }
  return ids;
}

/** @type {import('./projects.js').Tab} */
export function eventsTab(signal, { id }) {
  let search = routeParams().get('search') ?? '';
  /** @type {string[] | undefined} */
  let users;
  let shortSpans = 0; // those that have not filled a page of this search
  const list = pagedTable(signal, {
    async load(before, current) {
      const ids = (users ??= await usersOf(id, search, current));
      const { spans } = await api(`${projectPath(id)}/arrivals`, { signal: current });
      return recentFirst(spans.slice(shortSpans), async (span) => {
        shortSpans = span ? spans.indexOf(span) : spans.length;
        const { data } = await runSql(id, latestSql(search, ids, before, span), current);
        return {
          rows: data.slice(0, PAGE_ROWS),
          next: data.length > PAGE_ROWS ? data[PAGE_ROWS - 1].id : null,
        };
      });
    },
    columns: [
      ['Event', (row) => eventButton(id, row, row.name)],
      [
        'User',
        (row) =>
          row.distinct_id && link(row.distinct_id, personRoute(id, row.distinct_id), 'preview'),
      ],
      ['Details', detailCell, 'wide'],
      ['Happened', (row) => time(row.timestamp), 'number'],
      ['Received', (row) => time(row.received_at), 'number'],
    ],
    keepsPage: true,
    forDownload: (rows) => wholeEvents(signal, id, rows),
    whenEmpty: () =>
      search
        ? empty(
            'No matching events',
            'Search for part of an event name, or a whole user ID or email address.',
          )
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
    value: search,
  });
  const filter = form(
    'row',
    () => {
      search = input.value;
      setParams({ search });
      [users, shortSpans] = [undefined, 0];
      list.restart();
    },
    input,
    h('button', {}, 'Search'),
  );
  return card({ title: 'Latest events', actions: filter }, list);
}
