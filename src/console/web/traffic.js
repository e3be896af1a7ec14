// A project's traffic: totals, a chart against the period before, and top lists that filter on a click.
import {
  analysis, currentInterval, filterChange, filterChips, filtersOf, intervalOf, named, nothingFound, period, periodPicker,
} from './analysis.js';
import { bar, intervalChart } from './chart.js';
import { button, card, empty, link } from './components.js';
import { closeDialog, showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { capitalize, compact, intervalLabel, number } from './format.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./analysis.js').Update} Update */
/** @typedef {[key: string, filter: string, title: string]} List */

const ROWS_SHOWN = 8;
const ROWS_MAX = 100;
const REGIONS = new Intl.DisplayNames('en', { type: 'region' });

/** @type {List} */
const EVENTS = ['events', 'event', 'Events'];
/** Each card offers one or more lists. @type {List[][]} */
const CARDS = [
  [['pages', 'page', 'Pages']],
  [['referrers', 'referrer', 'Referrers']],
  [['campaigns', 'campaign', 'Campaigns'], ['sources', 'source', 'Sources'], ['mediums', 'medium', 'Mediums']],
  [['countries', 'country', 'Countries']],
  [['devices', 'device', 'Devices'], ['browsers', 'browser', 'Browsers']],
  [EVENTS],
];
/** @type {Record<string, string>} */
const HINTS = {
  campaigns: 'Tag your links with `utm_campaign`.',
  sources: 'Tag your links with `utm_source`.',
  mediums: 'Tag your links with `utm_medium`.',
  countries: 'Countries need enrichment: `tallyman project set ID --enrich`.',
};

/** @param {string} path */
function decoded(path) {
  try {
    return decodeURI(path).replace(/\p{C}/gu, encodeURIComponent);
  } catch {
    return path;
  }
}

/** @param {string} filter @param {string} value */
function valueLabel(filter, value) {
  if (filter === 'page') return decoded(value);
  if (filter === 'referrer' && value === '$direct') return 'Direct or unknown';
  return filter === 'country' && /^[A-Z]{2}$/.test(value) ? REGIONS.of(value) : value;
}

/** @param {number} now @param {number} before @param {string | null} until */
function change(now, before, until) {
  if (!before) return div('muted', now ? 'None before' : 'No change');
  const rounded = Math.round((100 * (now - before)) / before);
  return h('div', { class: 'muted', title: `${number(before)} in the period before${until ? `, until ${until}` : ''}` },
    h('span', { class: `change ${rounded > 0 ? 'good' : rounded < 0 ? 'bad' : 'neutral'}` },
      `${rounded > 0 ? '↑' : rounded < 0 ? '↓' : ''} ${number(Math.abs(rounded))}%`), ` from ${compact(before)}`);
}

/** @param {Json} result @param {string[]} metrics @param {URLSearchParams} params @param {Update} update */
function overTime({ current, previous }, metrics, params, update) {
  const metric = metrics.find((name) => name === params.get('metric')) ?? metrics[0];
  const interval = intervalOf(params);
  /** @type {Json[][]} */
  const [now, before] = [current.series, previous.series.slice(0, current.series.length)];
  const starts = now.map(({ start }) => start);
  const dates = (/** @type {Json} */ { from, to }) =>
    [...new Set([from, to])].map((day) => intervalLabel(day, 'day', true)).join(' – ');
  const [lastDay, lastTime] = previous.until?.split(' ') ?? [];
  const until = lastDay ? `, until ${lastDay === previous.to ? '' : `${intervalLabel(lastDay, 'day', true)} `}${lastTime.slice(0, 5)}` : '';
  const series = [
    { name: `${capitalize(metric)}, ${dates(current)}`, values: now.map((point) => point[metric]) },
    { name: dates(previous) + until, values: before.map((point) => point[metric]),
      labels: before.map(({ start }) => intervalLabel(start, interval)) },
  ];
  return div('card',
    div('metrics', metrics.map((name) => named(name,
      h('button', { type: 'button', 'aria-pressed': String(name === metric), onclick: () => update({ metric: name }) },
        div('label', capitalize(name)), div('value', number(current[name])),
        change(current[name], previous[name], previous.until))))),
    intervalChart(starts, interval, series.slice(0, previous[metric] ? 2 : 1), currentInterval(starts, params)));
}

/** @param {List} list @param {Json[]} rows @param {string} people @param {Update} update */
function ranking([, filter], rows, people, update) {
  /** @param {string} value */
  function choose(value) {
    closeDialog();
    update(filterChange(filter, value));
  }
  const headings = [capitalize(filter), people, filter === 'event' ? 'Events' : 'Views'];
  return h('table', { class: 'ranking' },
    h('thead', {}, h('tr', {}, headings.map((text, index) => h('th', { class: index > 0 && 'number' }, text)))),
    h('tbody', {}, rows.map(({ value, visitors, count }) => h('tr', {},
      h('td', {}, bar(visitors / rows[0].visitors),
        named(`${filter} ${value}`, h('button', { type: 'button', title: value, onclick: () => choose(value) },
          valueLabel(filter, value)))),
      h('td', { class: 'number' }, number(visitors)), h('td', { class: 'number muted' }, number(count))))));
}

/** @param {Json} result @param {List[]} lists @param {string} people @param {URLSearchParams} params @param {Update} update */
function listCard(result, lists, people, params, update) {
  const [[group]] = lists;
  const list = lists.find(([key]) => key === params.get(group)) ?? lists[0];
  const [key, , title] = list;
  const rows = result[key];
  const switches = lists.length === 1 ? [] : lists.map(([other, , label]) => named(other, h('button',
    { type: 'button', class: 'switch', 'aria-pressed': String(other === key), onclick: () => update({ [group]: other }) }, label)));
  const more = rows.length > ROWS_SHOWN && button(`${rows.length < ROWS_MAX ? 'All' : 'Top'} ${rows.length}`,
    () => showDetails(title, ranking(list, rows, people, update)), 'switch');
  return card({ title, actions: [...switches, more] }, rows.length
    ? div('padded', ranking(list, rows.slice(0, ROWS_SHOWN), people, update))
    : empty('None in this period', HINTS[key] ?? ''));
}

/** @param {string} id @param {Json} result @param {URLSearchParams} params @param {Update} update */
function render(id, result, params, update) {
  const { current, previous, delivery } = result;
  if (!delivery.last_success && !delivery.pending && !current.events && !previous.events) {
    return div('card', empty('No events yet', 'Your traffic appears here within seconds of the first visit.',
      link('Connect an SDK', `projects/${id}/setup`, 'button primary')));
  }
  if (!current.events && !previous.events) return div('card', nothingFound());
  if (!current.views && !previous.views) {
    return [overTime(result, ['persons', 'events'], params, update), listCard(result, [EVENTS], 'Persons', params, update)];
  }
  return [
    overTime(result, ['visitors', 'views', 'sessions', 'events'], params, update),
    div('halves', CARDS.map((lists) => listCard(result, lists, 'Visitors', params, update))),
  ];
}

/** @type {import('./projects.js').Tab} */
export const trafficTab = (signal, { id }) => analysis(signal, id, {
  operation: 'traffic',
  request: (params) => ({ ...period(params), interval: intervalOf(params), filters: filtersOf(params), limit: ROWS_MAX }),
  controls(params, update) {
    const chips = filterChips(params, update, (name, value) => `${capitalize(name)} is ${valueLabel(name, value)}`);
    return div('toolbar', div('row', chips.length ? chips : div('muted', 'Select a row below to filter by it.')),
      periodPicker(params, update));
  },
  render: (...args) => render(id, ...args),
});
