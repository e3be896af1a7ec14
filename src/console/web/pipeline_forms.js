// The forms that create a webhook or an export.
import { post } from './api.js';
import { checkbox, choiceField, codeBlock, field, filled, textField } from './components.js';
import { ask, showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { listField, listOf } from './fields.js';

/** @param {string | undefined} text */
const lines = (text = '') =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean);

/** @param {string | undefined} text One "Name: value" on each line. */
const parseHeaders = (text) =>
  Object.fromEntries(
    lines(text).map((line, index) => {
      const colon = line.indexOf(':');
      if (colon < 1)
        throw new Error(`Headers: line ${index + 1} must have the form “Name: value”.`);
      return [line.slice(0, colon).trim(), line.slice(colon + 1).trim()];
    }),
  );

/** @param {string} label @param {string} name @param {string} placeholder */
const linesField = (label, name, placeholder) =>
  field(
    label,
    h('textarea', { name, placeholder, rows: 2, spellcheck: 'false', autocomplete: 'off' }),
  );

/** @param {string} path */
export function createWebhook(path) {
  const sourceField = choiceField('Send', 'source', {
    events: 'Events',
    history: 'History events',
    artifacts: 'Delivered files',
  });
  const sourcesField = h(
    'div',
    { hidden: true },
    listField('History sources (empty for all)', 'sources', {
      placeholder: 'crm, billing',
      rows: 1,
    }),
  );
  sourceField.addEventListener('change', ({ target }) => {
    sourcesField.hidden = /** @type {HTMLSelectElement} */ (target).value !== 'history';
  });
  /** @param {FormData} data */
  async function action(data) {
    const { sources, names, headers, batch_max: batchMax = '1', ...rest } = filled(data);
    const { secret } = await post(path, {
      ...rest,
      sources: sourcesField.hidden || !sources ? undefined : listOf(sources),
      names: listOf(names),
      headers: parseHeaders(headers),
      batch_max: Number(batchMax),
    });
    showDetails('Webhook created', [
      h(
        'p',
        {},
        'Your receiver verifies requests with this secret. Copy it now. It is not shown again.',
      ),
      codeBlock(secret),
    ]);
  }
  ask(
    { title: 'New webhook', confirm: 'Create webhook', action },
    textField('URL', 'url', {
      type: 'url',
      required: true,
      placeholder: 'https://example.com/hooks/tallyman',
    }),
    textField('Name (optional)', 'name'),
    div(
      'pair',
      sourceField,
      textField('Items per request', 'batch_max', { type: 'number', min: 1, max: 1000, value: 1 }),
    ),
    sourcesField,
    listField('Only these names (optional)', 'names', { placeholder: 'signup, purchase' }),
    linesField('Headers, one per line (optional)', 'headers', 'Authorization: Bearer …'),
  );
}

/** The fields that name a bucket. @param {import('./api.js').Json} [current] */
export const bucketFields = (current = {}) => [
  textField('Endpoint', 'endpoint', {
    type: 'url',
    required: true,
    placeholder: 'https://s3.eu-west-1.amazonaws.com',
    value: current.endpoint,
  }),
  div(
    'pair',
    textField('Region', 'region', {
      required: true,
      placeholder: 'eu-west-1',
      value: current.region,
    }),
    textField('Bucket', 'bucket', { required: true, value: current.bucket }),
  ),
  checkbox('Put the bucket in the URL path, as MinIO needs', 'path_style', current.path_style),
];

/** @param {string} path */
export function createExport(path) {
  /** @param {FormData} data */
  const action = (data) =>
    post(path, { ...filled(data), kind: 's3', path_style: data.has('path_style') });
  ask(
    { title: 'New export to S3', confirm: 'Create export', action },
    bucketFields(),
    div(
      'pair',
      textField('Access key ID', 'access_key_id', { required: true }),
      textField('Secret access key', 'secret_access_key', {
        required: true,
        type: 'password',
        autocomplete: 'new-password',
      }),
      textField('Folder (optional)', 'prefix'),
      textField('Name (optional)', 'name'),
      choiceField('Format', 'format', { parquet: 'Parquet', jsonl: 'JSON Lines' }),
      choiceField('Interval', 'every', { '5m': '5 minutes', '1h': '1 hour', '1d': '1 day' }, '1h'),
      textField('Include events since (optional)', 'start', { type: 'date' }),
    ),
  );
}
