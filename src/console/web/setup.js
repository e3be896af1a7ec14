// SDK snippets with the project's token and this server's address, and the project's report settings.
import { api, can, projectPath } from './api.js';
import { button, card, codeBlock, empty, field, prose, select } from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';
import { enrichmentCard } from './enrichment.js';
import { exclusionsCard } from './exclusions.js';
import { pageGroupsCard } from './page_groups.js';

const COOKIE_WARNING = '// This SDK has no cookieless mode: it stores a lasting ID in a cookie.\n';
const COOKIELESS_NOTE =
  ' Cookieless mode is on, so the PostHog snippets store nothing in the browser.';

// Options of posthog-js.
const COOKIELESS = "cookieless_mode: 'always'";
/** Not the default, because posthog-js then also counts a jump to an anchor as a view. */
const HASH_ROUTES =
  'capture_pageview: { path: true, hash: true }, disable_capture_url_hashes: false';

/** @param {string} host @param {string[]} options */
const allOptions = (host, options) => [
  `api_host: '${host}'`,
  'disable_surveys: true',
  "defaults: '2025-05-24'",
  ...options,
];

/** @param {string} token @param {string} host @param {string[]} options @returns {Record<string, string>} */
const snippets = (token, host, options) => ({
  // posthog-js expects an array of calls, with the arguments of `init` in its field `_i`.
  // Tag managers accept only ES5 syntax, and a comment would break a site that joins its lines.
  'PostHog, HTML': `<script>
  (function (token, options) {
    if (window.posthog && window.posthog.init) return;
    function recorder() {
      return new Proxy([], {
        get: function (calls, name) {
          if (name in calls || /^(_|Symbol|then$|posthog$)/.test(String(name))) return calls[name];
          return function () { calls.push([name].concat([].slice.call(arguments))); };
        },
      });
    }
    window.posthog = recorder();
    window.posthog.people = recorder();
    window.posthog._i = [[token, options, 'posthog']];
    var script = document.createElement('script');
    script.async = true;
    script.src = options.api_host + '/static/array.js';
    if (document.currentScript) script.nonce = document.currentScript.nonce;
    document.head.appendChild(script);
    addEventListener('pageshow', function (event) {
      if (event.persisted && options.capture_pageview !== false) window.posthog.capture('$pageview');
    });
  })('${token}', {
    ${allOptions(host, options).join(',\n    ')},
  });
</script>`,
  'PostHog, browser': `import posthog from 'posthog-js';

posthog.init('${token}', { ${allOptions(host, options).join(', ')} });`,
  'PostHog, Node.js': `import { PostHog } from 'posthog-node';

const posthog = new PostHog('${token}', { host: '${host}' });
posthog.capture({ distinctId: 'u1', event: 'signup' });
await posthog.shutdown();`,
  'PostHog, Python': `from posthog import Posthog

posthog = Posthog('${token}', host='${host}')
posthog.capture('signup', distinct_id='u1')
posthog.shutdown()`,
  'Segment, browser': `import { AnalyticsBrowser } from '@segment/analytics-next';

${options.includes(COOKIELESS) ? COOKIE_WARNING : ''}const analytics = AnalyticsBrowser.load({ writeKey: '${token}', cdnURL: '${host}' });

// Record the first page, and each later page of a single-page app.
let lastPage;
function recordView() {
  const { origin, pathname, search, hash } = location;
  const route = hash.match('^#!?/[^?#]+')?.[0] ?? ''; // #/pricing is a page, but #faq is not
  if (lastPage === pathname + route) return;
  lastPage = pathname + route;
  // Without these values, the SDK would use the canonical link.
  analytics.page({ path: pathname, url: origin + pathname + search + route });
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

/** @param {string} id @param {boolean} enabled */
function cookielessCard(id, enabled) {
  const confirm = enabled ? 'Turn off' : 'Turn on';
  async function action() {
    await api(projectPath(id), { method: 'PATCH', body: { cookieless: !enabled } });
    dispatchEvent(new Event('hashchange')); // loads the project and its snippets again
  }
  const change = () =>
    ask(
      { title: `${confirm} cookieless mode?`, confirm, action },
      h(
        'p',
        {},
        enabled
          ? 'This tab will show snippets that use cookies. Until you replace the one on your site, its visitors still get a daily ID.'
          : 'This applies to new events. Your site must also use the cookieless snippet, which this tab will show.',
      ),
    );
  return card(
    { title: `Cookieless mode is ${enabled ? 'on' : 'off'}`, actions: button(confirm, change) },
    div(
      'padded muted',
      'This mode identifies PostHog visitors by a daily hash of their address and user agent, and stores neither.',
    ),
  );
}

/** @type {import('./projects.js').Tab} */
export function setupTab(signal, project) {
  const { id, capture_token: token, cookieless } = project;
  const settings = can('project:manage')
    ? [
        enrichmentCard(project),
        cookielessCard(id, cookieless),
        exclusionsCard(signal, id),
        pageGroupsCard(signal, id),
      ]
    : [];
  if (!token)
    return [
      div('card', empty('No capture token', 'Create a capture token on the Keys tab.')),
      ...settings,
    ];
  const options = cookieless ? [COOKIELESS] : [];
  const all = snippets(token, location.origin, options);
  const withHashRoutes = snippets(token, location.origin, [...options, HASH_ROUTES]);
  const names = Object.keys(all);
  const snippet = div('padded snippet stack');
  const sdk = select(
    names.map((name) => [name, name]),
    names[0],
    showSnippet,
  );
  const routes = select(
    [
      ['path', '/pricing'],
      ['hash', '/#/pricing'],
    ],
    'path',
    showSnippet,
  );
  function showSnippet() {
    const text = (routes.value === 'hash' ? withHashRoutes : all)[sdk.value];
    replace(
      snippet,
      text.startsWith('<script>') && div('', prose('Paste this into the `<head>` of every page.')),
      codeBlock(text),
    );
  }
  showSnippet();
  const event = JSON.stringify({ api_key: token, event: 'hello', distinct_id: 'u1' });
  const note = `The token is public: it can only send events.${cookieless ? COOKIELESS_NOTE : ''}`;
  return [
    card(
      { title: 'Connect an SDK', note, actions: [field('SDK', sdk), field('URL style', routes)] },
      snippet,
    ),
    card(
      { title: 'Send a test event', note: 'It appears on the Events tab within seconds.' },
      div('padded', codeBlock(`curl ${location.origin}/capture \\\n  -d '${event}'`)),
    ),
    ...settings,
  ];
}
