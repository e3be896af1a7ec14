// The site script and SDK snippets with the project's token and this server's address, and the project's report settings.
import { can } from './api.js';
import { card, codeBlock, empty, field, notice, prose, select } from './components.js';
import { div, replace } from './dom.js';
import { enrichmentCard } from './enrichment.js';
import { exclusionsCard } from './exclusions.js';
import { live } from './live.js';
import { pageGroupsCard } from './page_groups.js';
import { projectStatus } from './reports.js';

const COOKIE_WARNING = '// This SDK has no cookieless mode: it stores a lasting ID in a cookie.\n';
const REFRESH_MS = 5000;
const WEBSITE = 'Website';
const POSTHOG_NOTE =
  'posthog-js also records clicks and their texts, and query strings. Use it instead of the Website script, not beside it.';
const LOADING_NOTE =
  'No event has arrived yet. The tag must not be a module, and a cache plugin must not copy or combine the script. A page on `localhost` counts only if this server is there too.';
const MARKUP_NOTE =
  'To record a click without any code, give the element an attribute such as `data-tallyman="signup"`. On a form, it records the submission. To leave out your own visits, open the site once in each browser with `#tallyman-ignore` after its address.';
const CALLS = `// Record an event of your own.
(window.tallyman ||= []).push(['track', 'signup', { plan: 'pro' }]);

// On every signed-in page. That day's views from the same address and browser then count as the user's.
(window.tallyman ||= []).push(['identify', 'u42', { email: 'ann@example.org' }]);

// On every page, once the visitor has agreed to a cookie. Retention needs this or identify.
(window.tallyman ||= []).push(['remember', true]);`;

// An option of posthog-js.
const COOKIELESS = "cookieless_mode: 'always'";

/** @param {string} host @param {string[]} options */
const allOptions = (host, options) => [
  `api_host: '${host}'`,
  'disable_surveys: true',
  "defaults: '2025-05-24'",
  ...options,
];

/** @param {string} token @param {string} host @param {string[]} options @returns {Record<string, string>} */
const snippets = (token, host, options) => ({
  [WEBSITE]: `<script async src="${host}/static/site.js?key=${token}"></script>`,
  // posthog-js expects an array of calls, with the arguments of `init` in its field `_i`.
  // The SDK misses hash routes and restored pages, and would measure a restored page's earlier view again.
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
    function route() { return String(location.hash.match('^#!?/[^?#]+')); }
    var path = location.pathname, last = route(), restored;
    function moved() {
      var isView = path === location.pathname && last !== route() && !('capture_pageview' in options);
      path = location.pathname;
      last = route();
      if (isView && window.posthog.__loaded) window.posthog.capture('$pageview');
    }
    ['pushState', 'replaceState'].forEach(function (name) {
      var original = history[name];
      history[name] = function () { original.apply(this, arguments); moved(); };
    });
    addEventListener('popstate', moved);
    addEventListener('pageshow', function (event) {
      restored = event.persisted && options.capture_pageview !== false;
      if (restored) window.posthog.capture('$pageview');
      restored = false;
    });
    options.before_send = [function (event) {
      for (var name in restored && event.properties) if (name.indexOf('$prev_pageview_') === 0) delete event.properties[name];
      return event;
    }].concat(options.before_send || []);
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

/** @param {string} name @param {import('./api.js').Json} project */
function notesFor(name, project) {
  const paste = 'Paste this into the `<head>` of every page.';
  if (name === WEBSITE)
    return [`${paste} It stores nothing in the browser, and sends no query strings or texts.`];
  const stores = project.cookieless
    ? 'Cookieless mode is on, so it stores nothing in the browser.'
    : 'It sets a cookie for a year.';
  return [
    ...(name === 'PostHog, HTML' ? [paste] : []),
    ...(['PostHog, HTML', 'PostHog, browser'].includes(name) ? [`${POSTHOG_NOTE} ${stores}`] : []),
  ];
}

/** Says what can keep the script from working, until the first event. @param {AbortSignal} signal @param {string} id */
const loadingNote = (signal, id) =>
  live(
    signal,
    async (current) => {
      const { delivery } = await projectStatus(id, current);
      return !delivery.last_success && !delivery.pending && notice(prose(LOADING_NOTE));
    },
    REFRESH_MS,
  );

/** @type {import('./projects.js').Tab} */
export function setupTab(signal, project) {
  const { id, capture_token: token, cookieless } = project;
  const settings = can('project:manage')
    ? [enrichmentCard(project), exclusionsCard(signal, id), pageGroupsCard(signal, id)]
    : [];
  if (!token)
    return [
      div('card', empty('No capture token', 'Create a capture token on the Keys tab.')),
      ...settings,
    ];
  const all = snippets(token, location.origin, cookieless ? [COOKIELESS] : []);
  const names = Object.keys(all);
  const snippet = div('padded snippet stack');
  const waiting = can('events:read', 'query:read') && loadingNote(signal, id);
  const sdk = select(
    names.map((name) => [name, name]),
    names[0],
    showSnippet,
  );
  function showSnippet() {
    replace(
      snippet,
      notesFor(sdk.value, project).map((note) => div('', prose(note))),
      codeBlock(all[sdk.value]),
      sdk.value === WEBSITE && [
        waiting,
        div('', prose(MARKUP_NOTE)),
        div('', 'These calls are optional:'),
        codeBlock(CALLS),
      ],
    );
  }
  showSnippet();
  const event = JSON.stringify({ api_key: token, event: 'hello', distinct_id: 'u1' });
  const note = 'The token is public: it can only send events.';
  return [
    card({ title: 'Connect an SDK', note, actions: field('SDK', sdk) }, snippet),
    card(
      { title: 'Send a test event', note: 'It appears on the Events tab within seconds.' },
      div('padded', codeBlock(`curl ${location.origin}/capture \\\n  -d '${event}'`)),
    ),
    ...settings,
  ];
}
