// Links to trends of revenue, and of what PostHog's SDKs record by themselves.
import { isShared } from './api.js';
import { button, named } from './components.js';
import { div, h } from './dom.js';
import { addDays, daysOf, intervalOf, withPeriodOf } from './period.js';
import { routePath, withParams } from './route.js';

/**
 * @typedef {object} Example
 * @property {string} label
 * @property {string[]} [events] Without them, it takes one that has the property.
 * @property {string} reads The stored property without which it shows nothing.
 * @property {Record<string, string>} params
 * @property {string} [interval] Replaces days in a period of four weeks or more.
 */

const DEPTH = '$prev_pageview_max_scroll_percentage';
const LCP = '$web_vitals_LCP_value';
const PAYMENT = /paid|payment|purchase|order.completed/i;

/** @type {Example[]} */
const EXAMPLES = [
  {
    label: 'Revenue by source',
    reads: 'revenue',
    params: { count: 'sum', of: 'revenue', breakdown: '$first_channel' },
    interval: 'week',
  },
  {
    label: 'Web vitals',
    events: ['$web_vitals'],
    reads: LCP,
    params: { count: 'p75', of: LCP, breakdown: '$page' },
  },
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
    // An address can begin with //, without a scheme.
    params: { breakdown: '$outbound_link', 'filter:contains.$outbound_link': '//' },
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
      (!events || String(events) === String(current.getAll('event'))) &&
      Object.entries(params).every(([name, value]) => current.get(name) === value),
  )?.label;

/**
 * The change of the URL that chooses other events. Once none of an example's events is left, its filter
 * would match nothing, so its settings go too. Those that the user has changed stay.
 * @param {URLSearchParams} current @param {string[]} chosen
 */
export function eventChange(current, chosen) {
  /** @param {[string, string]} pair */
  const isSet = ([name, value]) => String(current.getAll(name)) === value;
  const left = EXAMPLES.filter(
    ({ events = [], params }) =>
      events.some((name) => current.getAll('event').includes(name)) &&
      !events.some((name) => chosen.includes(name)) &&
      Object.entries(params).some((pair) => pair[0].startsWith('filter') && isSet(pair)),
  );
  const names = left.flatMap(({ params }) => Object.entries(params).filter(isSet));
  return { ...Object.fromEntries(names.map(([name]) => [name, ''])), event: chosen };
}

/** A cart or a checkout can have a revenue too. @param {import('./explore.js').Catalog} catalog @param {string} property */
function eventWith({ names, has }, property) {
  const found = names.filter((name) => has([name], property));
  return found.find((name) => PAYMENT.test(name)) ?? found[0];
}

/** @param {import('./explore.js').Catalog} catalog @param {Example} example @param {URLSearchParams} current Its period is kept. */
function exampleLink(
  catalog,
  { label, reads, events = [eventWith(catalog, reads)], params, interval },
  current,
) {
  const pairs = [...events.map((name) => ['event', name]), ...Object.entries(params)];
  const all = withPeriodOf('trend', current, new URLSearchParams(pairs));
  const { first, last } = daysOf(all);
  if (interval && intervalOf(all) === 'day' && addDays(first, 27) <= last)
    all.set('interval', interval);
  return h('a', { href: withParams(routePath(), all), class: 'button chip' }, label);
}

/**
 * The examples for which the project has data. Viewers may not read their properties.
 * @param {import('./explore.js').Catalog} catalog @param {URLSearchParams} params
 */
export function exampleLinks(catalog, params) {
  if (isShared) return null;
  if (!catalog.isComplete)
    return div(
      'row examples',
      named('examples', button('Show examples', catalog.complete, 'link')),
    );
  const links = EXAMPLES.filter(({ events = [], reads }) => catalog.has(events, reads)).map(
    (example) => exampleLink(catalog, example, params),
  );
  const heading = div('muted', links.length ? 'Examples' : 'No example fits the recent events.');
  heading.tabIndex = -1;
  return div('row examples', named('examples', heading), links);
}
