// A query's result: a chart where the columns suit one, a paged table and a download.
import { SERIES_MAX, barChart, groupBy, lineChart } from './chart.js';
import { button, card, codeBlock, empty, table } from './components.js';
import { downloadCsv } from './csv.js';
import { showDetails } from './dialog.js';
import { div, patch } from './dom.js';
import { asText, count, number, parseTime } from './format.js';
import { PAGE_ROWS, pageOf, pager } from './live.js';

/** @typedef {import('./api.js').Json} Json */

const BARS_MAX = 25;
const POINTS_MAX = 2000;
const CELL_LENGTH = 80;

/** @param {Json} column */
const isNumeric = ({ type }) => /^(LowCardinality\(|Nullable\()*(U?Int\d|Float|Decimal)/.test(type);

/** The time axis is in UTC, so times in another zone are treated as labels. @param {Json} column */
const isTime = ({ type }) => /^Date[^']*('UTC'\))?$/.test(type);

/** For a time, a label and a number: a line for each of the largest labels. @param {Json[]} columns @param {Json[]} rows */
function linesByLabel([key, label, measure], rows) {
  const times = [...new Set(rows.map((row) => parseTime(asText(row[key.name]))))].sort(
    (a, b) => a - b,
  );
  const series = groupBy(rows, (row) => asText(row[label.name])).map(([name, points]) => {
    const byTime = new Map(
      points.map((row) => [parseTime(asText(row[key.name])), Number(asText(row[measure.name]))]),
    );
    const total = [...byTime.values()].reduce((sum, value) => sum + (value || 0), 0);
    return {
      name,
      total,
      unique: byTime.size === points.length,
      values: times.map((time) => byTime.get(time) ?? NaN),
    };
  });
  return times.length > 1 && series.every(({ unique }) => unique)
    ? lineChart({ times, series: series.sort((a, b) => b.total - a.total).slice(0, SERIES_MAX) })
    : null;
}

/** Needs one column of distinct labels or times, followed by numbers. @param {Json[]} columns @param {Json[]} rows */
function chart([key, ...measures], rows) {
  if (measures.length === 0 || rows.length > POINTS_MAX) return null;
  if (isTime(key) && measures.length === 2 && !isNumeric(measures[0]) && isNumeric(measures[1])) {
    return linesByLabel([key, ...measures], rows);
  }
  if (!measures.every(isNumeric)) return null;
  const label = (/** @type {Json} */ row) => asText(row[key.name]);
  if (new Set(rows.map(label)).size < rows.length) return null;
  /** @param {Json[]} points */
  const series = (points) =>
    measures
      .slice(0, 4)
      .map(({ name }) => ({ name, values: points.map((row) => Number(asText(row[name]))) }));
  if (isTime(key) && rows.length > 1) {
    const sorted = rows.toSorted((a, b) => parseTime(label(a)) - parseTime(label(b)));
    return lineChart({ times: sorted.map((row) => parseTime(label(row))), series: series(sorted) });
  }
  return rows.length <= BARS_MAX ? barChart(rows.map(label), series(rows)[0]) : null;
}

/** @param {string} name @param {unknown} value */
function cell(name, value) {
  if (value === null) return div('muted', 'NULL');
  const text = asText(value);
  return text.length <= CELL_LENGTH
    ? text
    : button(`${text.slice(0, CELL_LENGTH)}…`, () => showDetails(name, codeBlock(text)), 'link');
}

/** A number keeps all its digits, and a list or an object is its JSON text. @param {unknown} value */
function csvValue(value) {
  if (value === null || typeof value !== 'object') return value;
  const text = asText(value);
  return /^[[{]/.test(text) ? text : { toString: () => text };
}

/**
 * @param {Json} result @param {number} elapsedMs
 * @param {(columns: string[]) => string} fileName Is asked on the click, since the query may be saved by then.
 */
export function resultCard({ meta, data, delivery }, elapsedMs, fileName) {
  const columns = meta.map((/** @type {Json} */ column) => [
    column.name,
    (/** @type {Json} */ row) => cell(column.name, row[column.name]),
    isNumeric(column) ? 'number' : '',
  ]);
  const body = div('');
  /** @param {number} page */
  function show(page) {
    const { rows, next } = pageOf(data, page * PAGE_ROWS);
    patch(body, table(columns, rows, 'grid'), pager(page, next !== null, show));
  }
  function save() {
    /** @type {string[]} */
    const names = meta.map((/** @type {Json} */ { name }) => name);
    const lines = data.map((/** @type {Json} */ row) => names.map((name) => csvValue(row[name])));
    downloadCsv(fileName(names), [names, ...lines]);
  }
  show(0);
  const missing = delivery.pending
    ? ` · ${count(delivery.pending, 'event')} not delivered yet`
    : '';
  const note = `${count(data.length, 'row')} in ${number(Math.round(elapsedMs))} ms${missing}`;
  return card(
    { title: 'Result', note, actions: button('Download CSV', save) },
    data.length
      ? [chart(meta, data), body]
      : empty('No rows', 'The query ran, and nothing matched.'),
  );
}
