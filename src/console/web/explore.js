// What trends, funnels and retention share: the catalog of events and properties, and breakdowns.
import { analysis, hintNote, noEventsYet } from './analysis.js';
import { isShared } from './api.js';
import { SERIES_MAX, groupBy } from './chart.js';
import { button, field, named, notice, select } from './components.js';
import { ask } from './dialog.js';
import { div } from './dom.js';
import { nameSelect } from './fields.js';
import { profileLabel, profileNameField, valueLabel } from './filters.js';
import { capitalize, count } from './format.js';
import { intervalOf } from './period.js';
import { eventCatalog, report } from './reports.js';
import { VITALS } from './units.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./analysis.js').Update} Update */
/**
 * @typedef {object} Catalog
 * @property {AbortSignal} signal
 * @property {string} project
 * @property {string[]} names Of events.
 * @property {import('./filters.js').Labels} labels Of properties.
 * @property {(events: string[]) => string[]} numbers Those events' properties that may hold numbers, also as text.
 * @property {(events: string[], property: string) => boolean} has Whether one of those events has that property.
 * @property {string[]} accounts The properties that name a group.
 * @property {(name: string) => Promise<Json[]>} suggest
 */

/** The most values of a breakdown that the server returns. */
export const VALUES_MAX = 100;
const CATALOG_DAYS = 90;
/** The properties that reports:read may use. */
const SHARED_LABELS = new Map(
  Object.entries({
    $page: 'Page',
    $host: 'Host',
    $referring_domain: 'Referring domain',
    utm_campaign: 'Campaign',
    utm_source: 'Source',
    utm_medium: 'Medium',
    $geoip_country_code: 'Country',
    $device_type: 'Device',
    $browser: 'Browser',
    $os: 'Operating system',
  }),
);

/** Labels of the properties that need query:read. */
const OTHER_LABELS = new Map(
  Object.entries({
    $el_text: 'Clicked text',
    $elements_chain: 'Clicked element',
    $external_click_url: 'Outbound link',
    $prev_pageview_pathname: 'Page that was left',
    $prev_pageview_duration: 'Seconds on the page',
    $prev_pageview_max_scroll_percentage: 'Scroll depth (0 to 1)',
  }),
);
for (const [name, { label }] of VITALS) OTHER_LABELS.set(name, label);

/** The properties that the server derives, each with its label and the property that it reads. */
const DERIVED = [
  { name: '$error', label: 'Error', source: '$exception_list' },
  { name: '$download', label: 'Downloaded file', source: '$elements_chain' },
];
/** @param {typeof DERIVED} properties @returns {[string, string][]} */
const labelsOf = (properties) => properties.map(({ name, label }) => [name, label]);

/** These can be a breakdown, but not a filter. */
export const ORIGIN_LABELS = new Map([
  ['$first_channel', 'Channel of the first visit'],
  ['$first_referrer', 'Referrer of the first visit'],
  ['$first_campaign', 'Campaign of the first visit'],
  ['$first_source', 'Source (utm_source) of the first visit'],
  ['$first_medium', 'Medium of the first visit'],
  ['$session_channel', 'Channel of the session'],
  ['$session_referrer', 'Referrer of the session'],
  ['$session_campaign', 'Campaign of the session'],
  ['$session_source', 'Source (utm_source) of the session'],
  ['$session_medium', 'Medium of the session'],
]);

/** The breakdowns that show a funnel over time. */
export const TIME_UNITS = new Map([
  ['$week', 'week'],
  ['$month', 'month'],
]);

/** Segment's groups have no type, so any name reads them. @param {Json[]} events Of the catalog. */
function groupTypes(events) {
  const types = [...new Set(events.flatMap(({ group_types: own = [] }) => own))].sort();
  return types.length === 0 && events.some(({ type }) => type === 'group')
    ? ['segment_group']
    : types;
}

/** A shared link cannot read the catalog, so it takes its names from the traffic report. @param {AbortSignal} signal @param {string} project @returns {Promise<Catalog>} */
async function loadCatalog(signal, project) {
  /** @type {Json | undefined} */
  let traffic;
  /** @param {number} days */
  const loadTraffic = (days) =>
    report(project, 'traffic', { days, interval: 'month', limit: 100 }, signal);
  /** @param {number} days @returns {Promise<Json[]>} */
  async function load(days) {
    if (!isShared) return (await eventCatalog(project, days, signal)).events;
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
  /** @param {string[]} chosen Names of events; none means all. @returns {Json[]} */
  const propertiesOf = (chosen) =>
    events
      .filter(({ name, type }) => chosen.length === 0 || chosen.includes(name || type))
      .flatMap(({ properties }) => properties);
  /** @type {Catalog['has']} */
  const has = (chosen, property) => propertiesOf(chosen).some(({ name }) => name === property);
  /** @param {string[]} types @param {string[]} [chosen] */
  const ofTypes = (types, chosen = []) =>
    [
      ...new Set(
        propertiesOf(chosen)
          .filter(({ type }) => types.includes(type))
          .map(({ name }) => name),
      ),
    ]
      .filter(Boolean)
      .sort()
      .sort(ownFirst);
  const sent = ofTypes(['string', 'number', 'boolean', 'mixed']);
  // Reports also take the shared properties from Segment's context, which the catalog does not list.
  const labels = new Map([
    ...SHARED_LABELS,
    ...[...OTHER_LABELS].filter(([name]) => sent.includes(name)),
    ...labelsOf(DERIVED.filter(({ source }) => has([], source))),
  ]);
  const types = groupTypes(events);
  for (const type of types) labels.set(`$groups.${type}`, `Group: ${type}`);
  for (const name of sent) labels.set(name, labels.get(name) ?? name);
  return {
    signal,
    project,
    names: [...new Set(events.map(({ name, type }) => name || type))],
    labels: isShared ? SHARED_LABELS : labels,
    numbers: (chosen) =>
      [
        ...ofTypes(['number', 'mixed'], chosen),
        ...ofTypes(['string'], chosen).filter((name) => !name.startsWith('$')),
      ].sort(ownFirst),
    has,
    accounts: types.map((type) => `$groups.${type}`),
    suggest: async (name) => (name === '$page' ? (traffic ??= await loadTraffic(30)).pages : []),
  };
}

/**
 * Enough to draw a result without its controls.
 * @param {AbortSignal} signal @param {string} project @returns {Catalog}
 */
export const emptyCatalog = (signal, project) => ({
  signal,
  project,
  names: [],
  labels: new Map([...SHARED_LABELS, ...OTHER_LABELS, ...labelsOf(DERIVED)]),
  numbers: () => [],
  has: () => false,
  accounts: [],
  suggest: async () => [],
});

/** @param {string} label @param {Parameters<typeof select>} args */
export const choice = (label, ...args) => field(label, named(label, select(...args)));

/**
 * A choice of names, which also offers a name that only the URL has, and takes a typed one.
 * @param {string} label @param {'event' | 'property'} noun @param {string[]} names @param {string | null} value
 * @param {(value: string) => void} change @param {string} [none] The label for no name.
 */
export function nameChoice(label, noun, names, value, change, none) {
  const all = new Set([...(none ? [''] : []), ...names, ...(value ? [value] : [])]);
  /** @type {[string, string][]} */
  const options = [...all].map((name) => [name, name || String(none)]);
  return field(label, named(label, nameSelect(noun, options, value ?? '', change)));
}

/** @param {URLSearchParams} params @param {Update} update @param {string} interval */
export const intervalChoice = (params, update, interval = intervalOf(params)) =>
  choice(
    'Interval',
    ['hour', 'day', 'week', 'month'].map((name) => [name, capitalize(name)]),
    interval,
    (value) => update({ interval: value }),
  );

/**
 * An option's value is the parameter that it sets.
 * @param {Catalog} catalog @param {URLSearchParams} params @param {Update} update
 * @param {string[][]} [own] The options that only this kind of report has.
 */
export function breakdownChoice({ signal, project, labels }, params, update, own = []) {
  const [property, profile] = [params.get('breakdown'), params.get('profile')];
  const options = new Map([['', 'Nothing']]);
  for (const [value, label] of own) options.set(value, label);
  for (const [name, label] of [...ORIGIN_LABELS, ...labels])
    options.set(`breakdown=${name}`, label);
  if (property)
    options.set(`breakdown=${property}`, options.get(`breakdown=${property}`) ?? property);
  if (profile) options.set(`profile=${profile}`, profileLabel(profile));
  if (!isShared) options.set('ask', 'Profile value…');
  const none = { profile: '', breakdown: '', by: '' };
  const current = Object.keys(none)
    .filter((key) => params.has(key))
    .map((key) => `${key}=${params.get(key)}`)
    .find((value) => options.has(value));
  /** @param {string} value @param {HTMLSelectElement} chosen */
  function change(value, chosen) {
    const [key, name] = value.split(/=(.*)/s);
    if (value !== 'ask') return update(key ? { ...none, [key]: name } : none);
    chosen.value = current ?? '';
    return ask(
      {
        title: 'Break down by a profile value',
        confirm: 'Apply',
        action: async (data) => update({ ...none, profile: String(data.get('profile')) }),
      },
      profileNameField(signal, project),
    );
  }
  // A viewer may use only the properties that are offered.
  const control = isShared
    ? select([...options], current ?? '', change)
    : nameSelect('property', [...options], current ?? '', change, (name) => `breakdown=${name}`);
  return field('Break down by', named('breakdown', control));
}

/** Offered if the project has groups. @param {Catalog} catalog @param {URLSearchParams} params @param {Update} update */
export function countChoice({ accounts }, params, update) {
  const current = params.get('accounts') ?? '';
  const names = [...new Set(['', ...accounts, current])];
  return (
    names.length > 1 &&
    choice(
      'Count by',
      names.map((name) => [name, name ? `Account: ${name.replace('$groups.', '')}` : 'Person']),
      current,
      (name) => update({ accounts: name }),
    )
  );
}

/** What the report counts. @param {URLSearchParams} params */
export const nounOf = (params) => (params.has('accounts') ? 'account' : 'person');

/** @param {URLSearchParams} params */
export const common = (params) => ({
  breakdown: params.get('breakdown') ?? undefined,
  person_breakdown: params.get('profile') ?? undefined,
  count_by: params.get('accounts') ?? undefined,
  limit: Number(params.get('limit') ?? SERIES_MAX),
});

/** @param {string | null} value @param {string} whole @param {URLSearchParams} params */
export const groupName = (value, whole, params) =>
  value === null
    ? whole
    : valueLabel((params.get('breakdown') ?? '').replace(/^\$(session|first)_/, ''), value) ||
      '(not set)';

/** @param {Json[]} rows @returns {[string | null, Json[]][]} */
export const groups = (rows) => groupBy(rows, ({ value }) => value);

/** @param {string} measure @param {string} noun What the report counts. */
export function measureName(measure, noun) {
  if (measure === 'p75') return '75th percentile';
  if (measure === 'numbers') return 'values';
  return measure === 'persons' ? `${noun}s` : measure;
}

/** Says so if the breakdown is cut. @param {Json} result @param {Json} request @param {Update} [update] */
export const omitted = (
  { breakdown_values: total },
  { limit = VALUES_MAX, rank_by: measure = 'persons', breakdown, count_by: accounts },
  update,
) =>
  total > limit &&
  !TIME_UNITS.has(breakdown) &&
  div(
    'muted',
    `Showing the ${limit} largest of ${count(total, 'value')}, by ${measureName(measure, accounts ? 'account' : 'person')}. `,
    update &&
      limit < VALUES_MAX &&
      button('Show more', () => update({ limit: String(VALUES_MAX) }), 'link'),
  );

/** @param {Json} result */
export const withoutAccount = ({ events_without_account: events }) =>
  events > 0 &&
  notice(
    `${count(events, 'matching event')} had no account. An account whose events lack its key is not counted for them.`,
  );

/** A dialog's title, with the breakdown's value. @param {string} title @param {string | null} value @param {URLSearchParams} params */
export const titleFor = (title, value, params) =>
  value === null ? title : `${title} · ${groupName(value, '', params)}`;

/** An event that the catalog lacks can still count, so only a hint about names is a reason to doubt it. @param {Json} result */
const doubtsNames = ({ hint }) => isShared || hint?.includes('names must be');

/** Explains an empty result whose link names events that the catalog lacks. @param {Catalog} catalog @param {URLSearchParams} params */
const unknownEvents = ({ names }, params) =>
  [...new Set(['event', 'return', 'step'].flatMap((key) => params.getAll(key)))]
    .filter((name) => !names.includes(name))
    .map((name) => div('muted', `No recent event is named “${name}”. Check the spelling.`));

/**
 * @param {(catalog: Catalog) => Omit<Parameters<typeof analysis>[2], 'filters'> & { filterNote?: string }} page
 * @returns {import('./projects.js').Tab}
 */
export const withCatalog =
  (page) =>
  async (signal, { id }) => {
    const catalog = await loadCatalog(signal, id);
    if (catalog.names.length === 0)
      return noEventsYet(id, 'This page works with the events that you send.');
    const view = page(catalog);
    const offered = () => ({ labels: catalog.labels, suggest: catalog.suggest });
    const filters = { ...offered(), numeric: !isShared, note: view.filterNote };
    return analysis(signal, id, {
      ...view,
      filters,
      async reloadChoices() {
        const latest = await loadCatalog(signal, id);
        if (latest.names.length > 0) Object.assign(catalog, latest); // a funnel needs a name
        Object.assign(filters, offered());
      },
      render: (result, params, update, request) =>
        [
          hintNote(result, doubtsNames(result) ? unknownEvents(catalog, params) : []),
          withoutAccount(result),
          view.render(result, params, update, request),
          omitted(result, request, update),
        ].flat(),
    });
  };
