// The names that reports offer: those of a project's events, and once a menu needs them, of their properties.
import { isShared } from './api.js';
import { toastError } from './components.js';
import { h } from './dom.js';
import { eventCatalog, report } from './reports.js';
import { VITALS } from './units.js';

/** @typedef {import('./api.js').Json} Json */
/**
 * Until `complete` has finished, it knows only the properties that every project has.
 * @typedef {object} Catalog
 * @property {AbortSignal} signal
 * @property {string} project
 * @property {string[]} names Of events.
 * @property {import('./filters.js').Labels} labels Of properties.
 * @property {(events: string[]) => string[]} numbers Those events' properties that may hold numbers, also as text.
 * @property {(events: string[], property: string) => boolean} has Whether one of those events has that property.
 * @property {string[]} accounts The properties that name a group.
 * @property {(name: string) => Promise<Json[]>} suggest
 * @property {boolean} isComplete
 * @property {() => Promise<unknown>} prefetch Requests the properties, and changes nothing yet.
 * @property {() => Promise<void>} complete Adds the properties.
 * @property {() => void} [oncomplete]
 */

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
    $external_click_url: 'Link to another host',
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
  { name: '$outbound_link', label: 'Outbound link', source: '$external_click_url' },
];
/** @param {typeof DERIVED} properties @returns {[string, string][]} */
const labelsOf = (properties) => properties.map(({ name, label }) => [name, label]);

const KNOWN_LABELS = new Map([...OTHER_LABELS, ...labelsOf(DERIVED)]);

/** Lists the properties that are offered, and also has the labels of those that only a link names. @extends {Map<string, string>} */
class PropertyLabels extends Map {
  /** @override @param {string} name */
  get(name) {
    const group = /^\$groups\.(.+)/s.exec(name)?.[1];
    return super.get(name) ?? KNOWN_LABELS.get(name) ?? (group && `Group: ${group}`);
  }
}

/** Segment's groups have no type, so any name reads them. @param {Json[]} events Of the catalog. */
function groupTypes(events) {
  const types = [...new Set(events.flatMap(({ group_types: own = [] }) => own))].sort();
  return types.length === 0 && events.some(({ type }) => type === 'group')
    ? ['segment_group']
    : types;
}

/**
 * Enough to draw a result without its controls.
 * @param {AbortSignal} signal @param {string} project @returns {Catalog}
 */
export const emptyCatalog = (signal, project) => ({
  signal,
  project,
  names: [],
  labels: new PropertyLabels(SHARED_LABELS),
  numbers: () => [],
  has: () => false,
  accounts: [],
  suggest: async () => [],
  isComplete: true,
  async prefetch() {},
  async complete() {},
});

/** @param {Json[]} events */
const namesOf = (events) => [...new Set(events.map(({ name, type }) => name || type))];

/** @param {Catalog} catalog @param {Json[]} events With their properties. */
function addProperties(catalog, events) {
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
  const accounts = groupTypes(events).map((type) => `$groups.${type}`);
  const offered = [
    ...[...OTHER_LABELS.keys()].filter((name) => sent.includes(name)),
    ...DERIVED.filter(({ source }) => has([], source)).map(({ name }) => name),
    ...accounts,
    ...sent,
  ];
  for (const name of offered) catalog.labels.set(name, catalog.labels.get(name) ?? name);
  /** @type {Catalog['numbers']} */
  const numbers = (chosen) =>
    [
      ...ofTypes(['number', 'mixed'], chosen),
      ...ofTypes(['string'], chosen).filter((name) => !name.startsWith('$')),
    ].sort(ownFirst);
  Object.assign(catalog, { numbers, has, accounts, isComplete: true });
}

/**
 * Loads the names of events into `catalog`, which forgets its properties. It stays as it is if there are none.
 * A shared link cannot read the catalog, so it takes its names from the traffic report.
 * @param {Catalog} catalog
 */
export async function loadNames(catalog) {
  const { signal, project } = catalog;
  /** @type {Json | undefined} */
  let traffic;
  /** @param {number} days */
  const loadTraffic = (days) =>
    report(project, 'traffic', { days, interval: 'month', limit: 100 }, signal);
  /** @param {number} days @returns {Promise<string[]>} */
  async function load(days) {
    if (!isShared)
      return namesOf((await eventCatalog(project, { days, names_only: true }, signal)).events);
    traffic = await loadTraffic(Math.min(days, 3660));
    const events = [...(traffic.current.views ? [{ value: '$pageview' }] : []), ...traffic.events];
    return [...new Set(events.map(({ value }) => value))];
  }
  const recent = await load(CATALOG_DAYS);
  const days = recent.length ? CATALOG_DAYS : 36500;
  const names = recent.length ? recent : await load(days);
  if (names.length === 0) return;
  /** @type {Promise<Json> | undefined} */
  let request;
  const prefetch = () =>
    (request ??= eventCatalog(project, { days }, signal).catch((error) => {
      request = undefined;
      throw error;
    }));
  Object.assign(catalog, emptyCatalog(signal, project), {
    names,
    /** @type {Catalog['suggest']} */
    suggest: async (name) => (name === '$page' ? (traffic ??= await loadTraffic(30)).pages : []),
    isComplete: isShared,
    prefetch,
    async complete() {
      if (catalog.isComplete) return;
      const { events } = await prefetch();
      if (catalog.isComplete || catalog.prefetch !== prefetch) return;
      addProperties(catalog, events);
      catalog.oncomplete?.();
    },
  });
}

/** A menu still works without the properties, because their names can be typed. @param {Catalog} catalog */
export const completeForMenu = (catalog) =>
  catalog.complete().catch((error) => catalog.signal.aborted || toastError(error));

/**
 * Makes the select in `field` ask for the properties when it is used. The pointer starts the request earlier,
 * because some browsers do not update a menu that is open.
 * @template {Element} T @param {Catalog} catalog @param {T} field
 */
export function offeringProperties(catalog, field) {
  const control = field.querySelector('select');
  if (catalog.isComplete || !control) return field;
  control.append(h('option', { disabled: true }, 'Loading properties…'));
  control.addEventListener('pointerenter', () => catalog.prefetch().catch(() => {}));
  control.addEventListener('focus', () => completeForMenu(catalog));
  return field;
}
