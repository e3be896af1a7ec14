// The hosts, paths, countries and persons that a project leaves out of its reports.
import { api, projectPath } from './api.js';
import { badge, button, card, toastError } from './components.js';
import { div } from './dom.js';
import { askFilter, chip, describe, filterObject, filtersFrom } from './filters.js';
import { live, refreshAll } from './live.js';

/** @typedef {import('./filters.js').Filter} Filter */

const LABELS = new Map([
  ['hosts', 'Host'],
  ['paths', 'Path'],
  ['countries', 'Country'],
]);
const REFRESH_MS = 60000;

/** One rule for each value. @param {import('./api.js').Json} settings A project's. */
function rulesOf({ exclude }) {
  const { persons = {}, ...others } = exclude ?? {};
  return [...filtersFrom('filter', others), ...filtersFrom('person', persons)].flatMap((rule) =>
    rule.values.map((value) => ({ ...rule, values: [value] })),
  );
}

/** Whether a rule names a page group that does not exist. @param {Filter} rule @param {import('./api.js').Json} settings */
const isOrphan = ({ scope, name, operator, values: [value] }, { page_groups: groups }) =>
  scope === 'filter' &&
  name === 'paths' &&
  operator.startsWith('is') &&
  /\/[*:]/.test(value) &&
  !groups?.includes(value);

/** @param {AbortSignal} signal @param {string} project */
export function exclusionsCard(signal, project) {
  /** Reads the rules again, so that it keeps changes made elsewhere. @param {(rules: Filter[]) => Filter[]} edit */
  async function save(edit) {
    const rules = edit(rulesOf(await api(projectPath(project), { signal })));
    const [others, persons] = ['filter', 'person'].map((scope) =>
      filterObject(rules.filter((rule) => rule.scope === scope)),
    );
    await api(projectPath(project), { method: 'PATCH', body: { exclude: { ...others, persons } } });
  }
  /** A path's two spellings have the same text, and share its chip. @param {string} text */
  const remove = (text) =>
    save((rules) => rules.filter((rule) => describe(rule, LABELS) !== text)).then(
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
      const settings = await api(projectPath(project), { signal });
      const rules = new Map(rulesOf(settings).map((rule) => [describe(rule, LABELS), rule]));
      const orphans = [...rules.values()].filter((rule) => isOrphan(rule, settings));
      return div(
        'padded row',
        rules.size
          ? [...rules.keys()].map((text) => chip(text, () => remove(text)))
          : div('muted', 'Nothing is excluded.'),
        orphans.map(({ values }) => badge(`No page group is named ${values[0]}`, 'warn')),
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
