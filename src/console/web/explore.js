// Trends, funnels and retention, built from the project's event names and properties.
import {
  analysis, choice, currentInterval, filterChange, filterChips, filtersOf, intervalOf, named, nothingFound, period, periodPicker,
} from './analysis.js';
import { api, projectPath } from './api.js';
import { SERIES_MAX, bar, groupBy, intervalChart } from './chart.js';
import { button, card, choiceField, empty, link, table, textField } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { capitalize, count, intervalLabel, number, percent } from './format.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Content} Content */
/** @typedef {import('./analysis.js').Update} Update */
/** @typedef {{ names: string[], properties: string[] }} Catalog */

const STEPS_MAX = 10;
const COHORTS_WANTED = 14;
const CATALOG_DAYS = 90;
const WINDOWS = { 3600: '1 hour', 86400: '1 day', 604800: '7 days', 1209600: '14 days', 2592000: '30 days' };
const DEFAULT_WINDOW = '1209600';

/** @param {AbortSignal} signal @param {string} id @returns {Promise<Catalog>} */
async function loadCatalog(signal, id) {
  /** @param {number} days @returns {Promise<Json[]>} */
  const load = async (days) => (await api(`${projectPath(id)}/catalog`, { query: { days }, signal })).events;
  const recent = await load(CATALOG_DAYS);
  const events = recent.length ? recent : await load(36500);
  const properties = events.flatMap((event) => event.properties)
    .filter(({ type }) => !['object', 'array', 'null'].includes(type)).map(({ name }) => name);
  // The SDK adds about a hundred properties, which would bury the project's own.
  const ownFirst = [...new Set(properties)].sort().sort((a, b) => Number(a.startsWith('$')) - Number(b.startsWith('$')));
  return { names: [...new Set(events.map(({ name, type }) => name || type))], properties: ownFirst };
}

/**
 * A choice of names, which also offers a name that only the URL has.
 * @param {string} label @param {string[]} names @param {string | null} value
 * @param {(value: string) => void} change @param {string} [none] The label for no name.
 */
function nameChoice(label, names, value, change, none) {
  const all = new Set([...(none ? [''] : []), ...names, ...(value ? [value] : [])]);
  return choice(label, [...all].map((name) => [name, name || String(none)]), value ?? '', change);
}

/** @param {URLSearchParams} params @param {Update} update @param {string} interval */
const intervalChoice = (params, update, interval = intervalOf(params)) =>
  choice('Interval', ['hour', 'day', 'week', 'month'].map((name) => [name, capitalize(name)]), interval,
    (value) => update({ interval: value }));

/** @param {Catalog} catalog @param {URLSearchParams} params @param {Update} update @param {Content[]} fields */
function builder({ properties }, params, update, ...fields) {
  const addFilter = () => ask({ title: 'Filter by a property', confirm: 'Apply',
    action: async (data) => update(filterChange(String(data.get('name')), String(data.get('value')))) },
  div('pair', choiceField('Property', 'name', Object.fromEntries(properties.map((name) => [name, name]))),
    textField('Equals', 'value', { required: true })));
  return [
    div('toolbar', div('row', properties.length > 0 && named('filter', button('Add filter', addFilter)),
      filterChips(params, update, (name, value) => `${name} is ${value}`)), periodPicker(params, update)),
    div('card builder', ...fields,
      nameChoice('Break down by', properties, params.get('breakdown'), (breakdown) => update({ breakdown }), 'Nothing')),
  ];
}

/** @param {URLSearchParams} params */
const common = (params) =>
  ({ ...period(params), filters: filtersOf(params), breakdown: params.get('breakdown') ?? undefined, limit: SERIES_MAX });

/** @param {string | null} value @param {string} whole */
const groupName = (value, whole) => (value === null ? whole : value || '(not set)');

/** @param {Json[]} rows @returns {[string | null, Json[]][]} */
const groups = (rows) => groupBy(rows, ({ value }) => value);

/** @param {Json} result */
const omitted = ({ breakdown_values: total }) =>
  total > SERIES_MAX && div('muted', `Showing the ${SERIES_MAX} largest of ${count(total, 'value')}.`);

/** Explains an empty result whose link names events that the catalog lacks. @param {Catalog} catalog @param {URLSearchParams} params */
const unknownEvents = ({ names }, params) => [...new Set(['event', 'return', 'step'].flatMap((key) => params.getAll(key)))]
  .filter((name) => !names.includes(name))
  .map((name) => div('muted', `No recent event is named “${name}”. Check the spelling.`));

/**
 * @param {(catalog: Catalog) => Parameters<typeof analysis>[2]} page
 * @returns {import('./projects.js').Tab}
 */
const withCatalog = (page) => async (signal, { id }) => {
  const catalog = await loadCatalog(signal, id);
  if (catalog.names.length === 0) {
    return div('card', empty('No events yet', 'This page works with the events that you send.',
      link('Connect an SDK', `projects/${id}/setup`, 'button primary')));
  }
  const view = page(catalog);
  return analysis(signal, id, { ...view,
    render: (result, params, update) => [result.hint && unknownEvents(catalog, params), view.render(result, params, update)].flat() });
};

/** @param {Json} result @param {URLSearchParams} params */
function trend(result, params) {
  if (!result.totals.some((/** @type {Json} */ { events }) => events)) return div('card', nothingFound());
  const measure = params.get('count') === 'persons' ? 'persons' : 'events';
  const event = params.get('event') ?? 'All events';
  const lines = groups(result.points);
  const starts = lines[0][1].map(({ start }) => start);
  const interval = intervalOf(params);
  return [
    card({ title: event, note: `${capitalize(measure)} per ${interval}` },
      intervalChart(starts, interval,
        lines.map(([value, points]) => ({ name: groupName(value, event), values: points.map((point) => point[measure]) })),
        currentInterval(starts, params)),
      table([
        [params.get('breakdown') ?? 'Event', (row) => groupName(row.value, event)],
        ['Persons', (row) => number(row.persons), 'number'],
        ['Events', (row) => number(row.events), 'number'],
      ], result.totals, 'grid')),
    omitted(result),
  ];
}

export const trendsTab = withCatalog((catalog) => ({
  operation: 'trend',
  request: (params) => ({ ...common(params), interval: intervalOf(params), event: params.get('event') ?? undefined }),
  controls: (params, update) => builder(catalog, params, update,
    nameChoice('Event', catalog.names, params.get('event'), (event) => update({ event }), 'All events'),
    choice('Count', [['events', 'Events'], ['persons', 'Persons']], params.get('count') ?? '', (value) => update({ count: value })),
    intervalChoice(params, update)),
  render: trend,
}));

/** The steps in the URL, or the commonest event followed by the commonest custom one. @param {Catalog} catalog @param {URLSearchParams} params */
function stepsOf({ names: [first, ...others] }, params) {
  const steps = params.getAll('step');
  return steps.length > 1 ? steps : [first, others.find((name) => !name.startsWith('$')) ?? others[0] ?? first];
}

/** @param {[string | null, Json[]]} group */
function funnel([value, steps]) {
  const entered = steps[0].persons;
  const converted = steps[steps.length - 1].persons;
  const note = `${percent(converted, entered)} converted: ${number(converted)} of ${count(entered, 'person')}`;
  return card({ title: groupName(value, 'All persons'), note }, h('ol', { class: 'funnel' }, steps.map(({ event, persons }, at) => {
    const lost = at && steps[at - 1].persons - persons;
    return h('li', {},
      div('toolbar', h('strong', {}, `${at + 1}. ${event}`),
        div('', h('strong', {}, percent(persons, entered)), h('span', { class: 'muted' }, ` · ${count(persons, 'person')}`))),
      bar(persons / entered),
      at > 0 && div('muted', `${number(lost)} dropped off (${percent(lost, steps[at - 1].persons)})`));
  })));
}

export const funnelsTab = withCatalog((catalog) => ({
  operation: 'funnel',
  request: (params) =>
    ({ ...common(params), steps: stepsOf(catalog, params), window_seconds: Number(params.get('window') ?? DEFAULT_WINDOW) }),
  controls(params, update) {
    const steps = stepsOf(catalog, params);
    const next = catalog.names.find((name) => !steps.includes(name) && !name.startsWith('$')) ?? catalog.names[0];
    return builder(catalog, params, update,
      div('steps',
        steps.map((step, at) => div('step',
          nameChoice(`Step ${at + 1}`, catalog.names, step, (name) => update({ step: steps.with(at, name) })),
          steps.length > 2 && h('button', { type: 'button', 'aria-label': `Remove step ${at + 1}`,
            onclick: () => update({ step: steps.toSpliced(at, 1) }) }, '×'))),
        steps.length < STEPS_MAX && named('add', button('Add step', () => update({ step: [...steps, next] })))),
      choice('Within', Object.entries(WINDOWS), params.get('window') ?? DEFAULT_WINDOW, (window) => update({ window })));
  },
  render(result) {
    const funnels = groups(result.steps).filter(([, [first]]) => first.persons);
    if (funnels.length === 0) return div('card', nothingFound());
    return [div(funnels.length > 1 ? 'halves' : 'stack', funnels.map(funnel)), omitted(result)];
  },
}));

/** @param {[string | null, Json[]]} group @param {string} interval */
function cohortTable([value, cohorts], interval) {
  const width = Math.max(...cohorts.map(({ returned }) => returned.length));
  // Nearly everyone is counted in the first interval, so the later ones set the scale.
  const best = Math.max(0.01, ...cohorts.map(({ persons, returned }) => Math.max(0, ...returned.slice(1)) / persons));
  /** @param {number} at @returns {import('./components.js').Column} */
  const column = (at) => [`${capitalize(interval)} ${at}`, ({ persons, returned }) => at < returned.length &&
    h('div', { class: `heat-${Math.min(5, Math.ceil((4 * returned[at]) / persons / best))}`, title: count(returned[at], 'person') },
      percent(returned[at], persons)), 'heat'];
  return card({ title: groupName(value, 'All persons'), note: `Grouped by their first ${interval} in the period` }, table([
    ['Cohort', ({ start }) => intervalLabel(start, interval)],
    ['Persons', ({ persons }) => number(persons), 'number'],
    ...Array.from({ length: width }, (_, at) => column(at)),
  ], cohorts, 'grid'));
}

export const retentionTab = withCatalog((catalog) => ({
  operation: 'retention',
  request: (params) => ({ ...common(params), interval: intervalOf(params, COHORTS_WANTED),
    event: params.get('event') ?? undefined, return_event: params.get('return') ?? undefined }),
  controls: (params, update) => builder(catalog, params, update,
    nameChoice('First did', catalog.names, params.get('event'), (event) => update({ event }), 'Any event'),
    nameChoice('Came back and did', catalog.names, params.get('return'), (name) => update({ return: name }), 'The same'),
    intervalChoice(params, update, intervalOf(params, COHORTS_WANTED))),
  render: (result, params) => (result.cohorts.length === 0 ? div('card', nothingFound())
    : [...groups(result.cohorts).map((group) => cohortTable(group, intervalOf(params, COHORTS_WANTED))), omitted(result)]),
}));
