// Compare: each row's change against an earlier period, which a second request reports.
import { named, select } from './components.js';
import { div, h } from './dom.js';
import { fitted, number } from './format.js';
import { addDays, compareOf, daysOf, isWholeMonths, monthStart, period } from './period.js';
import { signedChange } from './traffic_totals.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./traffic_table.js').Column} Column */

/** Whole weeks, so that the weekdays match. */
const YEAR_DAYS = 364;
/** @type {[string, string][]} */
const CHOICES = [
  ['', 'Compare: off'],
  ['previous', 'Compare: period before'],
  ['year', 'Compare: year before'],
];

/** @param {URLSearchParams} params @param {import('./analysis.js').Update} update */
export function comparePicker(params, update) {
  const control = select(CHOICES, compareOf(params), (compare) => update({ compare }));
  control.ariaLabel = 'Compare';
  if (params.get('range') === 'all')
    Object.assign(control, { disabled: true, title: 'Nothing comes before all time' });
  return named('compare', control);
}

/**
 * The fields that turn Compare on. Today is not a whole day, so a number of days then ends
 * yesterday, and any other period is cut there. A period without a whole day is not compared.
 * @param {URLSearchParams} params @returns {Json}
 */
export function compareFields(params) {
  const compare = compareOf(params);
  const { first, last, today } = daysOf(params);
  if (!compare || first >= today) return {};
  if (last < today) return { compare };
  const to = addDays(today, -1);
  const fromFirst = { from: first, days: undefined, range: undefined };
  return { compare, to, ...(period(params).days && last === today ? {} : fromFirst) };
}

/** The same date a year earlier. February's last day stays its last. @param {string} day */
function yearBefore(day) {
  const next = addDays(day, 1);
  if (next.endsWith('-01')) return addDays(monthStart(next, -12), -1);
  return addDays(monthStart(day, -12), Number(day.slice(8)) - 1);
}

/**
 * The period of the second request. A year before, months are the same months, and days the same weekdays.
 * @param {string} compare @param {Json} result @param {string} interval
 */
export function earlierPeriod(compare, { current, previous }, interval) {
  const byMonth = interval === 'month' || isWholeMonths(current.from, current.to);
  const [from, to] =
    compare === 'year'
      ? [current.from, current.to].map((day) =>
          byMonth ? yearBefore(day) : addDays(day, -YEAR_DAYS),
        )
      : [previous.from, previous.to];
  return { from, to, days: undefined, range: undefined };
}

/** @param {Json} response @param {string} key */
const isCut = (response, key) => response.list_sizes[key] > response[key].length;

/** A row that a list lacks has fewer visitors than this. @param {Json} response @param {string} key */
const boundOf = (response, key) =>
  (isCut(response, key) ? response[key].at(-1).visitors : 0) +
  Math.round(1 / response.sample_share);

/** A row's figures in a response. If it lacks the row, they are zero or unknown. @param {Json} response @param {string} key @param {Json} row @returns {Json} */
function figuresIn(response, key, row) {
  const listed = response[key].find((/** @type {Json} */ { value }) => value === row.value);
  if (listed) return listed;
  const amount = boundOf(response, key) === 1 ? 0 : null;
  const rates = 'bounce_rate' in row && { bounce_rate: null, session_seconds: null };
  return { value: row.value, visitors: amount, count: amount, ...rates };
}

/**
 * If one period's visitors are unknown, they are fewer than `bound`, and the change is the least that
 * it can be. It is null if even its direction is unknown.
 * @param {Json} row @param {number | null} before @param {number} bound @returns {Json}
 */
function withChange(row, before, bound) {
  const [now, base] = [row.visitors ?? bound - 1, before ?? bound - 1];
  const isUnclear = (before === null && now <= base) || (row.visitors === null && now >= base);
  const change = isUnclear ? null : now - base;
  const percent = change === null || !base ? null : Math.round((100 * change) / base);
  return { ...row, before, bound, change, change_percent: percent };
}

/**
 * The rows of the period, followed by those that only the earlier list has.
 * @param {Json} current The response with that list. @param {Json} earlier @param {string} key @returns {Json[]}
 */
function withChanges(current, earlier, key) {
  const values = new Set(current[key].map((/** @type {Json} */ { value }) => value));
  return [
    ...current[key].map((/** @type {Json} */ row) =>
      withChange(row, figuresIn(earlier, key, row).visitors, boundOf(earlier, key)),
    ),
    ...earlier[key]
      .filter((/** @type {Json} */ { value }) => !values.has(value))
      .map((/** @type {Json} */ row) =>
        withChange(figuresIn(current, key, row), row.visitors, boundOf(current, key)),
      ),
  ];
}

/**
 * Like withChanges, and requests the figures of the rows that either period's list has cut off.
 * @param {Json} current @param {Json} earlier @param {string} key
 * @param {((values: string[], isEarlier: boolean) => Promise<Json>) | undefined} request Gives a response whose list has these rows.
 */
export async function comparedRows(current, earlier, key, request) {
  const rows = withChanges(current, earlier, key);
  for (const isEarlier of [false, true]) {
    const wanted = rows.filter((row) => (isEarlier ? row.before : row.visitors) === null);
    if (!request || wanted.length === 0 || !isCut(isEarlier ? earlier : current, key)) continue;
    const response = await request(
      wanted.map(({ value }) => value),
      isEarlier,
    );
    for (const row of wanted) {
      const found = figuresIn(response, key, row);
      const [now, before] = isEarlier ? [row, found.visitors] : [found, row.before];
      Object.assign(row, withChange(now, before, boundOf(response, key)));
    }
  }
  return rows;
}

/** @param {Json[]} rows */
export const boundNote = (rows) =>
  rows.some(isLeast)
    ? 'A figure with < is beyond that period’s list or sample, so only the least change is known.'
    : '';

/** A column of visitors, which a compared row can lack. @param {string} field @param {string} heading @returns {Column} */
export const visitorsColumn = (field, heading) => ({
  field,
  heading,
  cell: (row) =>
    row[field] === null
      ? h('span', { title: `Fewer than ${number(row.bound)}` }, `< ${fitted(row.bound)}`)
      : fitted(row[field]),
  csv: [heading, (row) => row[field] ?? `fewer than ${row.bound}`],
});

/** @param {Json} row */
const isLeast = ({ visitors, before }) => visitors === null || before === null;

/** @param {'change' | 'change_percent'} field @param {string} heading @param {string} unit @returns {Column} */
const changeColumn = (field, heading, unit) => ({
  field,
  heading,
  order: (row) => (row[field] === null && row.change ? Number.MAX_VALUE : row[field]), // New
  cell(row) {
    const title = `From ${row.before === null ? `fewer than ${number(row.bound)}` : number(row.before)}`;
    if (row.change === null) return h('span', { class: 'muted', title }, '–');
    if (row[field] === null && row.change) return h('span', { class: 'change good' }, 'New');
    return h('span', { title }, signedChange(row[field] ?? 0, unit, { isLeast: isLeast(row) }));
  },
  csv: [
    unit ? `Change (${unit})` : heading,
    (row) => {
      if (row[field] === null) return row.change ? 'New' : null;
      return isLeast(row) ? `${row.change > 0 ? 'at least' : 'at most'} ${row[field]}` : row[field];
    },
  ],
});

export const CARD_CHANGES = [changeColumn('change_percent', 'Change', '%')];
export const DETAILED_CHANGES = [
  visitorsColumn('before', 'Before'),
  changeColumn('change', 'Change', ''),
  changeColumn('change_percent', 'In %', '%'),
];

const DAYS = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeZone: 'UTC' });

/** @param {Json} period */
const span = ({ from, to }) => DAYS.formatRange(Date.parse(from), Date.parse(to));

/** Names both periods. @param {Json} result @param {URLSearchParams} params */
export function compareNote({ current, earlier }, params) {
  if (!compareOf(params)) return null;
  const text = earlier
    ? `Comparing whole days: ${span(current)} with ${span(earlier.current)}.`
    : 'Compare needs a whole day. Choose a period that begins before today.';
  return div('footnote muted compared', text);
}
