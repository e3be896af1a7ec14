// Traffic's goals, links and downloads, the guide's recipes, and small cases of other reports. It has a server of its own.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import { after, before, test } from 'node:test';
import { HANG_MS } from '../../tests/clients/server.mjs';
import { WEEK, choose, event, shows, view } from './analytics.mjs';
import { audit, browser, click, dialog, downloaded, open, page, post, see, server, signIn, until } from './fixture.mjs';

const card = (title, within = page) => within.locator('section', { has: within.getByRole('heading', { name: title, exact: true }) });
const cells = (title, within) => card(title, within).locator('td');
const crowd = (size, make) => Array.from({ length: size }, (_, n) => make(n)).flat();

let sent = [];
page.on('request', (request) => request.url().endsWith('/traffic') && sent.push(request.postDataJSON()));

async function arrive(route) {
  await page.goto('about:blank');
  sent = [];
  await open(route);
}
async function send(project, batch) {
  await post('/batch', { api_key: await server.project(project), batch });
  await server.cli('wait');
}
async function otherBrowser(options) {
  const other = await browser.newPage({ storageState: await page.context().storageState(), ...options });
  other.setDefaultTimeout(HANG_MS);
  return other;
}

before(async () => {
  await server.start();
  const visit = (user, day, referrer, ...paths) => paths.map((path, at) =>
    view(user, `${day}T10:0${at}`, path, { $session_id: user, $referring_domain: referrer }));
  const clicked = (user, href) => event('$autocapture', user, '25T10:05', {
    $session_id: user, $host: 'example.com', $elements_chain: `a:href="${href}"`, ...(href.includes('//') && { $external_click_url: href }) });
  await send('shop', [
    ...visit('ann', 25, 'first-long-name.example', '/', '/thanks'), clicked('ann', '/s3cret.pdf'),
    ...visit('bob', 25, 'first-long-name.example', '/'), clicked('bob', 'https://meet.example/s3cret'),
    ...visit('cy', 25, 'second-long-name.example', '/pricing', '/thanks'),
    ...visit('di', 18, 'first-long-name.example', '/', '/thanks')]);
  await signIn();
});
after(() => Promise.all([browser.close(), server.stop()]));

test('links and downloads are loaded when their tab is opened, and can be goals', async () => {
  await arrive(`projects/shop/traffic?${WEEK}`);
  await see('data-tallyman="signup"', card('Events'));
  await click('Links');
  await shows(cells('Outbound links'), ['meet.example/s3cret', '1', '1', '33.3%']);
  await click('Downloads');
  await shows(cells('Downloads'), ['/s3cret.pdf', '1', '1', '33.3%']);
  assert.deepEqual(sent.map(({ lists }) => lists.at(-1)), ['events', 'outbound_links', 'downloads']);
  assert.equal(await downloaded('Download downloads CSV'), '\ufeff"Download","Visitors","Clicks","Conversion (%)"\n"/s3cret.pdf",1,1,33.3\n');
  await click('/s3cret.pdf');
  await shows(cells('Referrers'), ['first-long-name.example', '1', '2', '50%']);
  await shows(cells('Downloads'), ['/s3cret.pdf', '1', '1', '33.3%']);
  await audit('download-goal');
});

test('a page becomes the goal, and names stay whole on a phone', async () => {
  await arrive(`projects/shop/traffic?${WEEK}`);
  await click('/thanks');
  await see('Next pages');
  await audit('use-as-goal');
  await click('Use as goal');
  await see('Goal page is');
  await shows(cells('Referrers'), ['first-long-name.example', '1', '2', '50%', 'second-long-name.example', '1', '2', '100%']);
  await shows(cells('Pages'), ['/thanks', '2', '2', '100%', '/', '1', '1', '50%', '/pricing', '1', '1', '100%']);
  await choose('Compare', 'Compare: period before');
  await see('Change', card('Referrers'));
  await page.setViewportSize({ width: 375, height: 740 });
  assert.ok(await card('Referrers').locator('.shortened span').evaluateAll((parts) =>
    parts.length > 0 && parts.every((part) => part.scrollWidth <= part.clientWidth + 1)));
  await audit('goal-compared');
});

test('every row of a cut list has its rate from one request, and a count of lost rows says when it is the least', async () => {
  await send('blog', [
    ...crowd(101, (n) => crowd(2, (reader) => view(`reader ${n} ${reader}`, '25T10:00', `/post/${n}`))),
    view('ann', '25T10:00', '/rare'), event('signup', 'ann', '25T10:01'),
    ...crowd(102, (n) => view(`old ${n}`, '18T10:00', `/old/${n}`))]);
  await arrive(`projects/blog/traffic?filter.event=signup&${WEEK}`);
  await shows(cells('Pages'), ['/rare', '1', '1', '100%']);
  assert.equal(sent.length, 1);
  await arrive(`projects/blog/traffic?compare=previous&${WEEK}`);
  await see('At least 100 earlier rows fell to zero.', card('Pages'));
});

test('a viewer gets only the hosts of links, and the page ends when its link is revoked', async () => {
  await arrive(`projects/shop/traffic?${WEEK}`);
  await click('Share');
  await click('Create link');
  const address = await dialog.getByRole('link', { name: 'See what viewers see' }).getAttribute('href');
  const viewer = await otherBrowser();
  await viewer.clock.install();
  await viewer.goto(`${address}/traffic?events=downloads&${WEEK}`);
  await click('Links', viewer);
  await shows(cells('Outbound links', viewer), ['meet.example', '1', '1', '33.3%']);
  await click('meet.example', viewer);
  await shows(cells('Referrers', viewer), ['first-long-name.example', '1', '1', '50%']);
  assert.doesNotMatch(await viewer.content(), /s3cret|Downloads/);
  const { keys } = await server.api('/api/v1/projects/shop/keys');
  await server.cli('key', 'revoke', 'shop', String(keys.find(({ name }) => name === 'shared-link').id));
  await viewer.clock.fastForward(60000);
  await see('This link does not work', viewer);
  await viewer.close();
});

test('a saved report’s first address opens its latest version in another time zone', async () => {
  async function save() {
    await click('Save');
    await page.getByLabel('Name', { exact: true }).fill('Visits');
    await click('Save report');
    await dialog.waitFor({ state: 'detached' });
  }
  await arrive('projects/shop/trends?days=7');
  await save();
  const address = page.url();
  await choose('Period', 'Last 28 days');
  await save();
  const other = await otherBrowser({ timezoneId: 'America/Los_Angeles' });
  await other.goto(address);
  await shows(other.getByRole('combobox', { name: 'Period' }).locator('option:checked'), ['Last 28 days']);
  assert.equal(await other.getByText('Unsaved changes').count(), 0);
  await other.close();
});

test('a funnel charts a week between gaps, knows the baseline Control, and links its accounts', async () => {
  const start = (user, day, variant) => [event('trial', user, `${day}T10:00`, { variant, $groups: { company: `${user} & Co` } })];
  await send('app', [...start('ann', '04', 'Control'), event('paid', 'ann', '04T11:00'), ...start('bob', '18', 'new'), ...start('cy', '18', 'new')]);
  const FUNNEL = 'projects/app/funnels?step=trial&step=paid&from=2025-03-03&to=2025-03-30';
  await arrive(`${FUNNEL}&breakdown=$week`);
  await see('Conversion by week');
  assert.equal(await page.locator('.chart .dot').getAttribute('d'), 'M0 0h0M100 100h0');
  await audit('isolated-weeks');
  await arrive(`${FUNNEL}&breakdown=variant`);
  await see(/compare with “?Control/, card('Do the rates differ?'));
  await arrive(`${FUNNEL}&accounts=$groups.company`);
  await page.locator('.funnel .persons').first().click();
  await page.goto(new URL(await dialog.getByRole('link', { name: 'bob & Co' }).getAttribute('href'), page.url()).href);
  await shows(page.locator('.totals td'), ['trial', '1', '1']);
});

test('the guide’s recipes record broken links and searches with the site script', async () => {
  const guide = fs.readFileSync(new URL('../../docs/guides/goals.md', import.meta.url), 'utf8');
  const [notFound, search] = [...guide.matchAll(/```js\n(.*?)```/gs)].map(([, code]) => `<script>${code}</script>`);
  const tag = `<script async src="${server.url}/static/site.js?key=${await server.project('bakery')}"></script>`;
  const site = http.createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url, 'http://localhost');
    const pages = {
      '/about': '<a href="/old-menu">Menu</a> <a href="https://maps.example/x" onclick="return false">Map</a> <a href="/menu.pdf" onclick="return false">PDF</a>',
      '/search': (searchParams.get('q')?.includes('Rye') ? '<p class="result">Rye bread</p>' : '') + search,
    };
    response.writeHead(pathname in pages ? 200 : 404, { 'Content-Type': 'text/html' }).end(tag + (pages[pathname] ?? notFound));
  }).listen(0, '127.0.0.1');
  await once(site, 'listening');
  const origin = `http://127.0.0.1:${site.address().port}`;
  const visitor = await otherBrowser({ userAgent: 'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36' });
  const analyze = async (...flags) => JSON.parse(await server.cli('analyze', ...flags, '--json'));
  const values = (expected, ...flags) => until(expected.join(), async () => {
    assert.deepEqual((await analyze('trend', 'bakery', ...flags)).totals.map(({ value }) => value), expected);
    return true;
  }, { pause: 500 });
  try {
    await visitor.addInitScript(() => Object.defineProperty(navigator, 'webdriver', { value: false }));
    await visitor.goto(`${origin}/about?token=private`);
    await visitor.waitForFunction(() => window.tallyman?.started);
    for (const name of ['Map', 'PDF', 'Menu']) await visitor.getByRole('link', { name }).click();
    await values(['/old-menu'], '--event', 'not_found', '--breakdown', '$page');
    await visitor.goto(`${origin}/about?p=12`);
    await visitor.getByRole('link', { name: 'Menu' }).click();
    await values([`${origin}/about`, `${origin}/about?p=12`], '--event', 'not_found', '--filters', '{"$page":"/old-menu"}', '--breakdown', 'from');
    for (const query of ['+Rye+', 'gluten+free']) {
      await visitor.goto(`${origin}/search?q=${query}`);
      await visitor.waitForFunction(() => window.tallyman?.started);
    }
    await values(['gluten free', 'rye'], '--event', 'site_search', '--breakdown', 'term');
    await values(['gluten free'], '--event', 'site_search', '--filters', '{"results":{"lt":1}}', '--breakdown', 'term');
    const report = await analyze('traffic', 'bakery', '--lists', 'outbound_links,downloads');
    assert.deepEqual([report.outbound_links, report.downloads],
      ['https://maps.example/x', '/menu.pdf'].map((value) => [{ value, visitors: 1, count: 1 }]));
  } finally {
    await visitor.close();
    site.close().closeAllConnections();
  }
});
