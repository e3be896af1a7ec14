// Compare: each row's change against an earlier period, which a second request reports.
import { named, select } from './components.js';
import { div, h } from './dom.js';
import { number } from './format.js';
import { addDays, daysOf, period } from './period.js';
import { signedChange } from './traffic_totals.js';

/** @typedef {import('./api.js').Json} Json */

/** Whole weeks, so that the weekdays match. */
const YEAR_DAYS = 364;
/** @type {[string, string][]} */
const CHOICES = [
  ['', 'Compare: off'],
  ['previous', 'Compare: period before'],
  ['year', 'Compare: year before'],
];

/** @param {URLSearchParams} params */
const choiceIn = (params) => CHOICES.find(([name]) => name === params.get('compare'))?.[0] ?? '';

/** @param {URLSearchParams} params @param {import('./analysis.js').Update} update */
export function comparePicker(params, update) {
  const control = select(CHOICES, choiceIn(params), (compare) => update({ compare }));
  control.ariaLabel = 'Compare';
  return named('compare', control);
}

/**
 * The fields that turn Compare on. Today is not a whole day, so a number of days then ends
 * yesterday, and any other period is cut there. A period without a whole day is not compared.
 * @param {URLSearchParams} params @returns {Json}
 */
export function compareFields(params) {
  const compare = choiceIn(params);
  const { first, last, today } = daysOf(params);
  if (!compare || first >= today) return {};
  if (last < today) return { compare };
  const to = addDays(today, -1);
  const fromFirst = { from: first, days: undefined, range: undefined };
  return { compare, to, ...(period(params).days && last === today ? {} : fromFirst) };
}

/** The period of the second request. @param {string} compare @param {Json} result */
export function earlierPeriod(compare, { current, previous }) {
  const [from, to] =
    compare === 'year'
      ? [current.from, current.to].map((day) => addDays(day, -YEAR_DAYS))
      : [previous.from, previous.to];
  return { from, to, days: undefined, range: undefined };
}

/**
 * A row that the earlier list lacks had no visitors, unless that list was cut or sampled.
 * @param {Json[]} rows @param {string} key @param {Json} earlier The response with the earlier list.
 */
export function withChanges(rows, key, earlier) {
  /** @type {Map<string, number>} */
  const visitors = new Map(
    earlier[key].map((/** @type {Json} */ row) => [row.value, row.visitors]),
  );
  const isWhole = earlier.list_sizes[key] <= visitors.size && earlier.sample_share === 1;
  return rows.map((row) => {
    const before = visitors.get(row.value) ?? (isWhole ? 0 : null);
    const change = before ? Math.round((100 * (row.visitors - before)) / before) : null;
    return { ...row, earlier_visitors: before, change_percent: change };
  });
}

/** @param {Json} row */
function changeCell({ visitors, earlier_visitors: before, change_percent: change }) {
  if (before === null)
    return h('span', { class: 'muted', title: 'The earlier list is incomplete' }, '–');
  if (before === 0 && visitors > 0) return h('span', { class: 'change good' }, 'New');
  return h('span', { title: `From ${number(before)}` }, signedChange(change ?? 0, '%'));
}

/** @type {import('./traffic_table.js').Column} */
export const CHANGE_COLUMN = { field: 'change_percent', heading: 'Change', cell: changeCell };

const DAYS = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeZone: 'UTC' });

/** @param {Json} period */
const span = ({ from, to }) => DAYS.formatRange(Date.parse(from), Date.parse(to));

/** Names both periods. @param {Json} result @param {URLSearchParams} params */
export function compareNote({ current, earlier }, params) {
  if (!choiceIn(params)) return null;
  const text = earlier
    ? `Comparing whole days: ${span(current)} with ${span(earlier.current)}.`
    : 'Compare needs a whole day. Choose a period that begins before today.';
  return div('footnote muted compared', text);
}
