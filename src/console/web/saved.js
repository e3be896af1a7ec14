// A project's saved queries, and the dialog that saves a report.
import { api, canSave, post, projectPath } from './api.js';
import { button, card, checkbox, link, textField, textOf, toast } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { filterChange, filtersFrom } from './filters.js';
import { live } from './live.js';
import { periodLabel, periodParams, serverZone } from './period.js';
import { replaceParams, routeParams, setParams, withParams } from './route.js';
import { OF_PROPERTY } from './units.js';

/** @typedef {import('./api.js').Json} Json */

/** @param {string} project */
const savedPath = (project) => `${projectPath(project)}/saved-queries`;

/** @param {string} project @param {string} name @param {AbortSignal} signal @returns {Promise<string>} */
export const loadSaved = async (project, name, signal) =>
  (await api(`${savedPath(project)}/query`, { query: { name }, signal })).sql;

/**
 * The fields that name a report. Saving under the open one's name replaces it, and any other needs a tick.
 * @param {string | null} suggested @param {string | null | undefined} own The open one's name.
 */
function nameFields(suggested, own) {
  const name = textField('Name', 'name', { required: true, value: suggested });
  const other = div('', checkbox('Replace another report that has this name', 'replace'));
  const note = h(
    'p',
    { role: 'status' },
    `Saving replaces this report, “${own}”. To save a copy, change the name.`,
  );
  /** @param {string | null} text */
  function explain(text) {
    other.hidden = text === own && Boolean(own);
    note.hidden = !other.hidden;
  }
  name.addEventListener('input', ({ target }) =>
    explain(textOf(/** @type {HTMLInputElement} */ (target))),
  );
  explain(suggested);
  return {
    fields: [name, note, other],
    replaces: (/** @type {FormData} */ data) => data.get('name') === own || data.has('replace'),
  };
}

/**
 * The editor may hold an unrelated text by now, so replacing even the opened query needs a tick.
 * @param {string} project @param {string} sql @param {string | null} name @param {(name: string) => void} saved
 */
export function saveQuery(project, sql, name, saved) {
  /** @param {FormData} data */
  async function action(data) {
    const query = await post(savedPath(project), {
      name: data.get('name'),
      sql,
      replace: data.has('replace'),
    });
    setParams({ saved: query.name, sql: '' });
    saved(query.name);
    toast('Query saved. This page’s address links to it.');
  }
  ask(
    { title: 'Save query', confirm: 'Save query', action },
    textField('Name', 'name', { required: true, value: name }),
    checkbox('Replace a query that has this name', 'replace'),
    h('p', { class: 'muted' }, 'Everyone who can query this project can open it.'),
  );
}

/** @param {string} project */
export const reportsPath = (project) => `${projectPath(project)}/saved-reports`;

/** Each kind's tab, and the server's defaults where the tab has others. @type {Record<string, [string, Json]>} */
const KINDS = {
  traffic: ['traffic', { interval: 'day' }],
  trend: ['trends', { interval: 'day' }],
  funnel: ['funnels', {}],
  retention: ['retention', { interval: 'day', cohort: 'first_in_period' }],
};

/** A saved report's tab, its request with defaults, and the parameters with which the tab makes it. @param {Json} saved */
export function reopen({ name, kind, measure, request: stored }) {
  const [tab, defaults] = KINDS[kind] ?? KINDS.traffic;
  const request = { timezone: serverZone, ...defaults, ...stored };
  /** @type {Json[]} */
  const steps = request.step_filters ?? [];
  const filters = [
    filtersFrom('filter', request.filters ?? {}),
    filtersFrom('person', request.person_filters ?? {}),
    ...steps.map((each, at) => filtersFrom(`step${at + 1}`, each)),
  ].flat();
  const { timezone, interval, event, breakdown, cohort, limit } = request;
  const all = Object.assign(
    {
      saved: name,
      ...periodParams(request),
      timezone,
      interval,
      event: request.events ?? event,
      by: request.event_breakdown ? 'event' : null,
      breakdown,
      cohort,
      limit,
      profile: request.person_breakdown,
      accounts: request.count_by,
      of: request.sum,
      rank: measure && measure !== request.rank_by ? request.rank_by : null,
      step: request.steps,
      window: request.window_seconds,
      return: request.return_event,
      exact: request.exact ? '1' : null,
      [kind === 'traffic' ? 'metric' : 'count']:
        measure ?? request.rank_by ?? (request.sum && 'sum'),
    },
    ...filters.map((filter) => filterChange(filter)),
  );
  const pairs = Object.entries(all).flatMap(([key, values]) =>
    [values ?? []].flat().map((value) => [key, String(value)]),
  );
  return { tab, request, params: new URLSearchParams(pairs) };
}

/** @typedef {(params: URLSearchParams) => Json} RequestOf */

/**
 * The request and the charted measure that a page's parameters stand for.
 * @param {URLSearchParams} params @param {RequestOf} requestOf @returns {Json}
 */
function fieldsOf(params, requestOf) {
  const fields = requestOf(params);
  const measure = params.get('metric') ?? params.get('count') ?? undefined;
  const lacksProperty = OF_PROPERTY.includes(measure ?? '') && !fields.sum;
  if (['all', 'since'].includes(params.get('range') ?? '')) delete fields.to;
  return { ...fields, measure: lacksProperty ? undefined : measure };
}

/** The fields of a period only change together, as do event and events. @param {Json} opened @param {Json} edited */
function changedFields(opened, edited) {
  const period = ['range', 'days', 'from', 'to'];
  const changed = Object.keys({ ...opened, ...edited }).filter(
    (key) => JSON.stringify(opened[key]) !== JSON.stringify(edited[key]),
  );
  if (period.some((key) => changed.includes(key))) changed.push(...period, 'interval');
  if (changed.includes('event')) changed.push('events');
  return changed;
}

/** @param {string} project @param {string} kind @param {string | null} name */
async function findSaved(project, kind, name) {
  /** @type {Json[]} */
  const reports = name ? (await api(reportsPath(project))).reports : [];
  return reports.find((each) => each.name === name && each.kind === kind && each.request);
}

/** A short fingerprint (FNV-1a). @param {unknown} value */
function digest(value) {
  let hash = 0x811c9dc5;
  for (const byte of new TextEncoder().encode(JSON.stringify(value)))
    hash = Math.imul(hash ^ byte, 0x01000193);
  return (hash >>> 0).toString(36);
}

/** @param {Json} [saved] */
const storedDigest = (saved) => digest([saved?.request, saved?.measure]);

/**
 * The parameter `version`: which stored report a page began with, and its settings at that time.
 * @param {Json | undefined} saved @param {URLSearchParams} params @param {RequestOf} requestOf
 */
const versionOf = (saved, params, requestOf) =>
  `${storedDigest(saved)}.${digest(fieldsOf(params, requestOf))}`;

/** @param {URLSearchParams} params @param {RequestOf} requestOf */
export const hasUnsavedChanges = (params, requestOf) =>
  params.get('version')?.endsWith(`.${digest(fieldsOf(params, requestOf))}`) === false;

/**
 * Makes an address with `saved` show that report as it is stored now, unless it has unsaved changes.
 * @param {string} project @param {string} kind @param {RequestOf} requestOf @param {AbortSignal} signal
 */
export async function openSaved(project, kind, requestOf, signal) {
  const saved = await findSaved(project, kind, routeParams().get('saved'));
  let params = routeParams();
  if (signal.aborted || hasUnsavedChanges(params, requestOf)) return;
  if (!saved) {
    toast(`There is no saved report “${params.get('saved')}” of this kind any more.`);
    for (const name of ['saved', 'version']) params.delete(name);
  } else if (!params.get('version')?.startsWith(`${storedDigest(saved)}.`)) {
    params = reopen(saved).params;
    params.set('version', versionOf(saved, params, requestOf));
  }
  replaceParams(params);
}

/**
 * The page then is the report that was saved, so that a further save cannot replace the one that it began with.
 * @param {string} project @param {string} kind @param {RequestOf} requestOf @param {import('./analysis.js').Update} update
 */
export async function saveReport(project, kind, requestOf, update) {
  const params = routeParams();
  const saved = await findSaved(project, kind, params.get('saved'));
  const opened = saved ? fieldsOf(reopen(saved).params, requestOf) : {};
  const edited = fieldsOf(params, requestOf);
  const changed = changedFields(opened, edited);
  // A reopened report keeps the stored value of each field that was not changed on the page.
  const { measure, ...request } = {
    ...saved?.request,
    measure: saved?.measure ?? undefined,
    ...Object.fromEntries(changed.map((key) => [key, edited[key]])),
  };
  // Shorter intervals of a growing period would pass the server's limit on their number.
  const grows = request.from && !request.to && request.interval && changed.includes('interval');
  if (grows && request.interval !== 'month')
    request.interval = kind === 'retention' ? 'month' : 'week';
  const { fields, replaces } = nameFields(params.get('saved'), saved?.name);
  let known = params.get('version')?.split('.')[0];
  /** @param {FormData} data */
  async function action(data) {
    const name = String(data.get('name'));
    const stored = name === saved?.name ? await findSaved(project, kind, name) : undefined;
    if (stored && storedDigest(stored) !== known) {
      known = storedDigest(stored);
      throw new Error(
        `Not saved: “${name}” was changed elsewhere after you opened it. Save again to replace that version, or change the name to keep both.`,
      );
    }
    await post(reportsPath(project), {
      name,
      kind,
      request,
      measure,
      replace: replaces(data),
    });
    if (grows) params.set('interval', request.interval);
    const version = versionOf(await findSaved(project, kind, name), params, requestOf);
    // Without the zone, the address would look like a changed report to a browser in another.
    const { timezone } = edited;
    update({ saved: name, version, timezone, ...(grows && { interval: request.interval }) });
    toast('Report saved. It is on the Saved tab.');
  }
  ask(
    { title: 'Save report', confirm: 'Save report', action },
    ...fields,
    h(
      'p',
      {},
      `${periodLabel(request)}: `,
      request.to
        ? 'these dates stay fixed. For a period that moves, choose one such as “Last 30 days”.'
        : 'the period moves with the current day.',
      grows && ` It keeps growing, so it is saved by ${request.interval}.`,
    ),
    h(
      'p',
      { class: 'muted' },
      'Everyone who can query this project can open it. Shared links do not show it.',
    ),
  );
}

/** @param {string} project @param {string} name */
function deleteQuery(project, name) {
  async function action() {
    await api(savedPath(project), { method: 'DELETE', query: { name } });
    if (routeParams().get('saved') === name) setParams({ saved: '' });
  }
  ask(
    { title: `Delete “${name}”?`, confirm: 'Delete query', destructive: true, action },
    h('p', {}, 'Links to it stop working, for everyone.'),
  );
}

/** @param {AbortSignal} signal @param {string} project */
export const savedCard = (signal, project) =>
  card(
    { title: 'Saved queries' },
    live(signal, async (current) => {
      const { queries } = await api(savedPath(project), { signal: current });
      return div(
        'tree',
        queries.length === 0
          ? h('p', { class: 'muted' }, 'None yet.')
          : queries.map((/** @type {{ name: string }} */ { name }) =>
              h(
                'div',
                { class: 'entry', 'data-key': name },
                link(name, withParams(`query/${project}`, { saved: name })),
                canSave() &&
                  Object.assign(
                    button('×', () => deleteQuery(project, name), 'switch'),
                    { ariaLabel: `Delete ${name}` },
                  ),
              ),
            ),
      );
    }),
  );
