// The card with the pages that come after and before the selected one. It needs a report of its
// own, so the other cards do not wait for it.
import { sampleText } from './analysis.js';
import { anySignal } from './api.js';
import { card, failure, loading } from './components.js';
import { div } from './dom.js';
import { filtersIn } from './filters.js';
import { redraw } from './redraw.js';
import { chosenList, listCard } from './traffic_lists.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./traffic_lists.js').View} View */

/** @type {import('./traffic_lists.js').List[]} */
const LISTS = [
  ['next_pages', 'page', 'Next pages', 'Next'],
  ['previous_pages', 'page', 'Previous pages', 'Previous'],
];
const KEYS = LISTS.map(([key]) => key);

/** @param {URLSearchParams} params */
function hasOnePage(params) {
  const filters = filtersIn(params, 'filter').filter(({ name }) => name === 'page');
  return filters.length === 1 && filters[0].operator === 'is' && filters[0].values.length === 1;
}

/** Returns the function that draws the card beside a result. @param {AbortSignal} signal */
export function neighbourCards(signal) {
  /** The lists for one response of the page. @type {{ owner: Json, running: AbortController, lists?: Json, error?: unknown } | undefined} */
  let latest;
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
            failure(error, () => load(owner, view)),
          )
        : loading(),
    );
  }

  return (/** @type {Json} */ { responses: owner }, /** @type {View} */ view) => {
    if (latest?.owner !== owner) {
      latest?.running.abort();
      latest = undefined;
    }
    if (!hasOnePage(view.params)) return null;
    if (!latest) load(owner, view);
    const region = div('neighbours', content(owner, view));
    draw = () => redraw(region, content(owner, view));
    return region;
  };
}
