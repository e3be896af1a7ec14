// Traffic's cards. Each shows the top of one of its lists, with Details and CSV at its foot.
import { isShared } from './api.js';
import { button, card, empty, named } from './components.js';
import { reportCsv } from './csv.js';
import { div, h } from './dom.js';
import { countriesNote, noCountries } from './enrichment.js';
import { count, isFromSdk, percentOf } from './format.js';
import { CARD_CHANGES, DETAILED_CHANGES, boundNote, visitorsColumn } from './traffic_compare.js';
import { openDetails } from './traffic_details.js';
import { csvColumns, rankingTable } from './traffic_table.js';
import { pageTimes } from './traffic_times.js';
import { METRICS, metricInCsv, metricText } from './traffic_totals.js';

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
/** @type {List[]} */
export const EVENT_CARD = [EVENTS, ['outbound_links', 'outbound_link', 'Outbound links', 'Links']];
// A file's address can be a secret.
if (!isShared) EVENT_CARD.push(['downloads', 'download', 'Downloads']);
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
  EVENT_CARD,
];
export const LABELS = new Map(
  CARDS.flat().map(([, filter, title]) => [filter, title.replace(/ies$/, 'y').replace(/s$/, '')]),
).set('goal_page', 'Goal page');
/** The filters that keep the visits in which something happened, and what a visitor did then. */
export const GOALS = new Map([
  ['event', 'sent the event'],
  ['goal_page', 'saw the goal page'],
  ['outbound_link', 'clicked the link'],
  ['download', 'clicked the download'],
]);
/** What `count` means, where it is not views. @type {Record<string, string>} */
const COUNTED = {
  events: 'Events',
  outbound_links: 'Clicks',
  downloads: 'Clicks',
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
  events:
    'With the site script, give a button or a form the attribute `data-tallyman="signup"`. With an SDK, call `capture` or `track`. A page can be a goal too: select it, and then “Use as goal”.',
  outbound_links: 'The site script and posthog-js record clicks on links to other sites.',
  downloads: 'The site script and posthog-js record clicks on links to files, such as PDFs.',
  next_pages: 'No session went on to another page.',
  previous_pages: 'No session came from another page.',
};
/** The lists by origin and of entry pages have these for each row. @type {Column[]} */
const SESSION_COLUMNS = ['bounce_rate', 'session_seconds'].map((field) => ({
  field,
  heading: METRICS[field].label,
  cell: (row) => metricText(field, row[field]),
  csv: metricInCsv(field),
}));
/** @type {Column} */
const CONVERSION_COLUMN = {
  field: 'conversion_percent',
  heading: 'Conv.',
  cell: ({ conversion_percent: rate }) => (rate === null ? '–' : `${rate}%`),
  csv: ['Conversion (%)', (row) => row.conversion_percent],
};

/** The list that a card shows. @param {List[]} lists @param {URLSearchParams} params */
export const chosenList = (lists, params) =>
  lists.find(([key]) => key === params.get(lists[0][0])) ?? lists[0];

/** The names of the goals among a request's filters. @param {Json} [filters] */
export const goalsIn = (filters = {}) =>
  [...GOALS.keys()].filter(
    (name) => filters[name] && !filters[name].is_not && !filters[name].not_contains,
  );

/** How a list's rows get their conversion rates, if they have any, and a note that names the divisor. @param {Json} result @param {string} key */
function conversionOf({ responses, goals = [] }, key) {
  const isOfGoals = EVENT_CARD.some(([each]) => each === key);
  if (!isOfGoals && goals.length === 0) return { addRates() {}, note: '' };
  const persons = responses[key].all_persons ?? responses[key].current.persons;
  /** With Compare, a row can come from a later request, and two samples could give a rate above 100. @param {Json} row */
  function rate({ visitors, all_visitors: all }) {
    const whole = isOfGoals ? persons : all;
    return visitors && whole ? Math.min(100, percentOf(visitors, whole)) : null;
  }
  const deeds = goals.map((/** @type {string} */ name) => GOALS.get(name)).join(' and ');
  return {
    addRates(/** @type {Json[]} */ rows) {
      for (const row of rows) row.conversion_percent = rate(row);
    },
    note: `Conv. is the share of ${isOfGoals ? `the ${count(persons, 'person')} with any event` : `all the row’s visitors who ${deeds}`}.`,
  };
}

/** Makes the selected pages the goal. @param {View} view */
function goalButton({ params, update }) {
  const pages = params.getAll('filter.page');
  const use = () => update({ 'filter.page': [], 'filter.goal_page': pages });
  return pages.length > 0 && named('goal', button('Use as goal', use, 'goal'));
}

/** A list that was cut can hide more of them. @param {Json[]} rows @param {string} key @param {Json} [earlier] The earlier period's response. */
function lostNote(rows, key, earlier) {
  const lost = rows.filter(({ visitors, before }) => visitors === 0 && before > 0).length;
  if (!earlier || lost === 0) return false;
  const isLeast =
    earlier.list_sizes[key] > earlier[key].length || rows.some(({ visitors }) => visitors === null);
  return `${isLeast ? 'At least ' : ''}${count(lost, 'earlier row')} fell to zero.`;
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

/**
 * Its rows are copies, which the caller may change.
 * @param {Json} result @param {List} list @param {View} view @param {Column[]} changes The columns that Compare adds.
 */
function rankingOf(result, [key, filter], { people, update }, changes) {
  const compared = result.compared?.[key];
  const { addRates, note } = conversionOf(result, key);
  /** @type {Json[]} */
  const rows = structuredClone(compared ?? result.responses[key][key]);
  addRates(rows);
  const fromSdk = (/** @type {Json} */ { value }) => Number(key === 'events' && isFromSdk(value));
  /** @type {Column[]} */
  const columns = [
    { field: 'value', heading: LABELS.get(filter) ?? filter },
    visitorsColumn('visitors', people),
    ...(compared ? changes : []),
    { field: 'count', heading: COUNTED[key] ?? 'Views' },
    ...(note ? [CONVERSION_COLUMN] : []),
  ];
  rows.sort((a, b) => fromSdk(a) - fromSdk(b));
  return { ranking: { filter, columns, rows, update }, note };
}

/** Says which rows Details lacks, if any. @param {string} key @param {Json} current @param {Json} [earlier] */
function cutNote(key, current, earlier) {
  const tops = [current, earlier].flatMap((response, at) =>
    response && response.list_sizes[key] > response[key].length
      ? `the top ${response[key].length} of ${count(response.list_sizes[key], at ? 'earlier row' : 'row')}`
      : [],
  );
  return (
    tops.length > 0 &&
    `Only ${tops.join(' and ')} are listed, sorted and searched. A filter finds the others.`
  );
}

/** @param {Json} result @param {List} list @param {View} view */
function showListDetails(result, list, view) {
  const [key, , title] = list;
  const [current, earlier] = [result.responses[key], result.earlier?.responses[key]];
  const { ranking, note } = rankingOf(result, list, view, DETAILED_CHANGES);
  const { rows, columns } = ranking;
  /** @type {import('./traffic_details.js').Addition[]} */
  const additions = [];
  if (key === 'pages') {
    const times = pageTimes(rows, (signal) => view.load(['page_times'], signal));
    columns.push(times.column);
    additions.push(times);
  }
  columns.push(...SESSION_COLUMNS.filter(({ field }) => field in rows[0]));
  const cut = cutNote(key, current, earlier);
  const notes = `${note} ${boundNote(rows)}`.trim();
  openDetails(title, ranking, { period: current.current, cut, note: notes, additions });
}

/** @param {Json} result @param {List[]} lists @param {View} view @param {string | false} [remark] */
export function listCard(result, lists, view, remark) {
  const list = chosenList(lists, view.params);
  const [key, , title] = list;
  const { ranking, note } = rankingOf(result, list, view, CARD_CHANGES);
  const { rows } = ranking;
  const header = { title, actions: switches(lists, view) };
  if (rows.length === 0) return card(header, noRows(view.project, key));

  const { current: period, list_sizes: sizes, [key]: listed } = result.responses[key];
  const total = sizes[key];
  const { shown, toggle } =
    key === 'events'
      ? foldedEvents(rows, view)
      : { shown: rows.slice(0, ROWS_SHOWN), toggle: null };
  const details = () => showListDetails(result, list, view);
  const onlyEarlier = rows.length - listed.length;
  const added = onlyEarlier > 0 ? ` and ${onlyEarlier} more from the earlier period` : '';
  const cut = total > listed.length ? `; the CSV has the top ${listed.length}${added}` : '';
  const notes = [
    total > ROWS_SHOWN && `${count(total, 'row')}${cut}.`,
    rows.length > ROWS_SHOWN && lostNote(rows, key, result.earlier?.responses[key]),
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
        : empty('No events of your own', isShared ? '' : HINTS.events),
      toggle,
      key === 'pages' && goalButton(view),
    ),
    h(
      'footer',
      {},
      div('muted', notes.filter(Boolean).join(' ')),
      div(
        'row',
        named(`details of ${key}`, button('Details', details, 'switch')),
        reportCsv({ name: title.toLowerCase(), period }, csvColumns(ranking), rows),
      ),
    ),
  );
  element.classList.add('list-card');
  return element;
}
