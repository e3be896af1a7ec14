// The dialog with all loaded rows of a traffic list, which can be sorted and searched.
import { named } from './components.js';
import { reportCsv } from './csv.js';
import { showDetails, whileOpen } from './dialog.js';
import { div, h, replace } from './dom.js';
import { valueLabel } from './filters.js';
import { count, number } from './format.js';
import { redraw } from './redraw.js';
import { csvColumns, headingCell, rankingTable } from './traffic_table.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./traffic_table.js').Ranking} Ranking */
/** @typedef {{ field: string, ascending: boolean }} Order */
/**
 * Figures that are loaded once the dialog is open. `load` changes the rows, and reports a failure in `note`.
 * @typedef {{ note: Element, load: (signal: AbortSignal, draw: () => void) => Promise<void> }} Addition
 */

const COLLATOR = new Intl.Collator('en', { numeric: true });

/** Rows without the figure come last in both directions. @param {Json[]} rows @param {Ranking} ranking @param {Order} order */
function sorted(rows, { filter, columns }, { field, ascending }) {
  /** @type {(row: Json) => any} */
  const figure = columns.find((each) => each.field === field)?.order ?? ((row) => row[field]);
  /** @type {(a: Json, b: Json) => number} */
  const compare =
    field === 'value'
      ? (a, b) => COLLATOR.compare(valueLabel(filter, a.value), valueLabel(filter, b.value))
      : (a, b) => figure(a) - figure(b);
  return [
    ...rows
      .filter((row) => figure(row) != null)
      .sort((a, b) => (ascending ? compare(a, b) : compare(b, a))),
    ...rows.filter((row) => figure(row) == null),
  ];
}

/**
 * @param {string} title @param {Ranking} ranking
 * @param {object} about
 * @param {{ from: string, to: string }} about.period
 * @param {string | false} about.cut Says which rows are left out.
 * @param {string} about.note
 * @param {Addition[]} about.additions
 */
export function openDetails(title, ranking, { period, cut, note, additions }) {
  const { filter, rows } = ranking;
  /** @type {Order | undefined} */
  let order;
  let shown = rows;
  const table = h('div', { class: 'table', tabindex: 0 });
  const found = h('div', { class: 'muted', role: 'status' });
  const search = h('input', {
    type: 'search',
    placeholder: 'Search',
    'aria-label': `Search ${title.toLowerCase()}`,
    autocapitalize: 'off',
    oninput: draw,
  });
  const file = { name: `${title.toLowerCase()} details`, period };
  const csv = reportCsv(file, csvColumns(ranking), async () => {
    await loaded;
    closed.throwIfAborted();
    return shown;
  });

  /** @param {string} field */
  function sortBy(field) {
    order = { field, ascending: order?.field === field ? !order.ascending : field === 'value' };
    draw();
  }

  /** @param {import('./traffic_table.js').Column} column @param {number} index */
  function sortingCell(column, index) {
    const { field, heading } = column;
    const control = h('button', { type: 'button', onclick: () => sortBy(field) }, heading);
    const cell = headingCell(column, index, named(`sort ${field}`, control));
    if (order?.field === field) cell.ariaSort = order.ascending ? 'ascending' : 'descending';
    return cell;
  }

  function draw() {
    const text = search.value.trim().toLowerCase();
    const matches = rows.filter(({ value }) =>
      [value, valueLabel(filter, value)].some((each) => each.toLowerCase().includes(text)),
    );
    shown = order ? sorted(matches, ranking, order) : matches;
    redraw(table, rankingTable(ranking, shown, sortingCell));
    csv.hidden = shown.length === 0;
    replace(found, `${text ? `${number(shown.length)} of ` : ''}${count(rows.length, 'row')}`);
  }

  draw();
  const dialog = showDetails(
    title,
    div(
      'stack details',
      div('toolbar', search, found),
      cut && div('muted', cut),
      table,
      note && div('muted', note),
      additions.map((addition) => addition.note),
    ),
    csv,
  );
  const closed = whileOpen(dialog);
  const loaded = Promise.all(additions.map(({ load }) => load(closed, draw)));
}
