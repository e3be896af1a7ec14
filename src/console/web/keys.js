// A project's keys and shared links: list, create and revoke.
import { api, can, post, projectPath } from './api.js';
import {
  badge,
  button,
  card,
  code,
  codeBlock,
  empty,
  field,
  select,
  textField,
  time,
} from './components.js';
import { ask, showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { listField, listOf, nameChips } from './fields.js';
import { pageOf, pagedTable } from './live.js';
import { pipelineTitle } from './pipelines.js';

/** @type {Record<string, string>} */
const KINDS = {
  service: 'Service key',
  analyst: 'Analyst',
  capture: 'Capture token',
  segment: 'Segment write key',
};
const SCOPES = {
  'query:read': 'Run SQL queries',
  'reports:read': 'See only the reports',
  'reports:write': 'Save reports and queries',
  'events:write': 'Send events',
  'events:read': 'See rejected and quarantined events',
  'events:edit': 'Retry, correct and delete events',
  'deliveries:read': 'See file deliveries',
  'artifacts:read': 'See file deliveries, and send them to webhooks',
  'artifacts:write': 'Upload files',
  'artifacts:release': 'Release files',
  'artifacts:delete': 'Delete files',
  'project:manage': 'Manage keys and settings',
};

const HISTORY_SCOPES = {
  'history:read': 'Read the history',
  'history:write': 'Append to the history, and retire sources',
  'history:erase': 'Erase payloads from the history',
};

const PIPELINES_MAX = 1000;
const ANALYST_SCOPES = ['events:read', 'query:read', 'reports:write', 'deliveries:read'];

/** @param {string} path */
function createKey(path) {
  const sources = h(
    'div',
    { hidden: true },
    listField('History sources (empty for all)', 'sources', {
      placeholder: 'crm, billing',
      rows: 1,
    }),
  );
  function showSources() {
    sources.hidden = scopes.hidden || !scopes.querySelector('[value^="history:"]:checked');
  }
  const scopes = h(
    'fieldset',
    { onchange: showSources },
    h('legend', {}, 'Scopes'),
    Object.entries({ ...SCOPES, ...(can('instance:admin') && HISTORY_SCOPES) }).map(
      ([value, text]) =>
        h('label', {}, h('input', { type: 'checkbox', name: 'scope', value }), text, code(value)),
    ),
  );
  const analystNote = h(
    'p',
    { hidden: true },
    'An analyst reads reports, persons, events and file deliveries, runs SQL, and saves reports and queries. ',
    'The scopes are ',
    code(ANALYST_SCOPES.join(', ')),
    '.',
  );
  const kind = select(Object.entries(KINDS), 'service', (value) => {
    scopes.hidden = value !== 'service';
    analystNote.hidden = value !== 'analyst';
    showSources();
  });
  /** @param {FormData} data */
  async function action(data) {
    const analyst = kind.value === 'analyst';
    const secret = analyst || kind.value === 'service';
    const chosen = analyst ? ANALYST_SCOPES : data.getAll('scope');
    const names = sources.hidden ? [] : listOf(data.get('sources'));
    const { token } = await post(path, {
      kind: secret ? 'service' : kind.value,
      name: data.get('name'),
      scopes: secret ? chosen : undefined,
      sources: names.length > 0 ? names : undefined,
    });
    showDetails('Key created', [
      secret && h('p', {}, 'Copy it now. It is not shown again.'),
      codeBlock(token),
      analyst &&
        h('p', {}, 'Your colleague pastes it at ', code(`${location.origin}/console/`), '.'),
    ]);
  }
  ask(
    { title: 'New key', confirm: 'Create key', action },
    field('Name', h('input', { name: 'name', required: true, autocapitalize: 'off' })),
    field('Kind', kind),
    scopes,
    sources,
    analystNote,
  );
}

/** @param {import('./api.js').Json} key */
const isLink = ({ scopes }) => scopes.join() === 'reports:read';

/** @param {import('./api.js').Json} key */
function kindLabel(key) {
  if (isLink(key)) return 'Shared link';
  return KINDS[
    key.scopes.toSorted().join() === ANALYST_SCOPES.toSorted().join() ? 'analyst' : key.kind
  ];
}

/** @param {import('./api.js').Json} key */
const sourcesNote = ({ scopes, sources }) =>
  Object.keys(HISTORY_SCOPES).some((scope) => scopes.includes(scope)) &&
  div('muted', sources ? `Sources: ${sources.join(', ')}` : 'All sources');

/** @param {string} project */
export function createLink(project) {
  /** @param {FormData} data */
  async function action(data) {
    const { token } = await post(`${projectPath(project)}/keys`, {
      kind: 'service',
      name: data.get('name'),
      scopes: ['reports:read'],
    });
    const href = `${location.origin}/console/#/shared/${token}`;
    showDetails('Link created', [
      h('p', {}, 'Copy it now. It is not shown again. You can revoke it on the Keys tab.'),
      codeBlock(href),
      h('p', {}, h('a', { href, target: '_blank' }, 'See what viewers see')),
    ]);
  }
  ask(
    { title: 'Share the reports', confirm: 'Create link', action },
    h(
      'p',
      {},
      'Anyone with the link can see traffic, trends, funnels and retention, including page paths, event names and ' +
        'the hosts of outbound links, until you revoke it. They cannot see persons or downloads, run SQL or change anything.',
    ),
    h(
      'p',
      { class: 'muted' },
      'They see :id in place of an email address, or of a token in a path. Add a page group to hide other parts of a path, or to show a name that looks like a token.',
    ),
    textField('Name', 'name', { required: true, value: 'shared-link' }),
  );
}

/**
 * The names of the webhooks and exports that use a key's rights.
 * @param {string} project @param {import('./api.js').Json} key @returns {Promise<string[]>}
 */
async function pipelinesOf(project, { id, scopes }) {
  if (!scopes.includes('project:manage') && !scopes.includes('instance:admin')) return [];
  /** @type {import('./api.js').Json[]} */
  const pipelines = (
    await api(`${projectPath(project)}/pipelines`, { query: { limit: PIPELINES_MAX } })
  ).pipelines;
  return pipelines
    .filter(({ creator_key_id: keyId, reason }) => keyId === id && reason !== 'grant_revoked')
    .map(pipelineTitle);
}

/** @param {string} project @param {import('./api.js').Json} key */
async function revokeKey(project, key) {
  const action = () => api(`${projectPath(project)}/keys/${key.id}`, { method: 'DELETE' });
  const pausing = await pipelinesOf(project, key);
  ask(
    { title: `Revoke “${key.name}”?`, confirm: 'Revoke key', destructive: true, action },
    h(
      'p',
      {},
      `${isLink(key) ? 'The link stops working' : 'Requests that use this key fail from now on'}. This cannot be undone.`,
    ),
    pausing.length > 0 && [
      h(
        'p',
        {},
        'These webhooks and exports use its rights. They pause until someone resumes them on the Pipelines tab:',
      ),
      div('', nameChips(pausing)),
    ],
  );
}

/** @type {import('./projects.js').Tab} */
export function keysTab(signal, { id }) {
  const path = `${projectPath(id)}/keys`;
  const actions = [
    button('New shared link', () => createLink(id)),
    button('New key', () => createKey(path), 'primary'),
  ];
  return card(
    { title: 'Keys', actions },
    pagedTable(signal, {
      load: async (start, current) =>
        pageOf((await api(path, { signal: current })).keys.reverse(), start),
      columns: [
        ['Name', (key) => key.name],
        ['Kind', kindLabel],
        ['Token or scopes', (key) => [code(key.token ?? key.scopes.join(', ')), sourcesNote(key)]],
        ['Created', (key) => time(key.created_at)],
        [
          'Actions',
          (key) =>
            key.revoked_at
              ? badge('Revoked')
              : button('Revoke', () => revokeKey(id, key), 'danger'),
          'actions',
        ],
      ],
      whenEmpty: () => empty('No keys', 'Create one to send or query events.'),
    }),
  );
}
