// The trend report: a measure of events over time.
import { nothingFound } from './analysis.js';
import { SERIES_MAX, intervalChart } from './chart.js';
import { card, table } from './components.js';
import { csvButton } from './csv.js';
import { div } from './dom.js';
import {
  SESSION_LABELS,
  builder,
  choice,
  common,
  groupName,
  groups,
  intervalChoice,
  nameChoice,
  omitted,
  withCatalog,
} from './explore.js';
import { profileLabel } from './filters.js';
import { capitalize, count } from './format.js';
import { currentInterval, intervalOf } from './period.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./explore.js').Catalog} Catalog */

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
export function trendCards(catalog, result, params) {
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
  render: (result, params) => trendCards(catalog, result, params),
}));
