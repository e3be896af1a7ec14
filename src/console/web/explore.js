// Trends, funnels and retention, built from the project's event names and properties.
import { analysis, noEventsYet, nothingFound } from './analysis.js';
import { api, isShared, projectPath, report } from './api.js';
import { SERIES_MAX, bar, groupBy, intervalChart } from './chart.js';
import { button, card, empty, field, link, named, select, table } from './components.js';
import { csvButton } from './csv.js';
import { ask, showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { personRoute } from './events.js';
import {
  askFilter,
  describe,
  filterAddition,
  filterChange,
  filterChips,
  filterObject,
  filtersIn,
  profileLabel,
  profileNameField,
  valueLabel,
} from './filters.js';
import { capitalize, count, intervalLabel, isFromSdk, number, percent, seconds } from './format.js';
import { currentInterval, intervalOf } from './period.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Content} Content */
/** @typedef {import('./analysis.js').Update} Update */
/**
 * @typedef {object} Catalog
 * @property {AbortSignal} signal
 * @property {string} project
 * @property {string[]} names Of events.
 * @property {import('./filters.js').Labels} labels Of properties.
 * @property {(event: string | null) => string[]} numbers The event's properties that may hold numbers, also as text.
 * @property {(name: string) => Promise<Json[]>} suggest
 */

const STEPS_MAX = 10;
const DROPPED_MAX = 100;
const COHORTS_WANTED = 14;
const CATALOG_DAYS = 90;
const WINDOWS = {
  3600: '1 hour',
  86400: '1 day',
  604800: '7 days',
  1209600: '14 days',
  2592000: '30 days',
};
const DEFAULT_WINDOW = '1209600';
/** The properties that reports:read may use. */
const SHARED_LABELS = new Map(
  Object.entries({
    $page: 'Page',
    $host: 'Host',
    $referring_domain: 'Referring domain',
    utm_campaign: 'Campaign',
    utm_source: 'Source',
    utm_medium: 'Medium',
    $geoip_country_code: 'Country code',
    $device_type: 'Device',
    $browser: 'Browser',
    $os: 'Operating system',
  }),
);

/** These can be a breakdown, but not a filter. */
const SESSION_LABELS = new Map([
  ['$session_channel', 'Channel of the session'],
  ['$session_referrer', 'Referrer of the session'],
]);

/** A shared link cannot read the catalog, so it takes its names from the traffic report. @param {AbortSignal} signal @param {string} project @returns {Promise<Catalog>} */
async function loadCatalog(signal, project) {
  /** @type {Json | undefined} */
  let traffic;
  /** @param {number} days */
  const loadTraffic = (days) =>
    report(project, 'traffic', { days, interval: 'month', limit: 100 }, signal);
  /** @param {number} days @returns {Promise<Json[]>} */
  async function load(days) {
    if (!isShared)
      return (await api(`${projectPath(project)}/catalog`, { query: { days }, signal })).events;
    traffic = await loadTraffic(Math.min(days, 3660));
    return [...(traffic.current.views ? [{ value: '$pageview' }] : []), ...traffic.events].map(
      ({ value }) => ({ name: value, properties: [] }),
    );
  }
  const recent = await load(CATALOG_DAYS);
  const events = recent.length ? recent : await load(36500);
  // The SDK adds about a hundred properties, which would bury the project's own.
  const ownFirst = (/** @type {string} */ a, /** @type {string} */ b) =>
    Number(a.startsWith('$')) - Number(b.startsWith('$'));
  /** @param {string[]} types @param {string | null} [event] */
  const ofTypes = (types, event) =>
    [
      ...new Set(
        events
          .filter(({ name, type }) => !event || (name || type) === event)
          .flatMap(({ properties }) => properties)
          .filter(({ type }) => types.includes(type))
          .map(({ name }) => name),
      ),
    ]
      .filter(Boolean)
      .sort()
      .sort(ownFirst);
  const labels = new Map([['$page', 'Page']]);
  for (const name of ofTypes(['string', 'number', 'boolean', 'mixed'])) labels.set(name, name);
  return {
    signal,
    project,
    names: [...new Set(events.map(({ name, type }) => name || type))],
    labels: isShared ? SHARED_LABELS : labels,
    numbers: (event) =>
      [
        ...ofTypes(['number', 'mixed'], event),
        ...ofTypes(['string'], event).filter((name) => !name.startsWith('$')),
      ].sort(ownFirst),
    suggest: async (name) => (name === '$page' ? (traffic ??= await loadTraffic(30)).pages : []),
  };
}

/** @param {string} label @param {Parameters<typeof select>} args */
const choice = (label, ...args) => field(label, named(label, select(...args)));

/**
 * A choice of names, which also offers a name that only the URL has.
 * @param {string} label @param {string[]} names @param {string | null} value
 * @param {(value: string) => void} change @param {string} [none] The label for no name.
 */
function nameChoice(label, names, value, change, none) {
  const all = new Set([...(none ? [''] : []), ...names, ...(value ? [value] : [])]);
  return choice(
    label,
    [...all].map((name) => [name, name || String(none)]),
    value ?? '',
    change,
  );
}

/** @param {URLSearchParams} params @param {Update} update @param {string} interval */
const intervalChoice = (params, update, interval = intervalOf(params)) =>
  choice(
    'Interval',
    ['hour', 'day', 'week', 'month'].map((name) => [name, capitalize(name)]),
    interval,
    (value) => update({ interval: value }),
  );

/** An option's value is the parameter that it sets. @param {Catalog} catalog @param {URLSearchParams} params @param {Update} update */
function breakdownChoice({ signal, project, labels }, params, update) {
  const [property, profile] = [params.get('breakdown'), params.get('profile')];
  const options = new Map([['', 'Nothing']]);
  for (const [name, label] of [...SESSION_LABELS, ...labels])
    options.set(`breakdown=${name}`, label);
  if (property)
    options.set(`breakdown=${property}`, options.get(`breakdown=${property}`) ?? property);
  if (profile) options.set(`profile=${profile}`, profileLabel(profile));
  if (!isShared) options.set('ask', 'Profile value…');
  const current = profile ? `profile=${profile}` : property && `breakdown=${property}`;
  const control = select([...options], current ?? '', (value) => {
    if (value !== 'ask')
      return update({ breakdown: value.replace(/^breakdown=/, ''), profile: '' });
    control.value = current ?? '';
    return ask(
      {
        title: 'Break down by a profile value',
        confirm: 'Apply',
        action: async (data) => update({ breakdown: '', profile: String(data.get('profile')) }),
      },
      profileNameField(signal, project),
    );
  });
  return field('Break down by', named('breakdown', control));
}

/** @param {Catalog} catalog @param {URLSearchParams} params @param {Update} update @param {Content[]} fields */
const builder = (catalog, params, update, ...fields) =>
  div('card builder', ...fields, breakdownChoice(catalog, params, update));

const limitOf = (/** @type {URLSearchParams} */ params) =>
  Number(params.get('limit') ?? SERIES_MAX);

/** @param {URLSearchParams} params */
const common = (params) => ({
  breakdown: params.get('breakdown') ?? undefined,
  person_breakdown: params.get('profile') ?? undefined,
  limit: limitOf(params),
});

/** @param {string | null} value @param {string} whole @param {URLSearchParams} params */
const groupName = (value, whole, params) =>
  value === null
    ? whole
    : valueLabel((params.get('breakdown') ?? '').replace(/^\$session_/, ''), value) || '(not set)';

/** @param {Json[]} rows @returns {[string | null, Json[]][]} */
const groups = (rows) => groupBy(rows, ({ value }) => value);

/** @param {Json} result @param {URLSearchParams} params */
const omitted = ({ breakdown_values: total }, params) =>
  total > limitOf(params) &&
  div('muted', `Showing the ${limitOf(params)} largest of ${count(total, 'value')}.`);

/** Explains an empty result whose link names events that the catalog lacks. @param {Catalog} catalog @param {URLSearchParams} params */
const unknownEvents = ({ names }, params) =>
  [...new Set(['event', 'return', 'step'].flatMap((key) => params.getAll(key)))]
    .filter((name) => !names.includes(name))
    .map((name) => div('muted', `No recent event is named “${name}”. Check the spelling.`));

/**
 * @param {(catalog: Catalog) => Omit<Parameters<typeof analysis>[2], 'filters'> & { filterNote?: string }} page
 * @returns {import('./projects.js').Tab}
 */
const withCatalog =
  (page) =>
  async (signal, { id }) => {
    const catalog = await loadCatalog(signal, id);
    if (catalog.names.length === 0)
      return noEventsYet(id, 'This page works with the events that you send.');
    const view = page(catalog);
    return analysis(signal, id, {
      ...view,
      filters: { labels: catalog.labels, suggest: catalog.suggest, note: view.filterNote },
      render: (result, params, ...rest) =>
        [
          result.hint && unknownEvents(catalog, params),
          view.render(result, params, ...rest),
        ].flat(),
    });
  };

/** What a trend charts, and the property that a sum or mean needs. @param {Catalog} catalog @param {URLSearchParams} params */
function measureOf({ numbers }, params) {
  const [measure, sum] = [
    params.get('count') ?? '',
    params.get('of') ?? numbers(params.get('event'))[0],
  ];
  return sum && ['sum', 'mean'].includes(measure)
    ? { measure, sum }
    : { measure: measure === 'persons' ? measure : 'events' };
}

/** @param {number | null} value */
const amount = (value) =>
  value === null
    ? '–'
    : value.toLocaleString('en', { maximumFractionDigits: Math.abs(value) < 1 ? 4 : 2 });

/** @param {Catalog} catalog @param {Json} result @param {URLSearchParams} params */
function trend(catalog, result, params) {
  if (!result.totals.some((/** @type {Json} */ { events }) => events))
    return div('card', nothingFound());
  const { measure, sum } = measureOf(catalog, params);
  const event = params.get('event') ?? 'All events';
  const property = params.get('profile') ?? params.get('breakdown') ?? 'Event';
  const lines = groups(result.points);
  const starts = lines[0][1].map(({ start }) => start);
  const interval = intervalOf(params);
  const series = lines.slice(0, SERIES_MAX).map(([value, points]) => ({
    name: groupName(value, event, params),
    values: points.map((point) => point[measure] ?? NaN),
  }));
  /** @param {string} name @returns {import('./components.js').Column} */
  const column = (name) => [capitalize(name), (row) => amount(row[name]), 'number'];
  return [
    card(
      {
        title: event,
        note: `${capitalize(measure)}${sum ? ` of ${sum}` : ''} per ${interval}`,
        actions: [
          csvButton('trend chart', result.points, 'Chart CSV'),
          csvButton('trend totals', result.totals, 'Totals CSV'),
        ],
      },
      intervalChart(
        starts,
        interval,
        series,
        currentInterval(starts, params),
        measure === 'mean' ? amount : undefined,
      ),
      table(
        [
          [
            params.has('profile')
              ? profileLabel(property)
              : (SESSION_LABELS.get(property) ?? catalog.labels.get(property) ?? property),
            (row) => groupName(row.value, event, params),
          ],
          ...['persons', 'events', ...(sum ? ['sum', 'mean'] : [])].map(column),
        ],
        result.totals,
        'grid',
      ),
    ),
    lines.length > SERIES_MAX && div('muted', `The chart has the first ${SERIES_MAX} values.`),
    result.not_numbers > 0 &&
      div(
        'muted',
        `Left out because they are not numbers: ${count(result.not_numbers, 'value')} of ${sum}.`,
      ),
    omitted(result, params),
  ];
}

export const trendsTab = withCatalog((catalog) => ({
  operation: 'trend',
  request: (params) => ({
    ...common(params),
    interval: intervalOf(params),
    event: params.get('event') ?? undefined,
    sum: measureOf(catalog, params).sum,
  }),
  controls(params, update) {
    const { measure, sum } = measureOf(catalog, params);
    const numbers = catalog.numbers(params.get('event'));
    const measures = ['events', 'persons', ...(sum || numbers.length ? ['sum', 'mean'] : [])];
    return builder(
      catalog,
      params,
      update,
      nameChoice(
        'Event',
        catalog.names,
        params.get('event'),
        (event) => update({ event }),
        'All events',
      ),
      choice(
        'Measure',
        measures.map((name) => [name, capitalize(name)]),
        measure,
        (value) => update({ count: value }),
      ),
      sum && nameChoice('Of property', numbers, sum, (of) => update({ of })),
      intervalChoice(params, update),
    );
  },
  render: (result, params) => trend(catalog, result, params),
}));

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
function stepEditor({ signal, project, names, labels, suggest }, params, update, steps, at) {
  const title = `Filter step ${at + 1}`;
  const addFilter = () =>
    askFilter(signal, project, { title, labels, suggest, scope: `step${at + 1}` }, (filter) =>
      update({ step: steps, ...filterAddition(params, filter) }),
    );
  return div(
    'step',
    nameChoice(`Step ${at + 1}`, names, steps[at], (name) =>
      update({ step: steps.with(at, name) }),
    ),
    div(
      'row',
      filterChips(stepFilters(params, at), labels, update),
      named(
        title,
        h('button', { type: 'button', 'aria-label': title, onclick: addFilter }, 'Filter'),
      ),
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

/** @param {Catalog} catalog @param {Json} request @param {Json} row */
async function showDropped({ signal, project }, request, { value, step }) {
  const { steps } = await report(
    project,
    'funnel',
    { ...request, list_dropped: true, limit: DROPPED_MAX },
    signal,
  );
  /** @type {{ dropped: number, dropped_ids: string[] }} */
  const { dropped, dropped_ids: ids } = steps.find(
    (/** @type {Json} */ row) => row.value === value && row.step === step,
  ) ?? { dropped: 0, dropped_ids: [] };
  showDetails(
    `Dropped off before step ${step}`,
    [
      div('muted', `${ids.length < dropped ? `${ids.length} of ` : ''}${count(dropped, 'person')}`),
      h(
        'ul',
        { class: 'ids' },
        ids.map((id) => h('li', {}, link(id, personRoute(project, id)))),
      ),
    ],
    csvButton(
      `dropped persons ${value ?? ''}`.trim(),
      ids.map((id) => ({ distinct_id: id })),
    ),
  );
}

/** @param {Catalog} catalog @param {[string | null, Json[]]} group @param {URLSearchParams} params @param {Json} request */
function funnel(catalog, [value, steps], params, request) {
  const entered = steps[0].persons;
  const converted = steps[steps.length - 1].persons;
  const note = `${percent(converted, entered)} converted: ${number(converted)} of ${count(entered, 'person')}`;
  const actions = csvButton(`funnel ${groupName(value, '', params)}`.trim(), steps);
  return card(
    { title: groupName(value, 'All persons', params), note, actions },
    h(
      'ol',
      { class: 'funnel' },
      steps.map((row, at) => {
        const { event, persons, dropped, median_seconds: median } = row;
        const filters = [...(at ? [] : filtersIn(params, 'filter')), ...stepFilters(params, at)];
        const lost =
          at > 0 && `${number(dropped)} dropped off (${percent(dropped, steps[at - 1].persons)})`;
        return h(
          'li',
          {},
          div(
            'toolbar',
            div(
              '',
              h('strong', {}, `${at + 1}. ${event}`),
              filters.map((filter) => ` · ${describe(filter, catalog.labels)}`),
            ),
            div(
              '',
              h('strong', {}, percent(persons, entered)),
              h('span', { class: 'muted' }, ` · ${count(persons, 'person')}`),
            ),
          ),
          bar(persons / entered),
          lost &&
            div(
              'muted',
              dropped && !isShared
                ? button(lost, () => showDropped(catalog, request, row), 'link')
                : lost,
              median !== null && ` · median time ${seconds(median)}`,
            ),
        );
      }),
    ),
  );
}

/** @param {Catalog} catalog @param {Json} result @param {URLSearchParams} params @param {Json} request */
function funnelCards(catalog, result, params, request) {
  const funnels = groups(result.steps).filter(([, [first]]) => first.persons);
  if (funnels.length === 0) return div('card', nothingFound());
  return [
    div(
      funnels.length > 1 ? 'halves' : 'stack',
      funnels.map((group) => funnel(catalog, group, params, request)),
    ),
    omitted(result, params),
  ];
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
    const within = params.get('window') ?? DEFAULT_WINDOW;
    const next =
      catalog.names.find((name) => !steps.includes(name) && !isFromSdk(name)) ?? catalog.names[0];
    return builder(
      catalog,
      params,
      update,
      div(
        'steps',
        steps.map((_, at) => stepEditor(catalog, params, update, steps, at)),
        steps.length < STEPS_MAX &&
          named(
            'add',
            button('Add step', () => update({ step: [...steps, next] })),
          ),
      ),
      choice(
        'Within',
        Object.entries({ [within]: seconds(Number(within)), ...WINDOWS }),
        within,
        (window) => update({ window }),
      ),
    );
  },
  render: (result, params, _update, request) => funnelCards(catalog, result, params, request),
}));

/** @param {[string | null, Json[]]} group @param {URLSearchParams} params @param {Json} request */
function cohortTable(
  [value, cohorts],
  params,
  { interval, cohort, event = 'any event', return_event: returnEvent = event },
) {
  const width = Math.max(
    ...cohorts.map(({ returned, ended }) => Math.min(returned.length, ended + 1)),
  );
  // Nearly everyone is counted in the first interval, so the later ones set the scale.
  const best = Math.max(
    0.01,
    ...cohorts.map(({ persons, returned }) => Math.max(0, ...returned.slice(1)) / persons),
  );
  /** @param {number} at @returns {import('./components.js').Column} */
  const column = (at) => [
    `${capitalize(interval)} ${at}`,
    ({ persons, returned, ended }) =>
      at < returned.length &&
      at <= ended &&
      h(
        'div',
        {
          class:
            at === ended
              ? 'running'
              : `heat-${Math.min(5, Math.ceil((4 * returned[at]) / persons / best))}`,
          title: `${count(returned[at], 'person')}${at === ended ? ' so far' : ''}`,
        },
        percent(returned[at], persons),
      ),
    'heat',
  ];
  const running = cohorts.some(({ returned, ended }) => ended < returned.length);
  const note =
    `Did ${event}, then ${returnEvent}. Grouped by their first ${interval} ${cohort === 'first_ever' ? 'ever' : 'in the period'}.` +
    (running ? ` A dashed ${interval} is still running, or cut off by the period.` : '');
  const actions = csvButton(`retention ${groupName(value, '', params)}`.trim(), cohorts);
  return card(
    { title: groupName(value, 'All persons', params), note, actions },
    table(
      [
        ['Cohort', ({ start }) => intervalLabel(start, interval)],
        ['Persons', ({ persons }) => number(persons), 'number'],
        ...Array.from({ length: width }, (_, at) => column(at)),
      ],
      cohorts,
      'grid',
    ),
  );
}

/** @param {Json} request */
const noCohorts = ({ cohort }) =>
  cohort === 'first_ever'
    ? empty(
        'Nobody is new in this period',
        'Try a longer period, or count the first time in the period.',
      )
    : nothingFound();

/** @param {Json} result @param {URLSearchParams} params @param {Json} request */
const cohortCards = (result, params, request) =>
  result.cohorts.length === 0
    ? div('card', noCohorts(request))
    : [
        ...groups(result.cohorts).map((group) => cohortTable(group, params, request)),
        omitted(result, params),
      ];

export const retentionTab = withCatalog((catalog) => ({
  operation: 'retention',
  filterNote: 'A property is that of the event that starts a cohort.',
  request: (params) => ({
    ...common(params),
    interval: intervalOf(params, COHORTS_WANTED),
    cohort: params.get('cohort') ?? 'first_ever',
    event: params.get('event') ?? undefined,
    return_event: params.get('return') ?? undefined,
  }),
  controls: (params, update) =>
    builder(
      catalog,
      params,
      update,
      nameChoice(
        'First did',
        catalog.names,
        params.get('event'),
        (event) => update({ event }),
        'Any event',
      ),
      choice(
        'For the first time',
        [
          ['', 'Ever'],
          ['first_in_period', 'In the period'],
        ],
        params.get('cohort') ?? '',
        (cohort) => update({ cohort }),
      ),
      nameChoice(
        'Came back and did',
        catalog.names,
        params.get('return'),
        (name) => update({ return: name }),
        'The same',
      ),
      intervalChoice(params, update, intervalOf(params, COHORTS_WANTED)),
    ),
  render: (result, params, _update, request) => cohortCards(result, params, request),
}));

/**
 * Draws a result without its controls, so it loads no catalog.
 * @param {AbortSignal} signal @param {string} project @param {string} kind
 * @param {Json} result @param {URLSearchParams} params @param {Json} request
 */
export function savedChart(signal, project, kind, result, params, request) {
  const catalog = {
    signal,
    project,
    names: [],
    labels: SHARED_LABELS,
    numbers: () => [],
    suggest: async () => [],
  };
  if (kind === 'trend') return trend(catalog, result, params);
  return kind === 'funnel'
    ? funnelCards(catalog, result, params, request)
    : cohortCards(result, params, request);
}
