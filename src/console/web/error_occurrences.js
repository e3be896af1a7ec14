// When an error of a trend was first and last seen, and the way to its latest event.
import { can, runSql } from './api.js';
import { button, facts } from './components.js';
import { showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { EVENT_NAME } from './event_text.js';
import { showEvent } from './events.js';
import { localTime, relative } from './format.js';
import { daysOf, period } from './period.js';

/** @typedef {import('./explore.js').Catalog} Catalog */

/** The property $error, as in analyses.sql. */
const ERROR = String.raw`ifNull(nullIf(JSONExtractString(properties, '$error'), ''),
  leftUTF8(replaceRegexpAll(arrayStringConcat(arrayFilter(piece -> piece != '', [
    JSONExtractString(properties, '$exception_list', 1, 'type'),
    leftUTF8(JSONExtractString(properties, '$exception_list', 1, 'value'), 1000)]), ': '),
  '[\\w.+-]+@[\\w.-]+|\\b[0-9a-f][0-9a-f-]{7,}\\b|\\d{4,}', '*'), 200))`;

/** A report cuts a value after 200 characters, so only those are compared. */
const OCCURRENCES_SQL = `SELECT min(timestamp) AS first_seen, max(timestamp) AS last_seen, argMax(uuid, timestamp) AS latest
  FROM events
  WHERE (empty({events:Array(String)}) OR ${EVENT_NAME} IN {events:Array(String)})
    AND timestamp >= toDateTime({first:Date}, {timezone:String})
    AND timestamp < toDateTime({last:Date} + 1, {timezone:String})
    AND leftUTF8(${ERROR}, 200) = leftUTF8({error:String}, 200)
  HAVING count() > 0`;

/** @param {string} text */
const moment = (text) => [
  h('time', { title: text }, localTime(text)),
  div('muted', relative(text)),
];

/** @param {Catalog} catalog @param {string} error @param {string[]} events @param {URLSearchParams} params */
async function showOccurrences({ signal, project }, error, events, params) {
  const { first, last } = daysOf(params);
  const values = { first, last, timezone: period(params).timezone, events, error };
  const { data } = await runSql(project, OCCURRENCES_SQL, signal, values);
  const [found] = data;
  if (!found) throw new Error('This error has no events any more. Refresh the report.');
  showDetails(
    'Error',
    [
      h('p', {}, error),
      facts({
        'First seen': moment(found.first_seen),
        'Last seen': moment(found.last_seen),
      }),
      h(
        'p',
        { class: 'muted' },
        'Within the report’s period, but without its filters and the project’s exclusions.',
      ),
    ],
    can('events:read') &&
      button('Show the latest event', () => showEvent(project, found.latest), 'primary'),
  );
}

/** @param {Catalog} catalog @param {string} error @param {string[]} events The trend's; none means all. @param {URLSearchParams} params */
export const errorButton = (catalog, error, events, params) =>
  button(error, () => showOccurrences(catalog, error, events, params), 'link');
