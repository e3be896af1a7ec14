// Where a project's files are delivered, and the form that sets it.
import { api, can, listProjects, projectPath } from './api.js';
import {
  button,
  card,
  checkbox,
  code,
  empty,
  facts,
  field,
  filled,
  select,
  textField,
  toast,
} from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';
import { bytes, count } from './format.js';
import { live, refreshAll } from './live.js';
import { bucketFields } from './pipeline_forms.js';
import { uploadCard } from './upload_examples.js';

/** @typedef {import('./api.js').Json} Json */

/** @type {Record<string, string>} */
const SINKS = {
  directory: 'A directory on the server',
  s3: 'An S3 bucket',
  internet_archive: 'The Internet Archive',
};
const LOCATION = {
  directory: null,
  endpoint: null,
  region: null,
  bucket: null,
  credentials_file: null,
  path_style: null,
};

const REFRESH_MS = 5000;

/** @param {string} id @param {AbortSignal} signal @returns {Promise<Json>} Null if it has none. */
async function loadSettings(id, signal) {
  const project = (await listProjects(signal)).find((each) => each.id === id);
  if (!project) throw new Error('This project no longer exists.');
  return project.artifacts;
}

/** @param {Json} settings */
const describeSettings = (settings) =>
  [
    settings.directory || settings.bucket || SINKS[settings.sink],
    settings.identifier && `folder or item ${settings.identifier}`,
    `local copies kept ${settings.retention ? `for ${settings.retention}` : 'forever'}`,
    `key ${settings.require_key ? 'required' : 'optional'}`,
    `checksum ${settings.require_checksum ? 'required' : 'optional'}`,
  ]
    .filter(Boolean)
    .join('; ');

/** @param {Json} effect */
const describeMove = ({ files_following: following, files_staying: staying }) =>
  `${count(following, 'waiting file')} will go to the new destination, and ` +
  `${count(staying, 'delivered file')} will stay behind. To have those there too, copy them with ` +
  'a tool such as rclone. Save again to confirm.';

/** @param {string} sink @param {Json} current */
function sinkFields(sink, current) {
  const credentials = textField('File on the server with the keys', 'credentials_file', {
    required: true,
    placeholder: '/etc/tallyman/destination.keys',
    value: current.credentials_file,
  });
  if (sink === 's3') return [...bucketFields(current), credentials];
  if (sink === 'internet_archive') return [credentials];
  return [
    textField('Existing directory', 'directory', {
      required: true,
      placeholder: '/mnt/archive/files',
      value: current.directory,
    }),
  ];
}

/** @param {string} id @param {AbortSignal} signal */
async function editDestination(id, signal) {
  let known = await loadSettings(id, signal);
  const current = known ?? { require_key: true, require_checksum: true };
  const specific = div('stack', sinkFields(current.sink ?? 'directory', current));
  const sink = select(Object.entries(SINKS), current.sink, (value) =>
    replace(specific, sinkFields(value, current)),
  );
  let confirmedMove = '';
  let confirmedRetention = '';
  /** @param {FormData} data */
  async function action(data) {
    const stored = await loadSettings(id, signal);
    if (JSON.stringify(stored) !== JSON.stringify(known)) {
      known = stored;
      confirmedMove = confirmedRetention = '';
      throw new Error(
        `Not saved: the destination was changed elsewhere, and is now ${describeSettings(stored)}. Save again to replace that with this form.`,
      );
    }
    /** @type {Json} */
    const wanted = {
      ...LOCATION,
      identifier: null,
      retention: null,
      ...filled(data),
      sink: sink.value,
      path_style: data.has('path_style') || null,
      require_key: data.has('require_key'),
      require_checksum: data.has('require_checksum'),
    };
    // Some settings need more rights than others, so only changes are sent.
    const before = stored ?? current;
    const changes = Object.fromEntries(
      Object.entries(wanted).filter(([name, value]) => (value || null) !== (before[name] || null)),
    );
    /** @param {Json} [extra] */
    const update = (extra) =>
      api(projectPath(id), { method: 'PATCH', body: { artifacts: changes, ...extra } });
    const { destination_effect: move, retention_effect: effect } = await update({ dry_run: true });
    if (move?.files_staying && JSON.stringify(changes) !== confirmedMove) {
      confirmedMove = JSON.stringify(changes);
      throw new Error(describeMove(move));
    }
    if (changes.retention && changes.retention !== confirmedRetention) {
      confirmedRetention = changes.retention;
      if (effect && (effect.files_now || !effect.complete)) {
        throw new Error(
          `This deletes the local copies of ${effect.complete ? '' : 'at least '}` +
            `${count(effect.files_now, 'delivered file')} (${bytes(effect.bytes_now)}) now. Save again to confirm.`,
        );
      }
    }
    const project = await update();
    toast(project.warning ?? 'Destination saved.', Boolean(project.warning));
    refreshAll();
  }
  ask(
    { title: 'File destination', confirm: 'Save destination', action },
    field('Deliver to', sink),
    specific,
    div(
      'pair',
      textField('Folder or item (optional)', 'identifier', {
        placeholder: '{{OBJECT_ID}}',
        value: current.identifier,
      }),
      textField('Keep local copies for (optional)', 'retention', {
        placeholder: '30d',
        value: current.retention,
      }),
    ),
    checkbox(
      'Uploads need a key with the scope artifacts:write',
      'require_key',
      current.require_key,
    ),
    checkbox(
      'Uploads must declare a BLAKE3 checksum, which most tus clients cannot',
      'require_checksum',
      current.require_checksum,
    ),
    known &&
      h(
        'p',
        { class: 'muted' },
        'Waiting files follow to a new directory or bucket. Delivered files stay where they are.',
      ),
  );
}

/** @param {Json} settings */
const settingFacts = (settings) =>
  facts({
    'Delivered to': SINKS[settings.sink],
    Directory: settings.directory && code(settings.directory),
    Bucket: settings.bucket && code(`${settings.bucket} at ${settings.endpoint}`),
    'Folder or item': settings.identifier && code(settings.identifier),
    'Local copies': settings.retention
      ? `Kept for ${settings.retention} after verification`
      : 'Kept',
    Uploads: settings.require_key ? 'Need a key' : 'Need no key',
    Checksum: settings.require_checksum ? 'Required' : 'Optional',
  });

/**
 * @param {AbortSignal} signal @param {string} id
 * @param {() => Element} [first] Makes what stands above the card once there is a destination.
 */
export function destinationCard(signal, id, first) {
  const above = div('');
  const examples = div('');
  let shown = '';
  /** The examples hold a form field, so they are replaced only when they change. @param {Json} artifacts */
  function showAround(artifacts) {
    if (artifacts && first && !above.hasChildNodes()) above.append(first());
    const needs = artifacts ? `${artifacts.require_key} ${artifacts.require_checksum}` : '';
    if (needs !== shown) replace(examples, artifacts && uploadCard({ id, artifacts }));
    shown = needs;
    above.hidden = !above.hasChildNodes();
    examples.hidden = !artifacts;
  }
  const settings = live(
    signal,
    async (current) => {
      const artifacts = await loadSettings(id, current);
      const label = artifacts ? 'Change destination' : 'Set destination';
      showAround(artifacts);
      return card(
        {
          title: 'Destination',
          actions: can('project:manage') && button(label, () => editDestination(id, signal)),
        },
        artifacts
          ? div('padded', settingFacts(artifacts))
          : empty('No destination', 'Set one to accept files for this project.'),
      );
    },
    REFRESH_MS,
  );
  return div('stack', above, settings, examples);
}
