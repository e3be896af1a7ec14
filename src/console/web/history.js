// History: a search whose filters and page are in the URL, the streams and the signed head.
import { api, request } from './api.js';
import {
  badge,
  button,
  card,
  code,
  codeBlock,
  download,
  empty,
  facts,
  failure,
  field,
  form,
  loading,
  pageHeader,
  preview,
  select,
  table,
} from './components.js';
import { csvButton } from './csv.js';
import { showDetails } from './dialog.js';
import { div, h, replace } from './dom.js';
import { number } from './format.js';
import {
  compacted,
  downloadLines,
  exportRows,
  indented,
  payloadText,
  readPage,
} from './history_read.js';
import { PAGE_ROWS, live, pagedTable } from './live.js';
import { routeParams, setParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */

const DAY_MS = 86400000;
const DATE = { type: 'date', max: '9998-12-31' };
/** @type {[value: string, label: string][]} */
const DATES = [
  ['', 'Time appended'],
  ['occurred', 'Time occurred'],
];

/** @type {[name: string, label: string, attributes?: import('./dom.js').Attributes][]} */
const FILTERS = [
  ['source', 'Source'],
  ['stream', 'Stream'],
  ['kind', 'Kind'],
  ['record_key', 'Record key'],
  ['date', 'Select days by'],
  ['from', 'First day (UTC)', DATE],
  ['to', 'Last day (UTC)', DATE],
  ['text', 'Payload contains', { placeholder: '"actor":"u7"' }],
];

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
    div('stack', codeBlock(indented(event.line)), result),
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
  ['Payload', (event) => div('three-lines', preview(payloadText(event))), 'wide'],
];

/** @param {string} at */
const utcTime = (at) => h('time', { title: at }, at.slice(0, 19).replace('T', ' '), ' UTC');

/** @param {Json} params @returns {import('./components.js').Column} */
const timeColumn = ({ date }) =>
  date === 'occurred'
    ? ['Occurred', (event) => utcTime(event.occurred_at ?? event.observed_at), 'number']
    : ['Appended', (event) => utcTime(event.observed_at), 'number'];

/** @param {Json} params */
function queryOf({ source, stream, kind, record_key, text, date, from, to }) {
  if (to && Number.isNaN(Date.parse(to))) {
    throw new RangeError('The last day must be a date like 2026-03-31.');
  }
  if (Date.parse(from) >= Date.parse(to) + DAY_MS) {
    throw new RangeError('The first day is after the last day.');
  }
  const until = to && new Date(Date.parse(to) + DAY_MS).toISOString();
  const period =
    date === 'occurred' ? { occurred_since: from, occurred_until: until } : { since: from, until };
  return { source, stream, kind, record_key, contains: text, ...period };
}

/** @param {string} label @param {boolean} enabled @param {Json} position */
const pageButton = (label, enabled, position) =>
  h(
    'button',
    {
      type: 'button',
      'aria-disabled': String(!enabled),
      onclick: () => enabled && setParams({ before: '', after: '', ...position }),
    },
    label,
  );

/** An event's details are indented, so a field copied from them matches nothing as it is. */
function compactSearchButton(text = '') {
  const compact = compacted(text);
  if (compact === text || compact === '') return null;
  return button('Search as compact JSON', () => setParams({ text: compact }));
}

/** @param {Json} params */
function emptyHint(params) {
  if (params.text) {
    return 'The search is case-sensitive, and reads payloads as compact JSON. Inside a value, write a backslash as `\\\\` and a quotation mark as `\\"`.';
  }
  if (params.date !== 'occurred' && (params.from || params.to)) {
    return 'These days are those of the append. For imported events, select days by the time occurred.';
  }
  if (FILTERS.some(([name]) => name !== 'date' && params[name]))
    return 'Filters match exactly, including case.';
  return 'Add events with `tallyman append` or `POST /v1/events`.';
}

/** @param {Json} params @param {AbortSignal} signal */
async function renderPage(params, signal) {
  const { events, hasOlder, hasNewer } = await readPage(queryOf(params), params, signal);
  const isPaged = Boolean(params.before || params.after);
  if (events.length === 0) {
    return empty('No events', emptyHint(params), compactSearchButton(params.text));
  }
  return [
    table([...COLUMNS, timeColumn(params)], events),
    (isPaged || hasOlder) &&
      div(
        'pager',
        pageButton('Newest', isPaged, {}),
        div('muted'),
        pageButton('Newer', hasNewer, { after: events[0].event_id }),
        pageButton('Older', hasOlder, { before: events.at(-1)?.event_id }),
      ),
  ];
}

/** @param {AbortSignal} signal */
function eventList(signal) {
  const inputs = FILTERS.map(([name, , attributes]) =>
    name === 'date'
      ? Object.assign(
          select(DATES, '', () => {}),
          { name },
        )
      : h('input', { name, type: 'search', autocapitalize: 'off', ...attributes }),
  );
  const params = () => Object.fromEntries(routeParams());
  const state = div('');
  const list = h('div', { class: 'region', tabindex: -1 });
  let shown = new AbortController();

  const toggle = button('Pause', () => {
    if (shown.signal.aborted) return show();
    shown.abort();
    toggle.textContent = 'Resume';
    replace(state, badge('Paused'));
  });

  /** Only the newest page is polled, and never a search, which may read the whole history. */
  async function show() {
    const chosen = params();
    const isSearch = chosen.text || (chosen.date === 'occurred' && chosen.from);
    const isLive = !(isSearch || chosen.before || chosen.after || chosen.to);
    shown.abort();
    shown = new AbortController();
    const current = shown.signal;
    for (const input of inputs) {
      input.value = chosen[input.name] ?? '';
      if (input instanceof HTMLInputElement) input.defaultValue = input.value;
    }
    Object.assign(toggle, { textContent: 'Pause', hidden: !isLive });
    replace(state, isLive && badge('Live', 'good'));
    if (list.contains(document.activeElement)) list.focus();
    if (isLive) {
      replace(
        list,
        live(current, (attempt) => renderPage(chosen, attempt)),
      );
      return;
    }
    replace(list, loading());
    // A retry cannot help with wrong days, and would discard their correction.
    const content = await renderPage(chosen, current).catch((error) =>
      failure(error, error instanceof RangeError ? undefined : show),
    );
    if (!current.aborted) replace(list, content);
  }

  /** @param {Json} filter */
  function apply(filter) {
    const values = Object.fromEntries(FILTERS.map(([name]) => [name, filter[name] ?? '']));
    setParams({ ...values, before: '', after: '' });
    filters.scrollIntoView({ block: 'nearest' });
  }

  const filters = form(
    'filters',
    (data) => apply(Object.fromEntries(data)),
    FILTERS.map(([, label], index) => field(label, inputs[index])),
    h('button', {}, 'Filter'),
  );
  /** A download first applies filters that are only typed, so that the file and the list agree. */
  function typed() {
    const isChanged = inputs.some(({ name, value }) => value !== (params()[name] ?? ''));
    if (isChanged) apply(Object.fromEntries(new FormData(filters)));
    return params();
  }
  /** The days come first, because a long name is cut. */
  function inWords() {
    const { from, to, ...chosen } = typed();
    const days = from && to ? `${from} to ${to}` : (from && `from ${from}`) || (to && `to ${to}`);
    const others = FILTERS.flatMap(([name]) => (chosen[name] ? `${name} ${chosen[name]}` : []));
    return days ? [days, ...others] : others;
  }
  const csv = csvButton('history', () => exportRows(queryOf(typed()), signal), {
    filters: inWords,
  });
  const lines = Object.assign(
    button('NDJSON', () => downloadLines(queryOf(typed()), inWords(), signal), 'switch csv'),
    { ariaLabel: 'Download history NDJSON', title: 'The stored lines, with their hashes' },
  );
  signal.addEventListener('abort', () => shown.abort());
  addEventListener('paramschange', show, { signal });
  show();
  return {
    element: card({ title: 'Events', actions: [state, toggle, csv, lines] }, filters, list),
    /** @param {Json} filter */
    narrow: (filter) => apply({ ...Object.fromEntries(new FormData(filters)), ...filter }),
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
  const events = eventList(signal);
  return [
    pageHeader('History', 'The append-only, hash-chained journal.'),
    div(
      'with-aside',
      events.element,
      div('stack', streams(signal, events.narrow), signedHead(signal)),
    ),
  ];
}
