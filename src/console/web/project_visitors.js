// The column of the list of projects that shows each site's visitors of the last seven days.
import { link } from './components.js';
import { div, h, patch } from './dom.js';
import { errorText, fitted, percent } from './format.js';
import { memory } from './memory.js';
import { localZone } from './period.js';
import { freshReport } from './reports.js';
import { change } from './traffic.js';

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
    const fields = { days: DAYS, timezone: zoneOf(project), limit: 1 };
    const result = await freshReport(project.id, 'traffic', fields, signal);
    const { current, previous, sample_share: share } = result;
    return { value: { current, previous, share }, keep: true };
  });

/** @param {string} reason */
const dash = (reason) => h('span', { class: 'muted', title: reason }, '–');

/** @param {string} id @param {Json} week */
function figure(id, week) {
  const { current, previous, share } = week;
  if (!current.views && !previous.views && (current.events || previous.events))
    return dash('This project has events, but no page views');
  const sampled = share < 1;
  const visitors = link(
    `${sampled ? '≈ ' : ''}${fitted(current.visitors)}`,
    `projects/${id}/traffic?days=${DAYS}`,
  );
  if (sampled) visitors.title = `Estimated from a sample of ${percent(share, 1)} of persons`;
  return [visitors, change('visitors', week)];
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
  /** The rows that have events, by ID. @type {Map<string, Json>} */
  const projects = new Map();
  /** A failed report is not repeated until the list is opened again. @type {Map<string, string>} */
  const failures = new Map();
  let loading = false;

  /** @param {Json} project */
  function content(project) {
    const [week, failure] = [weeks.recall(keyOf(project)), failures.get(project.id)];
    if (week) return figure(project.id, week);
    return failure ? dash(failure) : h('span', { class: 'muted pending', title: 'Loading' }, '…');
  }

  async function loadVisible() {
    if (loading || signal.aborted) return;
    const cell = [...document.querySelectorAll('[data-visitors]:has(.pending)')].find(isVisible);
    const project = projects.get(cell?.getAttribute('data-visitors') ?? '');
    if (!cell || !project) return;
    loading = true;
    await loadWeek(project, signal).catch((error) => failures.set(project.id, errorText(error)));
    loading = false;
    patch(cell, content(project));
    schedule();
  }

  /** The next frame comes after the rows are drawn, and not while the tab is hidden. */
  const schedule = () => requestAnimationFrame(loadVisible);

  /** @param {Json} project */
  function draw(project) {
    if (!project.last_success) return dash('No events yet');
    projects.set(project.id, project);
    schedule();
    const cell = div('', content(project));
    cell.dataset.visitors = project.id;
    return cell;
  }

  for (const name of ['scroll', 'resize']) addEventListener(name, schedule, { signal });
  return [`Visitors, ${DAYS} days`, draw, 'number'];
}
