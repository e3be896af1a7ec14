// Which requests the report pages make and which they save, and how their controls behave. It has a server of its own.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import { HANG_MS } from '../../tests/clients/server.mjs';
import { WEEK, addFilter, choose, event, follow, shows, view } from './analytics.mjs';
import { exampleTests } from './examples.mjs';
import { audit, browser, click, dialog, downloaded, open, page, post, rows, see, server, signIn, until } from './fixture.mjs';
import { subscriptionTests } from './subscriptions.mjs';

const REPORT = /\/(traffic|trend|funnel|retention|catalog)(\?|$)/;
const visitors = (expected, within = page) => shows(within.locator('.metrics .value').first(), [String(expected)]);
const card = (title) => page.locator('section', { has: page.getByRole('heading', { name: title, exact: true }) });
const focusIsOn = (name) => until(`the focus is on ${name}`, () =>
  page.evaluate((wanted) => document.activeElement.dataset.control === wanted, name));
const daysAgo = (days) => new Date(Date.now() - days * 864e5).toISOString();
const recentView = (user, days) => ({ event: '$pageview', distinct_id: user, timestamp: daysAgo(days), properties: { $pathname: '/' } });

let requests = [];
page.on('request', (request) => REPORT.test(request.url()) && requests.push(request));
async function requestsOf(action) {
  requests = [];
  await action();
  return requests.length;
}

// The page's clock stands still, so that a slow machine cannot age what it remembers.
let now = Date.now();
const wait = (seconds) => page.clock.setFixedTime(now += 1000 * seconds);
// Nor can the time that a report takes, since this makes every response new.
const withoutAge = async (route) => {
  const response = await route.fetch({ timeout: HANG_MS });
  await route.fulfill({ response, headers: { ...response.headers(), date: new Date(0).toUTCString() } });
};

let token;
async function send(batch, key = token) {
  await post('/batch', { api_key: key, batch });
  await server.cli('wait');
}
async function arrive(route) {
  await page.goto('about:blank');
  await open(route);
}

before(async () => {
  await server.start('--posthog-js-dir', process.env.POSTHOG_JS);
  token = await server.project('site');
  const german = { $session_id: 'ann', $geoip_country_code: 'DE', $referring_domain: 'news.example' };
  await send([
    view('ann', '24T10:00', '/', german), view('ann', '24T10:03', '/pricing', german),
    view('bob', '24T11:00', '/', { $geoip_country_code: 'DE', $referring_domain: 'news.example' }),
    view('cy', '25T11:00', '/docs', { $geoip_country_code: 'FR' }),
    ...Array(5).fill(event('order', 'ann', '24T10:03', { $session_id: 'ann', amount: '1,299.00' })),
    ...['ann', 'bob'].map((user) => event('opened', user, '26T10:00')),
    event('refund', 'bob', '26T10:00'),
  ]);
  await wait(0);
  await signIn();
});
afterEach(() => page.unrouteAll({ behavior: 'ignoreErrors' }));
after(() => Promise.all([browser.close(), server.stop()]));

test('Back and a removed filter need no request for a minute', async () => {
  await page.route(REPORT, withoutAge);
  await arrive(`projects/site/traffic?${WEEK}`);
  await visitors(3);
  const shownAt = await page.locator('.made time').getAttribute('datetime');
  const select = async () => {
    await click('order');
    await visitors(1);
  };
  const back = async () => {
    await page.goBack();
    await visitors(3);
  };
  assert.equal(await requestsOf(select), 1);
  assert.equal(requests[0].postDataJSON().max_age_seconds, undefined);
  await wait(59);
  assert.equal(await requestsOf(async () => {
    await click('Remove filter: Event is order');
    await visitors(3);
    await select();
    await back();
    await page.locator('.loading').waitFor({ state: 'detached' });
  }), 0);
  assert.equal(await page.locator('.made time').getAttribute('datetime'), shownAt);
  await wait(1);
  assert.equal(await requestsOf(select), 1);
});

test('a result that was old on arrival is forgotten sooner', async () => {
  await page.route(REPORT, async (route) => {
    const response = await route.fetch({ timeout: HANG_MS });
    const date = new Date(Date.parse((await response.json()).made_at) + 30000).toUTCString();
    await route.fulfill({ response, headers: { ...response.headers(), date } });
  });
  await arrive(`projects/site/traffic?${WEEK}`);
  await click('France');
  await visitors(1);
  await wait(31);
  assert.equal(await requestsOf(async () => {
    await click('Remove filter: Country is France');
    await visitors(3);
  }), 1);
});

test('Refresh, a change and signing out clear the memory, but a query does not', async () => {
  await page.route(REPORT, withoutAge);
  const route = `projects/site/traffic?${WEEK}`;
  const reopen = (expected) => requestsOf(async () => {
    await open(route);
    await page.locator('.result > .footnote .made').waitFor();
    await visitors(expected);
  });
  await arrive(route);
  await click('France');
  await visitors(1);
  await send([view('di', '25T12:00', '/docs', { $geoip_country_code: 'FR' })]);
  await click('Refresh');
  await visitors(2);
  await click('Remove filter: Country is France');
  await visitors(4);

  await follow('Persons');
  await see('bob', rows);
  await open('query/site');
  await click('Top events');
  await see(/rows? in /);
  assert.equal(await reopen(4), 0);

  await follow('Manage');
  await addFilter('Add exclusion', 'Path', 'is', '/docs');
  await see('Path is /docs');
  assert.equal(await reopen(2), 1);

  await server.cli('project', 'set', 'site', '--exclude', '{}');
  await click('Sign out');
  await see('Or paste a service key');
  await signIn();
  // The start page, Projects, makes a report request of its own.
  await page.locator('[data-visitors=site]:not(:has(.pending))').waitFor();
  assert.equal(await reopen(4), 1);
  assert.deepEqual(await page.evaluate(() => Object.keys(localStorage).filter((key) => localStorage[key].includes('visitors'))), []);
});

test('a project without events is not remembered', async () => {
  const key = await server.project('fresh');
  for (const tab of ['traffic', 'trends']) {
    await open(`projects/fresh/${tab}?${WEEK}`);
    await see(tab === 'traffic' ? 'Your traffic appears here' : 'This page works with');
  }
  await send([view('ann', '24T10:00', '/')], key);
  await open(`projects/fresh/traffic?${WEEK}`);
  await visitors(1);
  await follow('Trends');
  await shows(page.locator('.totals td'), ['All events', '1', '1']);
});

test('Details and its CSV have each row’s bounce rate and session length', async () => {
  await arrive(`projects/site/traffic?${WEEK}`);
  await click('Details', card('Referrers'));
  await shows(dialog.locator('th'), ['Referrer', 'Visitors', 'Views', 'Bounce rate', 'Session length']);
  await shows(dialog.locator('td'), ['news.example', '2', '3', '50%', '1m 30s', 'Direct or unknown', '2', '2', '100%', '0s']);
  await audit('details');
  assert.equal(await downloaded('Download referrers details CSV'),
    '\ufeff"Referrer","Visitors","Views","Bounce rate (%)","Session length (s)"\n"news.example",2,3,50,90\n"Direct or unknown",2,2,100,0\n');
  await click('Close');
  assert.equal(await downloaded('Download referrers CSV'), '\ufeff"Referrer","Visitors","Views"\n"news.example",2,3\n"Direct or unknown",2,2\n');
  await see('Approximate, from the visitor’s time zone', card('Countries'));
  await audit('traffic-as-of');

  await click('Entry');
  await click('order');
  await visitors(1);
  assert.equal(await downloaded('Download entry pages CSV'),
    '\ufeff"Entry page","Visitors","Sessions","Conversion (%)"\n"/",1,1,50\n');
  await click('Details', card('Entry pages'));
  await shows(dialog.locator('td'), ['/', '1', '1', '50%', '0%', '3m 0s']);
  await audit('details-conversions');
});

test('typing chooses an option, and a dialog gives the focus back', async () => {
  await arrive(`projects/site/trends?${WEEK}`);
  // The keys have their own timestamps, because the browser starts a new word after a second's pause.
  const session = await page.context().newCDPSession(page);
  const type = async (name, word) => {
    await page.getByRole('combobox', { name }).focus();
    const start = Date.now() / 1000;
    for (const [at, text] of [...word].entries()) {
      await session.send('Input.dispatchKeyEvent', { type: 'char', text, timestamp: start + 0.4 * at });
    }
  };
  // Both names begin with the same letter, so the second letter must follow the first redraw.
  await type('Event', 'op');
  await shows(page.locator('.totals td'), ['opened', '2', '2']);
  await choose('Event', '$pageview');
  await type('Break down by', 'Co');
  await shows(page.locator('.totals td'), ['Germany', '3', '2', 'France', '2', '2']);
  await focusIsOn('breakdown');

  // The element that was kept must follow the new parameters.
  await choose('Break down by', 'Profile value…');
  await click('Cancel');
  await shows(page.getByRole('combobox', { name: 'Break down by' }).locator('option:checked'), ['Country']);

  await addFilter('Add filter', 'Country', 'is', 'germany');
  await shows(page.locator('.totals td'), ['Germany', '3', '2']);
  await focusIsOn('filter');
  await click('Remove filter: Country is Germany');
  await focusIsOn('filter');

  await page.getByRole('combobox', { name: 'Period' }).focus();
  await choose('Period', 'Last 7 days');
  await choose('Period', 'All time');
  await page.waitForURL(/range=all/);
  await focusIsOn('period');
});

test('compared events keep their colours, and Refresh offers a new event', async () => {
  await arrive(`projects/site/trends?event=opened&event=missing&event=order&by=event&${WEEK}`);
  const legend = () => page.locator('.legend > span').evaluateAll((all) => all.map((each) => `${each.textContent} ${each.className}`));
  await shows(page.locator('.totals td:first-child'), ['order', 'opened']);
  assert.deepEqual(await legend(), ['opened series-0', 'order series-2']);
  await choose('Measure', 'Persons');
  await shows(page.locator('.totals td:first-child'), ['opened', 'order']);
  assert.deepEqual(await legend(), ['opened series-0', 'order series-2']);

  await send([event('renewal', 'ann', '27T10:00', { seats: 3 })]);
  await click('Refresh');
  await choose('Event 2', 'renewal');
  await addFilter('Add filter', 'seats', 'is', '3');
  await shows(page.locator('.totals td:first-child'), ['renewal']);

  await open(`projects/site/trends?event=order&filter:gt.amount=5&${WEEK}`);
  await see('a numeric filter never matches a text such as 1,299.00');
});

test('a shared page shares results, also for its live count, and retries a 429', async () => {
  const key = JSON.parse(await server.cli('key', 'create', 'site', '--scopes', 'reports:read', '--json')).token;
  const address = `${server.url}/console/#/shared/${key}`;
  const viewer = await browser.newPage();
  viewer.setDefaultTimeout(HANG_MS);
  await viewer.clock.install();
  const bodies = [];
  let refusals = 2;
  await viewer.route(REPORT, (route) => {
    bodies.push(route.request().postDataJSON());
    if (refusals-- <= 0) return route.continue();
    return route.fulfill({ status: 429, headers: { 'Retry-After': '1' }, json: { message: 'too many viewers' } });
  });
  await send([recentView('today', 0)]);
  await viewer.goto(address);
  await visitors(1, viewer);
  assert.deepEqual(bodies.slice(0, 3), Array(3).fill(bodies[0]));
  await see('Report made', viewer);
  await viewer.clock.fastForward(60000);
  await until('the live count is requested', () => bodies.some(({ days }) => days === 1));
  await viewer.getByRole('link', { name: 'Trends' }).click();
  await viewer.locator('.totals').waitFor();
  assert.equal(await viewer.locator('.examples').count(), 0);
  assert.deepEqual([...new Set(bodies.map((body) => body.max_age_seconds))], [30]);

  refusals = Infinity;
  await viewer.getByRole('combobox', { name: 'Measure' }).selectOption('Persons');
  await until('the page gives up', async () => {
    await viewer.clock.fastForward(10000);
    return viewer.getByText('too many viewers').isVisible();
  });
  await viewer.close();
});

test('the list of projects loads the visitors of visible rows, one at a time', async () => {
  const filler = Array.from({ length: 16 }, (_, at) => `m${at + 10}`);
  const batches = {
    a1: [recentView('ann', 1), recentView('bob', 2), recentView('cy', 2), recentView('ann', 10), recentView('bob', 10)],
    a2: [{ event: 'invoice', distinct_id: 'ann' }],
    a3: [recentView('ann', 1)],
    a4: [recentView('ann', 1)],
    a5: [],
    ...Object.fromEntries(filler.map((id) => [id, []])),
    z1: [recentView('ann', 1)],
  };
  for (const [id, batch] of Object.entries(batches)) {
    const key = await server.project(id);
    if (batch.length > 0) await post('/batch', { api_key: key, batch });
  }
  await server.cli('wait');
  const projectOf = (request) => request.url().split('/').at(-2);
  const cell = (id) => rows.filter({ has: page.getByRole('link', { name: id, exact: true }) }).locator('td').nth(1);
  let [running, most] = [0, 0];
  await page.route(REPORT, async (route) => {
    const id = projectOf(route.request());
    if (id === 'a3') return route.fulfill({ status: 503, json: { message: 'the engine is starting' } });
    most = Math.max(most, ++running);
    const json = await (await route.fetch({ timeout: HANG_MS })).json();
    running--;
    return route.fulfill({ json: id === 'a4' ? { ...json, sample_share: 0.25 } : json });
  });
  await page.goto('about:blank');
  requests = [];
  await open('projects');
  await shows(cell('fresh'), ['0No change']);
  for (const [id, text] of Object.entries({ a1: '3↑ 50% from 2', a2: '–', a3: '–', a4: '≈ 1None beforeCount exactly', a5: '–' })) await shows(cell(id), [text]);
  await cell('a3').getByTitle('the engine is starting').waitFor();
  await cell('a4').getByTitle('sample of 25%').waitFor();
  assert.deepEqual(requests.map(projectOf), ['site', 'fresh', 'a1', 'a2', 'a3', 'a4']);
  await cell('z1').scrollIntoViewIfNeeded();
  await shows(cell('z1'), ['1None before']);
  assert.equal(most, 1);
  await audit('project-visitors');

  const reopen = async () => {
    await follow('Overview');
    await see('Free disk space');
    requests = [];
    await follow('Projects');
  };
  await wait(59);
  await reopen();
  await shows(cell('a3'), ['–']);
  assert.deepEqual(requests.map(projectOf), ['fresh', 'a2', 'a3'], 'only a failure and weeks without views are repeated');

  await follow('Overview');
  await wait(1);
  await page.route(REPORT, () => {}); // never responds
  await reopen();
  await until('the first row loads', () => requests.length > 0);
  const [cancelled] = await Promise.all([page.waitForEvent('requestfailed', (request) => REPORT.test(request.url())), follow('Overview')]);
  await see('Free disk space');
  assert.deepEqual([cancelled, ...requests].map(projectOf), ['site', 'site']);
});

test('a new project can start with enrichment, and says where its snippet goes', async () => {
  await open('projects');
  await click('New project');
  await dialog.getByLabel('ID', { exact: true }).fill('atlas');
  await dialog.getByLabel('Enrichment').check();
  await audit('new-project');
  await click('Create project');
  await see('Paste this into the <head> of every page.');
  await see('Enrichment is on');
  await audit('new-setup');
  await send([view('ann', '24T10:00', '/', { $timezone: 'Asia/Tokyo' })], (await server.api('/api/v1/projects/atlas')).capture_token);
  await open(`projects/atlas/traffic?${WEEK}`);
  await see('Japan', card('Countries'));
  await see('Approximate, from the visitor’s time zone.', card('Countries'));
});

subscriptionTests();
exampleTests();
