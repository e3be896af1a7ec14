// The filters of reports and exclusions: their form in the URL and in requests, their chips, and their dialog.
import { can, isShared, runSql } from './api.js';
import { groupBy } from './chart.js';
import { field, isFromData, select, textField } from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';
import { OTHER, listOf, visibleName, withNamesShown } from './fields.js';
import { decodedPath, shortened } from './format.js';

/** @typedef {import('./api.js').Json} Json */
/**
 * @typedef {object} Filter
 * @property {string} scope `filter`, `person` for a profile value, or `step1` and so on.
 * @property {string} name
 * @property {string} operator
 * @property {string[]} values
 */
/** @typedef {Map<string, string>} Labels The names that a page offers, and what it calls them. */

/** @type {Record<string, string>} */
const OPERATORS = {
  is: 'is',
  is_not: 'is not',
  contains: 'contains',
  not_contains: 'does not contain',
  starts_with: 'starts with',
};
// A field of type "number" would silently read 49,9 as 499.
const NUMBER_TEXT = {
  pattern: String.raw`-?\d*\.?\d+`,
  title: 'A number such as 100 or 49.9, without commas',
};
/** Each takes one number. @type {Record<string, string>} */
const BOUNDS = {
  gt: 'is greater than',
  gte: 'is at least',
  lt: 'is less than',
  lte: 'is at most',
};
/** As in filter.page=/, step2.$page=/pricing and person:is_not.plan=free. A repeated parameter has several values. */
const PARAM = /^(filter|person|step\d+)(?::(\w+))?\.(.+)$/s;
const PATHS = [
  'page',
  'entry_page',
  'exit_page',
  'goal_page',
  'outbound_link',
  'download',
  'paths',
  '$page',
  '$pathname',
  '$current_url',
  '$prev_pageview_pathname',
];
const COUNTRIES = ['country', 'countries', '$geoip_country_code'];
const CHANNELS = new Map(
  Object.entries({
    direct: 'Direct',
    search: 'Search',
    social: 'Social',
    email: 'Email',
    paid: 'Paid',
    ai: 'AI assistants',
    other: 'Other',
  }),
);
const REGIONS = new Intl.DisplayNames('en', { type: 'region' });
const PROFILE_NAMES_SQL = `SELECT pair.1 AS name
  FROM (SELECT properties FROM persons WHERE properties != '{}' LIMIT 2000)
  ARRAY JOIN JSONExtractKeysAndValuesRaw(properties) AS pair WHERE pair.2 != 'null'
  GROUP BY name ORDER BY startsWith(name, '$'), count() DESC, name LIMIT 100`;

/** @param {URLSearchParams} params @param {string[]} scopes @returns {Filter[]} */
export const filtersIn = (params, ...scopes) =>
  [...new Set(params.keys())].flatMap((key) => {
    const [, scope, operator = 'is', name] = PARAM.exec(key) ?? [];
    return scopes.includes(scope) ? [{ scope, name, operator, values: params.getAll(key) }] : [];
  });

/** @param {Filter} filter */
const paramOf = ({ scope, operator, name }) =>
  `${scope}${operator === 'is' ? '' : `:${operator}`}.${name}`;

/** The change of the URL that sets a filter, or without values removes it. @param {Filter} filter @param {string[]} [values] */
export const filterChange = (filter, values = filter.values) => ({ [paramOf(filter)]: values });

/** The change that adds to a filter's values, or replaces its number. @param {URLSearchParams} params @param {Filter} filter */
export const filterAddition = (params, filter) =>
  filter.operator in BOUNDS
    ? filterChange(filter)
    : filterChange(filter, [...new Set([...params.getAll(paramOf(filter)), ...filter.values])]);

/** Browsers send a path percent-encoded, and apps as it is. @param {Filter} filter */
const spellings = ({ scope, name, values }) => [
  ...new Set(
    values.flatMap((value) =>
      scope !== 'person' && PATHS.includes(name)
        ? [value, value.replace(/[^!-~]/gu, encodeURIComponent)]
        : [value],
    ),
  ),
];

/** The API's form, or undefined without filters. @param {Filter[]} filters @returns {Json | undefined} */
export const filterObject = (filters) =>
  filters.length === 0
    ? undefined
    : Object.fromEntries(
        groupBy(filters, ({ name }) => name).map(([name, all]) => [
          name,
          Object.fromEntries(
            groupBy(all, ({ operator }) => operator).map(([operator, same]) => [
              operator,
              operator in BOUNDS
                ? same.at(-1)?.values.at(-1)
                : [...new Set(same.flatMap(spellings))],
            ]),
          ),
        ]),
      );

/** The reverse of filterObject. @param {string} scope @param {Json} object @returns {Filter[]} */
export const filtersFrom = (scope, object) =>
  Object.entries(object).flatMap(([name, value]) =>
    Object.entries(typeof value === 'string' || Array.isArray(value) ? { is: value } : value).map(
      ([operator, values]) => ({ scope, name, operator, values: [values].flat().map(String) }),
    ),
  );

/** The fields that all four reports take. @param {URLSearchParams} params */
export const filterFields = (params) => ({
  filters: filterObject(filtersIn(params, 'filter')),
  person_filters: filterObject(filtersIn(params, 'person')),
});

/** @param {string} name @param {string} value */
export function valueLabel(name, value) {
  if (PATHS.includes(name)) return decodedPath(value).replace(/^(\/.*)\?$/s, '$1 without a query');
  if (name === 'channel') return CHANNELS.get(value) ?? value;
  if (name === 'referrer' && value === '$direct') return 'Direct or unknown';
  return COUNTRIES.includes(name) && /^[A-Z]{2}$/.test(value) ? String(REGIONS.of(value)) : value;
}

/** As a filter, / also matches /?p=12, and /? does not. @param {string} page @param {Json[]} rows */
const onlyThisPage = (page, rows) =>
  rows.some(({ value }) => value.startsWith(`${page}?`)) ? `${page}?` : page;

/** All pairs of letters, except former codes such as DD, which have the name of a current one. */
function countryCodes() {
  const letters = [...'ABCDEFGHIJKLMNOPQRSTUVWXYZ'];
  return letters
    .flatMap((first) => letters.map((second) => first + second))
    .filter((code) => new Intl.Locale(`und-${code}`).region === code);
}

/** The reverse of valueLabel, for a text as the lists show it. @param {string} name @param {string} text @param {Json[]} rows */
const valueOf = (name, text, rows) =>
  [
    ...rows.map(({ value }) => value),
    ...(name === 'channel' ? CHANNELS.keys() : []),
    ...(COUNTRIES.includes(name) ? countryCodes() : []),
    '$direct',
  ].find(
    (value) =>
      !PATHS.includes(name) &&
      valueLabel(name, value) !== value &&
      valueLabel(name, value).toLowerCase() === text.toLowerCase(),
  ) ?? text;

/** @param {string} name */
export const profileLabel = (name) => `Profile: ${name}`;

/** @param {Filter} filter @param {Labels} labels */
export function describe({ scope, name, operator, values }, labels) {
  const person = scope === 'person';
  const texts = new Set(
    values.map((value) => visibleName(person ? value : valueLabel(name, value)) || '(not set)'),
  );
  return `${person ? profileLabel(name) : (labels.get(name) ?? name)} ${OPERATORS[operator] ?? BOUNDS[operator] ?? operator} ${[...texts].join(' or ')}`;
}

/** @param {string} text @param {() => unknown} remove */
export const chip = (text, remove) =>
  h(
    'button',
    {
      type: 'button',
      class: 'chip filter',
      title: text,
      'aria-label': `Remove filter: ${text}`,
      onclick: remove,
    },
    shortened(text),
  );

/** @param {Filter[]} filters @param {Labels} labels @param {import('./analysis.js').Update} update */
export const filterChips = (filters, labels, update) =>
  filters.map((filter) => chip(describe(filter, labels), () => update(filterChange(filter, []))));

/** Suggests names from a few profiles when it gets the focus. @param {AbortSignal} signal @param {string} project */
export function profileNameField(signal, project) {
  const names = h('datalist', { id: 'profile-names' });
  const input = h('input', {
    name: 'profile',
    list: names.id,
    required: true,
    placeholder: 'email',
    autocapitalize: 'off',
  });
  const suggest = () =>
    can('query:read') &&
    runSql(project, PROFILE_NAMES_SQL, signal).then(
      ({ data }) =>
        replace(
          names,
          data.map((/** @type {Json} */ { name }) => h('option', { value: name })),
        ),
      () => {},
    ); // typing still works
  input.addEventListener('focus', suggest, { once: true });
  return h('fieldset', {}, field('Name in the profile', input), names);
}

/** A typed text is a list, and a suggested one is one value. @param {Element} inputs */
const valuesIn = (inputs) =>
  [...inputs.querySelectorAll('input')]
    .flatMap((input) => (isFromData(input) ? input.value : listOf(input.value)))
    .filter(Boolean);

/** An input would join pasted lines with spaces. @param {ClipboardEvent & { target: HTMLInputElement }} event */
function pasteLinesAsList(event) {
  const { target: input, clipboardData } = event;
  const lines = (clipboardData?.getData('text') ?? '').trim().split(/\s*\n\s*/);
  if (lines.length === 1) return;
  event.preventDefault();
  input.setRangeText(lines.join(', '), input.selectionStart ?? 0, input.selectionEnd ?? 0, 'end');
  input.dispatchEvent(new Event('input', { bubbles: true }));
}

/** One more input appears whenever the last is filled. @param {string} list The ID of the suggestions. */
function valueInputs(list) {
  const inputs = div('field', h('span', {}, 'Value'));
  function add() {
    const first = !inputs.querySelector('input');
    const input = h('input', {
      name: 'value',
      list,
      required: first,
      'aria-label': first ? 'Value' : 'Or',
      placeholder: !first && 'or…',
      autocapitalize: 'off',
      autocomplete: 'off',
      onpaste: pasteLinesAsList,
    });
    input.addEventListener('input', add, { once: true });
    inputs.append(input);
  }
  add();
  return withNamesShown(inputs, () => valuesIn(inputs));
}

/**
 * @param {AbortSignal} signal @param {string} project
 * @param {object} dialog
 * @param {string} dialog.title
 * @param {Labels} dialog.labels
 * @param {string} [dialog.note]
 * @param {string} [dialog.scope]
 * @param {boolean} [dialog.profiles] Whether to offer profile values too.
 * @param {boolean} [dialog.numeric] Whether the named properties are those of events, which may be numbers or have other names.
 * @param {(name: string) => Promise<Json[]> | Json[]} [dialog.suggest] Rows with a `value`.
 * @param {(filter: Filter) => unknown} apply
 */
export function askFilter(
  signal,
  project,
  { title, labels, note, scope = 'filter', profiles, numeric, suggest },
  apply,
) {
  const suggestions = h('datalist', { id: 'filter-values' });
  const profile = profileNameField(signal, project);
  const other = h('fieldset', {}, textField('Name of the property', 'other', { required: true }));
  const subjects = new Map(labels);
  if (profiles) subjects.set('', 'Profile value…');
  if (numeric && !isShared) subjects.set(OTHER, 'Other property…');
  const subject = select([...subjects], [...labels.keys()][0], change);
  const condition = select(Object.entries({ ...OPERATORS, ...BOUNDS }), 'is', showValue);
  const texts = h('fieldset', {}, valueInputs(suggestions.id));
  const bound = h(
    'fieldset',
    {},
    field('Number', h('input', { name: 'bound', required: true, ...NUMBER_TEXT })),
  );
  function showValue() {
    texts.hidden = texts.disabled = condition.value in BOUNDS;
    bound.hidden = bound.disabled = !texts.disabled;
  }
  /** @type {Json[]} */
  let suggested = [];
  /** @param {string} name */
  async function change(name) {
    profile.hidden = profile.disabled = name !== '';
    other.hidden = other.disabled = name !== OTHER;
    for (const option of condition.options)
      option.hidden = option.disabled = option.value in BOUNDS && !numeric && name !== '';
    if (condition.selectedOptions[0].disabled) condition.value = 'is';
    showValue();
    replace(suggestions);
    const rows = (await Promise.resolve(name && suggest?.(name)).catch(() => null)) || [];
    if (name !== subject.value) return;
    suggested = rows;
    replace(
      suggestions,
      rows
        .map(({ value }) => (name.endsWith('page') ? onlyThisPage(value, rows) : value))
        .map((value) => h('option', { value }, valueLabel(name, value))),
    );
  }
  /** @param {FormData} data */
  async function action(data) {
    const values = data.has('bound') ? [String(data.get('bound'))] : valuesIn(texts);
    if (values.length === 0) throw new Error('Enter a value.');
    return apply({
      scope: subject.value ? scope : 'person',
      name: String(data.get('profile') ?? data.get('other') ?? subject.value),
      operator: condition.value,
      values: values.map((text) => valueOf(subject.value, text, suggested)),
    });
  }
  ask(
    { title, confirm: 'Apply', action },
    note && h('p', { class: 'muted' }, note),
    div('pair', field('Property', subject), field('Condition', condition)),
    profile,
    other,
    texts,
    bound,
    suggestions,
  );
  change(subject.value);
}
