// Links to trends of what posthog-js records by itself.
import { isShared } from './api.js';
import { div, h } from './dom.js';
import { withPeriodOf } from './period.js';
import { routePath, withParams } from './route.js';

/** @typedef {{ label: string, events: string[], params: Record<string, string | string[]> }} Example */

const FILE_TYPES = ['pdf', 'zip', 'gz', 'csv', 'docx', 'xlsx', 'pptx', 'dmg', 'exe'];

/**
 * A page is measured when it is left: by $pageleave, or in a single-page app by the next $pageview.
 * @param {string} label @param {string} property @returns {Example}
 */
const meanByPage = (label, property) => ({
  label,
  events: ['$pageleave', '$pageview'],
  params: {
    count: 'mean',
    of: property,
    rank: 'events', // the largest means are those of pages with a single view
    breakdown: '$prev_pageview_pathname',
    [`filter:gte.${property}`]: '0',
  },
});

/** @type {Example[]} */
const EXAMPLES = [
  meanByPage('Time on page', '$prev_pageview_duration'),
  meanByPage('Scroll depth', '$prev_pageview_max_scroll_percentage'),
  {
    label: 'Outbound links',
    events: ['$autocapture'],
    params: { breakdown: '$external_click_url', 'filter:starts_with.$external_click_url': 'http' },
  },
  {
    label: 'Downloads',
    events: ['$autocapture'],
    // A link within the site has its address only in the chain, as href="/guide.pdf". The character
    // after the type tells it from a class such as input.zip-code.
    params: {
      breakdown: '$el_text',
      'filter:contains.$elements_chain': ['"', '?'].flatMap((end) =>
        FILE_TYPES.map((type) => `.${type}${end}`),
      ),
    },
  },
];

/** @param {Example} example @param {URLSearchParams} current Its period is kept. */
function exampleLink({ label, events, params }, current) {
  const pairs = Object.entries({ event: events, ...params }).flatMap(([name, values]) =>
    [values].flat().map((value) => [name, value]),
  );
  const href = withParams(routePath(), withPeriodOf(current, new URLSearchParams(pairs)));
  return h('a', { href, class: 'button chip' }, label);
}

/**
 * The examples for which the project has events. Viewers may not read their properties.
 * @param {import('./explore.js').Catalog} catalog @param {URLSearchParams} params
 */
export function exampleLinks({ names }, params) {
  const usable = EXAMPLES.filter(({ events }) => events.some((name) => names.includes(name)));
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
