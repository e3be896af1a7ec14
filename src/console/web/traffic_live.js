// The count of visitors who are on the site now.
import { h, replace } from './dom.js';
import { filterFields } from './filters.js';
import { count } from './format.js';
import { daysOf, period } from './period.js';
import { freshReport, report } from './reports.js';
import { routeParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */

const REFRESH_MS = 60000;

/** Today's report is cheap enough to repeat. @param {URLSearchParams} params */
const todayRequest = (params) => ({
  ...filterFields(params),
  timezone: period(params).timezone,
  days: 1,
  lists: [],
});

/** @param {AbortSignal} signal @param {string} project */
export function liveVisitors(signal, project) {
  const element = h('div', {
    class: 'live-visitors',
    title: 'Visitors in the last five minutes',
    hidden: true,
  });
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

  /** Takes the count from the page's report, or requests it if that has none. @param {Json} result @param {URLSearchParams} params */
  function follow(result, params) {
    // Every result with these sources comes from the same response.
    if (shown?.sources === result.sources) return;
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
