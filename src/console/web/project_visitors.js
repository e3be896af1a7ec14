// The column of the list of projects that shows each site's visitors of the last seven days.
import { sampleText, timeAfter } from './analysis.js';
import { sparkline } from './chart.js';
import { link } from './components.js';
import { div, h, patch } from './dom.js';
import { errorText, fitted } from './format.js';
import { memory } from './memory.js';
import { localZone } from './period.js';
import { freshReport } from './reports.js';
import { change } from './traffic_totals.js';

/** @typedef {import('./api.js').Json} Json */

const DAYS = 7;
const REMEMBERED_MAX = 1000;
const REMEMBERED_MS = 600000;

/** @type {ReturnType<typeof memory<Json>>} */
const weeks = memory(REMEMBERED_MAX, REMEMBERED_MS);

/** @param {Json} project */
const zoneOf = ({ timezone }) => timezone ?? localZone();

/** @param {Json} project */
const keyOf = (project) => JSON.stringify([project.id, zoneOf(project)]);

/** @param {Json} project @param {AbortSignal} signal */
const loadWeek = (project, signal) =>
  weeks.get(keyOf(project), async () => {
    const fields = { days: DAYS, timezone: zoneOf(project), lists: [], approximate: true };
    const result = await freshReport(project.id, 'traffic', fields, signal);
    const { current, previous, sample_share, as_of } = result;
    return {
      value: { current, previous, sample_share, as_of },
      keep: current.views + previous.views > 0,
    };
  });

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
 * @param {AbortSignal} signal @returns {import('./components.js').Column}
 */
export function visitorsColumn(signal) {
  /** The rows by ID. @type {Map<string, Json>} */
  const projects = new Map();
  /** Failures and weeks without views, which are kept only until the list is left. @type {Map<string, Json>} */
  const passing = new Map();
  let loading = false;

  /** @param {Json} project */
  function content(project) {
    const week = weeks.recall(keyOf(project)) ?? passing.get(project.id);
    if (!week) return h('span', { class: 'muted pending', title: 'Loading' }, '…');
    return week.failure ? dash(week.failure) : figure(project.id, week);
  }

  async function loadVisible() {
    if (loading || signal.aborted) return;
    const cell = [...document.querySelectorAll('[data-visitors]:has(.pending)')].find(isVisible);
    const project = projects.get(cell?.getAttribute('data-visitors') ?? '');
    if (!cell || !project) return;
    loading = true;
    const week = await loadWeek(project, signal).catch((error) => ({ failure: errorText(error) }));
    if (!weeks.recall(keyOf(project))) passing.set(project.id, week);
    loading = false;
    patch(cell, content(project));
    schedule();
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
  return [`Visitors, ${DAYS} days`, draw, 'number'];
}
