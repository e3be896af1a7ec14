// A project's traffic: totals, a chart against the period before, and top lists that filter on a click.
import { analysis, hintNote, noEventsYet, nothingFound } from './analysis.js';
import { isShared } from './api.js';
import { bar, intervalChart } from './chart.js';
import { button, card, empty, named } from './components.js';
import { csvButton } from './csv.js';
import { closeDialog, showDetails } from './dialog.js';
import { div, h, replace } from './dom.js';
import { countriesNote, noCountries } from './enrichment.js';
import { filterChange, filterFields, valueLabel } from './filters.js';
import { compact, count, fitted, intervalLabel, isFromSdk, number, seconds } from './format.js';
import { currentInterval, intervalOf, period } from './period.js';
import { freshReport, report } from './reports.js';
import { routeParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./analysis.js').Update} Update */
/** @typedef {[key: string, filter: string, title: string, tab?: string]} List */

const ROWS_SHOWN = 8;
const ROWS_MAX = 100;
const LIVE_REFRESH_MS = 60000;

/** @type {List} */
const EVENTS = ['events', 'event', 'Events'];
/** Each card offers one or more lists. @type {List[][]} */
const CARDS = [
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
const COUNTED = { events: 'Events', entry_pages: 'Sessions', exit_pages: 'Sessions' };
/** @type {Record<string, string>} */
const HINTS = {
  campaigns: 'Tag your links with `utm_campaign`.',
  sources: 'Tag your links with `utm_source`.',
  mediums: 'Tag your links with `utm_medium`.',
};
/** @type {Record<string, { label: string, format?: (value: number) => string }>} */
const METRICS = {
  visitors: { label: 'Visitors' },
  persons: { label: 'Persons' },
  views: { label: 'Views' },
  sessions: { label: 'Sessions' },
  bounce_rate: { label: 'Bounce rate', format: (share) => `${Math.round(100 * share)}%` },
  session_seconds: { label: 'Session length', format: seconds },
  events: { label: 'Events' },
};

/** The lists by origin and of entry pages have these for each row. */
const SESSION_METRICS = ['bounce_rate', 'session_seconds'];

/** @param {string} name @param {number | null} value */
const metricText = (name, value) =>
  value === null ? '–' : (METRICS[name].format ?? fitted)(value);

/** A bounce rate changes by percentage points, and is better when it falls. @param {string} name @param {Json} result */
export function change(name, { current: { [name]: now }, previous: { [name]: before, until } }) {
  const { format } = METRICS[name];
  const rate = name === 'bounce_rate';
  if (now === null) return div('muted', 'No sessions');
  if (before === null || (!before && !rate))
    return div('muted', now === before ? 'No change' : 'None before');
  const rounded = rate
    ? Math.round(100 * now) - Math.round(100 * before)
    : Math.round((100 * (now - before)) / before);
  const [arrow, tone] = rounded
    ? [rounded > 0 ? '↑' : '↓', rounded > 0 === rate ? 'bad' : 'good']
    : ['', 'neutral'];
  return h(
    'div',
    {
      class: 'muted',
      title: `${(format ?? number)(before)} in the period before${until ? `, until ${until}` : ''}`,
    },
    h(
      'span',
      { class: `change ${tone}` },
      `${arrow} ${number(Math.abs(rounded))}${rate ? ' pt' : '%'}`,
    ),
    ` from ${(format ?? compact)(before)}`,
  );
}

/** @param {Json} result @param {URLSearchParams} params @param {Update} update */
export function overTime(result, params, update) {
  const { current, previous } = result;
  const metrics =
    current.views || previous.views
      ? ['visitors', 'views', 'sessions', 'bounce_rate', 'session_seconds', 'events']
      : ['persons', 'events'];
  const points = ['current', 'previous'].flatMap((name) =>
    result[name].series.map((/** @type {Json} */ point) => ({ period: name, ...point })),
  );
  const metric = metrics.find((name) => name === params.get('metric')) ?? metrics[0];
  const interval = intervalOf(params);
  /** @type {Json[][]} */
  const [now, before] = [current.series, previous.series.slice(0, current.series.length)];
  const starts = now.map(({ start }) => start);
  const dates = (/** @type {Json} */ { from, to }) =>
    [...new Set([from, to])].map((day) => intervalLabel(day, 'day', true)).join(' – ');
  const [lastDay, lastTime] = previous.until?.split(' ') ?? [];
  const until = lastDay
    ? `, until ${lastDay === previous.to ? '' : `${intervalLabel(lastDay, 'day', true)} `}${lastTime.slice(0, 5)}`
    : '';
  const series = [
    {
      name: `${METRICS[metric].label}, ${dates(current)}`,
      values: now.map((point) => point[metric] ?? NaN),
    },
    {
      name: dates(previous) + until,
      values: before.map((point) => point[metric] ?? NaN),
      labels: before.map(({ start }) => intervalLabel(start, interval)),
    },
  ];
  return div(
    'card',
    div(
      'metrics',
      metrics.map((name) =>
        named(
          name,
          h(
            'button',
            {
              type: 'button',
              'aria-pressed': String(name === metric),
              onclick: () => update({ metric: name }),
            },
            div('label', METRICS[name].label),
            h(
              'div',
              { class: 'value', title: current[name] >= 1e6 && number(current[name]) },
              metricText(name, current[name]),
            ),
            params.get('range') !== 'all' && change(name, result),
          ),
        ),
      ),
    ),
    intervalChart(
      starts,
      interval,
      series.slice(0, previous[metric] ? 2 : 1),
      currentInterval(starts, params),
      METRICS[metric].format,
    ),
    div(
      'row end downloads',
      csvButton('traffic chart', points, 'Chart CSV'),
      csvButton('traffic totals', [current, previous], 'Totals CSV'),
    ),
  );
}

/** While an event is selected, `baseline` is the same report without that filter. @type {typeof report} */
async function loadWithBaseline(project, name, request, signal) {
  const { event, ...filters } = request.filters ?? {};
  const selected = event && !event.is_not && !event.not_contains;
  // It must equal the request of the page without that filter, which is probably remembered.
  const unfiltered = { ...request, filters: Object.keys(filters).length > 0 ? filters : undefined };
  const [result, baseline] = await Promise.all([
    report(project, name, request, signal),
    selected && report(project, name, unfiltered, signal),
  ]);
  return { ...result, baseline };
}

/** A list's rows with their conversion rates, and a note that names the divisor. @param {Json} result @param {string} key */
function withRates(result, key) {
  const { current, baseline } = result;
  /** @type {Json[]} */
  const rows = result[key];
  if (key !== 'events' && !baseline) return { rows, note: '' };
  const { persons } = baseline ? baseline.current : current;
  /** A row beyond the baseline's limit has no rate. Two samples could give one above 100. @param {Json} row */
  function rate({ value, visitors }) {
    const whole =
      key === 'events'
        ? persons
        : baseline[key].find((/** @type {Json} */ row) => row.value === value)?.visitors;
    return visitors && whole ? Math.min(100, Number(((100 * visitors) / whole).toFixed(1))) : null;
  }
  return {
    rows: rows.map((row) => /** @type {Json} */ ({ ...row, conversion_percent: rate(row) })),
    note: `Conv. is the share of ${key === 'events' ? `the ${count(persons, 'person')} with any event` : 'all the row’s visitors who sent the event'}.`,
  };
}

/** Programs read the CSV by position, so these columns follow the conversion rate. @param {Json} row */
function withSessionMetricsLast(row) {
  const isLast = (/** @type {string} */ name) => Number(SESSION_METRICS.includes(name));
  return Object.fromEntries(Object.entries(row).sort(([a], [b]) => isLast(a) - isLast(b)));
}

/**
 * @param {List} list @param {Json[]} rows @param {string} note @param {string} people @param {Update} update
 * @param {string[]} [metrics] Further columns.
 */
function ranking([key, name], rows, note, people, update, metrics = []) {
  /** @param {string} value */
  function choose(value) {
    closeDialog();
    update(filterChange({ scope: 'filter', name, operator: 'is', values: [value] }));
  }
  const most = Math.max(1, ...rows.map(({ visitors }) => visitors));
  const headings = [LABELS.get(name), people, COUNTED[key] ?? 'Views'];
  return h(
    'table',
    { class: 'ranking' },
    note && h('caption', { class: 'muted' }, note),
    h(
      'thead',
      {},
      h(
        'tr',
        {},
        headings.map((text, index) => h('th', { class: index > 0 && 'number' }, text)),
        note && h('th', { class: 'number' }, 'Conv.'),
        metrics.map((metric) => h('th', { class: 'number metric' }, METRICS[metric].label)),
      ),
    ),
    h(
      'tbody',
      {},
      rows.map((row) =>
        h(
          'tr',
          {},
          h(
            'td',
            {},
            bar(row.visitors / most),
            named(
              `${name} ${row.value}`,
              h(
                'button',
                { type: 'button', title: row.value, onclick: () => choose(row.value) },
                valueLabel(name, row.value),
              ),
            ),
          ),
          h('td', { class: 'number' }, fitted(row.visitors)),
          h('td', { class: 'number muted' }, fitted(row.count)),
          note &&
            h(
              'td',
              { class: 'number' },
              row.conversion_percent === null ? '–' : `${row.conversion_percent}%`,
            ),
          metrics.map((metric) => h('td', { class: 'number' }, metricText(metric, row[metric]))),
        ),
      ),
    ),
  );
}

/** @param {Json} project @param {string} key */
function noRows(project, key) {
  const title = 'None in this period';
  if (isShared) return empty(title, '');
  return key === 'countries' ? noCountries(project, title) : empty(title, HINTS[key] ?? '');
}

/** @param {Json} project @param {Json} result @param {List[]} lists @param {string} people @param {URLSearchParams} params @param {Update} update */
function listCard(project, result, lists, people, params, update) {
  const [[group]] = lists;
  const list = lists.find(([key]) => key === params.get(group)) ?? lists[0];
  const [key, , title] = list;
  const fromSdk = (/** @type {Json} */ { value }) => Number(key === 'events' && isFromSdk(value));
  const { rows: unsorted, note } = withRates(result, key);
  const rows = unsorted.toSorted((a, b) => fromSdk(a) - fromSdk(b));
  const switches =
    lists.length === 1
      ? []
      : lists.map(([other, , label, tab]) =>
          named(
            other,
            h(
              'button',
              {
                type: 'button',
                class: 'switch',
                'aria-pressed': String(other === key),
                onclick: () => update({ [group]: other }),
              },
              tab ?? label,
            ),
          ),
        );
  const total = result.list_sizes[key];
  const cut =
    total > rows.length && div('muted', `The ${rows.length} largest of ${count(total, 'row')}.`);
  const shown = Math.min(rows.length, ROWS_SHOWN);
  const extent =
    total > shown &&
    `${shown} of ${count(total, 'row')}${cut ? `; the CSV has the ${rows.length} largest` : ''}`;
  const metrics = SESSION_METRICS.filter((name) => name in (rows[0] ?? {}));
  const details = () =>
    showDetails(title, [
      cut,
      h('div', { class: 'table', tabindex: 0 }, ranking(list, rows, note, people, update, metrics)),
    ]);
  const more =
    (rows.length > ROWS_SHOWN || metrics.length > 0) &&
    named(`details of ${key}`, button('Details', details, 'switch'));
  const footer = [extent, key === 'countries' && countriesNote(project)].filter(Boolean);
  return card(
    {
      title,
      actions: [
        ...switches,
        more,
        csvButton(title.toLowerCase(), rows.map(withSessionMetricsLast)),
      ],
    },
    rows.length
      ? div(
          'padded',
          ranking(list, rows.slice(0, ROWS_SHOWN), note, people, update),
          footer.length > 0 &&
            div(
              'footnote muted',
              footer.map((text) => div('', text)),
            ),
        )
      : noRows(project, key),
  );
}

/** @param {Json} project @param {Json} result @param {URLSearchParams} params @param {Update} update */
function render(project, result, params, update) {
  const { current, previous, delivery } = result;
  if (!delivery.last_success && !delivery.pending && !current.events && !previous.events) {
    return noEventsYet(project.id, 'Your traffic appears here within seconds of the first visit.');
  }
  if (!current.events && !previous.events) return div('card', nothingFound());
  if (!current.views && !previous.views) {
    return [
      overTime(result, params, update),
      listCard(project, result, [EVENTS], 'Persons', params, update),
    ];
  }
  return [
    current.events > 0 && hintNote(result),
    overTime(result, params, update),
    div(
      'halves',
      CARDS.map((lists) => listCard(project, result, lists, 'Visitors', params, update)),
    ),
  ];
}

/** @type {import('./projects.js').Tab} */
export function trafficTab(signal, project) {
  const { id } = project;
  const status = h('div', {
    class: 'live-visitors',
    title: 'Visitors in the last five minutes',
    hidden: true,
  });
  /** @type {Json} */
  let latest = {};
  /** @param {Json} result */
  function showLive({ live_visitors: visitors }) {
    status.hidden = visitors === null;
    status.classList.toggle('good', visitors > 0);
    replace(status, `${count(visitors ?? 0, 'visitor')} now`);
  }
  // Today's report is cheap enough to repeat. After a failure no count is better than an old one.
  async function refreshLive() {
    const [params, shown] = [routeParams(), latest];
    if (document.hidden || shown.live_visitors == null) return;
    const request = {
      ...filterFields(params),
      timezone: period(params).timezone,
      days: 1,
      limit: 1,
    };
    const result = await freshReport(id, 'traffic', request, signal).catch(() => ({
      live_visitors: null,
    }));
    if (shown === latest) showLive(result);
  }
  const timer = setInterval(refreshLive, LIVE_REFRESH_MS);
  signal.addEventListener('abort', () => clearInterval(timer));
  return analysis(signal, id, {
    operation: 'traffic',
    load: loadWithBaseline,
    request: (params) => ({
      interval: intervalOf(params),
      limit: Number(params.get('limit') ?? ROWS_MAX),
    }),
    filters: {
      labels: LABELS,
      suggest: (name) => latest[CARDS.flat().find(([, filter]) => filter === name)?.[0] ?? ''],
    },
    status,
    render(result, params, update) {
      if (result !== latest) showLive(result);
      latest = result;
      return render(project, result, params, update);
    },
  });
}
