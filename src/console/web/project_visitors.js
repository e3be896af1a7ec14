// The column of the list of projects that shows each site's visitors of the last seven days.
import { sampleText, timeAfter } from './analysis.js';
import { sparkline } from './chart.js';
import { link } from './components.js';
import { div, h, patch } from './dom.js';
import { errorText, fitted } from './format.js';
import { forgetAll, memory } from './memory.js';
import { localZone } from './period.js';
import { freshReport } from './reports.js';
import { change } from './traffic_totals.js';

/** @typedef {import('./api.js').Json} Json */

const DAYS = 7;
const REMEMBERED_MAX = 1000;
const REMEMBERED_MS = 60000;
/** While the list stays open, a count is replaced after this time. */
const SHOWN_MS = 600000;
const OUTAGE_RETRY_MS = 5000;

/** @type {ReturnType<typeof memory<Json>>} */
const weeks = memory(REMEMBERED_MAX, REMEMBERED_MS);

/** @param {Json} project */
const zoneOf = ({ timezone }) => timezone ?? localZone();

/** @param {Json} project */
const keyOf = (project) => JSON.stringify([project.id, zoneOf(project)]);

/** @typedef {{ week?: Json, failure?: string, dueAt: number }} Outcome It is loaded again at `dueAt`. */

/** @param {Json} project @param {AbortSignal} signal @returns {Promise<Outcome>} */
async function loadWeek(project, signal) {
  const fields = { days: DAYS, timezone: zoneOf(project), lists: [], approximate: true };
  try {
    const week = await weeks.get(keyOf(project), async () => {
      const result = await freshReport(project.id, 'traffic', fields, signal);
      const { current, previous, sample_share, as_of } = result;
      return {
        value: { current, previous, sample_share, as_of },
        keep: current.views + previous.views > 0,
      };
    });
    return { week, dueAt: Date.now() + SHOWN_MS };
  } catch (error) {
    // A report that is too large would only fail again.
    const status = Number(/** @type {Error} */ (error).cause ?? 503);
    const isOutage = status === 429 || status >= 500;
    return {
      failure: errorText(error),
      dueAt: Date.now() + (isOutage ? OUTAGE_RETRY_MS : SHOWN_MS),
    };
  }
}

/** @param {string} reason */
const dash = (reason) => h('span', { class: 'muted', title: reason }, '–');

/** @param {string} id @param {Json} week */
function figure(id, week) {
  const { current, previous, as_of: asOf } = week;
  if (!current.views && !previous.views && (current.events || previous.events))
    return dash('This project has events, but no page views');
  const estimate = [asOf && 'Approximate.', sampleText(week)].filter(Boolean).join(' ');
  const traffic = `projects/${id}/traffic?days=${DAYS}`;
  const visitors = link(`${estimate ? '≈ ' : ''}${fitted(current.visitors)}`, traffic);
  if (estimate) visitors.title = estimate;
  const days = current.series.map((/** @type {Json} */ day) => day.visitors);
  return [
    visitors,
    div(
      '',
      change('visitors', week),
      estimate &&
        div(
          'muted',
          asOf && [timeAfter('as of', asOf), '. '],
          link('Count exactly', `${traffic}&exact=1`),
        ),
    ),
    sparkline('Visitors per day', days),
  ];
}

/** @param {Element} element */
function isVisible(element) {
  const { top, bottom } = element.getBoundingClientRect();
  return bottom > 0 && top < innerHeight;
}

/**
 * A report is costly, so the rows on the screen load one at a time, until `signal` ends that.
 * @param {AbortSignal} signal @returns {{ column: import('./components.js').Column, refresh: () => void }}
 */
export function visitorsColumn(signal) {
  /** The rows by ID. @type {Map<string, Json>} */
  const projects = new Map();
  /** What each row shows, until the list is left. @type {Map<string, Outcome>} */
  let outcomes = new Map();
  let loading = false;

  /** @param {Json} project */
  function content(project) {
    const { week = weeks.recall(keyOf(project)), failure } = outcomes.get(project.id) ?? {};
    if (week) return figure(project.id, week);
    return failure ? dash(failure) : h('span', { class: 'muted pending', title: 'Loading' }, '…');
  }

  /** @param {Element} cell */
  const projectOf = (cell) => projects.get(cell.getAttribute('data-visitors') ?? '');
  /** @param {Element} cell */
  const dueAt = (cell) => outcomes.get(projectOf(cell)?.id)?.dueAt ?? 0;

  async function loadVisible() {
    if (loading || signal.aborted) return;
    const [cell] = [...document.querySelectorAll('[data-visitors]')]
      .filter((each) => projectOf(each)?.last_success && dueAt(each) <= Date.now())
      .filter(isVisible)
      .sort((a, b) => dueAt(a) - dueAt(b));
    const project = cell && projectOf(cell);
    if (!project) return;
    loading = true;
    // After a refresh, this late outcome goes to the discarded map.
    outcomes.set(project.id, await loadWeek(project, signal));
    loading = false;
    if (projectOf(cell)?.id === project.id) patch(cell, content(project));
    schedule();
  }

  function refresh() {
    forgetAll();
    outcomes = new Map();
  }

  /** The next frame comes after the rows are drawn, and not while the tab is hidden. */
  const schedule = () => requestAnimationFrame(loadVisible);

  /** @param {Json} project */
  function draw(project) {
    projects.set(project.id, project);
    schedule();
    const cell = div('', project.last_success ? content(project) : dash('No events yet'));
    cell.dataset.visitors = project.id;
    return cell;
  }

  for (const name of ['scroll', 'resize']) addEventListener(name, schedule, { signal });
  return { column: [`Visitors, ${DAYS} days`, draw, 'number'], refresh };
}
