// The read-only page that a shared link opens. It never touches the browser's own sign-in.
import { caller, loadCaller, sharedKey } from './api.js';
import { empty, failure, pageHeader } from './components.js';
import { div } from './dom.js';
import { tabbed } from './project_tabs.js';
import { REPORT_TABS } from './projects.js';

const CHECK_MS = 60000;

/** @param {string} reason */
const unusable = (reason) => [
  pageHeader('Shared reports', ''),
  div('card', empty('This link does not work', reason)),
];

/** Ends the page once its link is revoked, also if it has no reason to request a report. @param {AbortSignal} signal */
function watchKey(signal) {
  const check = () =>
    document.hidden ||
    loadCaller().catch((error) => error.cause === 401 && dispatchEvent(new Event('linkend')));
  const timer = setInterval(check, CHECK_MS);
  signal.addEventListener('abort', () => clearInterval(timer));
}

/** @type {import('./main.js').View} */
export async function sharedView(signal, [, tabName]) {
  try {
    await loadCaller();
  } catch (error) {
    if (error instanceof Error && error.cause === 401)
      return unusable('It was revoked, or is incomplete. Ask for a new one.');
    return [pageHeader('Shared reports', ''), failure(error, () => location.reload())];
  }
  if (caller.scopes.join() !== 'reports:read')
    return unusable('A shared link needs a key with only the scope `reports:read`.');
  if (!signal.aborted) watchKey(signal);
  return [
    pageHeader(caller.project_name || String(caller.project), 'Shared reports, read-only'),
    ...tabbed(
      signal,
      { id: caller.project, timezone: caller.project_timezone },
      `shared/${sharedKey}`,
      REPORT_TABS,
      tabName,
    ),
  ];
}
