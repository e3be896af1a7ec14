// The list of projects: each site's visitors, and whatever needs attention.
import { api, can, listProjects, post } from './api.js';
import { badge, button, checkbox, empty, field, link, pageHeader } from './components.js';
import { ask } from './dialog.js';
import { div, h, patch } from './dom.js';
import { count, number } from './format.js';
import { pageOf, pagedTable } from './live.js';
import { concernsProject, problemList } from './problems.js';
import { refusalBadges } from './project_tabs.js';
import { visitorsColumn } from './project_visitors.js';

/** @typedef {import('./api.js').Json} Json */

function createProject() {
  /** @param {FormData} data */
  async function action(data) {
    const { id } = await post('/api/v1/projects', {
      id: data.get('id'),
      name: data.get('name') || undefined,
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
      'Enrichment: fill profiles with the country, browser and other details of their visits',
      'enrich',
    ),
  );
}

/** A project that is up to date has no badge. @param {Json} project */
function nameWithBadges(project) {
  const { id, name, problems, pending = 0, quarantined = 0 } = project;
  return div(
    'row',
    link(name || id, `projects/${id}`, 'project-name'),
    name && name !== id && h('span', { class: 'muted' }, id),
    problems > 0 && !quarantined && badge(count(problems, 'problem'), 'warn'),
    refusalBadges(id, project),
    pending > quarantined && badge(`${number(pending - quarantined)} waiting`),
    !pending && !project.last_success && badge('No events yet'),
  );
}

/** @param {AbortSignal} signal */
export function projectList(signal) {
  const attention = div('region');
  const visitors = can('query:read') ? visitorsColumn(signal) : null;
  const list = pagedTable(signal, {
    async load(start, current) {
      const [projects, activity, { problems }] = await Promise.all([
        listProjects(current),
        api('/api/v1/activity', { signal: current }),
        api('/api/v1/status', { signal: current }),
      ]);
      patch(attention, problems.length > 0 && problemList(problems, 'projects'));
      const deliveries = new Map(
        activity.projects.map((/** @type {Json} */ each) => [each.project, each.delivery]),
      );
      return pageOf(
        projects.map((project) => ({
          ...deliveries.get(project.id),
          ...project,
          problems: problems.filter((/** @type {Json} */ each) => concernsProject(each, project.id))
            .length,
        })),
        start,
      );
    },
    columns: [['Project', nameWithBadges], ...(visitors ? [visitors.column] : [])],
    whenEmpty: () => empty('No projects yet', 'Create one to get a token for your SDKs.'),
  });
  function refresh() {
    visitors?.refresh();
    return list.refresh();
  }
  return [
    pageHeader(
      'Projects',
      'Each has its own events, keys and files.',
      button('New project', createProject, 'primary'),
      button('Refresh', refresh),
    ),
    div('stack', attention, div('card projects', list)),
  ];
}
