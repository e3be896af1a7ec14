// The page that shows a project's saved reports as charts.
import { footnote, lastResult, rememberResult, sampleNote } from './analysis.js';
import { api, can, report } from './api.js';
import { SERIES_MAX } from './chart.js';
import { button, empty, failure, link } from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';
import { savedChart } from './explore.js';
import { describe, filterChange, filtersFrom, filtersIn } from './filters.js';
import { capitalize } from './format.js';
import { periodLabel, periodParams } from './period.js';
import { reportsPath } from './saved.js';
import { LABELS, overTime } from './traffic.js';

/** @typedef {import('./api.js').Json} Json */

/** A project runs three queries at once, so this leaves one for other users. */
const LOADS_MAX = 2;
/** Each kind's tab, and the server's defaults where the tab has others. @type {Record<string, [string, Json]>} */
const KINDS = {
  traffic: ['traffic', { interval: 'day' }],
  trend: ['trends', { interval: 'day' }],
  funnel: ['funnels', {}],
  retention: ['retention', { interval: 'day', cohort: 'first_in_period' }],
};

/** The parameters with which a report's tab makes this request. @param {Json} saved @param {Json} request */
function paramsOf({ name, kind, measure }, request) {
  /** @type {Json[]} */
  const steps = request.step_filters ?? [];
  const filters = [filtersFrom('filter', request.filters ?? {}), filtersFrom('person', request.person_filters ?? {}),
    ...steps.map((each, at) => filtersFrom(`step${at + 1}`, each))].flat();
  const { timezone, interval, event, breakdown, cohort } = request;
  const all = Object.assign({ saved: name, ...periodParams(request), timezone, interval, event, breakdown, cohort,
    profile: request.person_breakdown, of: request.sum, step: request.steps, window: request.window_seconds,
    return: request.return_event, exact: request.exact ? '1' : null,
    [kind === 'traffic' ? 'metric' : 'count']: measure ?? (request.sum && 'sum'),
  }, ...filters.map((filter) => filterChange(filter)));
  return new URLSearchParams(Object.entries(all).flatMap(([key, values]) => [values ?? []].flat().map((value) => [key, String(value)])));
}

/** @param {AbortSignal} signal @param {Json} project @param {Json} saved */
function reportCard(signal, { id, timezone = 'UTC' }, saved) {
  const { name, kind } = saved;
  const [tab, defaults] = KINDS[kind] ?? KINDS.traffic;
  const request = { timezone, ...defaults, ...saved.request, limit: SERIES_MAX };
  const params = paramsOf(saved, request);
  const output = div('stack result', lastResult(id, `saved/${name}`));
  /** @param {Json} result */
  function show(result) {
    /** @type {import('./analysis.js').Update} */
    function chooseMetric({ metric }) {
      params.set('metric', String(metric));
      show(result);
      /** @type {HTMLElement | null} */ (output.querySelector('[aria-pressed="true"]'))?.focus();
    }
    replace(output, kind === 'traffic' ? overTime(result, params, chooseMetric) : savedChart(signal, id, kind, result, params, request),
      sampleNote(result), footnote(result));
    rememberResult(id, `saved/${name}`, output);
  }
  async function load() {
    try {
      if (!saved.request) throw new Error('This saved report is damaged. Replace or delete it.');
      show(await report(id, kind, request, signal));
    } catch (error) {
      replace(output, failure(error, load));
    }
  }
  async function action() {
    await api(reportsPath(id), { method: 'DELETE', query: { name } });
    element.remove();
  }
  const remove = () => ask({ title: `Delete “${name}”?`, confirm: 'Delete report', destructive: true, action },
    h('p', {}, 'The report is deleted for everyone. Its events stay.'));
  const note = [capitalize(kind), periodLabel(request), ...filtersIn(params, 'filter', 'person').map((filter) => describe(filter, LABELS))];
  const element = h('article', { class: 'card' },
    h('header', {}, h('h2', {}, link(name, `projects/${id}/${tab}?${params}`)),
      can('project:manage') && Object.assign(button('Delete', remove, 'switch'), { ariaLabel: `Delete ${name}` }),
      div('muted', note.join(' · '))),
    output);
  return { element, load };
}

/** @type {import('./projects.js').Tab} */
export async function savedTab(signal, project) {
  /** @type {Json[]} */
  const reports = (await api(reportsPath(project.id), { signal })).reports;
  const cards = reports.map((saved) => reportCard(signal, project, saved));
  const waiting = [...cards];
  async function loadWaiting() {
    while (waiting.length && !signal.aborted) await waiting.shift()?.load();
  }
  for (let started = 0; started < LOADS_MAX; started++) loadWaiting();
  return [div('saved-reports', cards.map(({ element }) => element)),
    div('card', empty('No saved reports', 'Reports saved from Traffic, Trends, Funnels or Retention appear here.'))];
}
