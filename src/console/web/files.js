// Files: uploads and deliveries in progress, the state of each file, and receipts.
import { api, caller, can, listProjects, projectPath } from './api.js';
import {
  badge,
  button,
  card,
  code,
  download,
  empty,
  facts,
  field,
  form,
  jsonBlock,
  notice,
  pageHeader,
  prose,
  select,
  stats,
  table,
  time,
  toastError,
} from './components.js';
import { destinationCard } from './destination.js';
import { ask, showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { bytes, count, number, relative } from './format.js';
import { PAGE_ROWS, live, pagedTable, postButton } from './live.js';
import { concernsFiles, problemList } from './problems.js';
import { waitingFiles } from './project_files.js';
import { routeParams, routePath, withParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {{ state: string, project: string, name: string }} Filter */

/** @type {Record<string, [string, import('./components.js').Tone]>} */
const STATES = {
  pending: ['Pending', 'neutral'],
  sending: ['Sending', 'neutral'],
  sent: ['Sent', 'neutral'],
  verified: ['Verified', 'good'],
  retry_wait: ['Retrying', 'warn'],
  parked: ['Parked', 'bad'],
};
/** @type {Record<string, string>} */
const TASKS = { build: 'Packaging', send: 'Sending', verify: 'Verifying' };
const DELETION_WAITS =
  'The server removes its data in the background. That waits for any running transfer, backup or verification, and while file delivery is off.';
const DELIVER_OFF =
  'The setting `deliver` is off. Unless you run `tallyman deliver`, new files are not listed, counted or delivered, and deletions wait.';

/** @param {string} state */
const stateBadge = (state) => badge(...(STATES[state] ?? [state]));

/** Only administrators are told the location. @param {Json} delivery */
function destinationPath({ sink, location, identifier, files }) {
  const path = [identifier, files?.[0]?.name].filter(Boolean).join('/');
  if (!location) return `${sink}: ${path}`;
  return sink === 's3' ? `${path} in ${location}` : `${location}/${path}`;
}

/** @param {Json | null | undefined} destination */
const showDeletion = (destination) =>
  showDetails('Deletion recorded', [
    h('p', {}, DELETION_WAITS),
    destination && h('p', {}, 'Nothing is deleted at the destination. Remove these yourself:'),
    ...(destination?.files ?? []).map((/** @type {Json} */ file) =>
      h('p', {}, code(destinationPath({ ...destination, files: [file] }))),
    ),
  ]);

/** @param {Json} file */
function askToDelete({ object_id: id, filename, delivery, adopted }) {
  const unverified = !adopted && delivery?.state !== 'verified';
  async function action() {
    const query = { unverified };
    showDeletion((await api(`/api/v1/artifacts/${id}`, { method: 'DELETE', query })).destination);
  }
  const confirm = unverified ? 'Delete unverified file' : 'Delete file';
  ask(
    { title: `Delete ${filename || 'this file'}?`, confirm, destructive: true, action },
    h(
      'p',
      {},
      'This removes its bytes, name and metadata from this server, and cannot be undone. ',
      'The receipt and any delivered copy stay.',
    ),
    unverified && h('p', {}, 'It is not verified at its destination: this may be its only copy.'),
  );
}

/** @param {Json} file */
const canDelete = ({ accepted, deleted_at: deletedAt, project }) =>
  accepted && !deletedAt && can('artifacts:delete') && (caller.project ?? project) === project;

/** @param {string} id */
async function showFile(id) {
  const found = await api(`/api/v1/artifacts/${encodeURIComponent(id)}`, { allow: 410 });
  const { record, archive } = found;
  if (found.error && !record) throw new Error(found.message);
  const {
    object_id: objectId,
    project,
    filename,
    accepted,
    upload,
    delivery,
    local,
    release = record,
  } = record ?? found;
  // A receipt is withheld until verification if the project asks for that.
  const withheld = found.deleted_at ? 410 : 503;
  const issued = accepted && (await api(`/api/v1/receipts/${objectId}`, { allow: withheld }));
  const receipt = issued && !issued.error ? issued : record?.receipt;
  const whilePresent = found.deleted_at ? 'Waiting for removal' : 'Kept';
  const save = () => download(`${objectId}.receipt.json`, new Blob([JSON.stringify(receipt)]));
  showDetails(
    filename || 'File',
    [
      facts({
        Project: project,
        Uploaded: upload && `${bytes(upload.offset)} of ${bytes(upload.length)}`,
        State: delivery && stateBadge(record ? 'verified' : delivery.state),
        Deleted: found.deleted_at && time(found.deleted_at),
        Destination: delivery?.sink && code(destinationPath(delivery)),
        Error: delivery?.error,
        'Local copy': local?.present ? whilePresent : 'Removed',
        Released: release && time(release.released_at),
        Archived: archive && time(archive.archived_at),
        'Ledger part':
          archive && code(`${archive.sink}: ${archive.identifier}/${archive.remote_name}`),
      }),
      receipt && h('h3', {}, 'Receipt'),
      receipt && jsonBlock(receipt),
    ],
    canDelete(found) && button('Delete', () => askToDelete(found), 'danger'),
    receipt && button('Download receipt', save),
  );
}

/** @param {Json} artifacts @returns {Json[]} */
const transfers = ({
  partial_projects: uploads = [],
  scanned_at: scannedAt,
  delivery: { packaging = [], running = [] },
}) => [
  ...uploads.map((/** @type {Json} */ each) => ({
    project: each.project,
    what: count(each.uploads, 'incomplete upload'),
    done: each.received_bytes,
    total: each.declared_bytes,
    note: `measured ${relative(scannedAt)}${each.stale ? `; ${each.stale} expired (${bytes(each.stale_bytes)})` : ''}`,
  })),
  ...packaging.map((/** @type {Json} */ each) => ({
    project: each.project,
    what: `${count(each.artifacts, 'file')} waiting for a package`,
    done: each.bytes,
    total: each.bytes + each.bytes_to_trigger,
    note: each.until && `due ${relative(each.until)}`,
  })),
  ...running.map((/** @type {Json} */ each) => ({
    project: each.project,
    what: `${TASKS[each.task] ?? each.task} ${each.file}`,
    done: each.bytes,
    total: each.size_bytes,
    note: each.stuck ? 'stalled' : `${bytes(each.bytes_per_s)}/s`,
  })),
];

/** @param {Json} transfer */
const progress = ({ what, done, total, note }) => [
  h('progress', { value: done, max: total || 1, 'aria-label': what }),
  div('muted', `${bytes(done)} of ${bytes(total)}`, note && ` · ${note}`),
];

/** @param {AbortSignal} signal */
const summary = (signal) =>
  live(signal, async (current) => {
    const { artifacts, problems } = await api('/api/v1/status', { signal: current });
    const {
      pending = 0,
      sending = 0,
      sent = 0,
      retry_wait: retrying = 0,
      ...delivery
    } = artifacts.delivery;
    const oldest = delivery.oldest_pending_at;
    const rows = transfers(artifacts);
    const isOff = artifacts.deliver.state === 'off';
    const idle = isOff ? 'New files may be waiting' : 'Nothing is waiting';
    return [
      problemList(problems.filter(concernsFiles)),
      isOff && notice(prose(DELIVER_OFF)),
      stats(
        ['Uploading now', number(artifacts.writers), `${bytes(artifacts.reserved_bytes)} reserved`],
        [
          'In delivery',
          number(pending + sending + sent + retrying),
          oldest ? `Oldest arrived ${relative(oldest)}` : idle,
        ],
        ['Parked', number(delivery.parked), 'Waiting for you'],
        ['Verified', number(delivery.verified), 'Confirmed at the destination'],
      ),
      rows.length > 0 &&
        card(
          { title: 'In progress' },
          table(
            [
              ['Task', (row) => row.what],
              ['Project', (row) => row.project],
              ['Progress', progress, 'wide'],
            ],
            rows,
          ),
        ),
    ];
  });

/** @param {AbortSignal} signal @param {Json[]} projects Those that archive records. */
const ledgers = (signal, projects) =>
  live(signal, async (current) => {
    /** @type {Json[]} */
    const rows = [];
    for (const { id } of projects)
      rows.push({ id, ...(await api(`${projectPath(id)}/ledger`, { signal: current })) });
    return card(
      { title: 'Ledger' },
      table(
        [
          [
            'Project',
            (row) => [row.id, row.error && h('p', { class: 'detail' }, row.error)],
            'wide',
          ],
          ['Released', (row) => number(row.released), 'number'],
          ['Archived records', (row) => number(row.records), 'number'],
          ['Parts', (row) => number(row.parts), 'number'],
        ],
        rows,
      ),
    );
  });

/** @param {Json} row */
function nameCell(row) {
  const error = row.error ?? row.package.build_error ?? row.purge_error;
  const members = row.package.member_count;
  return [
    button(
      row.filename ?? (members > 1 ? `Package of ${members} files` : row.object_id),
      () => showFile(row.object_id),
      'link',
    ),
    error && h('p', { class: 'detail' }, error),
    row.way_out && div('muted', row.way_out),
    row.state === 'retry_wait' && div('muted', 'Next attempt ', time(row.next_attempt_at)),
  ];
}

/** @param {AbortSignal} signal @param {Filter} filter */
const deliveries = (signal, filter) =>
  pagedTable(signal, {
    async load(after, current) {
      /** @type {Json} */
      let page = { deliveries: [], more: true, next_after: after };
      // The server bounds each scan, so a page can be empty although more rows match.
      while (page.more && page.deliveries.length === 0) {
        const query = { ...filter, limit: PAGE_ROWS, after: page.next_after, newest_first: true };
        page = await api('/api/v1/deliveries', { query, signal: current });
      }
      return { rows: page.deliveries, next: page.more ? page.next_after : null };
    },
    columns: [
      ['File', nameCell, 'wide'],
      ['Project', (row) => row.project],
      ['State', (row) => stateBadge(row.state)],
      ['Size', (row) => bytes(row.size_bytes), 'number'],
      ['Accepted', (row) => time(row.accepted_at), 'number'],
      [
        'Actions',
        (row) =>
          can('instance:admin') &&
          ['parked', 'retry_wait'].includes(row.state) &&
          postButton('Retry', `/api/v1/artifacts/${row.object_id}/retry`, 'Retry requested.'),
        'actions',
      ],
    ],
    whenEmpty: () =>
      filter.state || filter.name
        ? empty('No matching files', 'Try another name or state.')
        : empty('No files yet', 'A project’s Files tab, under Manage, shows how to upload one.'),
  });

/** Filters the list by name, or opens the file that an object ID names. @param {Filter} filter @param {() => void} restart */
function searchForm(filter, restart) {
  const input = h('input', {
    type: 'search',
    'aria-label': 'File name or object ID',
    placeholder: 'File name or object ID',
    value: filter.name,
  });
  function find() {
    const text = input.value;
    const id = /^(?:receipt:)?([0-9a-f]{32})$/.exec(text)?.[1];
    filter.name = id ? '' : text;
    restart();
    if (id) showFile(id).catch(toastError);
  }
  return form('row', find, input, h('button', {}, 'Find'));
}

/** @param {string} state @param {(state: string) => void} change */
const stateChoice = (state, change) =>
  field(
    'State',
    select(
      [
        ['', 'All'],
        ...Object.entries(STATES).map(
          ([key, [label]]) => /** @type {[string, string]} */ ([key, label]),
        ),
      ],
      state,
      change,
    ),
  );

/** @type {import('./projects.js').Tab} */
export function filesTab(signal, project) {
  const params = routeParams();
  const filter = {
    state: params.get('state') ?? '',
    project: project.id,
    name: params.get('name') ?? '',
  };
  if (!can('deliveries:read')) return destinationCard(signal, project.id);
  const list = deliveries(signal, filter);
  /** @param {Partial<Filter>} [change] */
  function choose(change) {
    const { state, name } = Object.assign(filter, change);
    history.replaceState(null, '', withParams(routePath(), { state, name }));
    list.restart();
  }
  const states = stateChoice(filter.state, (state) => choose({ state }));
  return [
    destinationCard(signal, project.id, () => waitingFiles(signal, project.id)),
    card({ title: 'Deliveries', actions: [states, searchForm(filter, choose)] }, list),
  ];
}

/** @type {import('./main.js').View} */
export async function filesView(signal, [state = '']) {
  const projects = (await listProjects(signal)).filter(({ artifacts }) => artifacts);
  const archiving = projects.filter(
    ({ id, artifacts }) => artifacts.metadata_retention && (caller.project ?? id) === id,
  );
  const params = routeParams();
  const filter = { state, project: params.get('project') ?? '', name: params.get('name') ?? '' };
  const list = deliveries(signal, filter);
  /** @param {Partial<Filter>} [change] */
  function choose(change) {
    const { project, name } = Object.assign(filter, change);
    history.replaceState(null, '', withParams(`#/files/${filter.state}`, { project, name }));
    list.restart();
  }
  /** @type {[string, string][]} */
  const names = projects.map(({ id }) => [id, id]);
  const own = projects.some(({ id }) => id === caller.project) && caller.project;
  return [
    pageHeader('Files', 'From upload to verified delivery.', searchForm(filter, choose)),
    can('instance:admin') ? summary(signal) : own && waitingFiles(signal, own),
    card(
      {
        title: 'Deliveries',
        actions: [
          field(
            'Project',
            select([['', 'All'], ...names], filter.project, (project) => choose({ project })),
          ),
          stateChoice(state, (chosen) => choose({ state: chosen })),
        ],
      },
      list,
    ),
    archiving.length > 0 && ledgers(signal, archiving),
  ];
}
