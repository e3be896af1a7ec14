// Traffic's totals, each with its change, and the chart of one of them.
import { intervalChart } from './chart.js';
import { named } from './components.js';
import { partialColumn, reportCsv } from './csv.js';
import { div, h } from './dom.js';
import {
  capitalize,
  compact,
  fitted,
  intervalLabel,
  markedInterval,
  number,
  seconds,
} from './format.js';
import { currentInterval, intervalOf } from './period.js';
import { TIME_IN_CSV } from './traffic_times.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./analysis.js').Update} Update */

/** @type {Record<string, { label: string, format?: (value: number) => string }>} */
export const METRICS = {
  visitors: { label: 'Visitors' },
  persons: { label: 'Persons' },
  views: { label: 'Views' },
  sessions: { label: 'Sessions' },
  bounce_rate: { label: 'Bounce rate', format: (share) => `${Math.round(100 * share)}%` },
  session_seconds: { label: 'Session length', format: seconds },
  events: { label: 'Events' },
};

/** @type {Record<string, [unit: string, factor: number]>} */
const CSV_UNITS = { bounce_rate: [' (%)', 100], session_seconds: [' (s)', 1] };

/** @param {string} name @param {number | null} value */
export const metricText = (name, value) =>
  value === null ? '–' : (METRICS[name].format ?? fitted)(value);

/** @param {string} name @returns {import('./csv.js').CsvColumn} */
export function metricInCsv(name) {
  const [unit, factor] = CSV_UNITS[name] ?? ['', 1];
  return [METRICS[name].label + unit, (row) => row[name] && Math.round(factor * row[name])];
}

/** @param {string} day */
const yearOf = (day) => day.slice(0, 4);

/** @param {Json} period @param {boolean} withYear */
function dates({ from, to }, withYear) {
  /** @param {string} day */
  const year = (day) =>
    withYear && (day === to || yearOf(day) !== yearOf(to)) ? `, ${yearOf(day)}` : '';
  return [...new Set([from, to])]
    .map((day) => intervalLabel(day, 'day', true) + year(day))
    .join(' – ');
}

/** @param {number} change @param {string} unit @param {{ lessIsBetter?: boolean, isLeast?: boolean }} [kind] */
export function signedChange(change, unit, { lessIsBetter = false, isLeast } = {}) {
  const [arrow, tone] = change
    ? [change > 0 ? '↑ ' : '↓ ', change > 0 === lessIsBetter ? 'bad' : 'good']
    : ['', 'neutral'];
  return h(
    'span',
    { class: `change ${tone}` },
    `${arrow}${isLeast ? '≥' : ''}${number(Math.abs(change))}${unit}`,
  );
}

/** A bounce rate changes by percentage points, and is better when it falls. @param {string} name @param {Json} result */
export function change(name, { current, previous }) {
  const [now, before] = [current[name], previous[name]];
  const { format } = METRICS[name];
  const rate = name === 'bounce_rate';
  if (now === null) return div('muted', 'No sessions');
  if (before === null || (!before && !rate))
    return div('muted', now === before ? 'No change' : 'None before');
  const rounded = rate
    ? Math.round(100 * now) - Math.round(100 * before)
    : Math.round((100 * (now - before)) / before);
  return h(
    'div',
    {
      class: 'muted',
      title: `${(format ?? number)(before)} from ${previous.from} to ${previous.until ?? previous.to}`,
    },
    signedChange(rounded, rate ? ' pt' : '%', { lessIsBetter: rate }),
    ` from ${(format ?? compact)(before)}`,
  );
}

/**
 * @param {Json} result @param {URLSearchParams} params @param {string[]} metrics
 * @param {import('./traffic_neighbours.js').PageTime} [pageTime]
 */
function downloads({ current, previous }, params, metrics, pageTime) {
  const interval = intervalOf(params);
  const periods = [
    { name: 'Current', ...current },
    { name: 'Earlier', ...previous },
  ].slice(0, params.get('range') === 'all' ? 1 : 2);
  const points = periods.flatMap(({ name, series }) =>
    series.map((/** @type {Json} */ point) => ({ name, ...point })),
  );
  /** @param {string} heading @param {string} field @returns {import('./csv.js').CsvColumn} */
  const column = (heading, field) => [heading, (row) => row[field]];
  const figures = metrics.map(metricInCsv);
  return div(
    'row end downloads',
    reportCsv(
      { name: 'traffic chart', period: current, label: 'Chart CSV' },
      [
        column('Period', 'name'),
        column(capitalize(interval), 'start'),
        ...figures,
        ...partialColumn(interval),
      ],
      points,
    ),
    reportCsv(
      { name: 'traffic totals', period: current, label: 'Totals CSV' },
      [
        column('Period', 'name'),
        column('First day', 'from'),
        column('Last day', 'to'),
        column('Counted until', 'until'),
        ...figures,
        ...(pageTime ? [TIME_IN_CSV] : []),
      ],
      async () => periods.with(0, { ...periods[0], ...(await pageTime?.figures()) }),
    ),
  );
}

/**
 * @param {Json} result @param {URLSearchParams} params @param {Update} update
 * @param {import('./traffic_neighbours.js').PageTime} [pageTime] That of the one selected page.
 */
export function overTime(result, params, update, pageTime) {
  const { current, previous } = result;
  const metrics =
    current.views || previous.views
      ? ['visitors', 'views', 'sessions', 'bounce_rate', 'session_seconds', 'events']
      : ['persons', 'events'];
  const metric = metrics.find((name) => name === params.get('metric')) ?? metrics[0];
  const interval = intervalOf(params);
  /** @type {Json[][]} */
  const [now, before] = [current.series, previous.series.slice(0, current.series.length)];
  const starts = now.map(({ start }) => start);
  const [lastDay, lastTime] = previous.until?.split(' ') ?? [];
  const until = lastDay
    ? `, until ${lastDay === previous.to ? '' : `${intervalLabel(lastDay, 'day', true)} `}${lastTime.slice(0, 5)}`
    : '';
  const withYear = yearOf(previous.from) !== yearOf(current.to);
  const series = [
    {
      name: `${METRICS[metric].label}, ${dates(current, withYear)}`,
      values: now.map((point) => point[metric] ?? NaN),
    },
    {
      name: dates(previous, withYear) + until,
      values: before.map((point) => point[metric] ?? NaN),
      labels: before.map((point) => markedInterval(point, interval)),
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
      pageTime?.element,
    ),
    intervalChart(
      now,
      interval,
      series.slice(0, previous[metric] ? 2 : 1),
      result.earlier ? -1 : currentInterval(starts, params),
      METRICS[metric].format,
    ),
    downloads(result, params, metrics, pageTime),
  );
}
