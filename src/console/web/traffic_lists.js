// Traffic's cards. Each shows the top of one of its lists, with Details and CSV at its foot.
import { isShared } from './api.js';
import { button, card, empty, named } from './components.js';
import { csvButton } from './csv.js';
import { div, h } from './dom.js';
import { countriesNote, noCountries } from './enrichment.js';
import { count, isFromSdk } from './format.js';
import { CHANGE_COLUMN, withChanges } from './traffic_compare.js';
import { openDetails } from './traffic_details.js';
import { rankingTable } from './traffic_table.js';
import { pageTimes } from './traffic_times.js';
import { METRICS, metricText } from './traffic_totals.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./traffic_table.js').Column} Column */
/** @typedef {import('./traffic_table.js').Ranking} Ranking */
/** @typedef {[key: string, filter: string, title: string, tab?: string]} List */
/**
 * @typedef {object} View What the page shows.
 * @property {Json} project
 * @property {URLSearchParams} params
 * @property {import('./analysis.js').Update} update
 * @property {string} people What the first figure of a row counts.
 * @property {(lists: string[], signal: AbortSignal) => Promise<Json>} load Requests lists that are never approximate, for the same period and filters.
 */

const ROWS_SHOWN = 8;

/** @type {List} */
export const EVENTS = ['events', 'event', 'Events'];
/** Each card offers one or more lists. @type {List[][]} */
export const CARDS = [
  [
    ['pages', 'page', 'Pages', 'Top'],
    ['entry_pages', 'entry_page', 'Entry pages', 'Entry'],
    ['exit_pages', 'exit_page', 'Exit pages', 'Exit'],
    ['hosts', 'host', 'Hosts'],
  ],
  [
    ['referrers', 'referrer', 'Referrers'],
    ['channels', 'channel', 'Channels'],
  ],
  [
    ['campaigns', 'campaign', 'Campaigns'],
    ['sources', 'source', 'Sources'],
    ['mediums', 'medium', 'Mediums'],
  ],
  [['countries', 'country', 'Countries']],
  [
    ['devices', 'device', 'Devices'],
    ['browsers', 'browser', 'Browsers'],
    ['operating_systems', 'os', 'Operating systems', 'OS'],
  ],
  [EVENTS],
];
export const LABELS = new Map(
  CARDS.flat().map(([, filter, title]) => [filter, title.replace(/ies$/, 'y').replace(/s$/, '')]),
);
/** What `count` means, where it is not views. @type {Record<string, string>} */
const COUNTED = {
  events: 'Events',
  entry_pages: 'Sessions',
  exit_pages: 'Sessions',
  next_pages: 'Moves',
  previous_pages: 'Moves',
};
/** @type {Record<string, string>} */
const HINTS = {
  campaigns: 'Tag your links with `utm_campaign`.',
  sources: 'Tag your links with `utm_source`.',
  mediums: 'Tag your links with `utm_medium`.',
  next_pages: 'No session went on to another page.',
  previous_pages: 'No session came from another page.',
};
/** The lists by origin and of entry pages have these for each row. @type {Column[]} */
const SESSION_COLUMNS = ['bounce_rate', 'session_seconds'].map((field) => ({
  field,
  heading: METRICS[field].label,
  cell: (row) => metricText(field, row[field]),
}));
/** @type {Column} */
const CONVERSION_COLUMN = {
  field: 'conversion_percent',
  heading: 'Conv.',
  cell: ({ conversion_percent: rate }) => (rate === null ? '–' : `${rate}%`),
};

/** The list that a card shows. @param {List[]} lists @param {URLSearchParams} params */
export const chosenList = (lists, params) =>
  lists.find(([key]) => key === params.get(lists[0][0])) ?? lists[0];

/** A list's rows with their conversion rates, and a note that names the divisor. @param {Json} result @param {string} key */
function withRates({ responses, baseline }, key) {
  /** @type {Json[]} */
  const rows = responses[key][key];
  if (key !== 'events' && !baseline) return { rows, note: '' };
  const unfiltered = (baseline?.responses ?? responses)[key];
  const { persons } = unfiltered.current;
  /** A row beyond the baseline's limit has no rate. Two samples could give one above 100. @param {Json} row */
  function rate({ value, visitors }) {
    const whole =
      key === 'events'
        ? persons
        : unfiltered[key].find((/** @type {Json} */ row) => row.value === value)?.visitors;
    return visitors && whole ? Math.min(100, Number(((100 * visitors) / whole).toFixed(1))) : null;
  }
  return {
    // Programs read the CSV by position, so the rate comes before a row's other fields.
    rows: rows.map(
      ({ value, visitors, count, ...others }) =>
        /** @type {Json} */ ({
          value,
          visitors,
          count,
          conversion_percent: rate({ value, visitors }),
          ...others,
        }),
    ),
    note: `Conv. is the share of ${key === 'events' ? `the ${count(persons, 'person')} with any event` : 'all the row’s visitors who sent the event'}.`,
  };
}

/** @param {List[]} lists @param {View} view */
const switches = (lists, { params, update }) =>
  lists.length > 1 &&
  lists.map((list) => {
    const [key, , title, tab] = list;
    const pressed = String(list === chosenList(lists, params));
    const onclick = () => update({ [lists[0][0]]: key });
    return named(
      key,
      h(
        'button',
        { type: 'button', class: 'switch', 'aria-pressed': pressed, onclick },
        tab ?? title,
      ),
    );
  });

/** @param {Json} project @param {string} key */
function noRows(project, key) {
  const title = 'None in this period';
  if (isShared) return empty(title, '');
  return key === 'countries' ? noCountries(project, title) : empty(title, HINTS[key] ?? '');
}

/**
 * The rows that the Events card shows, and the button that unfolds the SDK's own. An event that is
 * selected as a filter is never folded away.
 * @param {Json[]} rows @param {View} view
 */
function foldedEvents(rows, { params, update }) {
  const selected = params.getAll('filter.event');
  const folded = rows.filter(({ value }) => isFromSdk(value) && !selected.includes(value));
  const own = rows.filter((row) => !folded.includes(row));
  const isOpen = params.has('sdk');
  const toggle = button(
    count(folded.length, 'SDK event'),
    () => update({ sdk: isOpen ? '' : '1' }),
    'switch fold',
  );
  toggle.ariaExpanded = String(isOpen);
  return {
    shown: [...own.slice(0, ROWS_SHOWN), ...folded.slice(0, isOpen ? ROWS_SHOWN : 0)],
    toggle: folded.length > 0 && named('sdk', toggle),
  };
}

/** @param {Json} result @param {List} list @param {View} view */
function rankingOf(result, [key, filter], { people, update }) {
  const { rows: rated, note } = withRates(result, key);
  const earlier = result.earlier?.responses[key];
  const rows = earlier ? withChanges(rated, key, earlier) : rated;
  const fromSdk = (/** @type {Json} */ { value }) => Number(key === 'events' && isFromSdk(value));
  /** @type {Column[]} */
  const columns = [
    { field: 'value', heading: LABELS.get(filter) ?? filter },
    { field: 'visitors', heading: people },
    ...(earlier ? [CHANGE_COLUMN] : []),
    { field: 'count', heading: COUNTED[key] ?? 'Views' },
    ...(note ? [CONVERSION_COLUMN] : []),
  ];
  return { filter, columns, rows: rows.toSorted((a, b) => fromSdk(a) - fromSdk(b)), update, note };
}

/** @param {List} list @param {Ranking} ranking @param {number} total @param {string} note @param {View} view */
function showListDetails([key, , title], ranking, total, note, view) {
  const rows = ranking.rows.map((row) => ({ ...row }));
  const times = key === 'pages' && pageTimes(rows, (signal) => view.load(['page_times'], signal));
  const further = times ? [times.column] : SESSION_COLUMNS.filter(({ field }) => field in rows[0]);
  const { closed, draw } = openDetails(
    title,
    { ...ranking, rows, columns: [...ranking.columns, ...further] },
    total,
    note && div('muted', note),
    times && times.note,
  );
  if (times) times.load(closed, draw);
}

/** @param {Json} result @param {List[]} lists @param {View} view @param {string | false} [remark] */
export function listCard(result, lists, view, remark) {
  const list = chosenList(lists, view.params);
  const [key, , title] = list;
  const { note, ...ranking } = rankingOf(result, list, view);
  const { rows } = ranking;
  const header = { title, actions: switches(lists, view) };
  if (rows.length === 0) return card(header, noRows(view.project, key));

  const total = result.responses[key].list_sizes[key];
  const { shown, toggle } =
    key === 'events'
      ? foldedEvents(rows, view)
      : { shown: rows.slice(0, ROWS_SHOWN), toggle: null };
  const details = () => showListDetails(list, ranking, total, note, view);
  const cut = total > rows.length ? `; the CSV has the top ${rows.length}` : '';
  const notes = [
    total > ROWS_SHOWN && `${count(total, 'row')}${cut}.`,
    shown.length > 0 && note,
    key === 'countries' && countriesNote(view.project),
    remark,
  ];
  const element = card(
    header,
    div(
      'padded',
      shown.length > 0
        ? rankingTable(ranking, shown)
        : empty('No events of your own', isShared ? '' : 'Send one with `posthog.capture`.'),
      toggle,
    ),
    h(
      'footer',
      {},
      div('muted', notes.filter(Boolean).join(' ')),
      div(
        'row',
        named(`details of ${key}`, button('Details', details, 'switch')),
        csvButton(title.toLowerCase(), rows),
      ),
    ),
  );
  element.classList.add('list-card');
  return element;
}
