// Requests to the server, and the session that authenticates them.
import { announceChange } from './memory.js';
import { failureText } from './messages.js';

/** @typedef {Record<string, any>} Json An object from a response; /api/v1/openapi.json describes them. */
/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {Record<string, string | number | boolean | undefined | null>} [query] Empty values are left out.
 * @property {Json | string} [body] A string is sent as it is.
 * @property {AbortSignal} [signal]
 * @property {string} [accept] The media type to ask for.
 * @property {boolean} [readOnly] Marks a POST that changes nothing. Any change makes all tabs forget their reports.
 * @property {number} [allow] An error status that is returned instead of thrown.
 */

export const TOKEN_KEY = 'tallyman.csrf';
const SESSION = '/api/v1/session';
const VIEWER_RETRIES_MAX = 30;
const JITTER_SECONDS_MAX = 8;

/** The key of a shared link. It is in the fragment, which browsers send neither in requests nor as Referer. */
export const keyInUrl = () => /^#\/shared\/(\w*)/.exec(location.hash)?.[1];
/** A page is either shared or signed in for as long as it is loaded. */
export const sharedKey = keyInUrl();
export const isShared = sharedKey !== undefined;

/** @type {{ name: string, project: string | null, project_name?: string, project_timezone?: string, scopes: string[] }} */
export const caller = { name: '', project: null, scopes: [] };

/** Whether the caller has one of the scopes. @param {string[]} scopes */
export const can = (...scopes) => scopes.some((scope) => caller.scopes.includes(scope));

export const canSave = () => can('reports:write', 'project:manage');

/** @param {string} project */
export const projectPath = (project) => `/api/v1/projects/${encodeURIComponent(project)}`;

/** Aborts with the first of the signals. Safari lacks AbortSignal.any before 17.4. @param {AbortSignal[]} signals */
export function anySignal(...signals) {
  const any = new AbortController();
  for (const signal of signals) {
    if (signal.aborted) any.abort();
    signal.addEventListener('abort', () => any.abort(), { signal: any.signal });
  }
  return any.signal;
}

/**
 * A shared page only reads, so it can repeat a request that got 429. The random part of each wait
 * keeps a crowd of viewers from returning together. After an abort, the next fetch sends nothing.
 * @param {URL} url @param {RequestInit} init
 */
async function fetchWithRetries(url, init) {
  for (let retries = 0; ; retries++) {
    const response = await fetch(url, init);
    if (response.status !== 429 || !isShared || retries === VIEWER_RETRIES_MAX) return response;
    const asked = Number(response.headers.get('Retry-After')) || 1;
    const jitter = Math.random() * Math.min(2 ** retries, JITTER_SECONDS_MAX);
    await new Promise((resolve) => setTimeout(resolve, 1000 * (asked + jitter)));
  }
}

/** @param {string} path @param {Options} options */
export async function request(
  path,
  { method = 'GET', query = {}, body, signal, allow, accept, readOnly = method === 'GET' } = {},
) {
  const url = new URL(path, location.origin);
  for (const [name, value] of Object.entries(query)) {
    if (value != null && value !== '') url.searchParams.set(name, String(value));
  }
  const token = isShared ? null : localStorage.getItem(TOKEN_KEY);
  const headers = {
    ...(isShared ? { Authorization: `Bearer ${sharedKey}` } : { 'X-Tallyman-CSRF': token ?? '' }),
    Accept: accept ?? '*/*',
    ...(body ? { 'Content-Type': 'application/json' } : {}),
  };
  const text = typeof body === 'object' ? JSON.stringify(body) : body;
  const credentials = isShared ? 'omit' : 'same-origin';
  const init = { method, headers, signal, body: text };
  const response = await fetchWithRetries(url, { ...init, credentials }).catch(() => null);
  if (!readOnly) announceChange(); // a request that failed may have made its change too
  if (!response) signal?.throwIfAborted();
  if (!response) throw new Error('The server did not respond. Check that it is running.');
  if (response.ok || response.status === allow) return response;
  const signingIn = path === SESSION && method === 'POST';
  if (response.status === 401 && !signingIn && token && token === localStorage.getItem(TOKEN_KEY)) {
    localStorage.removeItem(TOKEN_KEY);
    dispatchEvent(new Event('sessionend'));
  }
  if (response.status === 401 && isShared && path !== SESSION) dispatchEvent(new Event('linkend'));
  const error = await response.json().catch(() => ({}));
  throw new Error(failureText(response.status, error.message, isShared), {
    cause: response.status,
  });
}

export const keepsNumbers = 'rawJSON' in JSON;

/**
 * Parses JSON. Numbers that a double would change stay as written, and JSON.stringify restores them.
 * @param {string} text @returns {any}
 */
export function parseExact(text) {
  /** @param {string} _key @param {unknown} value @param {{ source: string }} [context] */
  const keep = (_key, value, context) =>
    typeof value === 'number' && context && String(value) !== context.source
      ? Reflect.get(JSON, 'rawJSON')(context.source)
      : value;
  return JSON.parse(text, keep);
}

/** @param {string} path @param {Options} [options] @returns {Promise<Json>} */
export async function api(path, options) {
  const response = await request(path, options);
  return response.status === 204 ? {} : response.json();
}

/** For responses that hold users' data. @param {string} path @param {Options} [options] @returns {Promise<Json>} */
export const apiExact = async (path, options) =>
  parseExact(await (await request(path, options)).text());

/** @param {string} path @param {Json} [body] */
export const post = (path, body) => api(path, { method: 'POST', body });

/** @param {string} project @param {string} sql @param {AbortSignal} signal @param {Json} [params] */
export const runSql = (project, sql, signal, params) =>
  apiExact(`${projectPath(project)}/query`, {
    method: 'POST',
    readOnly: true,
    body: { sql, params },
    signal,
  });

/** An SQL string literal. @param {string} text */
export const quote = (text) => `'${text.replace(/['\\]/g, '\\$&')}'`;

/** The projects that the caller can open. @param {AbortSignal} signal @returns {Promise<Json[]>} */
export async function listProjects(signal) {
  const { projects } = await api('/api/v1/projects', { signal });
  return projects.filter(
    (/** @type {Json} */ { id }) => can('instance:admin') || id === caller.project,
  );
}

const REMEMBERED_KEY = 'tallyman.remembered';
const SIGNED_OUT_KEY = 'tallyman.signed-out'; // exists for a moment, as a signal to other tabs

/** Where the user's own text, such as SQL, is kept: beyond the tab only with "Keep me signed in". */
export const userStorage = () =>
  localStorage.getItem(REMEMBERED_KEY) ? localStorage : sessionStorage;

/** @param {Storage} storage */
function forgetStored(storage) {
  for (const key of Object.keys(storage)) {
    if (key.startsWith('tallyman.')) storage.removeItem(key);
  }
}

/** @param {{ code: string } | { key: string, remember: boolean }} credential */
export async function signIn(credential) {
  const { csrf_token: token } = await post(SESSION, credential);
  const remembered = 'remember' in credential && credential.remember;
  if (!remembered) forgetStored(localStorage);
  localStorage.setItem(TOKEN_KEY, token);
  if (remembered) localStorage.setItem(REMEMBERED_KEY, 'true');
}

export async function signOut() {
  await api(SESSION, { method: 'DELETE' });
  localStorage.setItem(SIGNED_OUT_KEY, 'true');
  forgetStored(localStorage);
  forgetStored(sessionStorage);
}

// Other tabs of the session have their own drafts.
addEventListener('storage', ({ key, newValue }) => {
  if (key === SIGNED_OUT_KEY && newValue !== null) forgetStored(sessionStorage);
});

export async function loadCaller() {
  Object.assign(caller, await api(SESSION));
}
