// The hosts, paths and persons that a project leaves out of its reports.
import { api, projectPath } from './api.js';
import { button, card, toastError } from './components.js';
import { div } from './dom.js';
import { askFilter, chip, describe, filterObject, filtersFrom } from './filters.js';
import { live, refreshAll } from './live.js';

/** @typedef {import('./filters.js').Filter} Filter */

const LABELS = new Map([
  ['hosts', 'Host'],
  ['paths', 'Path'],
]);
const REFRESH_MS = 60000;

/** @param {AbortSignal} signal @param {string} project */
export function exclusionsCard(signal, project) {
  async function load() {
    const { persons = {}, ...others } = (await api(projectPath(project), { signal })).exclude ?? {};
    return [...filtersFrom('filter', others), ...filtersFrom('person', persons)];
  }
  /** Reads the rules again, so that it keeps changes made elsewhere. @param {(rules: Filter[]) => Filter[]} edit */
  async function save(edit) {
    const rules = edit(await load());
    const [others, persons] = ['filter', 'person'].map((scope) =>
      filterObject(rules.filter((rule) => rule.scope === scope)),
    );
    await api(projectPath(project), { method: 'PATCH', body: { exclude: { ...others, persons } } });
  }
  /** @param {Filter} rule */
  const remove = (rule) =>
    save((rules) => rules.filter((each) => JSON.stringify(each) !== JSON.stringify(rule))).then(
      refreshAll,
      toastError,
    );
  const add = () =>
    askFilter(
      signal,
      project,
      {
        title: 'Exclude from reports',
        labels: LABELS,
        profiles: true,
        note: 'Give a host without its port, such as localhost.',
      },
      (rule) => save((rules) => [...rules, rule]),
    );
  const list = live(
    signal,
    async () => {
      const rules = await load();
      return div(
        'padded row',
        rules.length
          ? rules.map((rule) => chip(describe(rule, LABELS), () => remove(rule)))
          : div('muted', 'Nothing is excluded.'),
      );
    },
    REFRESH_MS,
  );
  return card(
    {
      title: 'Exclusions',
      actions: button('Add exclusion', add),
      note: 'Reports leave out whatever matches a rule, such as localhost or your staff. Stored events do not change.',
    },
    list,
  );
}
