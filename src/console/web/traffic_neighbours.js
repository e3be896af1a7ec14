// The selected page's time on page, and the card with the pages that come after and before it. They
// need a report of their own, so the other cards do not wait for it.
import { sampleText } from './analysis.js';
import { anySignal } from './api.js';
import { card, failure, loading } from './components.js';
import { div, replace } from './dom.js';
import { filtersIn } from './filters.js';
import { count, seconds } from './format.js';
import { redraw } from './redraw.js';
import { chosenList, listCard } from './traffic_lists.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./traffic_lists.js').View} View */
/** @typedef {{ element: Element, figures: () => Promise<Json> }} PageTime */

/** @type {import('./traffic_lists.js').List[]} */
const LISTS = [
  ['next_pages', 'page', 'Next pages', 'Next'],
  ['previous_pages', 'page', 'Previous pages', 'Previous'],
];
const KEYS = [...LISTS.map(([key]) => key), 'page_times'];

/** @param {URLSearchParams} params */
function hasOnePage(params) {
  const filters = filtersIn(params, 'filter').filter(({ name }) => name === 'page');
  return filters.length === 1 && filters[0].operator === 'is' && filters[0].values.length === 1;
}

/** A page can have several rows, as its path can have several spellings. @param {Json[]} rows */
function meanTime(rows) {
  const views = rows.reduce((sum, row) => sum + row.count, 0);
  const total = rows.reduce((sum, row) => sum + row.count * row.seconds, 0);
  return { timed_views: views, seconds: total / views };
}

/** @param {{ lists?: Json, error?: unknown }} [state] */
function timeFigure({ lists, error } = {}) {
  const time = lists && meanTime(lists.page_times);
  let [value, note] = error ? ['–', 'Not loaded'] : ['…', 'Loading'];
  if (time)
    [value, note] = time.timed_views
      ? [seconds(time.seconds), `Mean of ${count(time.timed_views, 'view')}`]
      : ['–', 'No view has a time'];
  return [div('label', 'Time on page'), div('value', value), div('muted', note)];
}

/** Returns the function that draws both beside a result. @param {AbortSignal} signal */
export function neighbourCards(signal) {
  /** The lists for one response of the page. @type {{ owner: Json, running: AbortController, lists?: Json, error?: unknown } | undefined} */
  let latest;
  let loaded = Promise.resolve();
  let draw = () => {};

  /** @param {Json} owner @param {View} view */
  async function load(owner, view) {
    /** @type {NonNullable<typeof latest>} */
    const attempt = (latest = { owner, running: new AbortController() });
    try {
      attempt.lists = await view.load(KEYS, anySignal(signal, attempt.running.signal));
    } catch (error) {
      attempt.error = error;
    }
    if (attempt === latest) draw();
  }

  /** @param {Json} owner @param {View} view */
  function content(owner, view) {
    const { lists, error } = latest ?? {};
    if (lists) return listCard(lists, LISTS, view, sampleText(lists));
    const [, , title] = chosenList(LISTS, view.params);
    return card(
      { title },
      error
        ? div(
            'padded',
            failure(error, () => (loaded = load(owner, view))),
          )
        : loading(),
    );
  }

  return (/** @type {Json} */ { responses: owner }, /** @type {View} */ view) => {
    if (latest?.owner !== owner) {
      latest?.running.abort();
      latest = undefined;
    }
    if (!hasOnePage(view.params)) return undefined;
    if (!latest) loaded = load(owner, view);
    const region = div('neighbours', content(owner, view));
    const element = div('page-time', timeFigure(latest));
    draw = () => {
      redraw(region, content(owner, view));
      replace(element, timeFigure(latest));
    };
    const figures = () => loaded.then(() => meanTime(latest?.lists?.page_times ?? []));
    return { neighbours: region, pageTime: { element, figures } };
  };
}
