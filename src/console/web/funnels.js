// The funnel report and the editor of its steps.
import { completeForMenu } from './catalog.js';
import { button, choiceField, named, textField } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import {
  TIME_UNITS,
  breakdownChoice,
  choice,
  common,
  countChoice,
  nameChoice,
  withCatalog,
} from './explore.js';
import {
  askFilter,
  filterAddition,
  filterChange,
  filterChips,
  filterObject,
  filtersIn,
} from './filters.js';
import { SPAN_UNITS, capitalize, isFromSdk, span } from './format.js';
import { funnelCards } from './funnel_results.js';

/** @typedef {import('./explore.js').Catalog} Catalog */
/** @typedef {import('./analysis.js').Update} Update */

const STEPS_MAX = 10;
const DAY_SECONDS = 86400;
const WINDOW_DAYS_MAX = 366;
const WINDOWS = [3600, ...[1, 7, 14, 30, 60, 90].map((days) => days * DAY_SECONDS)];
export const DEFAULT_WINDOW = 14 * DAY_SECONDS;

/** The steps in the URL, or the commonest event followed by the commonest custom one. @param {Catalog} catalog @param {URLSearchParams} params */
function stepsOf({ names: [first, ...others] }, params) {
  const steps = params.getAll('step');
  return steps.length > 1 ? steps : [first, others.find((name) => !isFromSdk(name)) ?? first];
}

/** @param {URLSearchParams} params @param {number} at */
const stepFilters = (params, at) => filtersIn(params, `step${at + 1}`);

/** The filters of later steps move up with them. @param {URLSearchParams} params @param {string[]} steps @param {number} removed */
function stepRemoval(params, steps, removed) {
  const filters = steps.map((_, at) => stepFilters(params, at));
  return Object.assign(
    { step: steps.toSpliced(removed, 1) },
    ...filters.flat().map((filter) => filterChange(filter, [])),
    ...filters
      .toSpliced(removed, 1)
      .flatMap((own, at) =>
        own.map((filter) => filterChange({ ...filter, scope: `step${at + 1}` })),
      ),
  );
}

/** @param {Catalog} catalog @param {URLSearchParams} params @param {Update} update @param {string[]} steps @param {number} at */
function stepEditor(catalog, params, update, steps, at) {
  const { signal, project, names, labels, suggest } = catalog;
  const title = `Filter step ${at + 1}`;
  async function addFilter() {
    await completeForMenu(catalog);
    if (signal.aborted) return;
    askFilter(
      signal,
      project,
      { title, labels, suggest, numeric: true, scope: `step${at + 1}` },
      (filter) => update({ step: steps, ...filterAddition(params, filter) }),
    );
  }
  return div(
    'step',
    nameChoice(`Step ${at + 1}`, 'event', names, steps[at], (name) =>
      update({ step: steps.with(at, name) }),
    ),
    div(
      'row',
      filterChips(stepFilters(params, at), labels, update),
      named(title, Object.assign(button('Filter', addFilter), { ariaLabel: title })),
    ),
    steps.length > 2 &&
      h(
        'button',
        {
          type: 'button',
          'aria-label': `Remove step ${at + 1}`,
          onclick: () => update(stepRemoval(params, steps, at)),
        },
        '×',
      ),
  );
}

/** @param {Update} update */
function askWindow(update) {
  /** @param {FormData} data */
  async function action(data) {
    const total = Math.round(Number(data.get('length')) * Number(data.get('unit')));
    if (!(total >= 1 && total <= WINDOW_DAYS_MAX * DAY_SECONDS))
      throw new Error(`The window must be from 1 second to ${WINDOW_DAYS_MAX} days.`);
    update({ window: String(total) });
  }
  const units = Object.fromEntries(SPAN_UNITS.map(([name, size]) => [size, `${name}s`]));
  ask(
    { title: 'Other window', confirm: 'Apply', action },
    div(
      'pair',
      textField('Length', 'length', { type: 'number', step: 'any', required: true }),
      choiceField('Unit', 'unit', units, String(DAY_SECONDS)),
    ),
  );
}

/** @param {URLSearchParams} params @param {Update} update */
function windowChoice(params, update) {
  const within = params.get('window') ?? String(DEFAULT_WINDOW);
  /** @type {[string, string][]} */
  const options = [...new Set([...WINDOWS, Number(within)])]
    .sort((a, b) => a - b)
    .map((total) => [String(total), span(total)]);
  return choice('Within', [...options, ['other', 'Other…']], within, (window, control) => {
    if (window !== 'other') return update({ window });
    control.value = within;
    return askWindow(update);
  });
}

export const funnelsTab = withCatalog((catalog) => ({
  operation: 'funnel',
  filterNote: 'A property is that of the first step. Each step also has its own filters.',
  request(params) {
    const steps = stepsOf(catalog, params);
    return {
      ...common(params),
      steps,
      step_filters: steps.map((_, at) => filterObject(stepFilters(params, at)) ?? {}),
      window_seconds: Number(params.get('window') ?? DEFAULT_WINDOW),
    };
  },
  controls(params, update) {
    const steps = stepsOf(catalog, params);
    const next =
      catalog.names.find((name) => !steps.includes(name) && !isFromSdk(name)) ?? catalog.names[0];
    return div(
      'card builder',
      div(
        'steps',
        steps.map((_, at) => stepEditor(catalog, params, update, steps, at)),
        steps.length < STEPS_MAX &&
          named(
            'add',
            button('Add step', () => update({ step: [...steps, next] })),
          ),
      ),
      windowChoice(params, update),
      breakdownChoice(
        catalog,
        params,
        update,
        [...TIME_UNITS].map(([name, unit]) => [`breakdown=${name}`, capitalize(unit)]),
      ),
      countChoice(catalog, params, update),
    );
  },
  render: (result, params, _update, request) => funnelCards(catalog, result, params, request),
}));
