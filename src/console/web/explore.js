// What trends, funnels and retention share: choices of events and properties, and breakdowns.
import { analysis, hintNote, noEventsYet } from './analysis.js';
import { isShared } from './api.js';
import { completeForMenu, emptyCatalog, loadNames, offeringProperties } from './catalog.js';
import { SERIES_MAX, groupBy } from './chart.js';
import { button, field, named, notice, select } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { nameSelect } from './fields.js';
import { profileLabel, profileNameField, valueLabel } from './filters.js';
import { capitalize, count } from './format.js';
import { intervalOf } from './period.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./analysis.js').Update} Update */
/** @typedef {import('./catalog.js').Catalog} Catalog */

/** The most values of a breakdown that the server returns. */
export const VALUES_MAX = 100;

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
export function breakdownChoice(catalog, params, update, own = []) {
  const { signal, project, labels } = catalog;
  const [property, profile] = [params.get('breakdown'), params.get('profile')];
  const options = new Map([['', 'Nothing']]);
  for (const [value, label] of own) options.set(value, label);
  for (const [name, label] of [...ORIGIN_LABELS, ...labels])
    options.set(`breakdown=${name}`, label);
  if (property && !options.has(`breakdown=${property}`))
    options.set(`breakdown=${property}`, labels.get(property) ?? property);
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
  return offeringProperties(catalog, field('Break down by', named('breakdown', control)));
}

/** Only the properties tell whether the project has groups. @param {Catalog} catalog @param {URLSearchParams} params @param {Update} update */
export function countChoice(catalog, params, update) {
  const current = params.get('accounts') ?? '';
  const names = [...new Set(['', ...catalog.accounts, current])];
  if (isShared && names.length === 1) return null;
  const control = choice(
    'Count by',
    names.map((name) => [name, name ? `Account: ${name.replace('$groups.', '')}` : 'Person']),
    current,
    (name) => update({ accounts: name }),
  );
  if (catalog.isComplete && names.length === 1)
    control.querySelector('select')?.append(h('option', { disabled: true }, 'No recent groups'));
  return offeringProperties(catalog, control);
}

/** The fields of askFilter that offer an event's properties. @param {Catalog} catalog */
export const filterChoices = (catalog) => ({
  get labels() {
    return catalog.labels;
  },
  suggest: (/** @type {string} */ name) => catalog.suggest(name),
  prepare: () => completeForMenu(catalog),
});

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
    const catalog = emptyCatalog(signal, id);
    await loadNames(catalog);
    if (catalog.names.length === 0)
      return noEventsYet(id, 'This page works with the events that you send.');
    const view = page(catalog);
    return analysis(signal, id, {
      ...view,
      filters: Object.assign(filterChoices(catalog), { numeric: !isShared, note: view.filterNote }),
      reloadChoices: () => loadNames(catalog),
      watchChoices: (drawControls) => (catalog.oncomplete = drawControls),
      render: (result, params, update, request) =>
        [
          hintNote(result, doubtsNames(result) ? unknownEvents(catalog, params) : []),
          withoutAccount(result),
          view.render(result, params, update, request),
          omitted(result, request, update),
        ].flat(),
    });
  };
