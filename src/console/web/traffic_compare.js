// Compare: each row's change against an earlier period, which a second request reports.
import { failure, named, select } from './components.js';
import { div, h, replace } from './dom.js';
import { fitted, number } from './format.js';
import { addDays, compareOf, daysOf, period } from './period.js';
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

/** The period of the second request. @param {string} compare @param {Json} result */
export function earlierPeriod(compare, { current, previous }) {
  const [from, to] =
    compare === 'year'
      ? [current.from, current.to].map((day) => addDays(day, -YEAR_DAYS))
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
export function withChanges(current, earlier, key) {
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

const BOUND_NOTE =
  'A figure with < is beyond that period’s list, so only the least change is known.';

/**
 * Fills in, with one request, the figures that a cut list lacks: those of the period, or else the earlier ones.
 * @param {Json[]} rows Of withChanges. They are changed in place.
 * @param {{ current: Json, earlier: Json }} responses @param {string} key
 * @param {import('./traffic_lists.js').RowRequest | undefined} request
 * @returns {import('./traffic_details.js').Addition}
 */
export function missingFigures(rows, { current, earlier }, key, request) {
  const fallen = isCut(current, key) ? rows.filter(({ visitors }) => visitors === null) : [];
  const risen = isCut(earlier, key) ? rows.filter(({ before }) => before === null) : [];
  const isEarlier = fallen.length === 0;
  const wanted = isEarlier ? risen : fallen;
  const note = div('muted');
  const explain = () =>
    replace(note, rows.some((row) => row.visitors === null || row.before === null) && BOUND_NOTE);

  /** @param {AbortSignal} signal @param {() => void} draw */
  async function load(signal, draw) {
    explain();
    if (!request || wanted.length === 0) return;
    try {
      const values = wanted.map(({ value }) => value);
      const response = await request(values, isEarlier, signal);
      for (const row of wanted) {
        const found = figuresIn(response, key, row);
        const [now, before] = isEarlier ? [row, found.visitors] : [found, row.before];
        Object.assign(row, withChange(now, before, boundOf(response, key)));
      }
      explain();
      draw();
    } catch (error) {
      replace(
        note,
        failure(error, () => load(signal, draw)),
      );
    }
  }
  return { note, load };
}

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
