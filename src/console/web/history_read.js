// Reads pages and exports of the history, newest first.
import { request } from './api.js';
import { toast } from './components.js';
import { number } from './format.js';
import { PAGE_ROWS } from './live.js';

/** @typedef {import('./api.js').Json} Json */

const EXPORT_ROWS_MAX = 10000;
const EXPORT_CHARACTERS_MAX = 100e6;
const EXPORT_PAGE_ROWS = 250;
/** An erased payload reads as null, but keeps the hash of its content. */
const HASH_OF_NULL = '74234e98afe7498fb5daf1f36ac2d78acc339464f950703b8c019892f982b90b';

/** @param {Json} event */
export const payloadText = ({ payload, content_hash: hash }) =>
  payload === null && hash !== HASH_OF_NULL ? '(erased)' : JSON.stringify(payload);

/**
 * Uses NDJSON, because a JSON page stops at 8 MiB and then lacks its newest events.
 * @param {Json} query @param {AbortSignal} signal @returns {Promise<Json[]>}
 */
async function readEvents(query, signal) {
  const response = await request('/v1/events', { query, signal, accept: 'application/x-ndjson' });
  const records = (await response.text())
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line));
  const end = records.pop();
  if (end?.type !== 'page') throw new Error(end?.message ?? 'The response was truncated.');
  return records.reverse();
}

/** One more event than is shown tells whether there is a further page. @param {Json} filter @param {Json} position @param {AbortSignal} signal */
export async function readPage(filter, { before, after }, signal) {
  if (after) {
    const events = await readEvents({ ...filter, after, limit: PAGE_ROWS + 1 }, signal);
    return {
      events: events.slice(-PAGE_ROWS),
      hasOlder: true,
      hasNewer: events.length > PAGE_ROWS,
    };
  }
  const events = await readEvents({ ...filter, before, last: PAGE_ROWS + 1 }, signal);
  return {
    events: events.slice(0, PAGE_ROWS),
    hasOlder: events.length > PAGE_ROWS,
    hasNewer: Boolean(before),
  };
}

/** @param {Json} event */
const exportRow = (event) => ({
  event_id: event.event_id,
  observed_at: event.observed_at,
  occurred_at: event.occurred_at,
  source: event.source,
  stream: event.stream,
  record_key: event.record_key,
  kind: event.kind,
  payload: payloadText(event),
  batch_id: event.batch_id,
  event_hash: event.event_hash,
});

/** If matches are left out, the last row says so, since the file is passed on without the page. @param {Json} filter @param {AbortSignal} signal */
export async function exportRows(filter, signal) {
  /** @type {Json[]} */
  const rows = [];
  let characters = 0;
  for (;;) {
    const before = rows.at(-1)?.event_id;
    const events = await readEvents({ ...filter, before, last: EXPORT_PAGE_ROWS }, signal);
    // A short page is not proof of the end: an erasure can remove matches during a read.
    if (events.length === 0) return rows;
    for (const row of events.map(exportRow)) {
      if (rows.length === EXPORT_ROWS_MAX || characters >= EXPORT_CHARACTERS_MAX) {
        const note = `Incomplete: only the newest ${number(rows.length)} matches. Narrow the filters, or use tallyman replay.`;
        toast(note, true);
        return [...rows, { event_id: note }];
      }
      characters += row.payload.length;
      rows.push(row);
    }
  }
}
