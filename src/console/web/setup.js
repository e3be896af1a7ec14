// SDK snippets with the project's token and this server's address, and the project's exclusions.
import { can } from './api.js';
import { card, codeBlock, empty, field, select } from './components.js';
import { div, replace } from './dom.js';
import { exclusionsCard } from './exclusions.js';

const COOKIELESS_OPTION = ", cookieless_mode: 'always'";
const COOKIELESS_ATTRIBUTE = `\n  data-config='{"cookieless_mode":"always"}'`;
const COOKIE_WARNING = '// This SDK has no cookieless mode: it stores a lasting ID in a cookie.\n';
const COOKIELESS_NOTE = ' Cookieless mode is on, so the PostHog snippets store nothing in the browser.';

/** @param {string} token @param {string} host @param {boolean} cookieless @returns {Record<string, string>} */
const snippets = (token, host, cookieless) => ({
  'PostHog, browser': `import posthog from 'posthog-js';

posthog.init('${token}', { api_host: '${host}', defaults: '2025-05-24'${cookieless ? COOKIELESS_OPTION : ''} });
posthog.capture('signup', { plan: 'pro' });`,
  'PostHog, HTML': `<script src="${host}/static/loader.js"
  data-project-token="${token}"
  data-api-host="${host}"
  data-defaults="2025-05-24"${cookieless ? COOKIELESS_ATTRIBUTE : ''}></script>`,
  'PostHog, Node.js': `import { PostHog } from 'posthog-node';

const posthog = new PostHog('${token}', { host: '${host}' });
posthog.capture({ distinctId: 'u1', event: 'signup' });
await posthog.shutdown();`,
  'PostHog, Python': `from posthog import Posthog

posthog = Posthog('${token}', host='${host}')
posthog.capture('signup', distinct_id='u1')
posthog.shutdown()`,
  'Segment, browser': `import { AnalyticsBrowser } from '@segment/analytics-next';

${cookieless ? COOKIE_WARNING : ''}const analytics = AnalyticsBrowser.load({ writeKey: '${token}', cdnURL: '${host}' });
analytics.track('signup', { plan: 'pro' });

// Record the first page, and each later page of a single-page app.
let path;
function recordView() {
  if (path !== location.pathname) analytics.page();
  path = location.pathname;
}
for (const method of ['pushState', 'replaceState']) {
  const original = history[method].bind(history);
  history[method] = (...args) => { original(...args); recordView(); };
}
addEventListener('popstate', recordView);
recordView();`,
  'Segment, Node.js': `import { Analytics } from '@segment/analytics-node';

const analytics = new Analytics({ writeKey: '${token}', host: '${host}' });
analytics.track({ userId: 'u1', event: 'signup' });
await analytics.closeAndFlush();`,
});

/** @type {import('./projects.js').Tab} */
export function setupTab(signal, { id, capture_token: token, cookieless }) {
  const exclusions = can('project:manage') && exclusionsCard(signal, id);
  if (!token) return [div('card', empty('No capture token', 'Create a capture token on the Keys tab.')), exclusions];
  const all = snippets(token, location.origin, cookieless);
  const names = Object.keys(all);
  const snippet = div('padded', codeBlock(all[names[0]]));
  const sdk = select(names.map((name) => [name, name]), names[0], (name) => replace(snippet, codeBlock(all[name])));
  const event = JSON.stringify({ api_key: token, event: 'hello', distinct_id: 'u1' });
  const note = `The token is public: it can only send events.${cookieless ? COOKIELESS_NOTE : ''}`;
  return [
    card({ title: 'Connect an SDK', note, actions: field('SDK', sdk) }, snippet),
    card({ title: 'Send a test event', note: 'It appears on the Events tab within seconds.' },
      div('padded', codeBlock(`curl ${location.origin}/capture \\\n  -d '${event}'`))),
    exclusions,
  ];
}
