// Downloads the rows of a report. The rules are those of the format `spreadsheet` (base/spreadsheet.c).
import { button, download, named } from './components.js';
import { routeParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */

const FORMULA = /^[\p{Cc} ]*[=+\-@]/u;
const NUMERIC = /^(?!....-..-..)[" .$]*\d[\d" .,:/%+\-eE]*$/;

/** Quotes do not stop a spreadsheet from interpreting text, but an apostrophe does. @param {unknown} value */
function cell(value) {
  if (typeof value !== 'string') return String(value ?? '');
  const text = value.replaceAll('"', '""').replace(/(?![\t\r\n])\p{Cc}/gu, '\ufffd');
  return `"${FORMULA.test(value) || NUMERIC.test(value) ? "'" : ''}${text}"`;
}

/** A list of numbers gets a column for each, and other lists are left out. @param {Json} row @returns {Json} */
const flatten = (row) =>
  Object.fromEntries(
    Object.entries(row).flatMap(([name, value]) =>
      Array.isArray(value)
        ? value.filter(Number.isFinite).map((each, at) => [`${name}_${at}`, each])
        : [[name, value]],
    ),
  );

/**
 * @param {string} name Of the file.
 * @param {Json[] | (() => Promise<Json[]>)} rows Or a function that loads them on the click.
 * @param {string} [label]
 */
export function csvButton(name, rows, label = 'CSV') {
  /** @param {HTMLElement} target */
  async function save(target) {
    const file = [
      target.closest('article')?.dataset.report ?? routeParams().get('saved'),
      `${name}.csv`,
    ]
      .filter(Boolean)
      .join(' - ');
    const flat = (Array.isArray(rows) ? rows : await rows()).map(flatten);
    const columns = [...new Set(flat.flatMap(Object.keys))];
    const lines = [columns, ...flat.map((row) => columns.map((column) => row[column]))];
    download(
      file,
      new Blob(['\ufeff', ...lines.map((line) => `${line.map(cell).join()}\n`)], {
        type: 'text/csv',
      }),
    );
  }
  return (
    (!Array.isArray(rows) || rows.length > 0) &&
    Object.assign(named(`${name} CSV`, button(label, save, 'switch csv')), {
      ariaLabel: `Download ${name} CSV`,
    })
  );
}
