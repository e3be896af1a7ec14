// The persons behind a number of a trend, a funnel or a retention table.
import { isShared } from './api.js';
import { button, failure, link, loading, table } from './components.js';
import { csvButton } from './csv.js';
import { div, replace } from './dom.js';
import { personRoute } from './events.js';
import { count, number } from './format.js';
import { periodParams } from './period.js';
import { freshReport } from './reports.js';
import { withParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./explore.js').Catalog} Catalog */

const SHOWN_MAX = 100;
const CSV_MAX = 10000;

/** @param {Json} result @param {string} noun */
function summary({ persons, persons_total: total, sample_share: share }, noun) {
  const limit = total * share > CSV_MAX ? `the first ${number(CSV_MAX)}` : 'all';
  if (share < 1) {
    return `A sample: ${number(persons.length)} of about ${count(total, 'person')}. The CSV has ${limit} of the sampled persons. For everyone, choose “Count exactly” in the report.`;
  }
  if (persons.length === total) return count(total, noun);
  return `The first ${number(persons.length)} of ${count(total, noun)}. The CSV has ${limit}.`;
}

/**
 * Loads in the background, until `signal` ends it.
 * @param {Pick<Catalog, 'signal' | 'project'>} catalog @param {string} kind
 * @param {Json} request The report's request, with the fields that select one of its numbers.
 * @param {string} title Names that number in the file's name.
 */
export function personList({ signal, project }, kind, request, title) {
  const region = div('stack person-list');
  const listing = {
    ...request,
    value: request.value ?? undefined,
    list_dropped: undefined,
    list_persons: true,
  };
  /** @param {number} limit */
  const load = (limit) => freshReport(project, kind, { ...listing, persons_limit: limit }, signal);
  /** Opens a new tab, because leaving the report would close the list. @param {Json} row */
  const personLink = ({ name, distinct_id: id }) =>
    Object.assign(link(name || id, personRoute(project, id)), { target: '_blank' });
  /** To a trend of its events by name, whose numbers list its persons. @param {Json} row */
  function accountLink({ distinct_id: key }) {
    const params = new URLSearchParams({ by: 'event', [`filter.${request.count_by}`]: key });
    for (const [name, value] of Object.entries({
      ...periodParams(request),
      timezone: request.timezone,
    }))
      params.set(name, String(value ?? ''));
    return Object.assign(link(key, withParams(`projects/${project}/trends`, params)), {
      target: '_blank',
    });
  }
  /** @type {import('./components.js').Column[]} */
  const columns = request.count_by
    ? [['Account', accountLink]]
    : [
        ['Person', personLink],
        ['Email', (row) => row.email],
      ];
  const noun = request.count_by ? 'account' : 'person';
  async function fileRows() {
    /** @type {Json[]} */
    const rows = (await load(CSV_MAX)).persons;
    return request.count_by ? rows.map((row) => ({ account: row.distinct_id })) : rows;
  }
  async function show() {
    replace(region, loading());
    try {
      const result = await load(SHOWN_MAX);
      const found = result.persons.length > 0;
      const file = `${kind} ${noun}s${result.sample_share < 1 ? ' sample' : ''}`;
      replace(
        region,
        div(
          'toolbar',
          div('muted', summary(result, noun)),
          found && csvButton(file, fileRows, { about: title }),
        ),
        found && table(columns, result.persons),
      );
    } catch (error) {
      replace(region, failure(error, show));
    }
  }
  show();
  return region;
}

/**
 * A number that opens its persons or accounts. It stays text if there are none, and for viewers.
 * @param {string} text @param {number} persons @param {() => unknown} open
 */
export const personsButton = (text, persons, open) =>
  persons > 0 && !isShared ? button(text, open, 'link persons') : text;
