// The count of visitors who are on the site now, and the pages that they are on.
import { sampleText } from './analysis.js';
import { button, empty, failure, loading, named } from './components.js';
import { showDetails, whileOpen } from './dialog.js';
import { div, replace } from './dom.js';
import { filterFields } from './filters.js';
import { count } from './format.js';
import { daysOf, period } from './period.js';
import { freshReport, report } from './reports.js';
import { routeParams } from './route.js';
import { rankingTable } from './traffic_table.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./analysis.js').Update} Update */

const REFRESH_MS = 60000;
const PAGES_MAX = 100;
const COLUMNS = [
  { field: 'value', heading: 'Page' },
  { field: 'visitors', heading: 'Visitors' },
];

/** Today's report is cheap enough to repeat. @param {URLSearchParams} params */
const todayRequest = (params) => ({
  ...filterFields(params),
  timezone: period(params).timezone,
  days: 1,
  lists: [],
});

/** @param {Json} result @param {Update} update */
function pageList(result, update) {
  const { live_pages: rows, live_visitors: visitors, list_sizes: sizes } = result;
  if (!visitors)
    return empty('Nobody right now', 'No visitor sent an event in the last five minutes.');
  const notes = [
    `${count(visitors, 'visitor')} in the last five minutes, by their latest page.`,
    sizes.live_pages > rows.length &&
      `Only the top ${rows.length} of ${count(sizes.live_pages, 'page')}.`,
    sampleText(result),
  ];
  return [
    div('muted', notes.filter(Boolean).join(' ')),
    rows.length > 0 && rankingTable({ filter: 'page', columns: COLUMNS, rows, update }, rows),
  ];
}

/** @param {string} project @param {Update} update @param {(visitors: number) => void} counted */
function showPages(project, update, counted) {
  const region = div('stack');
  const closed = whileOpen(showDetails('Visitors now', region));
  const request = { ...todayRequest(routeParams()), lists: ['live_pages'], limit: PAGES_MAX };
  async function load() {
    replace(region, loading());
    try {
      const result = await freshReport(project, 'traffic', request, closed);
      replace(region, pageList(result, update));
      counted(result.live_visitors);
    } catch (error) {
      replace(region, failure(error, load));
    }
  }
  load();
}

/** @param {AbortSignal} signal @param {string} project */
export function liveVisitors(signal, project) {
  /** @type {Update} */
  let update = () => {};
  const element = named(
    'live',
    button('', () => showPages(project, update, show), 'live-visitors'),
  );
  Object.assign(element, { title: 'Pages of the visitors in the last five minutes', hidden: true });
  /** The report on the page, if its period includes today. @type {Json | undefined} */
  let shown;
  let shownRequest = '';

  /** @param {number | null} visitors */
  function show(visitors) {
    element.hidden = visitors === null;
    element.classList.toggle('good', Boolean(visitors));
    replace(element, `${count(visitors ?? 0, 'visitor')} now`);
  }

  /** After a failure no count is better than an old one. @param {typeof report} load */
  async function refresh(load) {
    const requestedFor = shown;
    if (!requestedFor) return;
    const result = await load(project, 'traffic', todayRequest(routeParams()), signal).catch(
      () => undefined,
    );
    if (requestedFor === shown) show(result?.live_visitors ?? null);
  }

  /** Takes the count from the page's report, or requests it if that has none. @param {Json} result @param {import('./traffic_lists.js').View} view */
  function follow(result, view) {
    const { params } = view;
    update = view.update;
    // Results that differ only in their lists share this object, and their count.
    if (shown?.responses === result.responses) return;
    const { first, last, today } = daysOf(params);
    const visitors = result.live_visitors;
    shown = visitors !== null || (first <= today && today <= last) ? result : undefined;
    const request = JSON.stringify(todayRequest(params));
    // The count for the same filters stays until the new one arrives.
    if (visitors !== null || !shown || request !== shownRequest) show(visitors);
    shownRequest = request;
    if (visitors === null) refresh(report);
  }

  const timer = setInterval(() => document.hidden || refresh(freshReport), REFRESH_MS);
  signal.addEventListener('abort', () => clearInterval(timer));
  return { element, follow };
}
