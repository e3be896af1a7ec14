// A report's period: its parameters in the URL, and the controls that choose it.
import { named, select, textField, toastError } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { report } from './reports.js';

/** @typedef {import('./api.js').Json} Json */

const DAY_MS = 864e5;
const DAYS_MAX = 3660;
/** A number is the parameter `days`, and a word the parameter `range`. @type {[string, string][]} */
const RANGES = [
  ['1', 'Today'],
  ['yesterday', 'Yesterday'],
  ['7', 'Last 7 days'],
  ['28', 'Last 28 days'],
  ['30', 'Last 30 days'],
  ['90', 'Last 90 days'],
  ['365', 'Last 365 days'],
  ['last-week', 'Last week'],
  ['month', 'This month'],
  ['last-month', 'Last month'],
  ['12-months', 'Last 12 months'],
  ['all', 'All time'],
];
/** The API's names for the ranges that the server resolves. */
const API_RANGES = new Map([
  ['yesterday', 'yesterday'],
  ['last-week', 'last_week'],
  ['month', 'this_month'],
  ['last-month', 'last_month'],
]);
const NO_PERIOD = { range: '', days: '', from: '', to: '' };
/** The most intervals that the server takes. @type {Record<string, number>} */
const INTERVALS_MAX = { traffic: 1000, trend: 1000, retention: 100 };
/** As the server counts them for that limit. @type {Record<string, number>} */
const INTERVAL_HOURS = { hour: 1, day: 24, week: 168, month: 730 };

export const localZone = () => Intl.DateTimeFormat().resolvedOptions().timeZone;
let defaultZone = localZone();
/** The time zone of a request that names none. */
export let serverZone = 'UTC';

/** Reports use the open project's time zone, or else the browser's. @param {string | undefined} zone */
export function setDefaultZone(zone) {
  defaultZone = zone ?? localZone();
  serverZone = zone ?? 'UTC';
}

/** As YYYY-MM-DD. The server reports an unknown zone. @param {string} timeZone */
function todayIn(timeZone) {
  try {
    return new Date().toLocaleDateString('sv', { timeZone });
  } catch {
    return new Date().toLocaleDateString('sv');
  }
}

/** The request's fields for the period in the URL. @param {URLSearchParams} params */
export function period(params) {
  const timezone = params.get('timezone') ?? defaultZone;
  const [name, from] = [params.get('range') ?? '', params.get('from')];
  if (API_RANGES.has(name)) return { range: API_RANGES.get(name), timezone };
  if (name === '12-months') {
    const end = monthStart(todayIn(timezone));
    return { from: monthStart(end, -12), to: addDays(end, -1), timezone };
  }
  const to = ['all', 'since'].includes(name) ? todayIn(timezone) : params.get('to');
  if (from && to) return { from, to, timezone };
  return { days: Number(params.get('days') ?? 30), to: to ?? undefined, timezone };
}

/** Empty for a day that is not valid, which the server then reports. @param {number} ms */
const dayAt = (ms) => new Date(ms).toJSON()?.slice(0, 10) ?? '';

/** @param {string} day @param {number} days */
export const addDays = (day, days) => dayAt(Date.parse(day) + days * DAY_MS);

/** The first day of a month, counted from that of `day`. @param {string} day @param {number} [months] */
export const monthStart = (day, months = 0) =>
  dayAt(Date.UTC(Number(day.slice(0, 4)), Number(day.slice(5, 7)) - 1 + months));

/** @param {string} first @param {string} last */
export const isWholeMonths = (first, last) =>
  first.endsWith('-01') && addDays(last, 1).endsWith('-01');

/** The first and last day of the period in the URL, by the browser's clock. @param {URLSearchParams} params */
export function daysOf(params) {
  const { range, from, to, days = 1, timezone } = period(params);
  const today = todayIn(timezone);
  if (range === 'this_month') return { first: monthStart(today), last: today, today };
  if (range === 'last_month')
    return { first: monthStart(today, -1), last: addDays(monthStart(today), -1), today };
  if (range === 'last_week') {
    const sunday = addDays(today, -(new Date(today).getUTCDay() || 7));
    return { first: addDays(sunday, -6), last: sunday, today };
  }
  const last = range === 'yesterday' ? addDays(today, -1) : (to ?? today);
  return { first: from ?? addDays(last, 1 - days), last, today };
}

/** The period that Traffic is compared with, or empty. Nothing comes before all time. @param {URLSearchParams} params */
export const compareOf = (params) =>
  (params.get('range') !== 'all' &&
    ['previous', 'year'].find((name) => name === params.get('compare'))) ||
  '';

/**
 * The parameters of the period before or after: as many months if it has whole months, and else as
 * many days. A step that ends today gives a period that moves with the current day.
 * @param {URLSearchParams} params @param {1 | -1} direction @returns {Record<string, string>}
 */
function stepped(params, direction) {
  const { first, last, today } = daysOf(params);
  const { range, from } = period(params);
  const inMonths = from && isWholeMonths(first, last);
  if (inMonths || range?.endsWith('month')) {
    const months = Math.round(
      (Date.parse(monthStart(last, 1)) - Date.parse(first)) / DAY_MS / 30.44,
    );
    const start = monthStart(first, direction * months);
    if (months === 1 && start === monthStart(today)) return { range: 'month' };
    return { from: start, to: addDays(monthStart(start, months), -1) };
  }
  const days = (Date.parse(last) - Date.parse(first)) / DAY_MS + 1;
  // With Compare, the last days end yesterday (compareFields).
  const newest = compareOf(params) && days > 1 ? addDays(today, -1) : today;
  const to = addDays(!from && last === today ? newest : last, direction * days);
  if (to > newest) return { from: addDays(to, 1 - days), to };
  return { days: String(days), to: to < newest ? to : '' };
}

/** @param {URLSearchParams} params @param {1 | -1} direction @param {import('./analysis.js').Update} update */
function stepButton(params, direction, update) {
  const { last, today } = daysOf(params);
  const isOpen = ['all', 'since'].includes(params.get('range') ?? '');
  const enabled = !isOpen && (direction < 0 || last < today);
  const label = direction < 0 ? 'Previous period' : 'Next period';
  return named(
    label,
    h(
      'button',
      {
        type: 'button',
        title: label,
        'aria-label': label,
        'aria-disabled': String(!enabled),
        onclick: () => enabled && update({ ...NO_PERIOD, ...stepped(params, direction) }),
      },
      direction < 0 ? '‹' : '›',
    ),
  );
}

/** The reverse of period, for any request of the API. @param {Json} request */
export function periodParams({ range, from, to, days = 30 }) {
  if (range) return { range: [...API_RANGES].find(([, name]) => name === range)?.[0] };
  if (!to) return from ? { range: 'since', from } : { days };
  return {
    from: from ?? addDays(to, 1 - days),
    to,
  };
}

/** @param {Json} request */
export function periodLabel(request) {
  const { range, from, to, days } = periodParams(request);
  if (from) return to ? `${from} to ${to}` : `Since ${from}`;
  return new Map(RANGES).get(range ?? String(days)) ?? `Last ${days} days`;
}

/** The period's first and last day. @param {URLSearchParams} params */
export function datesOf(params) {
  const { first: from, last: to } = daysOf(params);
  return { from, to };
}

/** In days. @param {URLSearchParams} params */
function lengthOf(params) {
  const { range, from, to, days } = period(params);
  return from && to
    ? (Date.parse(to) - Date.parse(from)) / DAY_MS + 1
    : (days ?? { yesterday: 1, last_week: 7 }[String(range)] ?? 31);
}

/** The intervals of which the period has no more than the server takes. @param {URLSearchParams} params @param {string} operation */
export const usableIntervals = (params, operation) =>
  Object.keys(INTERVAL_HOURS).filter(
    (interval) => 24 * lengthOf(params) <= INTERVALS_MAX[operation] * INTERVAL_HOURS[interval],
  );

/**
 * The chosen interval stays with another period, unless that would have too many.
 * @param {URLSearchParams} params With the new period. @param {string} operation
 */
const keptInterval = (params, operation) =>
  usableIntervals(params, operation).find((name) => name === params.get('interval')) ?? '';

/**
 * A copy of `params` with the period of `source`.
 * @param {string} operation The report that `params` are for.
 * @param {URLSearchParams} [source] @param {URLSearchParams} [params]
 */
export function withPeriodOf(operation, source, params) {
  const merged = new URLSearchParams(params);
  const names = Object.keys(NO_PERIOD);
  const isSame = names.every((name) => params?.get(name) === source?.get(name));
  for (const name of [...names, 'timezone']) {
    const value = source?.get(name);
    if (value) merged.set(name, value);
    else merged.delete(name);
  }
  if (!isSame && !keptInterval(merged, operation)) merged.delete('interval');
  return merged;
}

/**
 * The chosen interval, or the shortest that gives at most `most` of them. A year is shown by month.
 * @param {URLSearchParams} params @param {number} [most]
 */
export function intervalOf(params, most = 100) {
  const length = lengthOf(params);
  const weekly = length <= 7 * most && length < 365;
  return (
    params.get('interval') ??
    (24 * length <= most ? 'hour' : length <= most ? 'day' : weekly ? 'week' : 'month')
  );
}

/** The index of the interval that contains the current time, or -1. @param {string[]} starts @param {URLSearchParams} params */
export function currentInterval(starts, params) {
  const { range, to, timezone } = period(params);
  const today = todayIn(timezone);
  if (range ? range !== 'this_month' : to && to < today) return -1;
  return starts.findLastIndex((start) =>
    start.includes('T') ? Date.parse(start) <= Date.now() : start <= today,
  );
}

/** The start of the first month with events. @param {AbortSignal} signal @param {string} project @param {string} timezone */
async function firstMonth(signal, project, timezone) {
  const days = DAYS_MAX - 31; // leaves room for the rest of that month
  const { points } = await report(project, 'trend', { days, timezone, interval: 'month' }, signal);
  return (
    points.find((/** @type {Json} */ { events }) => events)?.start ??
    `${todayIn(timezone).slice(0, 8)}01`
  );
}

/**
 * @param {AbortSignal} signal @param {string} project @param {string} operation
 * @param {URLSearchParams} params @param {import('./analysis.js').Update} update
 */
export function periodPicker(signal, project, operation, params, update) {
  const { from, to, days, timezone } = period(params);
  /** @param {Record<string, string>} chosen */
  function setPeriod(chosen) {
    const merged = withPeriodOf(operation, new URLSearchParams({ ...chosen, timezone }), params);
    update({ ...NO_PERIOD, ...chosen, interval: merged.get('interval') ?? '' });
  }
  /** @param {FormData} data */
  async function action(data) {
    const [first, last] = [String(data.get('from')), String(data.get('to'))];
    if (first > last) throw new Error('The first day must not be after the last.');
    setPeriod({ from: first, to: last });
  }
  /** @param {string} value @param {HTMLSelectElement} control */
  async function choose(value, control) {
    if (value === 'custom') {
      control.value = current;
      const { first, last } = daysOf(params);
      ask(
        { title: 'Custom period', confirm: 'Apply', action },
        div(
          'pair',
          textField('First day', 'from', { type: 'date', required: true, value: first }),
          textField('Last day', 'to', { type: 'date', required: true, value: last }),
        ),
      );
    } else if (value === 'all') {
      const first = await firstMonth(signal, project, timezone);
      if (control.isConnected && control.value === value) setPeriod({ range: value, from: first });
    } else {
      setPeriod({ [Number(value) ? 'days' : 'range']: value });
    }
  }
  const ranges = new Map(RANGES);
  const current = days === undefined || to ? (params.get('range') ?? 'dates') : String(days);
  if (!ranges.has(current)) ranges.set(current, periodLabel({ from, to, days }));
  const range = select([...ranges, ['custom', 'Custom…']], current, (value, control) =>
    choose(value, control).catch((error) => {
      control.value = current;
      if (!signal.aborted) toastError(error);
    }),
  );
  const zone = select(
    [...new Set([timezone, defaultZone, localZone(), 'UTC'])].map((name) => [name, name]),
    timezone,
    (value) => update({ timezone: value }),
  );
  range.ariaLabel = 'Period';
  zone.ariaLabel = 'Time zone';
  return div(
    'row',
    zone.length > 1 && named('zone', zone),
    div(
      'stepper',
      stepButton(params, -1, update),
      named('period', range),
      stepButton(params, 1, update),
    ),
  );
}
