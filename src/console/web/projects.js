// One project's page, and the tabs that it has.
import { caller, can, listProjects } from './api.js';
import { button, link, pageHeader } from './components.js';
import { eventsTab } from './events.js';
import { filesTab } from './files.js';
import { funnelsTab } from './funnels.js';
import { createLink, keysTab } from './keys.js';
import { personsTab } from './persons.js';
import { pipelinesTab } from './pipelines.js';
import { projectList } from './project_list.js';
import { tabbed } from './project_tabs.js';
import { quarantineTab } from './quarantine.js';
import { rejectedTab } from './rejected.js';
import { projectStatus } from './reports.js';
import { retentionTab } from './retention.js';
import { savedTab } from './saved_reports.js';
import { setupTab } from './setup.js';
import { trafficTab } from './traffic.js';
import { trendsTab } from './trends.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Content} Content */
/** @typedef {(signal: AbortSignal, project: Json, path: string[]) => Content | Promise<Content>} Tab */
/** @typedef {import('./project_tabs.js').TabEntry} TabEntry */

/** @type {TabEntry[]} */
export const REPORT_TABS = [
  { name: 'traffic', view: trafficTab, operation: 'traffic', scopes: ['query:read'] },
  { name: 'trends', view: trendsTab, operation: 'trend', scopes: ['query:read'] },
  { name: 'funnels', view: funnelsTab, operation: 'funnel', scopes: ['query:read'] },
  { name: 'retention', view: retentionTab, operation: 'retention', scopes: ['query:read'] },
];
/** A project opens on the first that the caller may use. @type {TabEntry[]} */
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

/** Whether the project takes files and has never had an event. @param {AbortSignal} signal @param {Json} project */
async function hasOnlyFiles(signal, { id, artifacts }) {
  if (!artifacts || !can('events:read', 'query:read')) return Boolean(artifacts);
  const { delivery } = await projectStatus(id, signal);
  return !delivery.last_success && !delivery.pending;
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
