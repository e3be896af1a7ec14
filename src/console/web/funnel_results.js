// A funnel's result: its steps, the comparison of a breakdown's values, or conversion over time.
import { nothingFound } from './analysis.js';
import { bar, groupBy, intervalCell, intervalChart } from './chart.js';
import { card, notice, table } from './components.js';
import { partialColumn, reportCsv } from './csv.js';
import { showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { ORIGIN_LABELS, TIME_UNITS, groupName, groups, nounOf, titleFor } from './explore.js';
import { describe, filtersIn } from './filters.js';
import { capitalize, count, number, percent, percentOf, seconds, span } from './format.js';
import { addDays, datesOf, monthStart } from './period.js';
import { compareFunnels, intervalText, rateOf } from './rates.js';
import { personList, personsButton } from './report_persons.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {'dropped' | 'open' | 'late' | 'other'} Outcome */
/** @typedef {[value: string | null, steps: Json[]]} Funnel */
/** @typedef {{ catalog: import('./explore.js').Catalog, params: URLSearchParams, request: Json, share: number, window: number }} Context */

const LIST = new Intl.ListFormat('en');
const LIST_TITLES = {
  reached: 'Reached',
  dropped: 'Dropped off before',
  open: 'Still open before',
  late: 'Late for',
  other: 'Finished anyway or restarted, without counting at',
};
/** What became of those who reached only the step before. @type {Record<Outcome, string>} */
const OUTCOMES = {
  dropped: 'dropped off',
  open: 'still open',
  late: 'late',
  other: 'finished anyway or restarted',
};

/** @param {Json[]} steps @param {Outcome} outcome @returns {number} */
const sumOf = (steps, outcome) => steps.reduce((sum, row) => sum + row[outcome], 0);

/** A funnel's figures from its first step to its last. @param {Json[]} steps */
const endsOf = (steps) => ({
  entered: steps[0].persons,
  converted: steps[steps.length - 1].persons,
  dropped: sumOf(steps, 'dropped'),
  open: sumOf(steps, 'open'),
  late: sumOf(steps, 'late'),
  other: sumOf(steps, 'other'),
});

/** The outcomes that somebody has. @param {Json[]} steps @param {Outcome[]} order */
const outcomesIn = (steps, order = ['dropped', 'open', 'late', 'other']) =>
  order.filter((outcome) => sumOf(steps, outcome) > 0);

/** @param {Outcome} outcome @returns {import('./csv.js').CsvColumn} */
const outcomeColumn = (outcome) => [capitalize(OUTCOMES[outcome]), (row) => row[outcome]];

/** @param {URLSearchParams} params @param {number} entered @returns {import('./csv.js').CsvColumn[]} */
const stepColumns = (params, entered) => [
  ['Step', ({ step }) => step],
  ['Event', ({ event }) => event],
  [`${capitalize(nounOf(params))}s`, ({ persons }) => persons],
  ['Conversion (%)', ({ persons }) => percentOf(persons, entered)],
  outcomeColumn('dropped'),
  outcomeColumn('open'),
  ['Median time (s)', (step) => step.median_seconds],
  outcomeColumn('late'),
  outcomeColumn('other'),
];

/** @param {Context} context @param {string} name */
const fileOf = ({ params, request }, name) => ({
  name,
  about: `${request.steps[0]} to ${request.steps.at(-1)}`,
  period: datesOf(params),
});

/** @param {Context} context @param {string} text @param {number} persons @param {Json} row @param {keyof typeof LIST_TITLES} who */
function stepButton({ catalog, params, request }, text, persons, { value, step, event }, who) {
  const title = titleFor(`${LIST_TITLES[who]} step ${step}: ${event}`, value, params);
  const selection = { value, step, ...(who !== 'reached' && { [who]: true }) };
  return personsButton(text, persons, () =>
    showDetails(title, personList(catalog, 'funnel', { ...request, ...selection }, title)),
  );
}

/** Those who took the step before, but not this one. @param {Context} context @param {Json} row @param {number} before */
function losses(context, row, before) {
  const parts = [
    ...outcomesIn([row]).map((who) => {
      const text = `${number(row[who])} ${OUTCOMES[who]} (${percent(row[who], before)})`;
      return stepButton(context, text, row[who], row, who);
    }),
    ...(row.median_seconds === null ? [] : [`median time ${seconds(row.median_seconds)}`]),
  ];
  return div(
    'muted',
    parts.length > 0 && `Of the ${number(before)} at step ${row.step - 1}: `,
    parts.flatMap((part, at) => [at > 0 && ' · ', part]),
  );
}

/**
 * Explains a card's late and other. It is a warning if the window hides most conversions.
 * @param {Context} context @param {Funnel[]} funnels Those of the card.
 */
function outcomeNotes({ params, window }, funnels) {
  const ends = funnels.map(([, steps]) => endsOf(steps));
  const [late, other] = [sumOf(ends, 'late'), sumOf(ends, 'other')];
  const converted = ends.reduce((sum, each) => sum + each.converted, 0);
  const lateText = `${count(late, nounOf(params))} took a step only after the window of ${span(window)}. A longer window would count them.`;
  return (
    late + other > 0 &&
    div(
      'stack padded',
      late > converted
        ? notice(
            h('strong', {}, 'More were late than converted, so the window may be too short. '),
            lateText,
          )
        : late > 0 && div('muted', `Late: ${lateText}`),
      other > 0 &&
        div(
          'muted',
          'Finished anyway: took the last step, but skipped one or took them in another order. Restarted: took step 1 again, and that attempt is still running. Neither counts as converted. Both count as still open until their window ends.',
        ),
    )
  );
}

/** @param {Context} context @param {Json[]} steps @param {number} at */
function stepItem(context, steps, at) {
  const { catalog, params, share } = context;
  const [row, entered] = [steps[at], steps[0].persons];
  const filters = filtersIn(params, ...(at ? [] : ['filter']), `step${at + 1}`);
  const reached = count(row.persons, nounOf(params));
  return h(
    'li',
    {},
    div(
      'toolbar',
      div(
        '',
        h('strong', {}, `${at + 1}. ${row.event}`),
        filters.map((filter) => ` · ${describe(filter, catalog.labels)}`),
      ),
      div(
        '',
        h('strong', {}, percent(row.persons, entered)),
        h(
          'span',
          { class: 'muted' },
          ' · ',
          stepButton(context, reached, row.persons, row, 'reached'),
        ),
      ),
    ),
    bar(row.persons / entered),
    at > 0 && losses(context, row, steps[at - 1].persons),
    at > 0 &&
      row.value !== null &&
      div('muted', `95% interval: ${intervalText(rateOf(row.persons, entered, share))}`),
  );
}

/** @param {Context} context @param {Funnel} funnel */
function stepsCard(context, [value, steps]) {
  const { params } = context;
  const { entered, converted, open } = endsOf(steps);
  const note =
    `${percent(converted, entered)} converted: ${number(converted)} of ${count(entered, nounOf(params))}` +
    (open ? `. ${number(open)} can still convert.` : '');
  const actions = reportCsv(
    fileOf(context, `funnel ${groupName(value, '', params)}`.trim()),
    stepColumns(params, entered),
    steps,
  );
  return card(
    { title: groupName(value, `All ${nounOf(params)}s`, params), note, actions },
    h(
      'ol',
      { class: 'funnel' },
      steps.map((_, at) => stepItem(context, steps, at)),
    ),
    outcomeNotes(context, [[value, steps]]),
  );
}

/** @param {Context} context @param {Funnel[]} funnels */
function comparisonCard({ params, share }, funnels) {
  /** @param {string | null} value */
  const nameOf = (value) => `“${groupName(value, '', params)}”`;
  const compared = compareFunnels(funnels, share);
  const baseline = nameOf(compared.baseline);
  const verdicts = new Map(groupBy(compared.others, ({ verdict }) => verdict));
  /** @param {import('./rates.js').Verdict} verdict @param {(names: string, one: boolean) => string} say */
  function sentence(verdict, say) {
    const names = verdicts.get(verdict)?.map(({ value }) => nameOf(value));
    return names && h('p', {}, say(LIST.format(names), names.length === 1));
  }
  /** @param {'better' | 'worse'} way */
  const difference = (way) =>
    sentence(
      way,
      (names, one) =>
        `${names} ${one ? 'converts' : 'convert'} ${way} than ${baseline}. That is unlikely to be chance.`,
    );
  return card(
    { title: 'Do the rates differ?' },
    div(
      'stack padded verdicts',
      difference('better'),
      difference('worse'),
      sentence(
        'unclear',
        (names) => `No clear difference from ${baseline}: ${names}. It may be chance.`,
      ),
      sentence('few', (names) => `Too little data to compare with ${baseline}: ${names}.`),
      sentence(
        'moved',
        (names) =>
          `It is not clear whether ${names} and ${baseline} really differ. Some ${nounOf(params)}s started with more than one value, which could explain the difference. Choose a period in which each kept one value.`,
      ),
      sentence(
        'daily',
        (names) =>
          `It is not clear whether ${names} and ${baseline} really differ. Visitors without a stored ID count once a day, so a value that brings them back on more days gets a lower rate. That could explain the difference. Choose a single day, or test on visitors who sign in or accept the cookie.`,
      ),
      funnels.some(([, steps]) => sumOf(steps, 'open')) &&
        div('muted', 'Some windows are still open, so this can change.'),
    ),
  );
}

/** The response has only the intervals in which someone started. @param {string} first @param {string} last @param {string} unit */
function startsBetween(first, last, unit) {
  const starts = [];
  for (let day = first; day <= last; day = unit === 'week' ? addDays(day, 7) : monthStart(day, 1))
    starts.push(day);
  return starts;
}

/** Each step has its own list. @param {Context} context @param {Json[]} steps @param {Outcome} who */
function outcomeButtons(context, steps, who) {
  const rows = steps.filter((row) => row[who] > 0);
  /** @param {Json} row */
  const text = (row) => number(row[who]) + (steps.length > 2 ? ` at step ${row.step}` : '');
  return rows.length > 0
    ? rows.map((row) => div('', stepButton(context, text(row), row[who], row, who)))
    : '0';
}

/** @param {Context} context @param {Funnel[]} funnels @param {string} unit */
function timeCard(context, funnels, unit) {
  const rows = funnels.map(([start, steps]) => ({
    start,
    partial_days: steps[0].partial_days,
    steps,
    ...endsOf(steps),
  }));
  const starts = startsBetween(String(rows[0].start), String(rows[rows.length - 1].start), unit);
  const charted = starts.map((day) => rows.find(({ start }) => start === day));
  const values = charted.map((row) => (row ? (100 * row.converted) / row.entered : NaN));
  const firstOpen = charted.findIndex((row) => row?.open);
  /** @param {number} persons @param {Json} step */
  const reached = (persons, step) => stepButton(context, number(persons), persons, step, 'reached');
  /** @param {Json} row */
  const certainty = ({ converted, entered }) =>
    intervalText(rateOf(converted, entered, context.share));
  const people = `${capitalize(nounOf(context.params))}s`;
  /** @type {import('./csv.js').CsvColumn[]} */
  const fileColumns = [
    ['Started', ({ start }) => start],
    ['Conversion (%)', ({ converted, entered }) => percentOf(converted, entered)],
    ['95% interval', certainty],
    [people, ({ entered }) => entered],
    ['Converted', ({ converted }) => converted],
    outcomeColumn('open'),
    outcomeColumn('dropped'),
    outcomeColumn('late'),
    ...partialColumn(unit),
    outcomeColumn('other'),
  ];
  const points = starts.map((start, at) => ({ start, partial_days: charted[at]?.partial_days }));
  /** @type {import('./components.js').Column[]} */
  const columns = [
    ['Started', (row) => intervalCell(row, unit)],
    ['Conversion', ({ converted, entered }) => percent(converted, entered), 'number'],
    ['95% interval', certainty, 'number'],
    [people, ({ entered, steps }) => reached(entered, steps[0]), 'number'],
    ['Converted', ({ converted, steps }) => reached(converted, steps.at(-1)), 'number'],
    ...outcomesIn(rows, ['open', 'dropped', 'late', 'other']).map(
      /** @returns {import('./components.js').Column} */
      (who) => [
        capitalize(OUTCOMES[who]),
        ({ steps }) => outcomeButtons(context, steps, who),
        'number',
      ],
    ),
  ];
  return card(
    {
      title: `Conversion by ${unit}`,
      note: `By the ${unit} of the first step.${firstOpen < 0 ? '' : ' The latest rates can still rise.'}`,
      actions: reportCsv(fileOf(context, `funnel by ${unit}`), fileColumns, rows),
    },
    intervalChart(points, unit, [{ name: 'Conversion', values }], firstOpen, (rate) =>
      percent(rate, 100),
    ),
    outcomeNotes(context, funnels),
    table(columns, rows),
  );
}

/** A profile value and the first visit do not depend on a step. @param {Context} context */
function breakdownCaption({ catalog, request: { breakdown, steps } }) {
  if (!breakdown || breakdown.startsWith('$first_')) return null;
  const label = ORIGIN_LABELS.get(breakdown) ?? catalog.labels.get(breakdown) ?? breakdown;
  return div(
    'muted',
    `Broken down by “${label}” as it was in step 1, ${steps[0]}. Later steps count with any value. Whoever started with several values counts under each.`,
  );
}

/** @param {import('./explore.js').Catalog} catalog @param {Json} result @param {URLSearchParams} params @param {Json} request */
export function funnelCards(catalog, result, params, request) {
  const context = {
    catalog,
    params,
    request,
    share: result.sample_share,
    window: result.window_seconds,
  };
  const funnels = groups(result.steps).filter(([, [first]]) => first.persons);
  const unit = TIME_UNITS.get(request.breakdown);
  if (funnels.length === 0) return div('card', nothingFound());
  if (unit) return div('stack', timeCard(context, funnels, unit));
  const cards = funnels.map((funnel) => stepsCard(context, funnel));
  const caption = breakdownCaption(context);
  return funnels.length > 1
    ? div('stack', caption, comparisonCard(context, funnels), div('halves', cards))
    : div('stack', caption, cards);
}
