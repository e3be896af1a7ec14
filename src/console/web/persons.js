// The search for persons, and one person's profile, ids and timeline.
import { api, apiExact, can, projectPath, runSql } from './api.js';
import {
  badge,
  button,
  card,
  code,
  empty,
  facts,
  form,
  link,
  preview,
  stats,
  time,
} from './components.js';
import { div, h } from './dom.js';
import { erasePerson, erasureList, erasureReport } from './erasure.js';
import { EVENT_FIELDS, detailCell, nameCell, personRoute } from './events.js';
import { asText, count, localTime, number } from './format.js';
import { PAGE_ROWS, live, pagedTable } from './live.js';
import { routeParams, setParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */

const IDS_SHOWN = 100;
const IDLE_MS = 60000;

/** @param {unknown} value */
const textOf = (value) => (typeof value === 'string' ? value : '');

/** @param {Json} person */
const displayName = ({
  properties: { name, email, $name, $email } = {},
  distinct_ids: ids,
  person_id: id,
}) => textOf(name) || textOf($name) || textOf(email) || textOf($email) || ids[0] || id;

/** @param {Json} person */
const kindBadge = ({ is_identified: identified }) =>
  identified ? badge('Identified', 'good') : badge('Anonymous');

/** The persons of the latest events. Only their profiles are joined, because all of them may not fit in memory. */
const LATEST_SQL = `WITH (SELECT groupArray((person_id, ids, latest)) FROM (
    SELECT person_id, groupUniqArray(3)(distinct_id) AS ids, max(timestamp) AS latest
    FROM (SELECT person_id, distinct_id, timestamp FROM person_events ORDER BY timestamp DESC LIMIT 2000)
    GROUP BY person_id ORDER BY latest DESC LIMIT ${PAGE_ROWS})) AS recent
  SELECT toString(id) AS person_id, is_identified, distinct_ids, last_seen, profile
  FROM (SELECT one.1 AS id, one.2 AS distinct_ids, one.3 AS last_seen FROM (SELECT arrayJoin(recent) AS one)) AS seen
  LEFT JOIN (SELECT person_id AS id, is_identified, properties AS profile FROM persons
             WHERE person_id IN (SELECT tupleElement(arrayJoin(recent), 1))) AS known USING id
  ORDER BY last_seen DESC`;

/** @param {string} project @param {string} text @param {AbortSignal} signal @returns {Promise<Json[]>} */
async function findPersons(project, text, signal) {
  if (text)
    return (
      await api(`${projectPath(project)}/persons/search`, {
        query: { text, limit: PAGE_ROWS },
        signal,
      })
    ).persons;
  const { data } = await runSql(project, LATEST_SQL, signal);
  return data.map((/** @type {Json} */ row) => ({
    ...row,
    properties: JSON.parse(row.profile || '{}'),
  }));
}

/** @param {AbortSignal} signal @param {string} project */
function search(signal, project) {
  const text = () => routeParams().get('search') ?? '';
  const list = pagedTable(signal, {
    load: async (_cursor, current) => ({ rows: await findPersons(project, text(), current) }),
    columns: [
      ['Person', (row) => link(displayName(row), personRoute(project, row.person_id))],
      ['Email', (row) => row.email || textOf(row.properties?.email)],
      ['IDs', (row) => preview(row.distinct_ids.join(', ')), 'wide'],
      ['Kind', kindBadge],
    ],
    whenEmpty: () =>
      text()
        ? empty('No matching persons', 'Search for part of an ID, an email address or a name.')
        : empty('No persons yet', 'They appear with their first event.'),
    refreshMs: IDLE_MS,
  });
  const input = h('input', {
    type: 'search',
    'aria-label': 'ID, email or name',
    placeholder: 'ID, email or name',
    value: text(),
  });
  const submit = () => {
    setParams({ search: input.value.trim() });
    list.restart();
  };
  return card(
    {
      title: 'Persons',
      note: `The ${PAGE_ROWS} most recently active, or the best matches`,
      actions: form('row', submit, input, h('button', {}, 'Search')),
    },
    list,
  );
}

/** @param {AbortSignal} signal @param {string} project @param {string} person */
const activity = (signal, project, person) =>
  live(
    signal,
    async (current) => {
      const {
        data: [row],
      } = await runSql(
        project,
        `SELECT count() AS events, uniqExactIf(session_id, session_id != '') AS sessions,
    min(timestamp) AS first, max(timestamp) AS last FROM person_events WHERE person_id = {person:UUID}`,
        current,
        { person },
      );
      /** @param {string} label @param {string} at @returns {[string, import('./dom.js').Content, string]} */
      const seen = (label, at) => [
        label,
        time(row.events ? at : null),
        row.events ? localTime(at) : '',
      ];
      return stats(
        ['Events', number(row.events), 'All time'],
        ['Sessions', number(row.sessions), 'With a session ID'],
        seen('First seen', row.first),
        seen('Last seen', row.last),
      );
    },
    IDLE_MS,
  );

/** @param {AbortSignal} signal @param {string} project @param {string} person */
const timeline = (signal, project, person) =>
  pagedTable(signal, {
    async load(last, current) {
      const older = last
        ? 'AND (timestamp, event_id) < (toDateTime64({at:String}, 6), {id:UInt64})'
        : '';
      const { data } = await runSql(
        project,
        `SELECT ${EVENT_FIELDS} FROM person_events
      WHERE person_id = {person:UUID} ${older} ORDER BY timestamp DESC, event_id DESC LIMIT ${PAGE_ROWS + 1}`,
        current,
        { person, ...(last && { at: last.timestamp, id: last.id }) },
      );
      return {
        rows: data.slice(0, PAGE_ROWS),
        next: data.length > PAGE_ROWS ? data[PAGE_ROWS - 1] : null,
      };
    },
    columns: [
      ['Event', (row) => nameCell(project, row)],
      ['Details', detailCell, 'wide'],
      ['Time', (row) => localTime(row.timestamp), 'number'],
    ],
    whenEmpty: () => empty('No events', 'None of this person’s events has been delivered.'),
    refreshMs: IDLE_MS,
  });

/** @param {AbortSignal} signal @param {string} project @param {string} id A distinct id or a person's UUID. */
async function personPage(signal, project, id) {
  const person = await apiExact(`${projectPath(project)}/persons`, {
    query: { distinct_id: id },
    signal,
    allow: 404,
  });
  if (person.error) {
    return div(
      'card',
      empty(
        'No such person',
        'No person has this ID. It may have been erased.',
        link('Search persons', `projects/${project}/persons`, 'button'),
      ),
    );
  }
  const { person_id: uuid, distinct_ids: ids, properties } = person;
  // The user's own properties come before those that SDKs add.
  const profile = Object.entries(properties)
    .filter(([, value]) => value !== null)
    .sort(
      ([a], [b]) => Number(a.startsWith('$')) - Number(b.startsWith('$')) || a.localeCompare(b),
    );
  return [
    div(
      'toolbar',
      div('row', h('h2', { class: 'name' }, displayName(person)), kindBadge(person)),
      can('events:edit') &&
        button('Erase person', () => erasePerson(project, person, displayName(person)), 'danger'),
    ),
    activity(signal, project, uuid),
    div(
      'with-aside person',
      card({ title: 'Timeline' }, timeline(signal, project, uuid)),
      div(
        'stack',
        card(
          {
            title: 'IDs',
            note: ids.length > IDS_SHOWN && `The first ${IDS_SHOWN} of ${count(ids.length, 'ID')}`,
          },
          div(
            'padded',
            facts({
              Person: code(uuid),
              'Distinct IDs': ids
                .slice(0, IDS_SHOWN)
                .map((/** @type {string} */ each) => div('', code(each))),
            }),
          ),
        ),
        card(
          { title: 'Profile' },
          div(
            'padded',
            profile.length === 0
              ? div('muted', 'No properties have been set.')
              : facts(
                  Object.fromEntries(profile.map(([name, value]) => [name, asText(value) || '""'])),
                ),
          ),
        ),
      ),
    ),
  ];
}

/** @type {import('./projects.js').Tab} */
export function personsTab(signal, { id }) {
  const [person, erasure] = ['id', 'erasure'].map((name) => routeParams().get(name));
  if (person) return personPage(signal, id, person);
  if (erasure) return erasureReport(signal, id, erasure);
  return [search(signal, id), can('events:read', 'events:edit') && erasureList(signal, id)];
}
