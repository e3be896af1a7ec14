// History: a live tail with filters, the streams and the signed head.
import { api, request } from './api.js';
import {
  badge,
  button,
  card,
  code,
  download,
  empty,
  facts,
  failure,
  field,
  form,
  jsonBlock,
  pageHeader,
  preview,
  table,
  time,
} from './components.js';
import { showDetails } from './dialog.js';
import { div, h, replace } from './dom.js';
import { number } from './format.js';
import { PAGE_ROWS, live, pagedTable } from './live.js';

/** @typedef {import('./api.js').Json} Json */

const FILTERS = { source: 'Source', stream: 'Stream', kind: 'Kind', record_key: 'Record key' };

/** @param {Json} event */
function showEvent(event) {
  const result = h('div', { role: 'status' });
  async function downloadProof() {
    try {
      const name = `proof-${event.event_id}.json`;
      download(
        name,
        await (
          await request(`/v1/proofs/${event.event_id}`, { accept: 'application/json' })
        ).blob(),
      );
      replace(
        result,
        'Verify it offline with ',
        code(`tallyman check ${name} --vkey KEY`),
        '. ',
        code('tallyman head --vkey'),
        ' prints the key.',
      );
    } catch (error) {
      replace(result, failure(error));
    }
  }
  showDetails(
    'History event',
    div('stack', jsonBlock(event), result),
    button('Download proof', downloadProof),
  );
}

/** @type {import('./components.js').Column[]} */
const COLUMNS = [
  [
    'Record',
    (event) => [
      button(event.record_key, () => showEvent(event), 'link'),
      div('muted', `${event.source}/${event.stream}`),
    ],
  ],
  ['Kind', (event) => event.kind],
  ['Payload', (event) => preview(JSON.stringify(event.payload)), 'wide'],
  ['Appended', (event) => time(event.observed_at), 'number'],
];

/**
 * Returns a function that gives the newest matches. It polls rather than follows, so that a busy stream costs the
 * browser a page of events each time and no more.
 * @param {Json} filter
 */
function tailReader(filter) {
  /** @type {Json[]} */
  let events = [];
  /** @type {string | null} */
  let after = null;
  /** @param {Json} page */
  const isBehind = (page) => page.next_after < page.snapshot_through_event_id;

  return async (/** @type {AbortSignal} */ signal) => {
    const read = (/** @type {Json} */ range) =>
      api('/v1/events', { query: { ...filter, ...range }, signal });
    let known = events;
    let page = after ? await read({ after, limit: PAGE_ROWS }) : null;
    if (!page || (page.events.length === PAGE_ROWS && isBehind(page))) {
      known = [];
      page = await read({ last: PAGE_ROWS });
    }
    // A full page holds the newest matches, so the events after them need no second scan.
    after = page.events.length === PAGE_ROWS ? page.snapshot_through_event_id : page.next_after;
    events = [...page.events.reverse(), ...known].slice(0, PAGE_ROWS);
    return events;
  };
}

/** @param {AbortSignal} signal */
function liveTail(signal) {
  const inputs = Object.keys(FILTERS).map((name) =>
    h('input', { name, type: 'search', autocapitalize: 'off' }),
  );
  const state = div('', badge('Live', 'good'));
  let read = tailReader({});
  let paused = false;
  /** @type {Json[]} */
  let shown = [];

  const list = live(signal, async (current) => {
    if (!paused) shown = await read(current);
    return shown.length
      ? table(COLUMNS, shown)
      : empty(
          'No events',
          'Filters match exactly. Add events with `tallyman append` or `POST /v1/events`.',
        );
  });
  const toggle = button('Pause', () => {
    setPaused(!paused);
    list.refresh();
  });

  /** @param {boolean} value */
  function setPaused(value) {
    paused = value;
    toggle.textContent = paused ? 'Resume' : 'Pause';
    replace(state, paused ? badge('Paused') : badge('Live', 'good'));
  }

  /** @param {Json} filter */
  function apply(filter) {
    for (const input of inputs) input.value = filter[input.name] ?? '';
    read = tailReader(filter);
    setPaused(false);
    list.reload();
    filters.scrollIntoView({ block: 'nearest' });
  }

  const filters = form(
    'filters',
    (data) => apply(Object.fromEntries(data)),
    Object.values(FILTERS).map((label, index) => field(label, inputs[index])),
    h('button', {}, 'Filter'),
  );
  return {
    element: card({ title: 'Latest events', actions: [state, toggle] }, filters, list),
    apply,
  };
}

/** @param {AbortSignal} signal @param {(filter: Json) => void} choose */
const streams = (signal, choose) =>
  card(
    { title: 'Streams' },
    pagedTable(signal, {
      async load(cursor, current) {
        const page = await api('/v1/streams', {
          query: { limit: PAGE_ROWS, ...cursor },
          signal: current,
        });
        const next = page.next_after && {
          after: page.next_after,
          through: page.snapshot_through_event_id,
        };
        return { rows: page.streams, next };
      },
      columns: [
        [
          'Stream',
          ({ source, stream }) =>
            button(`${source}/${stream}`, () => choose({ source, stream }), 'link'),
        ],
        ['Events', (row) => number(row.event_count), 'number'],
      ],
      whenEmpty: () => empty('No streams', 'The first append creates one.'),
    }),
  );

/** @param {AbortSignal} signal */
const signedHead = (signal) =>
  card(
    {
      title: 'Signed head',
      note: 'Keep a copy elsewhere to prove later that the history was not changed.',
    },
    live(signal, async (current) => {
      const head = await api('/v1/head', { signal: current });
      return div(
        'padded stack',
        facts({
          Events: number(head.frontier_event_count),
          Hash: code(head.chain_head),
          'Key ID': code(head.key_id),
        }),
        button('Download head', () =>
          download('head.json', new Blob([`${JSON.stringify(head)}\n`])),
        ),
      );
    }),
  );

/** @type {import('./main.js').View} */
export async function historyView(signal) {
  const tail = liveTail(signal);
  return [
    pageHeader('History', 'The append-only, hash-chained journal.'),
    div('with-aside', tail.element, div('stack', streams(signal, tail.apply), signedHead(signal))),
  ];
}
