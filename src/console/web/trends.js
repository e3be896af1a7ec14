// The trend report: a measure of events over time.
import { nothingFound } from './analysis.js';
import { anySignal, isShared } from './api.js';
import { offeringProperties } from './catalog.js';
import { SERIES_MAX, intervalChart } from './chart.js';
import { button, card, named, table } from './components.js';
import { partialColumn, reportCsv } from './csv.js';
import { showDetails } from './dialog.js';
import { div, h, replace } from './dom.js';
import { errorButton } from './error_occurrences.js';
import {
  ORIGIN_LABELS,
  VALUES_MAX,
  breakdownChoice,
  choice,
  common,
  countChoice,
  groupName,
  groups,
  intervalChoice,
  measureName,
  nameChoice,
  nounOf,
  titleFor,
  withCatalog,
} from './explore.js';
import { profileLabel } from './filters.js';
import { capitalize, count, markedInterval } from './format.js';
import { currentInterval, datesOf, intervalOf } from './period.js';
import { personList, personsButton } from './report_persons.js';
import { report } from './reports.js';
import { eventChange, exampleLabel, exampleLinks } from './trend_examples.js';
import { OF_PROPERTY, UNITS, VITALS, rating, withUnit } from './units.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./explore.js').Catalog} Catalog */

/** The most names that the server takes. */
const EVENTS_MAX = 20;

/** @param {URLSearchParams} params */
const eventsOf = (params) => [...new Set(params.getAll('event'))];

/** What a trend charts, and the property that a sum, mean or percentile needs. @param {Catalog} catalog @param {URLSearchParams} params */
export function measureOf({ numbers }, params) {
  const [measure, sum] = [
    params.get('count') ?? '',
    params.get('of') ?? numbers(eventsOf(params))[0],
  ];
  return sum && OF_PROPERTY.includes(measure)
    ? { measure, sum }
    : { measure: measure === 'persons' ? measure : 'events' };
}

/** Values rank by the measure, unless the link names a count. @param {Catalog} catalog @param {URLSearchParams} params */
export const rankOf = (catalog, params) =>
  ['events', 'persons'].find((name) => name === params.get('rank')) ??
  measureOf(catalog, params).measure;

/** The figures of a property. Adding up depths or times says little, so that sum is shown only on request. @param {string} [property] */
function figuresOf(property) {
  if (!property) return [];
  if (VITALS.has(property)) return ['p75', 'median'];
  return UNITS.has(property) ? ['mean'] : ['sum', 'mean'];
}

/** @param {string | null} value @param {URLSearchParams} params */
const lineName = (value, params) =>
  groupName(value, eventsOf(params).join(', ') || 'All events', params);

/**
 * Its choices reach the points of lines that overlap or are not charted, also from the keyboard.
 * @param {Catalog} catalog @param {Json} result @param {URLSearchParams} params @param {Json} request
 * @param {Json} selected A point, or a row of the totals.
 */
function showPersons(catalog, result, params, request, selected) {
  const lines = groups(result.points);
  const body = div('stack');
  let { value, start } = selected;
  let running = new AbortController();
  /** @param {Json} change */
  function show(change) {
    ({ value, start } = { value, start, ...change });
    running.abort();
    running = new AbortController();
    const signal = anySignal(catalog.signal, running.signal);
    const row = [...result.totals, ...result.points].find(
      (each) => each.value === value && each.start === start,
    );
    replace(
      body,
      row &&
        div(
          '',
          count(row.events, 'event'),
          request.sum && ` · ${count(row.numbers, 'value')}`,
          figuresOf(request.sum).map((name) => ` · ${name} ${withUnit(row[name], request.sum)}`),
        ),
      personList(
        { ...catalog, signal },
        'trend',
        { ...request, value, start },
        [titleFor(lineName(null, params), value, params), start].filter(Boolean).join(' · '),
      ),
    );
  }
  /** @type {[string, string][]} */
  const intervals = lines[0][1].map((point) => [
    point.start,
    markedInterval(point, request.interval),
  ]);
  show({});
  showDetails(`${capitalize(nounOf(params))}s: ${exampleLabel(params) ?? lineName(null, params)}`, [
    div(
      'pair',
      choice('When', [['', 'The whole period'], ...intervals], start ?? '', (chosen) =>
        show({ start: chosen || undefined }),
      ),
      value !== null &&
        choice(
          'Value',
          result.totals.map((/** @type {Json} */ { value: each }) => [
            String(each),
            lineName(each, params),
          ]),
          value,
          (chosen) => show({ value: chosen }),
        ),
    ),
    body,
  ]);
}

/** The totals, and one row for all values beyond the limit. @param {Json} result @returns {Json[]} */
function totalsWithRest({ totals, rest }) {
  if (!rest) return totals;
  const { values, ...figures } = rest;
  return [...totals, { value: `(${count(values, 'other value')})`, persons: null, ...figures }];
}

/** The charted measure is the first, so that a phone shows it. @param {Catalog} catalog @param {URLSearchParams} params */
function columnsOf(catalog, params) {
  const { measure, sum } = measureOf(catalog, params);
  const property = params.get('profile') ?? params.get('breakdown') ?? 'Event';
  const heading = params.has('profile')
    ? profileLabel(property)
    : (ORIGIN_LABELS.get(property) ?? catalog.labels.get(property) ?? property);
  const others = ['persons', 'events', ...figuresOf(sum), ...(sum ? ['numbers'] : [])];
  return { heading, measures: [...new Set([measure, ...others])] };
}

/** @param {Catalog} catalog @param {Json[]} points @param {Json[]} totals @param {URLSearchParams} params */
function downloads(catalog, points, totals, params) {
  const { heading, measures } = columnsOf(catalog, params);
  const interval = intervalOf(params);
  const file = { about: exampleLabel(params) ?? lineName(null, params), period: datesOf(params) };
  /** @type {import('./csv.js').CsvColumn} */
  const names = [heading, ({ value }) => lineName(value, params)];
  /** @type {import('./csv.js').CsvColumn[]} */
  const figures = measures.map((name) => [
    capitalize(measureName(name, nounOf(params))),
    (row) => row[name],
  ]);
  return div(
    'row end list-foot',
    reportCsv(
      { ...file, name: 'trend chart', label: 'Chart CSV' },
      [names, [capitalize(interval), ({ start }) => start], ...figures, ...partialColumn(interval)],
      points,
    ),
    reportCsv({ ...file, name: 'trend totals', label: 'Totals CSV' }, [names, ...figures], totals),
  );
}

/**
 * @param {Catalog} catalog @param {Json[]} rows @param {URLSearchParams} params
 * @param {(row: Json) => unknown} open
 */
function totalsTable(catalog, rows, params, open) {
  const { measure, sum } = measureOf(catalog, params);
  const { heading, measures } = columnsOf(catalog, params);
  /** @param {Json} row @param {string} name */
  function figure(row, name) {
    const hasFractions = rows.some((each) => each[name] % 1);
    return withUnit(row[name], OF_PROPERTY.includes(name) ? sum : '', hasFractions ? 2 : 0);
  }
  /** @param {Json} row */
  const nameCell = (row) =>
    row.value && row.last_uuid ? errorButton(catalog.project, row) : lineName(row.value, params);
  /** A phone would not show a further column. @param {Json} row */
  function ratedName(row) {
    const rated = measure === 'p75' && rating(sum, row.p75);
    return rated ? div('toolbar', div('', nameCell(row)), rated) : nameCell(row);
  }
  /** @param {string} name @returns {import('./components.js').Column} */
  const column = (name) => [
    capitalize(measureName(name, nounOf(params))),
    (row) =>
      [measure, 'persons'].includes(name)
        ? personsButton(figure(row, name), row.persons, () => open(row))
        : figure(row, name),
    'number',
  ];
  return div('totals', table([[heading, ratedName], ...measures.map(column)], rows, 'grid'));
}

/**
 * The server ranks lines by the measure. Compared events keep the order in which they were chosen
 * instead, and each its colour if there are enough.
 * @param {Json[]} points @param {URLSearchParams} params
 */
function chartedLines(points, params) {
  const chosen = params.get('by') === 'event' ? eventsOf(params) : [];
  return groups(points)
    .map(([value, own]) => ({ value, points: own, place: chosen.indexOf(String(value)) }))
    .sort((a, b) => a.place - b.place)
    .map(({ place, ...line }) => ({
      ...line,
      colour: place >= 0 && chosen.length <= SERIES_MAX ? place : undefined,
    }));
}

/** @param {Catalog} catalog @param {Json} result @param {URLSearchParams} params @param {Json} request */
export function trendCards(catalog, result, params, request) {
  if (!result.totals.some((/** @type {Json} */ { events }) => events))
    return div('card', nothingFound());
  const { measure, sum } = measureOf(catalog, params);
  const lines = chartedLines(result.points, params);
  const starts = lines[0].points.map(({ start }) => start);
  const interval = intervalOf(params);
  const totals = totalsWithRest(result);
  /** @param {Json} row */
  const open = (row) => showPersons(catalog, result, params, request, row);
  /** @type {import('./chart.js').Series[]} */
  const series = lines.map(({ value, points, colour }) => ({
    name: lineName(value, params),
    colour,
    values: points.map((point) => point[measure] ?? NaN),
    select: isShared ? undefined : (at) => open(points[at]),
  }));
  const rank = rankOf(catalog, params);
  const ranked =
    rank === measure
      ? 'largest values'
      : `values with the most ${measureName(rank, nounOf(params))}`;
  const charted = result.totals.length > SERIES_MAX ? `, for the ${SERIES_MAX} ${ranked}` : '';
  const example = exampleLabel(params);
  const property = sum && !example ? ` of ${catalog.labels.get(sum) ?? sum}` : '';
  const caption = `${capitalize(measureName(measure, nounOf(params)))}${property} per ${interval}${charted}`;
  const isCount = ['events', 'persons', 'sum'].includes(measure) && !UNITS.has(sum ?? '');
  const chart = intervalChart(
    lines[0].points,
    interval,
    series,
    currentInterval(starts, params),
    isCount ? undefined : (value) => withUnit(value, sum),
  );
  const figures = totalsTable(catalog, totals, params, open);
  return [
    card(
      {
        title: example ?? lineName(null, params),
        note: example ? VITALS.get(sum ?? '')?.label : caption,
      },
      example ? [figures, h('header', { class: 'muted' }, caption), chart] : [chart, figures],
      downloads(catalog, result.points, totals, params),
    ),
    result.not_numbers > 0 &&
      div(
        'muted',
        `Left out because they are not numbers: ${count(result.not_numbers, 'value')} of ${catalog.labels.get(sum ?? '') ?? sum}.`,
      ),
  ];
}

/**
 * Loads points only for the charted values, since a hundred values by the hour would be too many.
 * The table's other totals do not depend on the interval, so they are requested by month.
 * @type {typeof report}
 */
export async function loadTrend(project, kind, { limit = VALUES_MAX, ...request }, signal) {
  const charted = await report(
    project,
    kind,
    { ...request, limit: Math.min(limit, SERIES_MAX) },
    signal,
  );
  if (!charted.rest || limit <= SERIES_MAX) return charted;
  const all = await report(project, kind, { ...request, limit, interval: 'month' }, signal);
  return { ...all, points: charted.points, sql: charted.sql };
}

/** A second event gets its own line, unless there is a breakdown. @param {Catalog} catalog @param {URLSearchParams} params @param {import('./analysis.js').Update} update */
function eventChoices({ names }, params, update) {
  const events = eventsOf(params);
  const unused = names.filter((name) => !events.includes(name));
  const splits = events.length === 1 && !params.has('breakdown') && !params.has('profile');
  const next = unused.find((name) => !name.startsWith('$')) ?? unused[0];
  /** @param {string} name */
  const add = (name) => update({ event: [...events, name], ...(splits && { by: 'event' }) });
  return [
    (events.length ? events : ['']).map((event, at, all) =>
      nameChoice(
        at ? `Event ${at + 1}` : 'Event',
        'event',
        names.filter((name) => name === event || !events.includes(name)),
        event,
        (name) => update(eventChange(params, all.with(at, name))),
        all.length > 1 ? '(remove)' : 'All events',
      ),
    ),
    events.length > 0 &&
      events.length < EVENTS_MAX &&
      (next
        ? named(
            'add',
            button('Add event', () => add(next)),
          )
        : nameChoice(`Event ${events.length + 1}`, 'event', [], '', add, 'None')),
  ].flat();
}

export const trendsTab = withCatalog((catalog) => ({
  operation: 'trend',
  load: loadTrend,
  // Without `of`, the measure takes the first property that may hold numbers.
  prepare: (params) =>
    OF_PROPERTY.includes(params.get('count') ?? '') && !params.has('of') && catalog.complete(),
  request: (params) => ({
    ...common(params),
    limit: Number(params.get('limit')) || undefined,
    interval: intervalOf(params),
    ...(eventsOf(params).length > 1
      ? { events: eventsOf(params) }
      : { event: eventsOf(params)[0] }),
    event_breakdown: params.get('by') === 'event' || undefined,
    sum: measureOf(catalog, params).sum,
    rank_by: rankOf(catalog, params),
  }),
  controls(params, update) {
    const { measure: charted, sum } = measureOf(catalog, params);
    const numbers = catalog.numbers(eventsOf(params));
    // The catalog may lack the property, which is then typed after the measure is chosen.
    const ofProperty = isShared ? [] : OF_PROPERTY;
    const measure = ofProperty.find((name) => name === params.get('count')) ?? charted;
    const measures = ['events', 'persons', ...ofProperty];
    return div(
      'card builder',
      eventChoices(catalog, params, update),
      choice(
        'Measure',
        measures.map((name) => [name, capitalize(measureName(name, nounOf(params)))]),
        measure,
        (value) => update({ count: value, rank: '' }),
      ),
      ofProperty.includes(measure) &&
        offeringProperties(
          catalog,
          nameChoice(
            'Of property',
            'property',
            numbers,
            sum ?? '',
            (of) => update({ of }),
            sum ? '' : 'Choose one',
          ),
        ),
      intervalChoice(params, update),
      breakdownChoice(catalog, params, update, [['by=event', 'Event name']]),
      countChoice(catalog, params, update),
      exampleLinks(catalog, params),
    );
  },
  render: (result, params, _update, request) => trendCards(catalog, result, params, request),
}));
