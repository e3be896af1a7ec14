// A project's pipelines with their lag, and one pipeline with its dead letters.
import { api, can, post, projectPath } from './api.js';
import { badge, button, card, code, empty, facts, link, time, toast } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { nameChips } from './fields.js';
import { capitalize, duration, number } from './format.js';
import { PAGE_ROWS, live, pagedTable, postButton } from './live.js';
import { createExport, createWebhook } from './pipeline_forms.js';
import { resumeDeliveries } from './problems.js';

/** @typedef {import('./api.js').Json} Json */

/** @type {Record<string, string>} */
const REASONS = {
  requested: 'Someone paused it.',
  sinks_paused: 'All of this server’s deliveries are paused, until an administrator resumes them.',
  restored:
    'It was restored from a backup. Stop the original server and check the destination before you resume.',
  grant_revoked:
    'The key whose rights it used was revoked. Delete the pipeline unless you still trust its destination: resuming sends it everything since then.',
  key_unavailable:
    'Its secrets cannot be decrypted. An administrator must check the server’s key file for pipelines.',
  failing: 'The destination kept failing.',
  dead_letters: 'The receiver refused too many items.',
  gone: 'The receiver responded with 410 Gone.',
};

/** @type {Record<string, string>} */
const WAITS = {
  queued_events: 'Events that have not reached ClickHouse yet',
  quarantined_events: 'Events in quarantine',
  pending_mutations: 'Corrections or deletions that are not applied yet',
};

/** @param {Json} pipeline */
const sourceName = ({ source }) => (source === 'artifacts' ? 'delivered files' : source);

/** With these reasons, the server's text only repeats the reason, for the command line. @param {Json} pipeline */
const errorOf = ({ reason, earlier_reason, error }) =>
  reason !== 'grant_revoked' && !earlier_reason && error;

/** @param {Json} pipeline */
function pauseReason({ reason, earlier_reason }) {
  if (earlier_reason === 'grant_revoked') return `${REASONS.grant_revoked} ${REASONS.restored}`;
  return REASONS[reason] ?? reason;
}

/** @param {Json} pipeline */
const destination = (pipeline) => pipeline.origin ?? pipeline.bucket ?? pipeline.id;

/** @param {Json} pipeline */
export const pipelineTitle = (pipeline) => pipeline.name ?? destination(pipeline);

/** @type {Record<string, string>} */
const LANES = { live: 'New items', replay: 'The replay', retry: 'Retried dead letters' };

/** @param {Json} pipeline */
const lag = (pipeline) => (pipeline.lag_seconds ? duration(1000 * pipeline.lag_seconds) : 'None');

/** @param {Json} pipeline */
function stateBadge({ state, error }) {
  if (state === 'paused') return badge('Paused', 'warn');
  if (error) return badge('Failing', 'bad');
  return badge(capitalize(state.replaceAll('_', ' ')), state === 'active' ? 'good' : 'neutral');
}

/** @param {string} path @param {Json} pipeline */
function controls(path, pipeline) {
  const reviewed = pipeline.reason === 'restored';
  async function action() {
    const { reason } = await post(`${path}/resume`, { reviewed });
    if (reason === 'sinks_paused') toast(`It sends nothing yet. ${REASONS.sinks_paused}`, true);
  }
  const resume = () =>
    ask(
      { title: 'Resume this pipeline?', confirm: 'Resume', action },
      facts({ Destination: destination(pipeline), 'Paused because': pauseReason(pipeline) }),
      h('p', {}, 'It continues from where it stopped.'),
    );
  const pause = postButton('Pause', `${path}/pause`, 'Pipeline paused.');
  if (pipeline.reason === 'sinks_paused')
    return [can('instance:admin') && button('Resume all deliveries', resumeDeliveries), pause];
  if (pipeline.state === 'paused') return [button('Resume', resume)];
  return [
    pipeline.next_attempt_at && postButton('Retry now', `${path}/resume`, 'Retry requested.'),
    pause,
  ];
}

/** @param {string} path @param {Json} pipeline */
function webhookControls(path, pipeline) {
  if (pipeline.kind !== 'webhook') return [];
  const test = () =>
    ask(
      {
        title: 'Send a test item?',
        confirm: 'Send',
        async action() {
          const { delivered, status, error } = await post(`${path}/test`, {});
          if (!delivered) throw new Error(error ?? `The receiver responded with status ${status}.`);
          toast(`The receiver responded with status ${status}.`);
        },
      },
      h('p', {}, `${destination(pipeline)} gets one signed item of the type webhook.test.`),
    );
  const cancel = () =>
    ask(
      {
        title: 'Stop the replay?',
        confirm: 'Stop replay',
        action: () => api(`${path}/replay`, { method: 'DELETE' }),
      },
      h('p', {}, 'New items are still delivered.'),
    );
  return [button('Send test', test), pipeline.replay && button('Cancel replay', cancel)];
}

/** @param {string} path @param {Json} item */
function blockedItem(path, { lane, position, uuid, error, attempts }) {
  const skip = () =>
    ask(
      {
        title: 'Skip this item?',
        confirm: 'Skip',
        action: () => post(`${path}/skip`, { position }),
      },
      h(
        'p',
        {},
        'It becomes a dead letter, which you can retry later. If the receiver is down, wait instead.',
      ),
    );
  return card(
    { title: `Blocked: ${LANES[lane]}`, actions: position && button('Skip item', skip) },
    div(
      'padded',
      facts({
        Position: position && code(position),
        UUID: uuid && code(uuid),
        Error: error,
        Attempts: number(attempts),
      }),
    ),
  );
}

/** @param {AbortSignal} signal @param {string} path */
function deadLetters(signal, path) {
  const discard = () =>
    ask(
      {
        title: 'Discard all dead letters?',
        confirm: 'Discard',
        destructive: true,
        action: () => api(path, { method: 'DELETE' }),
      },
      h('p', {}, 'They leave this list without being delivered.'),
    );
  const actions = div(
    'row',
    postButton('Retry all', `${path}/retry`, 'Queued for delivery.'),
    button('Discard all', discard, 'danger'),
  );
  return card(
    { title: 'Dead letters', actions },
    pagedTable(signal, {
      async load(after, current) {
        const page = await api(path, { query: { limit: PAGE_ROWS, after }, signal: current });
        actions.hidden = page.dead_letters.length === 0;
        return { rows: page.dead_letters, next: page.next_after };
      },
      columns: [
        ['Item', (row) => code(row.item_id)],
        [
          'Response',
          (row) =>
            row.retrying
              ? badge('Retry queued')
              : badge(row.status ? `HTTP ${row.status}` : 'None', 'bad'),
        ],
        ['Refused', (row) => time(row.failed_at), 'number'],
      ],
      whenEmpty: () => empty('No dead letters', 'Items that the receiver refuses are kept here.'),
    }),
  );
}

/** @param {string} project @param {string} path @param {Json} pipeline */
function deletePipeline(project, path, pipeline) {
  async function action() {
    await api(path, { method: 'DELETE' });
    location.hash = `#/projects/${project}/pipelines`;
  }
  ask(
    {
      title: `Delete “${pipelineTitle(pipeline)}”?`,
      confirm: 'Delete pipeline',
      destructive: true,
      action,
    },
    h('p', {}, 'What it has not sent yet is never sent. This cannot be undone.'),
  );
}

/** @param {AbortSignal} signal @param {string} project @param {string} path */
function details(signal, project, path) {
  const letters = div('');
  return [
    live(signal, async (current) => {
      const pipeline = await api(path, { signal: current });
      if ('dead_letters' in pipeline && !letters.firstChild)
        letters.append(deadLetters(signal, `${path}/dead-letters`));
      const actions = [
        ...webhookControls(path, pipeline),
        ...controls(path, pipeline),
        button('Delete', () => deletePipeline(project, path, pipeline), 'danger'),
      ];
      const blocked = (pipeline.blocked ?? []).map((/** @type {Json} */ item) =>
        blockedItem(path, item),
      );
      return div(
        'stack',
        card(
          { title: pipelineTitle(pipeline), actions },
          div(
            'padded',
            facts({
              ID: code(pipeline.id),
              Destination: pipeline.name && destination(pipeline),
              Sources:
                pipeline.source === 'history' &&
                (pipeline.sources ? nameChips(pipeline.sources) : 'All'),
              Filter: pipeline.names?.length > 0 && nameChips(pipeline.names),
              Headers: pipeline.header_names?.join(', ') || null,
              Replay:
                pipeline.replay &&
                `At ${pipeline.replay.after ?? 'the start'}, through ${pipeline.replay.through}`,
              State: stateBadge(pipeline),
              'Paused because': pauseReason(pipeline),
              Error: errorOf(pipeline),
              'Waiting for': WAITS[pipeline.waiting_for] ?? pipeline.waiting_for,
              Lag: lag(pipeline),
              'Last delivery': time(pipeline.last_success_at),
              'Next attempt': pipeline.next_attempt_at && time(pipeline.next_attempt_at),
            }),
          ),
        ),
        ...blocked,
      );
    }),
    letters,
  ];
}

/** @type {import('./projects.js').Tab} */
export function pipelinesTab(signal, { id }, [chosen]) {
  const path = `${projectPath(id)}/pipelines`;
  if (chosen) return details(signal, id, `${path}/${encodeURIComponent(chosen)}`);
  const actions = [
    button('New export', () => createExport(path)),
    button('New webhook', () => createWebhook(path), 'primary'),
  ];
  return card(
    { title: 'Pipelines', actions },
    pagedTable(signal, {
      async load(after, current) {
        const page = await api(path, { query: { limit: PAGE_ROWS, after }, signal: current });
        return { rows: page.pipelines, next: page.next_after };
      },
      columns: [
        [
          'Pipeline',
          (row) => [
            link(pipelineTitle(row), `projects/${id}/pipelines/${row.id}`),
            div(
              'muted',
              [capitalize(row.kind), row.name && destination(row), sourceName(row)]
                .filter(Boolean)
                .join(' · '),
            ),
            div('', nameChips([...(row.sources ?? []), ...(row.names ?? [])])),
            row.reason && div('muted', pauseReason(row)),
            h('p', { class: 'detail' }, errorOf(row)),
          ],
          'wide',
        ],
        ['State', stateBadge],
        ['Lag', lag, 'number'],
        ['Dead letters', (row) => number(row.dead_letters), 'number'],
        ['Actions', (row) => controls(`${path}/${row.id}`, row), 'actions'],
      ],
      whenEmpty: () =>
        empty('No pipelines', 'Send this project’s data to a webhook, or export it to S3.'),
    }),
  );
}
