// The tabs of a project or a shared link. Those for operating a project are below one tab, Manage.
import { lastResult } from './analysis.js';
import { can } from './api.js';
import { badge, failure, link, loading, stats, time } from './components.js';
import { div, h, patch, replace } from './dom.js';
import { capitalize, compact, number, relative } from './format.js';
import { live } from './live.js';
import { forgetAll } from './memory.js';
import { setDefaultZone, withPeriodOf } from './period.js';
import { problemList } from './problems.js';
import { deliveries, projectStatus } from './reports.js';
import { routeParams, withParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */
/**
 * @typedef {object} TabEntry
 * @property {string} name
 * @property {import('./projects.js').Tab} view
 * @property {string} [operation] Set for a report.
 * @property {string[]} [scopes] The caller needs one of them.
 * @property {boolean} [showsDelivery]
 */

/** The tabs below Manage, in their order there. */
const MANAGED = ['setup', 'keys', 'pipelines', 'files', 'rejected', 'quarantine'];

/** Each counts what a list holds, and leads to it. @param {string} id @param {Json} delivery */
export const refusalBadges = (id, { rejected_listed: rejected, quarantined }) => [
  rejected > 0 && link(badge(`${compact(rejected)} rejected`), `projects/${id}/rejected`),
  quarantined > 0 &&
    link(badge(`${compact(quarantined)} quarantined`, 'warn'), `projects/${id}/quarantine`),
];

/** @param {AbortSignal} signal @param {string} id */
const deliverySummary = (signal, id) =>
  live(signal, async (current) => {
    const { delivery, problems } = await projectStatus(id, current);
    const oldest = delivery.oldest_pending_received_at;
    return [
      stats(
        ['Last delivery', time(delivery.last_success), 'To ClickHouse'],
        [
          'Backlog',
          number(delivery.pending),
          oldest ? `Oldest arrived ${relative(oldest)}` : 'Nothing is waiting',
        ],
        [
          'Rejected',
          number(delivery.rejected_listed),
          `Invalid on arrival; ${number(delivery.rejected)} in all time`,
        ],
        ['Quarantined', number(delivery.quarantined), 'Refused by ClickHouse'],
      ),
      problemList(problems),
    ];
  });

/** The last parameters of each report tab by its route, and of each project's latest report. @type {Map<string, URLSearchParams>} */
const choices = new Map();

/**
 * A report's link has the choices last made on its tab, and the period last chosen on any.
 * @param {AbortSignal} signal @param {string} route @param {TabEntry[]} tabs @param {TabEntry} current
 */
function tabLinks(signal, route, tabs, current) {
  const links = tabs.map((tab) =>
    h('a', { 'aria-current': tab === current && 'page' }, capitalize(tab.name)),
  );
  function update() {
    if (current.operation)
      choices.set(route, routeParams()).set(`${route}/${current.name}`, routeParams());
    for (const [at, tab] of tabs.entries()) {
      const path = `${route}/${tab.name}`;
      links[at].href = withParams(
        `#/${path}`,
        tab.operation ? withPeriodOf(tab.operation, choices.get(route), choices.get(path)) : {},
      );
    }
  }
  if (!signal.aborted) update();
  addEventListener('paramschange', update, { signal });
  return links;
}

export function forgetChoices() {
  choices.clear();
  deliveries.clear();
  forgetAll();
}

/**
 * The counts of rejected and quarantined events. Reports and the delivery summary bring them along,
 * so only the other tabs need a request.
 * @param {AbortSignal} signal @param {string} id @param {TabEntry} current
 */
function refusalCounts(signal, id, current) {
  const counts = h('span', { class: 'counts' });
  const show = () => patch(counts, refusalBadges(id, deliveries.get(id) ?? {}));
  addEventListener('deliverychange', show, { signal });
  show();
  // The tab works without its counts.
  if (!current.operation && !current.showsDelivery) projectStatus(id, signal).catch(() => {});
  return counts;
}

/**
 * @param {AbortSignal} signal @param {string} id @param {string} route
 * @param {TabEntry[]} tabs @param {TabEntry} current
 */
function navigation(signal, id, route, tabs, current) {
  const managed = MANAGED.flatMap((name) => tabs.filter((tab) => tab.name === name));
  const others = tabs.filter((tab) => !managed.includes(tab));
  /** @param {string} label @param {string} className @param {TabEntry[]} shown @param {import('./dom.js').Content} [last] */
  const bar = (label, className, shown, last) =>
    h(
      'nav',
      { class: className, 'aria-label': label },
      tabLinks(signal, route, shown, current),
      last,
    );
  if (others.length === 0 || managed.length === 0)
    return [bar('Project', 'tabs', [...others, ...managed])];
  const isOpen = managed.includes(current);
  const manage = h(
    'a',
    { class: 'manage', href: `#/${route}/${managed[0].name}`, 'aria-current': isOpen && 'true' },
    'Manage',
  );
  const counts = can('events:read') && refusalCounts(signal, id, current);
  return [
    bar('Project', 'tabs', others, [manage, counts]),
    isOpen && bar('Manage', 'tabs inner', managed),
  ];
}

/**
 * The tabs below `route`, and the content of the wanted one.
 * @param {AbortSignal} signal @param {Json} project @param {string} route @param {TabEntry[]} tabs
 * @param {string | false} wanted @param {string[]} [path]
 */
export function tabbed(signal, project, route, tabs, wanted, path = []) {
  if (!signal.aborted) setDefaultZone(project.timezone);
  const tab = tabs.find(({ name }) => name === wanted) ?? tabs[0];
  const body = div(
    'stack',
    tab.operation ? div('stack result', lastResult(project.id, tab.operation, true)) : loading(),
  );
  /** @returns {Promise<void>} */
  const show = () =>
    Promise.resolve(tab.view(signal, project, path))
      .catch((error) => failure(error, show))
      .then((content) => replace(body, content));
  show();
  return [
    ...navigation(signal, project.id, route, tabs, tab),
    tab.showsDelivery && div('summary', deliverySummary(signal, project.id)),
    body,
  ];
}
