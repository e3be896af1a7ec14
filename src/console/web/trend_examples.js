// Links to trends of what PostHog's SDKs record by themselves.
import { isShared } from './api.js';
import { div, h } from './dom.js';
import { withPeriodOf } from './period.js';
import { routePath, withParams } from './route.js';

/**
 * @typedef {object} Example
 * @property {string} label
 * @property {string[]} events
 * @property {string} reads The stored property without which it shows nothing.
 * @property {Record<string, string>} params
 */

const DEPTH = '$prev_pageview_max_scroll_percentage';

/** @type {Example[]} */
const EXAMPLES = [
  {
    label: 'Errors',
    events: ['$exception'],
    reads: '$exception_list',
    params: { breakdown: '$error' },
  },
  {
    label: 'Scroll depth',
    // A page is measured when it is left: by $pageleave, or in a single-page app by the next $pageview.
    events: ['$pageleave', '$pageview'],
    reads: DEPTH,
    params: {
      count: 'mean',
      of: DEPTH,
      rank: 'events', // the largest means are those of pages with a single view
      breakdown: '$prev_pageview_pathname',
      [`filter:gte.${DEPTH}`]: '0',
    },
  },
  {
    label: 'Outbound links',
    events: ['$autocapture'],
    reads: '$external_click_url',
    params: { breakdown: '$external_click_url', 'filter:starts_with.$external_click_url': 'http' },
  },
  {
    label: 'Downloads',
    events: ['$autocapture'],
    reads: '$elements_chain',
    // Every file's name has a dot, so this leaves out the other clicks.
    params: { breakdown: '$download', 'filter:contains.$download': '.' },
  },
];

/**
 * The label of the example that a trend shows, also with another period or more filters, and once it is saved.
 * @param {URLSearchParams} current
 */
export const exampleLabel = (current) =>
  EXAMPLES.find(
    ({ events, params }) =>
      String(events) === String(current.getAll('event')) &&
      Object.entries(params).every(([name, value]) => current.get(name) === value),
  )?.label;

/** @param {Example} example @param {URLSearchParams} current Its period is kept. */
function exampleLink({ label, events, params }, current) {
  const pairs = [...events.map((name) => ['event', name]), ...Object.entries(params)];
  const href = withParams(routePath(), withPeriodOf(current, new URLSearchParams(pairs)));
  return h('a', { href, class: 'button chip' }, label);
}

/**
 * The examples for which the project has data. Viewers may not read their properties.
 * @param {import('./explore.js').Catalog} catalog @param {URLSearchParams} params
 */
export function exampleLinks({ has }, params) {
  const usable = EXAMPLES.filter(({ events, reads }) => has(events, reads));
  return (
    !isShared &&
    usable.length > 0 &&
    div(
      'row examples',
      div('muted', 'Examples'),
      usable.map((example) => exampleLink(example, params)),
    )
  );
}
