// Turns the server's status into the list of things that need operator action, each with its remedy.
import { can, post } from './api.js';
import { button, link, prose } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { bytes, count, duration, relative } from './format.js';

/** @typedef {import('./api.js').Json} Json */
/**
 * @typedef {object} Problem
 * @property {string} title
 * @property {string} remedy
 * @property {string} [detail] The server's own words.
 * @property {boolean} [critical] Data is being refused, or is not moving.
 * @property {HTMLElement} [action]
 */

const LOW_DISK_BYTES = 2 ** 30;

/** @param {Json} status @param {number | undefined} free @returns {Generator<Problem>} */
function* storageProblems({ journal, queue = {}, artifacts }, free) {
  if (journal.damaged) {
    yield { critical: true, title: 'The history is damaged', detail: journal.cause,
      remedy: 'Stop the server, run `tallyman verify`, and restore the file it names from a backup.' };
  }
  if (queue.poisoned || (journal.poisoned && !journal.damaged)) {
    yield { critical: true, title: 'A disk error has stopped writes', detail: queue.cause || journal.cause,
      remedy: 'Check the disk with `dmesg`, restart the server, then run `tallyman verify --chain`.' };
  }
  const remedy = 'Free space or grow the file system. No restart is needed.';
  if (journal.no_space || queue.no_space) {
    yield { critical: true, title: 'The disk is full', detail: queue.cause || journal.cause, remedy };
  } else if (artifacts?.low_space) {
    yield { critical: true, title: 'Uploads are refused for lack of disk space', remedy };
  } else if (free !== undefined && free < LOW_DISK_BYTES) {
    yield { title: `Only ${bytes(free)} of disk space is left`, remedy };
  }
  if (journal.index_full) {
    yield { critical: true, title: 'The history index cannot be written',
      remedy: 'Check the space and permissions of `index/` in the data directory.' };
  } else if (journal.indexing) {
    yield { title: 'The history index is being rebuilt', remedy: 'Wait. Appends resume when it is complete.',
      detail: `${journal.generations_indexed} of ${journal.generations_to_index} generations` };
  }
  if (journal.seal_failure) {
    yield { title: 'The history could not be compressed', detail: journal.seal_failure,
      remedy: 'Run `tallyman verify`, check the disk, and restart the server.' };
  }
}

const resume = () => ask({ title: 'Resume deliveries?', confirm: 'Resume', action: () => post('/api/v1/sinks/resume') },
  h('p', {}, 'Waiting events and files go to their destinations. If this server is a restored copy, ' +
    'first check that the original is no longer running.'));

/** @param {Json} sinks @returns {Problem} */
export const pausedProblem = (sinks) => ({
  title: 'Deliveries are paused', detail: sinks.reason, remedy: 'Data is still accepted, and waits until you resume.',
  action: can('instance:admin') ? button('Resume', resume) : undefined,
});

/** @param {Json} status @returns {Generator<Problem>} */
function* deliveryProblems({ sinks, sink, engine, queue }) {
  if (sinks.paused) {
    yield pausedProblem(sinks);
  } else if (engine.state === 'absent' || engine.state === 'restarting') {
    yield { critical: true, title: 'The analytics engine is not running', detail: engine.detail,
      remedy: engine.state === 'absent' ? 'Install its library, or set `clickhouse_url`. Events stay queued.'
        : 'It restarts by itself. If this repeats, check the log, memory and disk space.' };
  } else if (sink?.error) {
    yield { critical: true, title: 'Events are not reaching ClickHouse', detail: sink.error,
      remedy: 'Check ClickHouse, its credentials and the network. Events stay queued and are retried.' };
  } else if (!sink && queue?.pending) {
    yield { title: 'Events have no destination', remedy: 'Turn `engine` on or set `clickhouse_url`, then restart.' };
  }
  for (const { id, last_error: detail, needs_review: listed } of queue?.project_deletions ?? []) {
    if (detail && !listed) yield { title: `Deleting ${id} is held up`, detail, remedy: 'It continues once the cause is fixed.' };
  }
}

/** @param {Json} status @returns {Generator<Problem>} */
function* accessProblems({ oauth }) {
  if (!oauth?.error) return;
  const effect = oauth.keys ? `The cached keys work for another ${duration(oauth.keys_valid_for_ms)}.`
    : 'Access tokens are refused until then; service keys still work.';
  yield { critical: !oauth.keys, title: 'The OAuth issuer’s keys are unavailable', detail: oauth.error,
    remedy: `Check the issuer, the network and \`oauth_issuer\`. The fetch is retried until it succeeds. ${effect}` };
}

/** @param {Json[]} samples @returns {Generator<Problem>} */
function* intakeProblems(samples) {
  const last = samples[samples.length - 1];
  const first = samples.find(({ uptime_ms }) => uptime_ms >= last.uptime_ms - 300000) ?? last;
  if (last.queue_full > first.queue_full) {
    yield { critical: true, title: 'A full queue refused events in the last 5 minutes',
      remedy: 'Fix delivery. To gain time, raise `queue_events_max` and `queue_bytes_max` and restart.' };
  } else if (last.requests_refused > first.requests_refused) {
    yield { title: `${count(last.requests_refused - first.requests_refused, 'request')} refused in the last 5 minutes`,
      remedy: 'Check that your SDKs use a valid capture token, and look at each project’s rejected events.' };
  }
  if (last.events_rejected > first.events_rejected) {
    yield { title: `${count(last.events_rejected - first.events_rejected, 'invalid event')} in the last 5 minutes`,
      remedy: 'The project’s Rejected tab has the reasons. Fix the client that sends them.',
      action: link('View projects', 'projects', 'button') };
  }
}

/** @param {Json} summary @returns {Generator<Problem>} */
function* projectProblems({ project, delivery, pipelines_failing: failing }) {
  if (failing) {
    yield { title: `${count(failing, 'pipeline')} with undelivered data in ${project}`,
      remedy: 'Fix the destination, then resume the pipeline or retry its dead letters.',
      action: link('Review pipelines', `projects/${project}/pipelines`, 'button') };
  }
  if (delivery.quarantined) {
    yield { title: `${count(delivery.quarantined, 'event')} quarantined in ${project}`,
      remedy: 'ClickHouse refused them. Fix the cause and retry, or correct or delete them.',
      action: link('Review events', `projects/${project}/quarantine`, 'button') };
  }
  if (delivery.rejected_mutations) {
    yield { title: `${count(delivery.rejected_mutations, 'mutation')} rejected in ${project}`,
      remedy: 'ClickHouse refused a correction or deletion. Fix the cause and retry.',
      action: link('Review mutations', `projects/${project}/quarantine`, 'button') };
  }
}

/** @param {Json} artifacts @returns {Generator<Problem>} */
export function* fileProblems({ deliver, delivery }) {
  if (deliver.state === 'restarting') {
    yield { critical: true, title: 'The file delivery process is not running', detail: deliver.detail,
      remedy: 'It restarts by itself. If this repeats, check the log.' };
  }
  if (delivery.parked) {
    yield { title: `${count(delivery.parked, 'file')} parked`, action: link('Review files', 'files/parked', 'button'),
      remedy: 'Parked files are not retried automatically. Fix the cause shown for each, then retry.' };
  }
  if (delivery.error) {
    yield { title: 'File delivery is failing', detail: delivery.error,
      action: link('View failures', delivery.retry_wait ? 'files/retry_wait' : 'files/pending', 'button'),
      remedy: 'Check the destination. Retries continue automatically.' };
  }
  if (delivery.late) {
    yield { title: `${count(delivery.late, 'sent file')} not visible at the destination`,
      remedy: 'Check whether the destination is still processing them.', action: link('View', 'files/sent', 'button') };
  }
  for (const hold of (delivery.holds ?? []).filter((/** @type {Json} */ { text }) => text !== delivery.error)) {
    yield { title: `File delivery is on hold for ${hold.key || hold.sink}`, detail: hold.text,
      remedy: `Fix the cause, then retry a file to lift the hold. Next attempt: ${relative(hold.until)}.` };
  }
}

/** Critical ones first. @param {Json} status @param {Json} activity @returns {Problem[]} */
export const findProblems = (status, activity) => [
  ...status.problems.map((/** @type {Json} */ { title, subject, detail, remedy, critical }) =>
    ({ title: subject ? `${title}: ${subject}` : title, detail, remedy, critical })),
  ...storageProblems(status, activity.disk_free_bytes),
  ...deliveryProblems(status),
  ...accessProblems(status),
  ...activity.projects.flatMap((/** @type {Json} */ project) => [...projectProblems(project)]),
  ...(status.artifacts ? fileProblems(status.artifacts) : []),
  ...intakeProblems(activity.samples),
].sort((a, b) => Number(b.critical ?? false) - Number(a.critical ?? false));

/** @param {Problem[]} problems */
export const problemList = (problems) =>
  h('ul', { class: 'card problems', 'aria-label': 'Needs attention' },
    problems.map(({ title, remedy, detail, critical, action }) => h('li',
      { class: critical ? 'bad' : 'warn', 'data-key': action?.getAttribute('href') ?? remedy },
      div('', h('strong', {}, title), detail && h('p', { class: 'detail' }, detail),
        h('p', { class: 'muted' }, prose(remedy))),
      action)));
