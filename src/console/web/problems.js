// Shows the server's problems, each with its remedy and, where there is one, a way to act on it.
import { can, post } from './api.js';
import { button, link, prose } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';

/** @typedef {import('./api.js').Json} Json */

/** The page that deals with a problem, by code. A * stands for the problem's project. */
const PAGES = new Map([
  ['events_quarantined', ['Review events', 'projects/*/quarantine']],
  ['pipeline_failing', ['Review pipelines', 'projects/*/pipelines']],
  ['pipeline_halted', ['Review pipelines', 'projects/*/pipelines']],
  ['dead_letters', ['Review pipelines', 'projects/*/pipelines']],
  ['files_parked', ['Review files', 'files/parked']],
  ['files_failing', ['View failures', 'files/retry_wait']],
  ['files_late', ['View', 'files/sent']],
  ['capture_refused', ['Check the setup', 'projects/*/setup']],
  ['events_invalid', ['View projects', 'projects']],
  ['mutation_rejected', ['View projects', 'projects']],
]);

export const resumeDeliveries = () =>
  ask(
    { title: 'Resume deliveries?', confirm: 'Resume', action: () => post('/api/v1/sinks/resume') },
    h(
      'p',
      {},
      'Waiting events and files go to their destinations. If this server is a restored copy, ' +
        'first check that the original is no longer running.',
    ),
  );

/** @param {Json} problem @param {string} [here] */
function actionFor({ code, subject }, here) {
  if (code === 'deliveries_paused')
    return can('instance:admin') && button('Resume', resumeDeliveries);
  const [label, pattern] = PAGES.get(code) ?? [];
  if (!pattern) return false;
  const namesNoProject = pattern.includes('*') && !subject;
  const route = namesNoProject ? 'projects' : pattern.replace('*', subject);
  return route !== here && link(namesNoProject ? 'View projects' : label, route, 'button');
}

/** @param {Json} problem */
export const concernsFiles = ({ code, subject }) =>
  /^(files?_|uploads_|deliveries_paused)/.test(code) ||
  (code.startsWith('child_') && subject.includes('deliver'));

/** @param {Json} problem @param {string} project */
export const concernsProject = ({ code, subject }, project) =>
  subject === project && !/^(backup|child|engine|store)_/.test(code);

/** @param {Json[]} problems @param {string} [here] The route of the open page, which needs no link. */
export const problemList = (problems, here) =>
  h(
    'ul',
    { class: 'card problems', 'aria-label': 'Needs attention' },
    problems.map((problem) => {
      const { code, title, subject, detail, remedy, critical } = problem;
      return h(
        'li',
        { class: critical ? 'bad' : 'warn', 'data-key': `${code} ${subject}` },
        div(
          '',
          h('strong', {}, subject ? `${title}: ${subject}` : title),
          detail && h('p', { class: 'detail' }, detail),
          h('p', { class: 'muted' }, prose(remedy)),
        ),
        actionFor(problem, here),
      );
    }),
  );
