// The server words its errors and hints for the API's users. Every page shows them in the console's words.
import { capitalize } from './format.js';

/** What the forms call the API's fields, with which a message can begin. */
const FIELDS = new Map(
  Object.entries({
    access_key_id: 'The access key ID',
    batch_max: 'Items per request',
    contains: 'The text to search for',
    credentials_file: 'The file with the keys',
    every: 'Interval',
    exclude: 'The exclusions',
    identifier: 'Folder or item',
    names: 'The list of names',
    page_groups: 'The page groups',
    prefix: 'Folder',
    record_key: 'The record key',
    retention: 'The time to keep local copies',
    secret_access_key: 'The secret access key',
    sources: 'The list of history sources',
    sql: 'The query',
    timezone: 'The time zone',
    url: 'The URL',
  }),
);

/**
 * For advice that differs between the API and the console. Whole phrases only, since a message can quote the user's
 * own names. test_console_messages.py makes the server send each.
 * @type {[RegExp, string][]}
 */
export const PHRASES = [
  [/^artifacts\.identifier: it or remote_name must/, 'identifier: it must'],
  [/^artifacts\.(?=\w+: )/, ''],
  [/; null keeps the files forever$/, '; leave it empty to keep them'],
  [/^pattern (\d+) of page_groups/, 'pattern $1'],
  [
    /^write a host in lower case.*/,
    'write a host in lower case, such as localhost, without a scheme, a port or *. For all subdomains, choose “contains” and .example.com.',
  ],
  [
    /^write a page group, or a path.*/,
    'write a page group, or a path without a host or *. For everything below a path, choose “starts with” and /admin/.',
  ],
  [/; set replace to overwrite it$/, '. Choose another name, or tick “Replace” to overwrite it.'],
  [/create a webhook with sources \(--sources\)$/, 'enter them under “History sources”'],
  [
    /; person_breakdown reads profile values/,
    '; if it is in the profile, break down by “Profile value…”',
  ],
  [/; event_breakdown splits by event name/, '; to compare events, break down by “Event name”'],
  [
    / \(the traffic report's page is \$page, and person_filters reads profile values\)/,
    ' (if it is in the profile, filter by “Profile value…”)',
  ],
  [/exactly as the project's catalog lists them/, 'exactly as they were sent'],
  [/; exact counts everyone$/, '; “Count exactly” counts everyone'],
];

/** @param {string} message */
export const inWords = (message) =>
  PHRASES.reduce((text, [phrase, words]) => text.replace(phrase, words), message).replace(
    /^[a-z_]+(?=[ :])/,
    (word) => FIELDS.get(word) ?? (word.includes('_') ? word : capitalize(word)),
  );

/**
 * @param {number} status @param {string | undefined} message Missing if a proxy responded.
 * @param {boolean} isShared
 */
export function failureText(status, message, isShared) {
  if (status === 401 && isShared) return 'This link was revoked. Ask for a new one.';
  return message ? inWords(message) : `The server responded with status ${status}.`;
}
