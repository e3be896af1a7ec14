// The page that shows a project's saved reports as charts.
import {
  estimateNote,
  footnote,
  hintNote,
  lastResult,
  madeAt,
  rememberResult,
} from './analysis.js';
import { api, canSave } from './api.js';
import { SERIES_MAX } from './chart.js';
import { emptyCatalog } from './catalog.js';
import { button, empty, failure, link } from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';
import { omitted, withoutAccount } from './explore.js';
import { describe, filtersIn } from './filters.js';
import { capitalize, span } from './format.js';
import { funnelCards } from './funnel_results.js';
import { DEFAULT_WINDOW } from './funnels.js';
import { periodLabel } from './period.js';
import { report } from './reports.js';
import { cohortCards } from './retention.js';
import { reopen, reportsPath } from './saved.js';
import { LABELS } from './traffic_lists.js';
import { overTime } from './traffic_totals.js';
import { loadTrend, rankOf, trendCards } from './trends.js';

/** @typedef {import('./api.js').Json} Json */

/** A project runs three queries at once, so this leaves one for other users. */
const LOADS_MAX = 2;

/**
 * @param {import('./explore.js').Catalog} catalog @param {string} kind
 * @param {Json} result @param {URLSearchParams} params @param {Json} request
 */
function savedChart(catalog, kind, result, params, request) {
  if (kind === 'trend') return trendCards(catalog, result, params, request);
  if (kind === 'funnel') return funnelCards(catalog, result, params, request);
  return cohortCards(catalog, result, params, request);
}

/** @param {AbortSignal} signal @param {Json} project @param {Json} saved */
function reportCard(signal, { id }, saved) {
  const { name, kind } = saved;
  const { tab, request: stored, params } = reopen(saved);
  const catalog = emptyCatalog(signal, id);
  const request =
    kind === 'trend'
      ? { ...stored, rank_by: rankOf(catalog, params) }
      : { limit: SERIES_MAX, ...stored, lists: kind === 'traffic' ? [] : undefined };
  const output = div('stack result', lastResult(id, `saved/${name}`));
  /** @param {Json} result */
  function show(result) {
    /** @type {import('./analysis.js').Update} */
    function chooseMetric({ metric }) {
      params.set('metric', String(metric));
      show(result);
      /** @type {HTMLElement | null} */ (output.querySelector('[aria-pressed="true"]'))?.focus();
    }
    replace(
      output,
      kind === 'traffic'
        ? overTime(result, params, chooseMetric)
        : savedChart(catalog, kind, result, params, request),
      omitted(result, request),
      hintNote(result),
      withoutAccount(result),
      estimateNote(result),
      footnote(result),
      div('made muted', madeAt(result)),
    );
    rememberResult(id, `saved/${name}`, output);
  }
  async function load() {
    try {
      if (!saved.request) throw new Error('This saved report is damaged. Replace or delete it.');
      show(await (kind === 'trend' ? loadTrend : report)(id, kind, request, signal));
    } catch (error) {
      replace(output, failure(error, load));
    }
  }
  async function action() {
    await api(reportsPath(id), { method: 'DELETE', query: { name } });
    element.remove();
  }
  const remove = () =>
    ask(
      { title: `Delete “${name}”?`, confirm: 'Delete report', destructive: true, action },
      h('p', {}, 'The report is deleted for everyone. Its events stay.'),
    );
  const note = [
    capitalize(kind),
    periodLabel(request),
    ...(kind === 'funnel' ? [`Within ${span(request.window_seconds ?? DEFAULT_WINDOW)}`] : []),
    ...filtersIn(params, 'filter', 'person').map((filter) => describe(filter, LABELS)),
  ];
  const element = h(
    'article',
    { class: 'card', 'data-report': name },
    h(
      'header',
      {},
      h('h2', {}, link(name, `projects/${id}/${tab}?${params}`)),
      canSave() &&
        Object.assign(button('Delete', remove, 'switch'), { ariaLabel: `Delete ${name}` }),
      div('muted', note.join(' · ')),
    ),
    output,
  );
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
  return [
    div(
      'saved-reports',
      cards.map(({ element }) => element),
    ),
    div(
      'card',
      empty(
        'No saved reports',
        'Reports saved from Traffic, Trends, Funnels or Retention appear here.',
      ),
    ),
  ];
}
