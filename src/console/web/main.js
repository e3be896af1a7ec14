// The entry point: sign-in, navigation, and the view that the URL's fragment names.
import {
  TOKEN_KEY,
  api,
  caller,
  can,
  isShared,
  keyInUrl,
  loadCaller,
  sharedKey,
  signIn,
  signOut,
} from './api.js';
import {
  button,
  checkbox,
  codeBlock,
  empty,
  failure,
  field,
  form,
  link,
  loading,
  pageHeader,
} from './components.js';
import { closeDialog } from './dialog.js';
import { div, h, replace, svg } from './dom.js';
import { ignoreStrayClicks } from './double_click.js';
import { filesView } from './files.js';
import { capitalize } from './format.js';
import { historyView } from './history.js';
import { refreshAll } from './live.js';
import { overviewView } from './overview.js';
import { forgetChoices } from './project_tabs.js';
import { projectsView } from './projects.js';
import { queryView } from './query.js';
import { routePath, setStartPage } from './route.js';
import { sharedView } from './shared.js';

/** @typedef {(signal: AbortSignal, path: string[]) => Promise<import('./dom.js').Content>} View */

/** @type {{ name: string, view: View, allowed: () => boolean, icon: string }[]} */
const SECTIONS = [
  {
    name: 'projects',
    view: projectsView,
    allowed: () => can('instance:admin') || caller.project !== null,
    icon: 'M3 3h5v5H3zM12 3h5v5h-5zM3 12h5v5H3zM12 12h5v5h-5z',
  },
  {
    name: 'overview',
    view: overviewView,
    allowed: () => can('instance:admin'),
    icon: 'M2 10h4l2-6 4 12 2-6h4',
  },
  {
    name: 'query',
    view: queryView,
    allowed: () => can('query:read'),
    icon: 'M3 5l5 5-5 5M11 15h6',
  },
  {
    name: 'history',
    view: historyView,
    allowed: () => can('history:read'),
    icon: 'M10 3a7 7 0 1 0 0 14a7 7 0 1 0 0-14M10 6v4l3 2',
  },
  {
    name: 'files',
    view: filesView,
    allowed: () => can('deliveries:read'),
    icon: 'M4 3h7l5 5v9H4zM11 3v5h5',
  },
];

/** Besides the reports. */
const PAGES_WITH_PERSONS = /^#\/(query|projects\/[^/]+\/(persons|events|rejected|quarantine))\b/;

const app = /** @type {HTMLElement} */ (document.getElementById('app'));
let currentView = new AbortController();

function leaveView() {
  closeDialog();
  currentView.abort();
  currentView = new AbortController();
  return currentView.signal;
}

const brand = () =>
  div('brand', h('img', { src: 'logo.svg', alt: '', width: 28, height: 28 }), 'Tallyman');

/** @param {unknown} [reason] */
function showSignIn(reason) {
  leaveView();
  forgetChoices();
  caller.scopes = [];
  // The session may still be valid, as when the server was restarting.
  const retry = localStorage.getItem(TOKEN_KEY) ? route : undefined;
  const problem = div('', reason ? failure(reason, retry) : null);
  const key = h('input', {
    type: 'password',
    required: true,
    placeholder: 'tms_…',
    autocomplete: 'off',
  });
  /** @param {FormData} data */
  const submit = (data) =>
    signIn({ key: key.value, remember: data.has('remember') }).then(route, (error) =>
      replace(problem, failure(error)),
    );
  document.title = 'Sign in · Tallyman';
  replace(
    app,
    h(
      'main',
      { class: 'sign-in' },
      brand(),
      form(
        'card stack',
        submit,
        h('h1', {}, 'Sign in'),
        problem,
        h('p', {}, 'Run this on the server, then open the link it prints:'),
        codeBlock('tallyman console'),
        field('Or paste a service key', key),
        checkbox('Keep me signed in for 30 days', 'remember'),
        h('button', { class: 'primary' }, 'Sign in'),
      ),
    ),
  );
}

/** @param {string | undefined} active */
function sidebar(active) {
  const links = SECTIONS.filter(({ allowed }) => allowed()).map(({ name, icon }) =>
    h(
      'a',
      { href: `#/${name}`, 'aria-current': name === active && 'page' },
      svg('svg', { viewBox: '0 0 20 20', 'aria-hidden': 'true' }, svg('path', { d: icon })),
      capitalize(name),
    ),
  );
  return h(
    'header',
    { class: 'sidebar' },
    brand(),
    h('nav', { 'aria-label': 'Main' }, links),
    div(
      'account',
      div('muted', can('instance:admin') ? 'Administrator' : caller.name),
      button('Sign out', () => signOut().then(() => showSignIn())),
    ),
  );
}

/** @type {View} */
const unavailableView = async () => [
  pageHeader('Not available', ''),
  div(
    'card',
    empty(
      'Nothing to show here',
      'This page does not exist, or your key lacks the scope for it.',
      link('Go to the start page', '', 'button'),
    ),
  ),
];

/** @param {AbortSignal} signal */
async function anyProjectHasEvents(signal) {
  // The overview shows why this failed.
  const { projects } = await api('/api/v1/activity', { signal }).catch(() => ({ projects: [] }));
  return projects.some(
    (/** @type {import('./api.js').Json} */ { delivery }) =>
      delivery.last_success || delivery.pending,
  );
}

/** @param {AbortSignal} signal */
async function startSection(signal) {
  if (can('instance:admin')) return (await anyProjectHasEvents(signal)) ? 'projects' : 'overview';
  // A project has only its Setup tab for a key that just reads the history.
  const usesProject = can('query:read', 'events:read', 'deliveries:read', 'project:manage');
  if (can('history:read') && !usesProject) return 'history';
  return SECTIONS.find(({ allowed }) => allowed())?.name;
}

/** @param {AbortSignal} signal */
async function showView(signal) {
  const [named, ...path] = routePath().slice(2).split('/');
  const name = named || (await startSection(signal));
  if (signal.aborted) return;
  if (!named)
    setStartPage(
      name === 'projects' && caller.project ? `projects/${caller.project}` : (name ?? ''),
    );
  const section = SECTIONS.find((each) => each.allowed() && each.name === name);
  const view = isShared ? sharedView : (section?.view ?? unavailableView);
  const main = h('main', { tabindex: -1 }, loading());
  replace(
    app,
    isShared
      ? div('shared', main, h('footer', {}, brand()))
      : div('shell', sidebar(section?.name), main),
  );
  main.focus();
  try {
    replace(main, await view(signal, path));
  } catch (error) {
    replace(main, pageHeader(capitalize(section?.name ?? ''), ''), failure(error, route));
  }
  for (const tab of main.querySelectorAll('.tabs [aria-current]'))
    tab.scrollIntoView({ block: 'nearest', inline: 'center' });
  if (!signal.aborted) document.title = `${main.querySelector('h1')?.textContent} · Tallyman`;
}

async function route() {
  const signal = leaveView();
  if (keyInUrl() !== sharedKey) return location.reload();
  if (isShared) return showView(signal);
  const code = /^#(\w+)$/.exec(location.hash)?.[1];
  try {
    if (code) {
      history.replaceState(null, '', location.pathname);
      await signIn({ code });
    }
    if (!localStorage.getItem(TOKEN_KEY)) return showSignIn();
    if (code || caller.scopes.length === 0) await loadCaller();
    if (!signal.aborted) await showView(signal);
  } catch (error) {
    if (!signal.aborted) showSignIn(error);
  }
}

/** Whether the page or one of its dialogs can show a person's data. */
const canShowPerson = () =>
  app.querySelector('.stack.result') !== null ||
  [...app.querySelectorAll('[aria-current="page"]')].some((tab) =>
    PAGES_WITH_PERSONS.test(tab.getAttribute('href') ?? ''),
  );

addEventListener('hashchange', route);
addEventListener('sessionend', () =>
  showSignIn('Your session has ended. Sign in again to continue.'),
);
addEventListener('linkend', route);
// Other pages keep their dialogs, which can hold a half-filled form or a secret that is shown once.
addEventListener('erasure', () => (canShowPerson() ? route() : refreshAll()));
// Another tab signed in or out.
addEventListener('storage', (event) => event.key === TOKEN_KEY && !isShared && location.reload());
ignoreStrayClicks();
route();
