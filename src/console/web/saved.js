// A project's saved queries, and the dialog that saves a report.
import { api, can, post, projectPath } from './api.js';
import { button, card, checkbox, link, textField, toast } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { live } from './live.js';
import { periodLabel } from './period.js';
import { routeParams, setParams, withParams } from './route.js';

/** @param {string} project */
const savedPath = (project) => `${projectPath(project)}/saved-queries`;

/** @param {string} project @param {string} name @param {AbortSignal} signal @returns {Promise<string>} */
export const loadSaved = async (project, name, signal) =>
  (await api(`${savedPath(project)}/query`, { query: { name }, signal })).sql;

/** @param {string} project @param {string} sql @param {string | null} name @param {(name: string) => void} saved */
export function saveQuery(project, sql, name, saved) {
  /** @param {FormData} data */
  async function action(data) {
    const query = await post(savedPath(project), { name: String(data.get('name')).trim(), sql, replace: data.has('replace') });
    setParams({ saved: query.name, sql: '' });
    saved(query.name);
    toast('Query saved. This page’s address links to it.');
  }
  ask({ title: 'Save query', confirm: 'Save query', action },
    textField('Name', 'name', { required: true, value: name }), checkbox('Replace a query that has this name', 'replace'),
    h('p', { class: 'muted' }, 'Everyone who can query this project can open it.'));
}

/** @param {string} project */
export const reportsPath = (project) => `${projectPath(project)}/saved-reports`;

/** @param {string} project @param {string} kind @param {import('./api.js').Json} shown The request on the page. */
export function saveReport(project, kind, shown) {
  const params = routeParams();
  const request = ['all', 'since'].includes(params.get('range') ?? '') ? { ...shown, to: undefined } : shown;
  const measure = params.get('metric') ?? params.get('count') ?? undefined;
  /** @param {FormData} data */
  async function action(data) {
    const name = String(data.get('name')).trim();
    await post(reportsPath(project), { name, kind, request, measure, replace: data.has('replace') });
    toast('Report saved. It is on the Saved tab.');
  }
  ask({ title: 'Save report', confirm: 'Save report', action },
    textField('Name', 'name', { required: true, value: params.get('saved') }), checkbox('Replace a report that has this name', 'replace'),
    h('p', {}, `${periodLabel(request)}: `, request.to
      ? 'these dates stay fixed. For a period that moves, choose one such as “Last 30 days”.' : 'the period always ends on the current day.'),
    h('p', { class: 'muted' }, 'Everyone who can query this project can open it. Shared links do not show it.'));
}

/** @param {string} project @param {string} name */
function deleteQuery(project, name) {
  async function action() {
    await api(savedPath(project), { method: 'DELETE', query: { name } });
    if (routeParams().get('saved') === name) setParams({ saved: '' });
  }
  ask({ title: `Delete “${name}”?`, confirm: 'Delete query', destructive: true, action },
    h('p', {}, 'Links to it stop working, for everyone.'));
}

/** @param {AbortSignal} signal @param {string} project */
export const savedCard = (signal, project) => card({ title: 'Saved queries' }, live(signal, async (current) => {
  const { queries } = await api(savedPath(project), { signal: current });
  return div('tree', queries.length === 0 ? h('p', { class: 'muted' }, 'None yet.')
    : queries.map((/** @type {{ name: string }} */ { name }) => h('div', { class: 'entry', 'data-key': name },
      link(name, withParams(`query/${project}`, { saved: name })),
      can('project:manage') &&
        Object.assign(button('×', () => deleteQuery(project, name), 'switch'), { ariaLabel: `Delete ${name}` }))));
}));
