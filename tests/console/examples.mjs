// The examples in Trends, with the events that posthog-js sends from a small site, and posthog-node from its server.
import assert from 'node:assert/strict';
import http from 'node:http';
import { test } from 'node:test';
import { PostHog } from 'posthog-node';
import { HANG_MS } from '../../tests/clients/server.mjs';
import { choose, follow, shows } from './analytics.mjs';
import { MARKUP, audit, browser, click, dialog, open, page, post, see, server, until } from './fixture.mjs';

// posthog-js ignores automated browsers.
const USER_AGENT = 'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36';
function hideAutomation(userAgent) {
  Object.defineProperty(navigator, 'userAgent', { value: userAgent });
  Object.defineProperty(navigator, 'webdriver', { value: false });
  Object.defineProperty(navigator, 'userAgentData', { value: undefined });
}

// The page can scroll by 2,000 pixels. No link is followed.
const sitePage = (snippet) => `<!doctype html><head><title>Shop</title>${snippet}</head>
<body style="margin: 0; height: 2600px" onclick="event.preventDefault()"><nav style="position: fixed">
<a href="https://partner.example/offer">Partner</a>
<a href="/files/guide.pdf"><span>Guide</span></a>
<a href="/files/terms.pdf#page=3">Guide</a>
<a href="https://cdn.example/app.ZIP?v=2">App</a>
<a href="/about">About</a>
<button class="zip-code">Find a shop</button>
<button onclick="history.pushState(null, '', '/pricing')">Pricing</button></nav>`;

const failingPage = (snippet) => `<!doctype html><head><title>Shop</title>
${snippet.replace('defaults:', 'capture_exceptions: true, defaults:')}<script src="/app.js"></script></head>
<button onclick="openOrder(1041)">First</button><button onclick="openOrder(20977)">Second</button>`;
const APP_SCRIPT = `function findOrder(id) {
  throw new RangeError('Order ' + id + ' not found');
}
function openOrder(id) { findOrder(id); }`;

// Serves `html` with the snippet that Setup prints.
async function startSite(t, project, html) {
  const token = await server.project(project);
  await open(`projects/${project}/setup`);
  await page.getByRole('combobox', { name: 'SDK' }).selectOption('PostHog, HTML');
  await see(token);
  const home = html(await page.locator('pre').first().textContent());
  const site = http.createServer(({ url }, response) => (url === '/app.js'
    ? response.writeHead(200, { 'Content-Type': 'text/javascript' }).end(APP_SCRIPT)
    : response.writeHead(200, { 'Content-Type': 'text/html' }).end(home)));
  await new Promise((done) => site.listen(0, '127.0.0.1', done));
  t.after(() => site.close());
  const stored = (name) => server.query(`SELECT uuid FROM events WHERE event = '${name}'`, project);
  const sent = (name, count) => until(`${count} of ${name}`, async () => (await stored(name)).length === count, { pause: 500 });
  return { token, sent, url: `http://127.0.0.1:${site.address().port}/` };
}

async function newVisitor() {
  const visitor = await browser.newPage({ viewport: { width: 800, height: 600 } });
  visitor.setDefaultTimeout(HANG_MS);
  await visitor.addInitScript(hideAutomation, USER_AGENT);
  return visitor;
}

async function visit({ url, sent }) {
  const visitor = await newVisitor();
  const scroll = (y) => visitor.evaluate((top) => new Promise((done) => {
    window.addEventListener('scroll', () => setTimeout(done), { once: true });
    window.scrollTo(0, top);
  }), y);
  await visitor.goto(url);
  await sent('$pageview', 1);
  for (const text of ['Partner', 'Partner', 'Guide', 'Guide', 'App', 'About', 'Find a shop']) await visitor.getByText(text).first().click();
  await visitor.getByText('Guide').last().click();
  await scroll(500);
  await visitor.getByText('Pricing').click();
  await sent('$pageview', 2);
  await scroll(2000);
  await visitor.goto('about:blank');
  await sent('$pageleave', 1);
  await sent('$autocapture', 9);
  await visitor.close();
}

const column = (at) => page.locator(`.totals td:nth-child(${at})`);
const offered = page.locator('.examples a');

async function showExamples() {
  await page.locator('.result .made').waitFor();
  if (await page.getByRole('button', { name: 'Show examples' }).isVisible()) await click('Show examples');
}

async function example(label, headings, expected) {
  await showExamples();
  await follow(label);
  await shows(page.locator('.result h2'), [label]);
  await shows(page.locator('.totals th'), headings);
  const [names, values] = [await column(1).allTextContents(), await column(2).allTextContents()];
  assert.deepEqual(Object.fromEntries(names.map((name, at) => [name, values[at]])), expected);
  const [table, chart] = [await page.locator('.totals').boundingBox(), await page.locator('.result .tall').boundingBox()];
  assert.ok(table.y < chart.y, 'the table comes first');
  assert.match(page.url(), /[?&]days=7\b/);
  assert.equal(await page.locator('.problems').count(), 0);
  await audit(label);
}

async function stackOf(error) {
  await click(error);
  await click('Show the latest event', dialog);
  return (await dialog.getByRole('group', { name: 'Stack trace' }).textContent()).split('\n');
}

const exception = (list, timestamp, properties = {}) =>
  ({ event: '$exception', distinct_id: 'ann', timestamp, properties: { $exception_list: list, ...properties } });

export function exampleTests() {
  test('scroll depth lists the most viewed page first, also once it is saved', async () => {
    const left = (path, depth) => ({
      event: '$pageleave',
      distinct_id: 'ann',
      properties: { $prev_pageview_pathname: path, $prev_pageview_max_scroll_percentage: depth, $prev_pageview_duration: 96.2 },
    });
    await post('/batch', { api_key: await server.project('blog'), batch: [left('/', 0.2), left('/', 0.3814), left('/rare', 1)] });
    await server.cli('wait');
    const catalogs = [];
    const note = (request) => request.url().includes('/catalog') && catalogs.push(request.url().includes('names_only'));
    page.on('request', note);
    await open('projects/blog/trends');
    await shows(column(2), ['3']);
    assert.deepEqual(catalogs, [true], 'the page does not ask for properties');
    await click('Show examples');
    await offered.first().waitFor();
    page.off('request', note);
    assert.deepEqual(catalogs, [true, false]);
    await shows(offered, ['Scroll depth']);
    await follow('Scroll depth');
    await shows(column(1), ['/', '/rare']);
    await click('Save');
    await dialog.getByLabel('Name', { exact: true }).fill('How far they read');
    await click('Save report');
    await see('Report saved');
    await follow('Saved');
    await page.locator('.made time').waitFor();
    await shows(page.locator('.legend > span'), ['/', '/rare']);
    await shows(column(2), ['29%', '100%']);
    await follow('How far they read');
    await page.waitForURL(/trends\?saved=/);
    await page.getByRole('combobox', { name: 'Measure' }).waitFor();
    await shows(page.locator('.result h2'), ['Scroll depth']);
    await shows(column(1), ['/', '/rare']);
    await choose('Measure', 'Sum');
    await shows(column(1), ['/rare', '/']);
    await shows(page.locator('.result h2'), ['$pageleave, $pageview']);
    await open('projects/blog/trends?event=$pageleave&count=mean&of=$prev_pageview_duration');
    await shows(column(2), ['1m 36s']);
  });

  test('an example is offered only if the project has what it reads', async () => {
    const batch = ['$pageview', '$pageleave', '$autocapture', '$exception'].map((event) => ({ event, distinct_id: 'ann' }));
    await post('/batch', { api_key: await server.project('imported'), batch });
    await server.cli('wait');
    await open('projects/imported/trends');
    await shows(column(2), ['4']);
    await click('Show examples');
    await see('No example fits the recent events.');
    assert.equal(await offered.count(), 0);
  });

  test('the examples show scroll depth, outbound links and downloads', async (t) => {
    await visit(await startSite(t, 'shop', sitePage));
    await open('projects/shop/trends?days=7');
    await click('Show examples');
    await shows(offered, ['Scroll depth', 'Outbound links', 'Downloads']);
    await example('Scroll depth', ['Page that was left', 'Mean', 'Persons', 'Events', 'Values'], { '/': '25%', '/pricing': '100%' });
    await example('Outbound links', ['Outbound link', 'Events', 'Persons'],
      { 'https://partner.example/offer': '2' });
    await example('Downloads', ['Downloaded file', 'Events', 'Persons'],
      { '/files/guide.pdf': '2', '/files/terms.pdf': '1', 'https://cdn.example/app.ZIP': '1' });
    await page.getByRole('combobox', { name: 'Event', exact: true }).selectOption('$pageview');
    await shows(column(1), ['$pageview']);
    assert.match(page.url(), /\?(?!.*download).*days=7/, "the example's filter and breakdown go with its event");
  });

  test('the web vitals of posthog-js have their page and a rating', async (t) => {
    const { url, sent } = await startSite(t, 'vital', (snippet) =>
      sitePage(snippet.replace('defaults:', 'capture_performance: { web_vitals: true }, defaults:')));
    const visitor = await newVisitor();
    await visitor.goto(`${url}pricing`);
    await sent('$pageview', 1);
    await visitor.waitForFunction('window.__PosthogExtensions__?.postHogWebVitalsCallbacks');
    await visitor.getByText('About').click(); // the first input settles the largest paint
    const measured = "SELECT round(JSONExtractFloat(properties, '$web_vitals_LCP_value')) AS ms FROM events WHERE ms > 0";
    const { ms } = await until('the largest paint', async () => (await server.query(measured, 'vital'))[0], { pause: 500 });
    await visitor.close();
    const rating = ms > 4000 ? 'Poor' : ms > 2500 ? 'Needs improvement' : 'Good';
    await open('projects/vital/trends?days=7');
    await example('Web vitals', ['Page', '75th percentile', 'Persons', 'Events', 'Median', 'Values'],
      { [`/pricing${rating}`]: `${ms.toLocaleString('en')} ms` });
  });

  test('errors of a browser and a server are grouped, and lead to a readable stack', async (t) => {
    const { url, token, sent } = await startSite(t, 'faulty', failingPage);
    const visitor = await newVisitor();
    await visitor.goto(url);
    await visitor.waitForFunction('window.onerror');
    for (const text of ['First', 'Second']) await visitor.getByText(text).click();
    const posthog = new PostHog(token, { host: server.url });
    function chargeCard(email) {
      return new Error(`No card for ${email}`, { cause: new TypeError('card is undefined') });
    }
    for (const name of ['ann', 'bob', 'cy']) posthog.captureException(chargeCard(`${name}@example.com`));
    await posthog.shutdown();
    await sent('$exception', 5);
    await visitor.close();

    await open('projects/faulty/trends?days=7');
    await example('Errors', ['Error', 'Events', 'Persons'], { 'Error: No card for *': '3', 'RangeError: Order * not found': '2' });
    await shows(column(3), ['0', '1']);
    assert.deepEqual((await stackOf('RangeError: Order * not found')).slice(0, 3),
      ['RangeError: Order 20977 not found', `  findOrder (${url}app.js:2:9)`, `  openOrder (${url}app.js:4:26)`]);
    await page.keyboard.press('Escape');

    const lines = await stackOf('Error: No card for *');
    assert.match(lines[0], /^Error: No card for \w+@example.com$/);
    assert.match(lines[1], /^ {2}chargeCard \(.*examples.mjs:\d+:\d+\)$/);
    assert.match(lines[2], /^ {6}return new Error\(`No card for/);
    assert.ok(lines.indexOf('TypeError: card is undefined') > 2);
    assert.match(await dialog.locator('pre .muted').first().textContent(), /node:/);
    await audit('error-stack');
    await page.keyboard.press('Escape');
  });

  test('each error of a report finds its own occurrences in the period, whatever its event holds', async () => {
    const frames = Array.from({ length: 250 }, (_, lineno) => ({ function: MARKUP, filename: 'javascript:alert(1)', lineno }));
    const imported = [{ mangled_name: 'a' }, { resolved_name: 'pay', mangled_name: 'b', source: 'cart.ts', line: 4, column: 2 }];
    const odd = [null, 'text', { type: 7, value: {}, stacktrace: { frames: [null, [], { function: [], lineno: 3 }, ...imported] } },
      { stacktrace: 'text' }, { value: MARKUP, stacktrace: { frames } }];
    const order = (id, time) => exception([{ type: 'Error', value: `Order ${id} of it's a\\b` }], time);
    const batch = [
      order(1041, '2025-03-02T22:59:59Z'), order(1042, '2025-03-02T23:00:00Z'),
      order('0192f0c1-7b3a-7def-8a11-0242ac120002', '2025-03-04T22:59:59Z'), order(1044, '2025-03-04T23:00:00Z'),
      exception([{ type: 'Error', value: "Order 1045 of it's a\\b" }], '2025-03-04T22:59:59.9Z', { $host: 'localhost' }),
      exception([{ value: `No user ann@example.com ${'é'.repeat(300)}` }], '2025-03-03T12:00:00Z'),
      exception(odd, '2025-03-03T12:00:00Z', { $error: 'stored '.repeat(40) }),
    ];
    await post('/batch', { api_key: await server.project('odd'), batch });
    await server.cli('project', 'set', 'odd', '--exclude', '{"hosts":"localhost"}');
    await server.cli('wait');
    await open('projects/odd/trends?event=$exception&breakdown=$error&from=2025-03-03&to=2025-03-04');
    await shows(column(2), ['2', '1', '1']);
    const noon = ['2025-03-03 12:00:00', '2025-03-03 12:00:00'];
    for (const [at, expected] of [['2025-03-02 23:00:00', '2025-03-04 22:59:59'], noon, noon].entries()) {
      await column(1).nth(at).getByRole('button').press('Enter');
      await see('Last seen', dialog);
      assert.deepEqual(await dialog.locator('time').evaluateAll((times) => times.map(({ title }) => title.slice(0, 19).replace('T', ' '))), expected);
      if (at === 0) await audit('error-occurrences');
      await page.keyboard.press('Escape');
    }
    assert.match((await stackOf(await column(1).first().textContent()))[0], /Order 0192f0c1/);
    await page.keyboard.press('Escape');
    const lines = await stackOf(await column(1).last().textContent());
    assert.deepEqual(lines.slice(0, 8),
      ['7', '  pay (cart.ts:4:2)', '  a', '  ? (3)', '  ?', 'Unnamed error', MARKUP, `  ${MARKUP} (javascript:alert(1):249)`]);
    assert.deepEqual(lines.slice(203), ['… and 54 more frames in the JSON', '']);
    assert.equal(await dialog.locator('a, img').count(), 0);
    await page.keyboard.press('Escape');

    const ago = (days) => new Date(Date.now() - days * 864e5).toISOString();
    await post('/batch', { api_key: await server.project('daily'), batch: Array.from({ length: 70 }, (_, days) => order(1041, ago(days))) });
    await server.cli('wait');
    for (const period of ['days=7', 'range=yesterday', 'range=last-week', 'range=month', 'range=last-month']) {
      await page.goto('about:blank');
      await open(`projects/daily/trends?event=$exception&breakdown=$error&timezone=UTC&${period}`);
      await column(1).getByRole('button').click();
      await see('Last seen', dialog);
      const [first, last] = await dialog.locator('time').evaluateAll((times) => times.map(({ title }) => Date.parse(title.slice(0, 10))));
      assert.equal(String((last - first) / 864e5 + 1), await column(2).textContent(), period);
    }
    await page.keyboard.press('Escape');
  });

  test('leaving a page while a download loads is not reported as a failure', async () => {
    await column(2).getByRole('button').click();
    const control = await dialog.getByRole('button', { name: 'Download trend persons CSV' }).elementHandle();
    await page.route(/\/trend$/, () => {}, { times: 1 });
    await Promise.all([page.waitForRequest(/\/trend$/), control.click()]);
    await open('projects');
    await page.waitForFunction((button) => !button.ariaBusy, control);
    assert.equal(await page.getByRole('button', { name: 'Dismiss' }).count(), 0);
  });
}
