// Where a project's files are delivered, and the form that sets it.
import { api, can, projectPath } from './api.js';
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

const PLACE = ['sink', 'directory', 'endpoint', 'bucket'];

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

/** @param {Json} project @param {(project: Json) => void} saved */
function editDestination({ id, artifacts }, saved) {
  const current = artifacts ?? { require_key: true, require_checksum: true };
  const specific = div('stack', sinkFields(current.sink ?? 'directory', current));
  const sink = select(Object.entries(SINKS), current.sink, (value) =>
    replace(specific, sinkFields(value, current)),
  );
  /** @type {string | undefined} */
  let confirmedRetention = current.retention;
  let confirmedPlace = '';
  /** @param {FormData} data */
  async function action(data) {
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
    const changes = Object.fromEntries(
      Object.entries(wanted).filter(([name, value]) => (value || null) !== (current[name] || null)),
    );
    /** @param {Json} [extra] */
    const update = (extra) =>
      api(projectPath(id), { method: 'PATCH', body: { artifacts: changes, ...extra } });
    const place = JSON.stringify(PLACE.map((name) => changes[name]));
    if (artifacts && PLACE.some((name) => name in changes) && place !== confirmedPlace) {
      const { destination_effect: effect } = await update({ dry_run: true });
      confirmedPlace = place;
      if (effect?.files_staying) throw new Error(describeMove(effect));
    }
    if (changes.retention && changes.retention !== confirmedRetention) {
      const { retention_effect: effect } = await update({ dry_run: true });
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
    saved(project);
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
    artifacts &&
      h(
        'p',
        { class: 'muted' },
        'Waiting files follow to a new directory or bucket. Delivered files stay where they are.',
      ),
  );
}

/** @param {Json} project */
export function destinationCard(project) {
  const region = div('stack');
  /** @param {Json} current */
  function show(current) {
    const { artifacts } = current;
    const edit =
      can('project:manage') &&
      button(artifacts ? 'Change destination' : 'Set destination', () =>
        editDestination(current, show),
      );
    replace(
      region,
      card(
        { title: 'Destination', actions: edit },
        artifacts
          ? div(
              'padded',
              facts({
                'Delivered to': SINKS[artifacts.sink],
                Directory: artifacts.directory && code(artifacts.directory),
                Bucket: artifacts.bucket && code(`${artifacts.bucket} at ${artifacts.endpoint}`),
                'Folder or item': artifacts.identifier && code(artifacts.identifier),
                'Local copies': artifacts.retention
                  ? `Kept for ${artifacts.retention} after verification`
                  : 'Kept',
                Uploads: artifacts.require_key ? 'Need a key' : 'Need no key',
                Checksum: artifacts.require_checksum ? 'Required' : 'Optional',
              }),
            )
          : empty('No destination', 'Set one to accept files for this project.'),
      ),
      artifacts && uploadCard(current),
    );
  }
  show(project);
  return region;
}
