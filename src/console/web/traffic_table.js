// The table of a traffic list: a bar and a value that filters on a click, and columns of figures.
import { bar } from './chart.js';
import { named } from './components.js';
import { closeDialog } from './dialog.js';
import { h } from './dom.js';
import { filterChange, valueLabel } from './filters.js';
import { fitted, shortened } from './format.js';
import { iconOf } from './icons.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Content} Content */
/**
 * @typedef {object} Column
 * @property {string} field
 * @property {string} heading
 * @property {(row: Json) => Content} [cell] Without it, the field is a count.
 * @property {(row: Json) => number | null} [order] What sorts the rows, if not the field.
 * @property {import('./csv.js').CsvColumn} [csv] Without it, the file has the heading and the field.
 */
/**
 * @typedef {object} Ranking
 * @property {string} filter The filter that a click on a value sets.
 * @property {Column[]} columns The first is that of the values.
 * @property {Json[]} rows
 * @property {import('./analysis.js').Update} update
 */

/** @param {Column} column @param {number} index @param {Content} [content] */
export const headingCell = ({ heading }, index, content = heading) =>
  h('th', { class: index > 0 && 'number' }, content);

/** A link's host is what matters most, so its scheme makes room. @param {string} filter @param {string} value */
function briefLabel(filter, value) {
  const label = valueLabel(filter, value);
  return ['outbound_link', 'download'].includes(filter)
    ? label.replace(/^(https?:)?\/\//i, '')
    : label;
}

/** The table's columns in its file. @param {Ranking} ranking @returns {import('./csv.js').CsvColumn[]} */
export const csvColumns = ({ filter, columns }) =>
  columns.map(
    ({ field, heading, csv }) =>
      csv ?? [heading, (row) => (field === 'value' ? valueLabel(filter, row.value) : row[field])],
  );

/**
 * @param {Ranking} ranking @param {Json[]} shown Some of its rows.
 * @param {(column: Column, index: number) => Element} [heading]
 */
export function rankingTable({ filter, columns, rows, update }, shown, heading = headingCell) {
  const most = Math.max(1, ...shown.map(({ visitors }) => visitors));
  /** @param {string} value */
  function choose(value) {
    closeDialog();
    // As a filter, / also matches /?p=12, and /? does not.
    const isAmbiguous =
      filter.endsWith('page') && rows.some((row) => row.value.startsWith(`${value}?`));
    const values = [isAmbiguous ? `${value}?` : value];
    update(filterChange({ scope: 'filter', name: filter, operator: 'is', values }));
  }
  /** @param {Json} row */
  const valueCell = ({ value, visitors }) =>
    h(
      'td',
      {},
      bar(visitors / most),
      named(
        `${columns[0].heading} ${value}`,
        h(
          'button',
          {
            type: 'button',
            title: valueLabel(filter, value),
            'aria-label': valueLabel(filter, value),
            onclick: () => choose(value),
          },
          iconOf(filter, value),
          shortened(briefLabel(filter, value)),
        ),
      ),
    );
  /** @param {Json} row @param {Column} column */
  const figureCell = (row, { field, cell }) =>
    h(
      'td',
      { class: field === 'count' ? 'number muted' : 'number' },
      cell ? cell(row) : row[field] === null ? '–' : fitted(row[field]),
    );
  const [, ...figures] = columns;
  const table = h(
    'table',
    { class: figures.length > 2 ? 'ranking crowded' : 'ranking' },
    h(
      'thead',
      {},
      h(
        'tr',
        {},
        columns.map((column, index) => heading(column, index)),
      ),
    ),
    h(
      'tbody',
      {},
      shown.map((row) =>
        h(
          'tr',
          {},
          valueCell(row),
          figures.map((column) => figureCell(row, column)),
        ),
      ),
    ),
  );
  table.style.setProperty('--figures', String(figures.length));
  return table;
}
