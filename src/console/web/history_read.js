// Reads pages and exports of the history, newest first.
import { request } from './api.js';
import { download, toast } from './components.js';
import { filtersInName } from './csv.js';
import { number } from './format.js';
import { PAGE_ROWS } from './live.js';
import { inWords } from './messages.js';

/** @typedef {import('./api.js').Json} Json */

const EXPORT_ROWS_MAX = 10000;
const EXPORT_CHARACTERS_MAX = 100e6;
const EXPORT_PAGE_ROWS = 250;
/** An erased payload reads as null, but keeps the hash of its content. */
const HASH_OF_NULL = '74234e98afe7498fb5daf1f36ac2d78acc339464f950703b8c019892f982b90b';

const STRING = String.raw`"[^"\\]*(?:\\.[^"\\]*)*"`;
/** JSON.parse reorders numeric keys, so what is shown comes from these tokens of the stored line. */
const TOKEN = new RegExp(String.raw`${STRING}|\{\}|\[\]|[{}[\],]|:`, 'g');

/** @param {string} token */
const depthChange = (token) => Number(/^[{[]$/.test(token)) - Number(/^[}\]]$/.test(token));

/** The stored text of a member of a compact JSON object. @param {string} line @param {string} name */
function memberText(line, name) {
  let [depth, start, previous] = [0, 0, ''];
  for (const { 0: token, index } of line.matchAll(TOKEN)) {
    if (depth === 1 && start && (token === ',' || token === '}')) return line.slice(start, index);
    if (depth === 1 && token === ':' && previous === `"${name}"`) start = index + 1;
    depth += depthChange(token);
    previous = token;
  }
  return '';
}

/** Adds only white space. @param {string} line */
export function indented(line) {
  let depth = 0;
  return line.replace(TOKEN, (token) => {
    const change = depthChange(token);
    depth += change;
    const lineBreak = `\n${'  '.repeat(depth)}`;
    if (change < 0) return lineBreak + token;
    if (change > 0 || token === ',') return token + lineBreak;
    return token === ':' ? ': ' : token;
  });
}

/** The reverse of indented, for a part of its text. @param {string} text */
export function compacted(text) {
  const part = text.trim().replace(/,$/, '');
  return /^["{[]/.test(part)
    ? part.replace(new RegExp(String.raw`(${STRING}|".*)|\s+`, 'g'), '$1')
    : part.replace(/"\s*:\s*/g, '":');
}

/** @param {Json} event */
export const payloadText = ({ payload, content_hash: hash, line }) =>
  payload === null && hash !== HASH_OF_NULL ? '(erased)' : memberText(line, 'payload');

/**
 * Uses NDJSON, because a JSON page stops at 8 MiB and then lacks its newest events.
 * Each event also has its stored `line`.
 * @param {Json} query @param {AbortSignal} signal @returns {Promise<Json[]>}
 */
async function readEvents(query, signal) {
  const response = await request('/v1/events', { query, signal, accept: 'application/x-ndjson' });
  const records = (await response.text())
    .split('\n')
    .slice(0, -1)
    .map((line) => line.trimStart()) // the server sends spaces during a long search
    .map((line) => ({ ...JSON.parse(line), line }));
  const end = records.pop();
  if (end?.type !== 'page') throw new Error(inWords(end?.message ?? 'The response was truncated.'));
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

/**
 * The newest matches. If others are left out, `cut` says so.
 * @template T
 * @param {Json} filter @param {AbortSignal} signal @param {number} eventsMax @param {(event: Json) => T} keep
 * @returns {Promise<{ items: T[], cut?: string }>}
 */
async function readNewest(filter, signal, eventsMax, keep) {
  /** @type {T[]} */
  const items = [];
  let characters = 0;
  let before;
  for (;;) {
    const events = await readEvents({ ...filter, before, last: EXPORT_PAGE_ROWS }, signal);
    // A short page is not proof of the end: an erasure can remove matches during a read.
    if (events.length === 0) return { items };
    for (const event of events) {
      if (items.length === eventsMax || characters >= EXPORT_CHARACTERS_MAX) {
        const cut = `Incomplete: only the newest ${number(items.length)} matches. Narrow the filters, or use tallyman replay.`;
        toast(cut, true);
        return { items, cut };
      }
      characters += event.line.length;
      items.push(keep(event));
      before = event.event_id;
    }
  }
}

/** If matches are left out, the last row says so, since the file is passed on without the page. @param {Json} filter @param {AbortSignal} signal */
export async function exportRows(filter, signal) {
  const { items, cut } = await readNewest(filter, signal, EXPORT_ROWS_MAX, exportRow);
  return cut ? [...items, { event_id: cut }] : items;
}

/**
 * Downloads what `tallyman replay` prints. If matches are left out, the file's name says so.
 * @param {Json} filter @param {string[]} inWords The filter, for the file's name. @param {AbortSignal} signal
 */
export async function downloadLines(filter, inWords, signal) {
  const { items, cut } = await readNewest(filter, signal, Infinity, ({ line }) => `${line}\n`);
  const name = cut ? `history incomplete, newest ${items.length}` : 'history';
  download(
    `${[name, filtersInName(inWords)].filter(Boolean).join(' - ')}.ndjson`,
    new Blob(items.reverse(), { type: 'application/x-ndjson' }),
  );
}
