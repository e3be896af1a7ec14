// The retention report: how many persons of each cohort came back.
import { nothingFound } from './analysis.js';
import { intervalCell } from './chart.js';
import { card, empty, table } from './components.js';
import { partialColumn, reportCsv } from './csv.js';
import { showDetails } from './dialog.js';
import { div, h } from './dom.js';
import {
  breakdownChoice,
  choice,
  common,
  countChoice,
  groupName,
  groups,
  intervalChoice,
  nameChoice,
  nounOf,
  titleFor,
  withCatalog,
} from './explore.js';
import { capitalize, count, intervalLabel, number, percent, percentOf } from './format.js';
import { datesOf, intervalOf } from './period.js';
import { personList, personsButton } from './report_persons.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./explore.js').Catalog} Catalog */

const COHORTS_WANTED = 14;

/** @param {Catalog} catalog @param {[string | null, Json[]]} group @param {URLSearchParams} params @param {Json} request */
function cohortTable(catalog, [value, cohorts], params, request) {
  const { interval, cohort, event = 'any event', return_event: returnEvent = event } = request;
  const noun = nounOf(params);
  /** @param {string} start @param {number} [returned] */
  function showPersons(start, returned) {
    const part =
      returned === undefined ? 'the whole cohort' : `returned in ${interval} ${returned}`;
    const title = titleFor(`${intervalLabel(start, interval)}: ${part}`, value, params);
    showDetails(
      title,
      personList(catalog, 'retention', { ...request, value, start, returned }, title),
    );
  }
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
    ({ start, persons, returned, ended, partial_days: days }) =>
      at < returned.length &&
      at <= ended &&
      h(
        'div',
        {
          class:
            at === ended || (at === 0 && days)
              ? 'running'
              : `heat-${Math.min(5, Math.ceil((4 * returned[at]) / persons / best))}`,
          title: `${count(returned[at], noun)}${at === ended ? ' so far' : ''}`,
        },
        personsButton(percent(returned[at], persons), returned[at], () => showPersons(start, at)),
      ),
    'heat',
  ];
  const later = Array.from({ length: width }, (_, at) => at);
  const isDashed = cohorts.some(
    ({ returned, ended, partial_days: days }) => days || ended < returned.length,
  );
  const note =
    `Grouped by the ${interval} in which they first did ${event} ${cohort === 'first_ever' ? 'ever' : 'in the period'}. ` +
    `A cell is the share who did ${returnEvent} in its column’s ${interval}.` +
    (returnEvent === event ? '' : ` In ${interval} 0, it may have come first.`) +
    (isDashed ? ` A dashed ${interval} is still running, or cut by the period.` : '');
  /** @param {number} at @returns {import('./csv.js').CsvColumn} */
  const fileColumn = (at) => [
    `${capitalize(interval)} ${at} (%)`,
    ({ persons, returned, ended }) =>
      at < returned.length && at <= ended ? percentOf(returned[at], persons) : null,
  ];
  const actions = reportCsv(
    {
      name: `retention ${groupName(value, '', params)}`.trim(),
      about: [...new Set([event, returnEvent])].join(' to '),
      period: datesOf(params),
    },
    [
      ['Cohort', ({ start }) => start],
      [`${capitalize(noun)}s`, ({ persons }) => persons],
      ...later.map(fileColumn),
      [`Ended ${interval}s`, ({ ended }) => ended],
      ...partialColumn(interval),
    ],
    cohorts,
  );
  return card(
    { title: groupName(value, `All ${noun}s`, params), note, actions },
    table(
      [
        ['Cohort', (row) => intervalCell(row, interval)],
        [
          `${capitalize(noun)}s`,
          ({ start, persons }) => personsButton(number(persons), persons, () => showPersons(start)),
          'number',
        ],
        ...later.map(column),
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

/** @param {Catalog} catalog @param {Json} result @param {URLSearchParams} params @param {Json} request */
export const cohortCards = (catalog, result, params, request) =>
  result.cohorts.length === 0
    ? div('card', noCohorts(request))
    : groups(result.cohorts).map((group) => cohortTable(catalog, group, params, request));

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
    div(
      'card builder',
      nameChoice(
        'First did',
        'event',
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
        'event',
        catalog.names,
        params.get('return'),
        (name) => update({ return: name }),
        'The same',
      ),
      intervalChoice(params, update, intervalOf(params, COHORTS_WANTED)),
      breakdownChoice(catalog, params, update),
      countChoice(catalog, params, update),
    ),
  render: (result, params, _update, request) => cohortCards(catalog, result, params, request),
}));
