// A project's traffic: totals, a chart against the period before, and top lists that filter on a click.
import { analysis, hintNote, noEventsYet, nothingFound } from './analysis.js';
import { empty, named, select } from './components.js';
import { div } from './dom.js';
import { intervalOf, usableIntervals } from './period.js';
import { report, trafficReport } from './reports.js';
import {
  compareFields,
  compareNote,
  comparePicker,
  comparedRows,
  earlierPeriod,
} from './traffic_compare.js';
import {
  CARDS,
  EVENTS,
  EVENT_CARD,
  GOALS,
  LABELS,
  chosenList,
  goalsIn,
  listCard,
} from './traffic_lists.js';
import { liveVisitors } from './traffic_live.js';
import { neighbourCards } from './traffic_neighbours.js';
import { overTime } from './traffic_totals.js';

/** @typedef {import('./api.js').Json} Json */

const ROWS_MAX = 100;

/**
 * With Compare, `earlier` is the report of the other period, and `compared` has each list's rows
 * with both periods' figures.
 * @type {typeof report}
 */
async function loadTraffic(project, _name, { lists, compare, ...request }, signal) {
  /** @param {Json} changes */
  const load = (changes) => trafficReport(project, { ...request, ...changes }, lists, signal);
  const goals = goalsIn(request.filters);
  const conversion = goals.length > 0 || undefined;
  const result = await load({ conversion });
  const earlierDays = compare && earlierPeriod(compare, result, request.interval);
  const earlier = compare && (await load({ ...earlierDays, limit: ROWS_MAX }));
  const previous = compare === 'year' ? earlier.current : result.previous;
  /** @type {Json} */
  const compared = {};
  for (const key of compare ? lists : []) {
    const rows = rowRequest(project, { ...request, conversion }, earlierDays, key, signal);
    compared[key] = await comparedRows(result.responses[key], earlier.responses[key], key, rows);
  }
  // Each response can come from another table, and the page is marked like the roughest.
  const all = [result, earlier]
    .filter(Boolean)
    .flatMap((each) => [each, ...lists.map((/** @type {string} */ key) => each.responses[key])]);
  const marks = {
    as_of: all.flatMap((each) => each.as_of ?? []).sort()[0],
    sample_share: Math.min(...all.map((each) => each.sample_share)),
  };
  return { ...result, ...marks, previous, goals, earlier, compared };
}

/**
 * Loads chosen rows of a list. A row has the same figures with its value as a further filter. That
 * cannot be added to an `is`, which it would replace, or to a goal, which takes one condition.
 * @param {string} project @param {Json} request @param {Json} earlierDays @param {string} key @param {AbortSignal} signal
 * @returns {Parameters<typeof comparedRows>[3]}
 */
function rowRequest(project, request, earlierDays, key, signal) {
  const [, name] = CARDS.flat().find(([each]) => each === key) ?? EVENTS;
  const own = request.filters?.[name];
  if (own && (own.is || GOALS.has(name))) return undefined;
  return (values, isEarlier) =>
    report(
      project,
      'traffic',
      {
        ...request,
        ...(isEarlier && earlierDays),
        filters: { ...request.filters, [name]: { ...own, is: values } },
        limit: ROWS_MAX,
        lists: [key],
      },
      signal,
    );
}

/** @param {URLSearchParams} params @param {import('./analysis.js').Update} update */
function intervalPicker(params, update) {
  const chosen = intervalOf(params);
  /** @type {[string, string][]} */
  const options = [...new Set([...usableIntervals(params, 'traffic'), chosen])].map((name) => [
    name,
    `By ${name}`,
  ]);
  const control = select(options, chosen, (interval) => update({ interval }));
  control.ariaLabel = 'Interval';
  return named('interval', control);
}

const nothingCompared = () =>
  empty(
    'No matching events',
    'Compare leaves out today. Turn it off, or try a longer period or fewer filters.',
  );

/** @param {Json} result @param {import('./traffic_lists.js').View} view @param {ReturnType<ReturnType<typeof neighbourCards>>} onePage */
function render(result, view, onePage) {
  const { current, previous, delivery } = result;
  const { project, params, update } = view;
  if (!delivery.last_success && !delivery.pending && !current.events && !previous.events) {
    return noEventsYet(project.id, 'Your traffic appears here within seconds of the first visit.');
  }
  if (!current.events && !previous.events)
    return [
      compareNote(result, params),
      div('card', result.earlier ? nothingCompared() : nothingFound()),
    ];
  /** @param {import('./traffic_lists.js').List[]} lists */
  const card = (lists) => listCard(result, lists, view);
  const hasViews = current.views > 0 || previous.views > 0;
  return [
    compareNote(result, params),
    hasViews && current.events > 0 && hintNote(result),
    overTime(result, params, update, onePage?.pageTime),
    hasViews
      ? div('halves', card(CARDS[0]), onePage?.neighbours, CARDS.slice(1).map(card))
      : listCard(result, result.responses.events ? [EVENTS] : EVENT_CARD, {
          ...view,
          people: 'Persons',
        }),
  ];
}

/** @type {import('./projects.js').Tab} */
export function trafficTab(signal, project) {
  const live = liveVisitors(signal, project.id);
  const neighbourCard = neighbourCards(signal);
  /** The result on the page, and the fields of its request. @type {{ responses: Json, fields: Json } | undefined} */
  let shown;

  /** The values that the filter dialog suggests. @param {string} name */
  async function suggest(name) {
    const listed = name === 'goal_page' ? 'page' : name;
    const [key] = CARDS.flat().find(([, filter]) => filter === listed) ?? [];
    if (!key || !shown) return [];
    const { responses } = shown.responses[key]
      ? shown
      : await trafficReport(project.id, shown.fields, [key], signal);
    return responses[key][key];
  }

  return analysis(signal, project.id, {
    operation: 'traffic',
    load: loadTraffic,
    request: (params) => ({
      interval: intervalOf(params),
      limit: Number(params.get('limit') ?? ROWS_MAX),
    }),
    unsaved: (params) => ({
      ...compareFields(params),
      approximate: !params.has('exact') || undefined,
      lists: CARDS.map((lists) => chosenList(lists, params)[0]),
    }),
    filters: { labels: LABELS, suggest },
    status: live.element,
    options: (params, update) => [intervalPicker(params, update), comparePicker(params, update)],
    render(result, params, update, request) {
      const fields = { ...request, lists: undefined, compare: undefined };
      shown = { responses: result.responses, fields };
      /** @type {import('./traffic_lists.js').View} */
      const view = {
        project,
        params,
        update,
        people: 'Visitors',
        async load(lists, current) {
          const exact = { ...fields, approximate: undefined, limit: ROWS_MAX };
          const loaded = await trafficReport(project.id, exact, lists, current, 'traffic/lists');
          // The page's own totals name the period.
          const responses = Object.fromEntries(
            lists.map((key) => [key, { ...loaded.responses[key], current: result.current }]),
          );
          return { ...responses[lists[0]], responses };
        },
      };
      live.follow(result, view);
      return render(result, view, neighbourCard(result, view));
    },
  });
}
