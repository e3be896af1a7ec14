// What a person did, newest first and grouped by session.
import { api, projectPath, quote, runSql } from './api.js';
import { empty } from './components.js';
import { DAILY_PREFIX } from './daily_id.js';
import { div, h } from './dom.js';
import { EVENT_FIELDS, eventPage, headline, isView, ownText } from './event_text.js';
import { eventButton, wholeEvents } from './events.js';
import { count, localTime, parseTime, seconds } from './format.js';
import { PAGE_ROWS, pagedList } from './live.js';

/** @typedef {import('./api.js').Json} Json */

const REFRESH_MS = 60000;

/** A longer list of IDs may not fit into a statement. */
const LISTED_LENGTH_MAX = 50000;

/** Selects events faster than person_events. @param {string[]} ids As for `timeline`. */
function hasId(ids) {
  const listed = ids.map(quote).join();
  if (listed.length <= LISTED_LENGTH_MAX) return `distinct_id IN (${listed})`;
  return `distinct_id IN (SELECT distinct_id FROM person_distinct_ids
    WHERE person_id IN (SELECT person_id FROM person_distinct_ids WHERE distinct_id = ${quote(ids[0])})
      AND NOT startsWith(distinct_id, '${DAILY_PREFIX}'))`;
}

/** Times in this form compare as text, to the microsecond. @param {Json} event */
const timeOf = ({ timestamp }) => `${timestamp.replace(' ', 'T')}Z`;

/**
 * An event without a session ID, such as a server's, is shown with the session that was running.
 * @param {Json} event @param {Json[]} sessions
 */
function sessionOf(event, sessions) {
  if (event.session_id) return sessions.find((each) => each.session_id === event.session_id);
  const at = timeOf(event);
  const running = sessions.filter((each) => each.started_at <= at && at <= each.ended_at);
  const device = event.anonymous_id || event.distinct_id;
  return running.find((each) => each.session_id.startsWith(`${device}-`)) ?? running[0];
}

/** @param {string} project @param {string[]} ids @param {Json | undefined} last @param {AbortSignal} signal */
async function loadPage(project, ids, last, signal) {
  const older = last
    ? 'AND (timestamp, event_id) < (toDateTime64({at:String}, 6), {id:UInt64})'
    : '';
  // Finds the page's keys first, so that only its own properties are read.
  const sql = `SELECT ${EVENT_FIELDS}, session_id, anonymous_id FROM events WHERE (received_at, uuid) IN (
      SELECT received_at, uuid FROM events WHERE ${hasId(ids)} ${older}
      ORDER BY timestamp DESC, event_id DESC LIMIT ${PAGE_ROWS + 1})
    ORDER BY timestamp DESC, event_id DESC`;
  const { data } = await runSql(project, sql, signal, last && { at: last.timestamp, id: last.id });
  /** @type {Json[]} */
  const events = data.slice(0, PAGE_ROWS);
  if (events.length === 0) return { rows: [] };
  const oldest = events[events.length - 1];
  const { sessions } = await api(`${projectPath(project)}/persons/sessions`, {
    query: { distinct_id: ids[0], from: timeOf(oldest), to: timeOf(events[0]) },
    signal,
  });
  return {
    rows: events.map((event) => ({ ...event, session: sessionOf(event, sessions) })),
    next: data.length > PAGE_ROWS ? oldest : null,
  };
}

/** @param {Json} session */
function sessionTitle({ referring_domain: referrer, utm_source: source }) {
  const origin = source || (referrer !== '$direct' && referrer);
  if (origin) return `Session from ${origin}`;
  return referrer ? 'Direct session' : 'Session';
}

/** @param {Json} session */
function sessionFacts(session) {
  const { started_at: start, ended_at: end, referring_domain: referrer } = session;
  return [
    localTime(start),
    `${count(session.event_count, 'event')} in ${seconds((parseTime(end) - parseTime(start)) / 1000)}`,
    session.utm_campaign && `campaign ${session.utm_campaign}`,
    session.utm_medium && `medium ${session.utm_medium}`,
    session.utm_source && referrer && referrer !== '$direct' && `referrer ${referrer}`,
    [session.browser, session.os].filter(Boolean).join(' on '),
  ]
    .filter(Boolean)
    .join(' · ');
}

/** @param {Json} event */
const dayOf = ({ timestamp }) =>
  new Date(parseTime(timestamp)).toLocaleDateString('en', { dateStyle: 'medium' });

/** Sessions stay whole if they overlap. Other events form a group until a session or a new day. @param {Json[]} events */
function bySession(events) {
  /** @type {Json[][]} */
  const all = [];
  for (const event of events) {
    const own = event.session
      ? all.find(([first]) => first.session === event.session)
      : all.slice(-1).find(([first]) => !first.session && dayOf(first) === dayOf(event));
    if (own) own.push(event);
    else all.push([event]);
  }
  return all;
}

/** @param {string} project @param {Json} event */
function entry(project, event) {
  const clock = new Date(parseTime(event.timestamp)).toLocaleTimeString('en', { hourCycle: 'h23' });
  const namesPage = isView(event) || event.name === '$pageleave';
  const page = eventPage(event);
  return h(
    'li',
    { 'data-key': event.id },
    h('time', { class: 'muted', title: localTime(event.timestamp) }, clock),
    div(
      '',
      eventButton(project, event, headline(event)),
      !namesPage && page && h('span', { class: 'muted' }, ` on ${page}`),
      !namesPage && div('muted', ownText(event)),
    ),
  );
}

/** @param {string} project @param {Json[]} events */
function sessionGroup(project, events) {
  const [{ session }] = events;
  return div(
    'session',
    div(
      'heading',
      h('h3', {}, session ? sessionTitle(session) : 'Outside a session'),
      div('muted', session ? sessionFacts(session) : dayOf(events[0])),
    ),
    h(
      'ol',
      {},
      events.map((event) => entry(project, event)),
    ),
  );
}

/**
 * @param {AbortSignal} signal @param {string} project
 * @param {() => string[]} ids The person's IDs as they are now, without daily IDs; or one daily ID.
 */
export const timeline = (signal, project, ids) =>
  pagedList(signal, {
    load: (last, current) => loadPage(project, ids(), last, current),
    render: (events) =>
      div(
        '',
        bySession(events).map((each) => sessionGroup(project, each)),
      ),
    forDownload: (events) => wholeEvents(signal, project, events),
    whenEmpty: () => empty('No events', 'None of this person’s events has been delivered.'),
    refreshMs: REFRESH_MS,
  });
