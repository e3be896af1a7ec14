// The column Time on page in the pages' Details. It needs a report of its own, which runs only then.
import { sampleText } from './analysis.js';
import { failure } from './components.js';
import { div, h, replace } from './dom.js';
import { count, seconds } from './format.js';

/** @typedef {import('./api.js').Json} Json */

/** @type {import('./csv.js').CsvColumn} */
export const TIME_IN_CSV = [
  'Time on page (s)',
  (row) => (row.timed_views ? Math.round(row.seconds) : null),
];

const NOTE =
  'Time on page is the mean of the views that ended with a page leave or the session’s next view.';

/**
 * @param {Json[]} rows They get `timed_views` and `seconds` once `load` has ended.
 * @param {(signal: AbortSignal) => Promise<Json>} request Gives the response with `page_times`.
 */
export function pageTimes(rows, request) {
  const note = div('muted', NOTE);
  /** The cell of a row without a time. */
  let missing = { text: '…', title: 'Loading' };

  /** @param {AbortSignal} signal @param {() => void} draw */
  async function load(signal, draw) {
    try {
      const response = await request(signal);
      /** @type {Map<string, Json>} */
      const times = new Map(response.page_times.map((/** @type {Json} */ row) => [row.value, row]));
      for (const row of rows) {
        const time = times.get(row.value);
        Object.assign(row, { timed_views: time?.count, seconds: time?.seconds });
      }
      const isWhole = response.list_sizes.page_times <= times.size && response.sample_share === 1;
      missing = {
        text: '–',
        title: isWhole ? 'No view has a time' : 'Not among the timed pages that were loaded',
      };
      replace(note, [NOTE, sampleText(response)].filter(Boolean).join(' '));
    } catch (error) {
      missing = { text: '–', title: 'Not loaded' };
      replace(
        note,
        failure(error, () => load(signal, draw)),
      );
    }
    draw();
  }

  /** @type {import('./traffic_table.js').Column} */
  const column = {
    field: 'seconds',
    heading: 'Time on page',
    csv: TIME_IN_CSV,
    cell: (row) =>
      row.timed_views
        ? h('span', { title: `Mean of ${count(row.timed_views, 'view')}` }, seconds(row.seconds))
        : h('span', { class: 'muted', title: missing.title }, missing.text),
  };
  return { column, note, load };
}
