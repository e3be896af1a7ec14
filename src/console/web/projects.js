// The list of projects, and the frame around one project's tabs.
import { forgetResults, lastResult } from './analysis.js';
import { api, caller, can, listProjects, post, projectPath } from './api.js';
import {
  badge,
  button,
  checkbox,
  empty,
  failure,
  field,
  link,
  loading,
  pageHeader,
  stats,
  time,
} from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';
import { eventsTab } from './events.js';
import { filesTab } from './files.js';
import { capitalize, count, number, relative } from './format.js';
import { funnelsTab } from './funnels.js';
import { createLink, keysTab } from './keys.js';
import { live, pageOf, pagedTable } from './live.js';
import { setDefaultZone, withPeriodOf } from './period.js';
import { personsTab } from './persons.js';
import { pipelinesTab } from './pipelines.js';
import { concernsProject, problemList } from './problems.js';
import { visitorsColumn } from './project_visitors.js';
import { quarantineTab } from './quarantine.js';
import { rejectedTab } from './rejected.js';
import { retentionTab } from './retention.js';
import { routeParams, withParams } from './route.js';
import { savedTab } from './saved_reports.js';
import { setupTab } from './setup.js';
import { trafficTab } from './traffic.js';
import { trendsTab } from './trends.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Content} Content */
/** @typedef {(signal: AbortSignal, project: Json, path: string[]) => Content | Promise<Content>} Tab */
/** @typedef {{ name: string, view: Tab, operation?: string, scopes?: string[], showsDelivery?: boolean }} TabEntry */

/** @type {TabEntry[]} */
export const REPORT_TABS = [
  { name: 'traffic', view: trafficTab, operation: 'traffic', scopes: ['query:read'] },
  { name: 'trends', view: trendsTab, operation: 'trend', scopes: ['query:read'] },
  { name: 'funnels', view: funnelsTab, operation: 'funnel', scopes: ['query:read'] },
  { name: 'retention', view: retentionTab, operation: 'retention', scopes: ['query:read'] },
];
/** @type {TabEntry[]} */
const TABS = [
  ...REPORT_TABS,
  { name: 'saved', view: savedTab, scopes: ['query:read'] },
  { name: 'persons', view: personsTab, scopes: ['query:read'] },
  { name: 'events', view: eventsTab, scopes: ['query:read'], showsDelivery: true },
  { name: 'rejected', view: rejectedTab, scopes: ['events:read'], showsDelivery: true },
  { name: 'quarantine', view: quarantineTab, scopes: ['events:read'], showsDelivery: true },
  { name: 'pipelines', view: pipelinesTab, scopes: ['project:manage'] },
  { name: 'files', view: filesTab, scopes: ['deliveries:read', 'project:manage'] },
  { name: 'keys', view: keysTab, scopes: ['project:manage'] },
  { name: 'setup', view: setupTab },
];

function createProject() {
  /** @param {FormData} data */
  async function action(data) {
    const { id } = await post('/api/v1/projects', {
      id: data.get('id'),
      name: data.get('name') || undefined,
      cookieless: data.has('cookieless'),
      enrich: data.has('enrich'),
    });
    location.hash = `#/projects/${id}/setup`;
  }
  ask(
    { title: 'New project', confirm: 'Create project', action },
    field(
      'ID',
      h('input', { name: 'id', required: true, placeholder: 'shop', autocapitalize: 'off' }),
    ),
    field('Display name (optional)', h('input', { name: 'name' })),
    checkbox(
      'Countries: add an approximate country to PostHog events, and fill profiles with it and other details of the visit',
      'enrich',
    ),
    checkbox(
      'Cookieless mode: identify PostHog visitors by a daily hash of their address and user agent',
      'cookieless',
      false,
    ),
  );
}

/** @param {Json} delivery */
function deliveryBadge(delivery) {
  if (delivery.quarantined) return badge(`${number(delivery.quarantined)} quarantined`, 'warn');
  if (delivery.problems) return badge(count(delivery.problems, 'problem'), 'warn');
  if (delivery.pending) return badge('Events waiting');
  return delivery.last_success ? badge('Up to date', 'good') : badge('No events yet');
}

/** @param {AbortSignal} signal */
function projectList(signal) {
  const list = pagedTable(signal, {
    async load(start, current) {
      const [projects, activity, status] = await Promise.all([
        listProjects(current),
        api('/api/v1/activity', { signal: current }),
        api('/api/v1/status', { signal: current }),
      ]);
      const deliveries = new Map(
        activity.projects.map((/** @type {Json} */ each) => [each.project, each.delivery]),
      );
      return pageOf(
        projects.map((project) => ({
          ...deliveries.get(project.id),
          ...project,
          problems: status.problems.filter((/** @type {Json} */ each) =>
            concernsProject(each, project.id),
          ).length,
        })),
        start,
      );
    },
    columns: [
      [
        'Project',
        ({ id, name }) => [link(id, `projects/${id}`), name !== id && div('muted', name)],
      ],
      ...(can('query:read') ? [visitorsColumn(signal)] : []),
      ['Status', deliveryBadge],
      ['Backlog', (row) => number(row.pending), 'number'],
      ['Rejected', (row) => number(row.rejected), 'number'],
      ['Last delivery', (row) => time(row.last_success), 'number'],
    ],
    whenEmpty: () => empty('No projects yet', 'Create one to get a token for your SDKs.'),
  });
  return [
    pageHeader(
      'Projects',
      'Each has its own events, keys and files.',
      button('New project', createProject, 'primary'),
    ),
    div('card', list),
  ];
}

/** @param {AbortSignal} signal @param {string} id */
const deliverySummary = (signal, id) =>
  live(signal, async (current) => {
    const { delivery, problems } = await api(`${projectPath(id)}/status`, { signal: current });
    const oldest = delivery.oldest_pending_received_at;
    return [
      stats(
        ['Last delivery', time(delivery.last_success), 'To ClickHouse'],
        [
          'Backlog',
          number(delivery.pending),
          oldest ? `Oldest arrived ${relative(oldest)}` : 'Nothing is waiting',
        ],
        ['Rejected', number(delivery.rejected), 'Invalid on arrival, all time'],
        ['Quarantined', number(delivery.quarantined), 'Refused by ClickHouse'],
      ),
      problemList(problems),
    ];
  });

/** Whether the project takes files and has never had an event. @param {AbortSignal} signal @param {Json} project */
async function hasOnlyFiles(signal, { id, artifacts }) {
  if (!artifacts || !can('events:read', 'query:read')) return Boolean(artifacts);
  const { delivery } = await api(`${projectPath(id)}/status`, { signal });
  return !delivery.last_success && !delivery.pending;
}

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
    if (REPORT_TABS.includes(current))
      choices.set(route, routeParams()).set(`${route}/${current.name}`, routeParams());
    for (const [at, tab] of tabs.entries()) {
      const path = `${route}/${tab.name}`;
      links[at].href = withParams(
        `#/${path}`,
        REPORT_TABS.includes(tab) ? withPeriodOf(choices.get(route), choices.get(path)) : {},
      );
    }
  }
  if (!signal.aborted) update();
  addEventListener('paramschange', update, { signal });
  return links;
}

export function forgetChoices() {
  choices.clear();
  forgetResults();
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
    h('nav', { class: 'tabs', 'aria-label': 'Project' }, tabLinks(signal, route, tabs, tab)),
    tab.showsDelivery && div('summary', deliverySummary(signal, project.id)),
    body,
  ];
}

/** @type {import('./main.js').View} */
export async function projectsView(signal, [named, tabName, ...path]) {
  const id = named || caller.project;
  if (!id) return projectList(signal);
  const project = (await listProjects(signal)).find((each) => each.id === id);
  if (!project) throw new Error('This project does not exist, or your key does not open it.');
  const tabs = TABS.filter(({ scopes }) => !scopes || can(...scopes));
  const wanted = tabName || ((await hasOnlyFiles(signal, project)) && 'files');
  return [
    pageHeader(
      project.name || id,
      [can('instance:admin') ? link('Projects', 'projects') : 'Projects', ` / ${id}`],
      can('project:manage') && button('Share', () => createLink(id)),
      can('query:read') && link('Query events', `query/${id}`, 'button'),
    ),
    ...tabbed(signal, project, `projects/${id}`, tabs, wanted, path),
  ];
}
