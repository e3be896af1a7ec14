// Downloads the rows of a report. The rules are those of the format `spreadsheet` (base/spreadsheet.c).
import { button, download, named } from './components.js';
import { routeParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {Json[] | (() => Promise<Json[]>)} Rows A function loads them on the click. */
/** @typedef {[heading: string, value: (row: Json) => unknown]} CsvColumn A unit is in the heading, so that a figure stays a number. */

const FORMULA = /^[\p{Cc} ]*[=+\-@]/u;
const NUMERIC = /^(?!....-..-..)[" .$]*\d[\d" .,:/%+\-eE]*$/;
/** A character can take three bytes, and a file's name has at most 255. */
const FILTERS_LENGTH = 50;

/** The part of a file's name that says which rows it has. @param {string[]} filters In words. */
export function filtersInName(filters) {
  const characters = [...filters.join(', ')];
  return (
    characters.slice(0, FILTERS_LENGTH).join('') + (characters.length > FILTERS_LENGTH ? '…' : '')
  );
}

/** The page's filters as its chips word them, its search, and that of the button's dialog. @param {HTMLElement} target */
function shownFilters(target) {
  const chips = [...document.querySelectorAll('main .chip.filter')];
  const inDialog = target.closest('dialog')?.querySelector('input')?.value.trim();
  return [
    ...chips.map((chip) => chip.getAttribute('title') ?? ''),
    ...[routeParams().get('search'), inDialog].flatMap((text) => (text ? `search ${text}` : [])),
  ];
}

/** @param {string} name Of the file, without its extension. @param {unknown[][]} lines */
export const downloadCsv = (name, lines) =>
  download(
    `${name}.csv`,
    new Blob(['\ufeff', ...lines.map((line) => `${line.map(cell).join()}\n`)], {
      type: 'text/csv',
    }),
  );

/** Quotes do not stop a spreadsheet from interpreting text, but an apostrophe does. @param {unknown} value */
function cell(value) {
  if (typeof value !== 'string') return String(value ?? '');
  const text = value.replaceAll('"', '""').replace(/(?![\t\r\n])\p{Cc}/gu, '\ufffd');
  return `"${FORMULA.test(value) || NUMERIC.test(value) ? "'" : ''}${text}"`;
}

/** The name of the open saved query, or of the saved report unless it was changed. */
const openName = () =>
  routeParams().has('version')
    ? document.querySelector('[data-saved]:not([inert] *)')?.getAttribute('data-saved')
    : routeParams().get('saved');

/**
 * @param {string} name @param {string} label @param {string[]} title The parts of the file's name.
 * @param {() => Promise<unknown[][]>} load Gives the lines.
 * @param {(target: HTMLElement) => string[]} [filters]
 */
function downloadButton(name, label, title, load, filters = shownFilters) {
  /** @param {HTMLElement} target */
  async function save(target) {
    const saved = target.closest('article')?.dataset.report ?? openName();
    const parts = [saved, ...title, filtersInName(filters(target))];
    downloadCsv(parts.filter(Boolean).join(' - '), await load());
  }
  return Object.assign(named(`${name} CSV`, button(label, save, 'switch csv')), {
    ariaLabel: `Download ${name} CSV`,
  });
}

/** @param {Rows} rows */
const loaded = async (rows) => (Array.isArray(rows) ? rows : rows());

/**
 * Downloads records with all their fields.
 * @param {string} name Of the file. @param {Rows} rows
 * @param {{ about?: string, filters?: () => string[] }} [file] What else its name says.
 */
export function csvButton(name, rows, { about = '', filters } = {}) {
  async function load() {
    const records = await loaded(rows);
    const columns = [...new Set(records.flatMap(Object.keys))];
    return [columns, ...records.map((row) => columns.map((column) => row[column]))];
  }
  return (
    (!Array.isArray(rows) || rows.length > 0) &&
    downloadButton(name, 'CSV', [name, about], load, filters)
  );
}

/**
 * Downloads a report's table or chart with the headings and names that the page shows.
 * @param {object} file
 * @param {string} file.name
 * @param {string} [file.about] What the report counts, if its name does not say.
 * @param {{ from: string, to: string }} file.period
 * @param {string} [file.label]
 * @param {CsvColumn[]} columns @param {Rows} rows
 */
export const reportCsv = (
  { name, about = '', period: { from, to }, label = 'CSV' },
  columns,
  rows,
) =>
  downloadButton(name, label, [name, about, [...new Set([from, to])].join(' to ')], async () => [
    columns.map(([heading]) => heading),
    ...(await loaded(rows)).map((row) => columns.map(([, value]) => value(row))),
  ]);

/** The column that marks the intervals that the period cuts. @param {string} interval @returns {CsvColumn[]} */
export const partialColumn = (interval) =>
  ['week', 'month'].includes(interval) ? [['Partial days', (row) => row.partial_days]] : [];
