// Traffic's comparisons, details and further lists, and the pages around it. It has a server of its own.
import assert from 'node:assert/strict';
import { after, afterEach, before, test } from 'node:test';
import { HANG_MS } from '../../tests/clients/server.mjs';
import { WEEK, choose, event, follow, shows, view } from './analytics.mjs';
import { MARKUP, audit, browser, click, dialog, downloaded, open, page, post, rows, see, server, signIn, until } from './fixture.mjs';

const TRAFFIC = /\/traffic(\/lists)?$/;
const visitors = (expected, within = page) => shows(within.locator('.metrics .value').first(), [String(expected)]);
const card = (title, within = page) => within.locator('section', { has: within.getByRole('heading', { name: title, exact: true }) });
const column = (within, at) => within.locator(`td:nth-child(${at})`);
const query = () => page.url().split('?')[1];

let requests = [];
page.on('request', (request) => request.url().includes('/api/') && requests.push(request));
const bodies = () => requests.filter((request) => TRAFFIC.test(request.url())).map((request) => request.postDataJSON());

async function arrive(route) {
  await page.goto('about:blank');
  requests = [];
  await open(route);
}
async function send(key, batch) {
  await post('/batch', { api_key: key, batch });
  await server.cli('wait');
}

async function tabTo(control) {
  await control.waitFor();
  for (let tabs = 0; !(await control.evaluate((element) => element === document.activeElement)); tabs++) {
    assert.ok(tabs < 100, 'the keyboard reaches the control');
    await page.keyboard.press('Tab');
  }
}
async function press(control) {
  await tabTo(control);
  await page.keyboard.press('Enter');
}
const button = (name, within = page) => within.getByRole('button', { name, exact: true });
const hasFocus = (control) => control.and(page.locator(':focus')).waitFor();

before(async () => {
  await server.start();
  const lastYear = (user, path) => ({ ...view(user, '26T10:00', path), timestamp: '2024-03-26T10:00:00Z' });
  const ann = { $session_id: 'ann', $geoip_country_code: 'DE', $device_type: 'Mobile' };
  await send(await server.project('shop'), [
    view('ann', '24T10:00', '/', ann), view('ann', '24T10:02', '/new', ann), event('$pageleave', 'ann', '24T10:03', { ...ann, $pathname: '/new' }),
    view('bob', '25T10:00', '/docs', { $session_id: 'bob', $geoip_country_code: 'constructor', $device_type: 'constructor' }),
    view('bob', '25T10:05', '/', { $session_id: 'bob' }),
    view('cy', '30T10:00', '/', { $geoip_country_code: 'CH', $device_type: 'Desktop' }),
    view('today', '31T08:00', '/'),
    ...['di', 'ed'].flatMap((user) => [view(user, '18T10:00', '/'), view(user, '19T10:00', '/docs')]),
    ...Array.from({ length: 6 }, (_, n) => lastYear(`old-${n}`, '/')),
    ...Array.from({ length: 101 }, (_, n) => lastYear('old-0', `/archive/${n}`)),
    { event: 'without an ID' },
  ]);
  await page.clock.setFixedTime('2025-03-31T10:00:00Z');
  await signIn();
});
afterEach(() => page.unrouteAll({ behavior: 'ignoreErrors' }));
after(() => Promise.all([browser.close(), server.stop()]));

test('Traffic opens with one report, which also gives Manage its counts', async () => {
  await arrive(`projects/shop?${WEEK}`);
  await visitors(3);
  const manage = page.getByRole('link', { name: 'Manage' });
  await page.getByRole('link', { name: '1 rejected' }).waitFor();
  await press(manage);
  await see('Connect an SDK');
  assert.deepEqual(requests.slice(0, 4).map((request) => request.url().split('/').pop()), ['session', 'projects', 'traffic', 'projects']);
  const inner = page.getByRole('navigation', { name: 'Manage' }).getByRole('link');
  await shows(inner, ['Setup', 'Keys', 'Pipelines', 'Files', 'Rejected', 'Quarantine']);
  await press(inner.getByText('Rejected'));
  await see('distinct_id is missing');
  for (const name of ['Setup', 'Keys', 'Pipelines', 'Files', 'Rejected', 'Quarantine']) {
    await arrive(`projects/shop/${name.toLowerCase()}`);
    await shows(page.locator('.tabs [aria-current]'), ['Manage', name]);
    await shows(page.locator('.tabs .badge'), ['1 rejected']);
  }
  await audit('manage');
});

const VISIBLE = ['pages', 'referrers', 'campaigns', 'countries', 'devices', 'events'];

test('Traffic requests the visible lists, and another when it is first needed', async () => {
  await arrive(`projects/shop?${WEEK}`);
  await visitors(3);
  await click('Exit');
  await shows(card('Exit pages').locator('td'), ['/', '2', '2', '/new', '1', '1']);
  await click('Top');
  await shows(column(card('Pages'), 1), ['/', '/docs', '/new']);
  await click('Add filter');
  await choose('Property', 'Entry page');
  await shows(dialog.locator('#filter-values option'), ['/', '/docs']);
  assert.deepEqual(bodies().map(({ lists, approximate }) => [lists, approximate]),
    [[VISIBLE, true], [['exit_pages'], true], [['entry_pages'], true]]);
  assert.equal(await page.locator('.estimate').count(), 0);

  await arrive('projects');
  await rows.locator('.sparkline').waitFor();
  assert.deepEqual(bodies().map(({ lists, approximate }) => [lists, approximate]), [[[], true]]);
});

// Only a large site's report is approximate, and no test can wait until its table is minutes old.
async function pageWithOldReports(address, agesMinutes) {
  const other = await browser.newPage({ storageState: await page.context().storageState(), timezoneId: 'UTC' });
  other.setDefaultTimeout(HANG_MS);
  await other.clock.install({ time: Date.now() - 3600000 });
  await other.clock.pauseAt(Date.now());
  const sent = [];
  await other.route(TRAFFIC, async (route) => {
    const body = route.request().postDataJSON();
    const json = await (await route.fetch({ timeout: HANG_MS })).json();
    if (body.approximate) {
      const asOf = new Date(Date.parse(json.made_at) - 60000 * agesMinutes.shift()).toISOString();
      Object.assign(json, { as_of: asOf, live_visitors: null });
    }
    sent.push({ ...body, asOf: json.as_of });
    await route.fulfill({ json });
  });
  await other.goto(`${server.url}/console/#/${address}`);
  // A request that a timer starts is counted at once, without waiting for it to arrive.
  await other.evaluate(() => {
    const send = window.fetch;
    window.repeats = 0;
    window.fetch = (url, init) => {
      window.repeats += Number(Boolean(init.body?.includes('"approximate":true')));
      return send(url, init);
    };
  });
  const repeatsAfter = async (seconds) => {
    const before = await other.evaluate(() => window.repeats);
    await other.clock.fastForward(1000 * seconds);
    return await other.evaluate(() => window.repeats) - before;
  };
  const showsReport = (at) => until(`report ${at}`, async () =>
    await other.locator('.estimate time').getAttribute('datetime') === sent.filter(({ asOf }) => asOf)[at].asOf);
  return { other, sent, repeatsAfter, showsReport };
}

test('an approximate report is marked, and repeated once a minute while it is old and visible', async () => {
  const { other, sent, repeatsAfter, showsReport } = await pageWithOldReports('projects/shop/traffic?from=2025-03-24&to=2025-03-30', [50, 40, 0]);
  await showsReport(0);
  await see(/^Approximate, as of /, other);
  assert.equal(await repeatsAfter(59), 0);
  assert.equal(await repeatsAfter(1), 1);
  await showsReport(1);
  const setHidden = (hidden) => other.evaluate((value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true });
    document.dispatchEvent(new Event('visibilitychange'));
  }, hidden);
  assert.equal(await repeatsAfter(59), 0);
  await setHidden(true);
  assert.equal(await repeatsAfter(600), 0);
  await setHidden(false);
  await showsReport(2);
  assert.equal(await repeatsAfter(600), 0, 'it has caught up');

  await click('Count exactly', other);
  await see('Counted exactly', other);
  assert.deepEqual([sent.length, sent[3].exact, sent[3].approximate], [4, true, undefined]);
  await other.close();
});

test('an approximate figure in Projects links to the exact report', async () => {
  await page.route(TRAFFIC, async (route) => {
    const json = await (await route.fetch({ timeout: HANG_MS })).json();
    await route.fulfill({ json: { ...json, as_of: json.made_at } });
  }, { times: 1 });
  await arrive('projects');
  await see(/^as of /, rows);
  await audit('projects-approximate');
  await press(rows.getByRole('link', { name: 'Count exactly' }));
  await see('Counted exactly');
  assert.deepEqual(bodies().map(({ days, approximate, exact }) => [days, approximate, exact]), [[7, true, undefined], [7, undefined, true]]);
});

test('a viewer gets an approximate report with a live count, but no exact report', async () => {
  const key = JSON.parse(await server.cli('key', 'create', 'shop', '--scopes', 'reports:read', '--json')).token;
  const { other, sent, showsReport } = await pageWithOldReports(`shared/${key}/traffic?days=3000`, [0]);
  await showsReport(0);
  await see('0 visitors now', other);
  assert.deepEqual(sent.map(({ days, lists, approximate }) => [days, lists, approximate]), [[3000, VISIBLE, true], [1, [], undefined]]);
  assert.equal(await button('Count exactly', other).count(), 0);
  await other.close();
});

test('Compare uses whole days, and gives exact figures where the earlier list was cut', async () => {
  await arrive(`projects/shop?${WEEK}`);
  await visitors(3);
  const compare = page.getByRole('combobox', { name: 'Compare' });
  await tabTo(compare);
  await page.keyboard.press('ArrowDown');
  await shows(card('Pages').locator('td'), ['/', '3', '↑ 50%', '3', '/docs', '1', '↓ 50%', '1', '/new', '1', 'New', '1']);
  assert.deepEqual(bodies().map(({ from, to }) => [from, to]), [['2025-03-24', '2025-03-30'], ['2025-03-17', '2025-03-23']]);
  assert.equal(await downloaded('Download pages CSV'),
    '\ufeff"Page","Visitors","Change (%)","Views"\n"/",3,50,3\n"/docs",1,-50,1\n"/new",1,"New",1\n');
  await audit('compare');

  await tabTo(compare);
  await page.keyboard.press('ArrowDown');
  await shows(column(card('Pages'), 3), ['↓ 50%', 'New', 'New', ...Array(5).fill('↓ 100%')]);
  await see(/Mar 24\s–\s30, 2025 with Mar 25\s–\s31, 2024/);
  await see('↓ 50% from 6', page.locator('.metrics'));
  await hasFocus(compare);

  for (const [period, days] of [['days=7', /Mar 24\s–\s30, 2025 with Mar 17\s–\s23, 2025/],
    ['from=2025-03-24&to=2025-04-05', /Mar 24\s–\s30, 2025 with Mar 17\s–\s23, 2025/],
    ['days=30', /Mar 1\s–\s30, 2025 with Jan 30\s–\sFeb 28, 2025/], ['range=month', /Mar 1\s–\s30, 2025 with Feb 1\s–\s28, 2025/]]) {
    await arrive(`projects/shop?compare=previous&${period}`);
    await see(days);
    await visitors(period.includes('30') || period.includes('month') ? 5 : 3);
    assert.equal(await page.locator('.chart .unfinished').count(), 0);
  }
  await click('Save');
  await page.getByLabel('Name', { exact: true }).fill('Month');
  await click('Save report');
  await see('Report saved');
  assert.deepEqual((await server.api('/api/v1/projects/shop/saved-reports')).reports[0].request,
    { range: 'this_month', timezone: 'Europe/Berlin', interval: 'day', limit: 100 });
  await choose('Period', 'Today');
  await see('Compare needs a whole day');
});

// In each week, 100 pages have two visitors. /gone had 9 and has none, /fell had 7 and has 1, and /hit had 1 and has 8.
const LONG = '/articles/2025/03/a-title-that-is-far-too-long-for-its-cell-and-also-for-the-chip-of-a-filter-part-';
async function sendNews() {
  const crowd = (size, day, path, properties) => Array.from({ length: size }, (_, n) => view(`${path} ${n}`, `${day}T10:00`, path, properties));
  await send(await server.project('news'), [
    ...[18, 25].flatMap((day) => Array.from({ length: 100 }, (_, n) => crowd(2, day, LONG + n)).flat()),
    ...crowd(9, 18, '/gone', { $referring_domain: 'lost.example', utm_campaign: 'winter' }), ...crowd(7, 18, '/fell'), ...crowd(1, 25, '/fell'),
    ...crowd(1, 18, '/hit'), ...crowd(8, 25, '/hit', { $referring_domain: 'new.example' }), ...crowd(3, 25, '/%D1%81%D0%B0%D0%B9%D1%82'),
    ...crowd(5, 11, '/fell'),
  ]);
}
const cellsOf = (at) => dialog.locator('tbody tr').nth(at).locator('td');

test('Compare’s Details has what was lost and gained, with a further request for each cut list', async () => {
  await sendNews();
  await arrive(`projects/news?compare=previous&${WEEK}`);
  await shows(card('Campaigns').locator('td'), ['winter', '0', '↓ 100%', '0']);
  await see('103 rows; the CSV has the top 100 and 2 more from the earlier period. At least 1 earlier row fell to zero.', card('Pages'));
  assert.equal((await downloaded('Download pages CSV')).trim().split('\n').length, 1 + 102);
  await press(button('Details', card('Referrers')));
  await press(button('Change', dialog));
  await shows(column(dialog, 4), ['↑ 8', '↓ 4', '↓ 9']);
  await shows(cellsOf(0), ['new.example', '8', '0', '↑ 8', 'New', '8', '100%', '0s']);
  await shows(cellsOf(2), ['lost.example', '0', '9', '↓ 9', '↓ 100%', '0', '–', '–']);
  await audit('compare-referrers');
  await click('Close');

  await press(button('Details', card('Pages')));
  await press(button('Change', dialog));
  await shows(cellsOf(0), ['/hit', '8', '1', '↑ 7', '↑ 700%', '8', '–']);
  await page.keyboard.press('Enter');
  await shows(cellsOf(0), ['/gone', '0', '9', '↓ 9', '↓ 100%', '0', '–']);
  await shows(cellsOf(1), ['/fell', '1', '7', '↓ 6', '↓ 86%', '1', '–']);
  await see('Only the top 100 of 103 rows and the top 100 of 103 earlier rows', dialog);
  await audit('compare-pages');
  assert.deepEqual(bodies().slice(2).map(({ lists, from, filters }) => [lists, from, filters?.page.is]),
    [[['pages'], '2025-03-24', ['/gone', '/fell']], [['pages'], '2025-03-17', ['/hit', '/%D1%81%D0%B0%D0%B9%D1%82']],
      [['page_times'], '2025-03-24', undefined]]);
  const file = await downloaded('Download pages details CSV');
  assert.match(file, /^\ufeff"Page","Visitors","Before","Change","Change \(%\)","Views","Time on page \(s\)"\n"\/gone",0,9,-9,-100,0,\n/);
  assert.match(file, /\n"\/сайт",3,0,3,"New",3,\n"\/hit",8,/);

  // Only the earlier list is cut here, so the request is for that period.
  await arrive('projects/shop?compare=year&from=2025-03-24&to=2025-03-30');
  await visitors(3);
  assert.deepEqual([bodies().at(-1).from, bodies().at(-1).filters], ['2024-03-25', { page: { is: ['/docs', '/new'] } }]);
  await click('Details', card('Pages'));
  await shows(cellsOf(2), ['/new', '1', '0', '↑ 1', 'New', '1', '1m 0s']);
});

test('a year opens by month, and months are compared with the same months', async () => {
  const periods = () => bodies().slice(0, 2).map(({ from, to, interval }) => [from, to, interval]);
  await arrive('projects/news?compare=year&range=12-months');
  await see('Comparing whole days');
  assert.deepEqual(periods(), [['2024-03-01', '2025-02-28', 'month'], ['2023-03-01', '2024-02-29', 'month']]);
  await arrive('projects/news?compare=year&from=2025-01-31&to=2025-03-30');
  await see(/with Feb 2\s–\sMar 31, 2024/);
  await choose('Interval', 'By month');
  await see(/with Jan 31\s–\sMar 30, 2024/);
});

test('long paths keep their end, and a file waits for its columns and is named for them', async () => {
  await arrive(`projects/news?filter:is_not.page=${LONG}99&${WEEK}`);
  await visitors(210);
  await page.setViewportSize({ width: 375, height: 740 });
  for (const cut of [card('Pages').locator('.shortened').last(), page.locator('.chip .shortened')]) {
    assert.deepEqual(await cut.locator('span').evaluateAll((parts) => parts.map((part) => part.scrollWidth > part.clientWidth + 1)), [true, false]);
  }
  await audit('long-paths');
  const held = Promise.withResolvers();
  await page.route(TRAFFIC, (route) => held.promise.then(() => route.continue()));
  await click('Details', card('Pages'));
  assert.ok(await button(`${LONG}0`, dialog).evaluate((row) => row.scrollWidth <= row.clientWidth && row.clientHeight > 40), 'it wraps');
  const download = page.waitForEvent('download');
  await click('Download pages details CSV');
  await dialog.locator('.csv[aria-busy]').waitFor();
  held.resolve();
  assert.match((await download).suggestedFilename(), /^pages details - 2025-03-24 to 2025-03-30 - Page is not .{38}…\.csv$/);
});

test('all time is not compared', async () => {
  await arrive(`projects/news?compare=previous&${WEEK}`);
  await choose('Period', 'All time');
  await page.waitForURL(/range=all/);
  await shows(card('Pages').locator('th'), ['Page', 'Visitors', 'Views']);
  assert.equal(await page.getByRole('combobox', { name: 'Compare' }).isDisabled(), true);
});

test('the arrows step a period by its days or its months', async () => {
  await page.route(TRAFFIC, () => {}); // only the address matters
  for (const steps of [
    ['days=28', 'days=28&to=2025-03-03', 'days=28&to=2025-02-03'],
    ['days=28&to=2025-03-28', 'days=28&to=2025-02-28', 'days=28&to=2025-01-31'],
    ['days=1', 'days=1&to=2025-03-30'],
    ['compare=previous&days=7', 'compare=previous&days=7&to=2025-03-23'],
    ['range=month', 'from=2025-02-01&to=2025-02-28', 'from=2025-01-01&to=2025-01-31', 'from=2024-12-01&to=2024-12-31'],
    ['from=2024-10-01&to=2024-12-31', 'from=2024-07-01&to=2024-09-30'],
  ]) {
    await arrive(`projects/shop/traffic?${steps[0]}`);
    for (const [name, expected] of [['Previous period', steps.slice(1)], ['Next period', steps.toReversed().slice(1)]]) {
      for (const step of expected) {
        await press(button(name));
        assert.equal(query(), step);
        await hasFocus(button(name));
      }
    }
    assert.equal(await button('Next period').isDisabled(), !steps[0].includes('to='));
  }
  for (const [start, next] of [['compare=previous&days=7&to=2025-03-24', 'compare=previous&from=2025-03-25&to=2025-03-31'],
    ['days=28&to=2025-03-28', 'from=2025-03-29&to=2025-04-25']]) {
    await arrive(`projects/shop/traffic?${start}`);
    await click('Next period');
    assert.equal(query(), next, 'no day is repeated');
  }
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  await arrive(`projects/shop/traffic?${WEEK}`);
  await click('Previous period');
  await visitors(2);
  await shows(page.getByRole('combobox', { name: 'Period' }).locator('option:checked'), ['2025-03-17 to 2025-03-23']);
  await choose('Period', 'Last 28 days');
  assert.equal(query(), 'days=28');
  await arrive('projects/shop/traffic?to=never&compare=year');
  await page.getByRole('alert').waitFor();
});

test('Details is sorted and searched by keyboard, and says when it has only the top rows', async () => {
  await arrive(`projects/shop?${WEEK}`);
  await press(button('Details', card('Countries')));
  await press(button('Country', dialog));
  await shows(column(dialog, 1), ['constructor', 'Germany', 'Switzerland']);
  await press(button('Session length', dialog));
  await shows(column(dialog, 5), ['5m 0s', '3m 0s', '0s']);
  await page.keyboard.press('Enter');
  await shows(column(dialog, 1), ['Switzerland', 'Germany', 'constructor']);
  await shows(dialog.locator('[aria-sort=ascending]'), ['Session length']);
  assert.deepEqual(await dialog.locator('.icon').evaluateAll((icons) => icons.map(({ dataset }) => dataset.flag)), ['🇨🇭', '🇩🇪', undefined]);
  await audit('details-sorted');
  await tabTo(dialog.getByRole('searchbox'));
  await page.keyboard.type('GERMS');
  await see('0 of 3 rows', dialog);
  assert.equal(await dialog.getByRole('button', { name: 'CSV' }).count(), 0);
  await page.keyboard.press('Backspace');
  await see('1 of 3 rows', dialog);
  assert.equal(await dialog.getByRole('button', { name: 'CSV' }).count(), 1);
  await hasFocus(dialog.getByRole('searchbox'));
  assert.equal(await dialog.getByText('Only the top').count(), 0);
  await press(button('Germany', dialog));
  await visitors(1);
  assert.equal(await card('Devices').locator('svg.icon').count(), 1);

  await arrive('projects/shop?from=2024-03-26&to=2024-03-26');
  await press(button('Details', card('Pages')));
  await see('Only the top 100 of 102 rows', dialog);
  await audit('details-cut');
  await page.keyboard.press('Escape');
  await hasFocus(button('Details', card('Pages')));
});

test('the pages’ Details loads the time on each page, and says so if that fails', async () => {
  await arrive(`projects/shop?${WEEK}`);
  await visitors(3);
  await page.route(TRAFFIC, (route) => route.fulfill({ status: 503, json: { message: 'the engine is starting' } }), { times: 1 });
  await press(button('Details', card('Pages')));
  await see('the engine is starting', dialog);
  await press(button('Try again'));
  await shows(dialog.locator('td'), ['/', '3', '3', '2m 0s', '/docs', '1', '1', '5m 0s', '/new', '1', '1', '1m 0s']);
  assert.deepEqual(bodies().map(({ lists, approximate }) => [lists, approximate]),
    [[VISIBLE, true], [['page_times'], undefined], [['page_times'], undefined]]);
  await press(button('Time on page'));
  await audit('page-times');
  assert.equal(await downloaded('Download pages details CSV'),
    '\ufeff"Page","Visitors","Views","Time on page (s)"\n"/docs",1,1,300\n"/",3,3,120\n"/new",1,1,60\n');
  await click('Close');
  assert.match(await downloaded('Download pages CSV'), /^\ufeff"Page","Visitors","Views"\n/);

  await arrive('projects/shop?from=2025-03-30&to=2025-03-30');
  await click('Details', card('Pages'));
  await shows(dialog.getByTitle('No view has a time'), ['–']);
});

test('one selected page has its time on page, and a card with the next and previous pages', async () => {
  await arrive(`projects/shop?${WEEK}`);
  await press(button('/'));
  await shows(card('Next pages').locator('td'), ['/new', '1', '1']);
  await shows(page.locator('.page-time div'), ['Time on page', '2m 0s', 'Mean of 1 view']);
  assert.match(await downloaded('Download traffic totals CSV'), /,"Time on page \(s\)"\n"Current",.*,120\n"Earlier",.*,\n$/);
  await audit('next-pages');
  await press(button('Previous'));
  await shows(card('Previous pages').locator('td'), ['/docs', '1', '1']);
  await hasFocus(button('Previous'));
  assert.deepEqual(bodies().map(({ lists }) => lists), [VISIBLE, VISIBLE, ['next_pages', 'previous_pages', 'page_times']]);
  await press(button('/docs', card('Previous pages')));
  await see('No session came from another page');
  await visitors(1);
  for (const filters of ['filter.page=/&filter.page=/new', 'filter:is_not.page=/new']) {
    await arrive(`projects/shop?${filters}&${WEEK}`);
    await visitors(3);
    assert.deepEqual([await page.locator('.neighbours').count(), bodies().length], [0, 1]);
  }
});

test('the live count opens its visitors’ pages, also for a viewer', async () => {
  const token = await server.project('now');
  const key = JSON.parse(await server.cli('key', 'create', 'now', '--scopes', 'reports:read', '--json')).token;
  // The day must not change during the test.
  const zone = new Date().getUTCHours() % 23 === 0 ? 'Asia/Tokyo' : 'UTC';
  const recent = (user, seconds, path) => ({ ...view(user, '01T00:00', path), timestamp: new Date(Date.now() - 1000 * seconds).toISOString() });
  await send(token, [recent('ann', 2, '/'), recent('ann', 1, `/${MARKUP}`), recent('bob', 1, '/cart'), recent('cy', 1, '/cart'), recent('gone', 900, '/')]);
  await arrive(`shared/${key}/traffic?timezone=${zone}`);
  await press(button('3 visitors now'));
  await shows(dialog.locator('td'), ['/cart', '2', `/${MARKUP}`, '1']);
  await audit('live-pages');
  await page.keyboard.press('Escape');
  await hasFocus(button('3 visitors now'));
  await page.keyboard.press('Enter');
  await press(button('/cart', dialog));
  await see('2 visitors now');
  await see('None in this period', card('Next pages'));
});

test('the SDK’s own events are folded away, unless one is selected', async () => {
  await arrive(`projects/shop?${WEEK}`);
  await see('No events of your own', card('Events'));
  await audit('events-folded');
  await press(button('1 SDK event'));
  await shows(column(card('Events'), 1), ['$pageleave']);
  await hasFocus(page.getByRole('button', { name: '1 SDK event', expanded: true }));
  await arrive(`projects/shop?filter.event=$pageleave&${WEEK}`);
  await shows(column(card('Events'), 1), ['$pageleave']);
});

test('Projects shows a new site’s first visit, and a backlog only while there is one', async () => {
  const key = await server.project('launch');
  await server.cli('project', 'set', 'launch', '--timezone', 'UTC');
  const row = rows.filter({ hasText: 'launch' });
  await send(key, [{ event: 'test', distinct_id: 'setup' }]);
  await arrive('');
  await row.getByTitle('has events, but no page views').waitFor();
  await send(key, [{ event: '$pageview', distinct_id: 'ann', properties: { $pathname: '/' } }]);
  await press(row.getByRole('link', { name: 'launch' }));
  await visitors(1);
  await follow('Projects');
  await shows(row.locator('td'), ['launch', '1None before']);
  await row.getByRole('img', { name: /^Visitors per day: (0, ){5}(0, 1|1, 0)$/ }).waitFor();

  await server.cli('sinks', 'pause');
  await post('/batch', { api_key: key, batch: [{ event: 'late', distinct_id: 'ann' }] });
  await see('1 waiting', row);
  await press(button('Resume', page.getByRole('list', { name: 'Needs attention' })));
  await audit('projects-attention');
  await press(button('Resume', dialog));
  await until('the backlog is gone', async () => (await row.locator('.badge').count()) === 0);
});

test('a week that the period cuts is marked in charts, tables and files', async () => {
  const CUT = 'from=2025-03-11&to=2025-03-25&interval=week';
  const NOTE = 'Cut by the period: Week of Mar 10 (partial: 6 days) and Week of Mar 24 (partial: 2 days).';
  const partialDays = async (name) => {
    const lines = (await downloaded(`Download ${name} CSV`)).trim().split('\n').map((line) => line.split(','));
    return lines.map((cells) => cells.at(lines[0].indexOf('"Partial days"') - lines[0].length));
  };
  for (const [tab, file, days] of [['trends', 'trend chart', ['6', '', '2']], ['traffic', 'traffic chart', ['6', '', '2', '', '', '1']],
    ['funnels', 'funnel by week', ['6', '', '2']]]) {
    await arrive(`projects/news/${tab}?${CUT}${tab === 'funnels' ? '&breakdown=$week' : ''}`);
    await see(NOTE);
    assert.match(await page.locator('.series-0 .line:not(.unfinished)').getAttribute('d'), /^M50 [\d.]+h0$/, 'only the whole week is solid');
    assert.deepEqual(await partialDays(file), ['"Partial days"', ...days]);
    if (tab === 'trends') await audit('cut-weeks');
  }
  await arrive(`projects/news/retention?${CUT}&return=signup`);
  await shows(column(page, 1), ['Week of Mar 10 Partial: 6 days', 'Week of Mar 17', 'Week of Mar 24 Partial: 2 days']);
  await shows(column(page, 3).locator('.running'), ['0%', '0%']);
  await see('In week 0, it may have come first.');
  assert.deepEqual(await partialDays('retention'), ['"Partial days"', '6', '', '2']);
  await audit('cut-cohorts');
});

test('the interval stays with another period, unless there would be too many', async () => {
  await arrive('projects/news/retention?days=28&to=2025-03-30&interval=week');
  await see('Cohort');
  await follow('Trends');
  await choose('Interval', 'Hour');
  await choose('Period', 'Last 7 days');
  assert.equal(query(), 'days=7&interval=hour');
  assert.match(await page.getByRole('link', { name: 'Retention' }).getAttribute('href'), /interval=week/);
  await choose('Period', 'Last 90 days');
  assert.equal(query(), 'days=90');
});

test('after a save, the page is the report just saved', async () => {
  async function save(name) {
    await click('Save');
    if (name) await page.getByLabel('Name', { exact: true }).fill(name);
    else await see('Saving replaces this report', dialog);
    await press(button('Save report'));
    await dialog.waitFor({ state: 'detached' });
  }
  await arrive('projects/news/trends?days=7');
  await save('Original');
  await page.getByRole('heading', { name: 'Original' }).waitFor();
  await choose('Period', 'Last 28 days');
  await save('Copy');
  await page.getByRole('heading', { name: 'Copy' }).waitFor();
  await hasFocus(button('Save'));
  await choose('Period', 'Last 90 days');
  await save();
  const { reports } = await server.api('/api/v1/projects/news/saved-reports');
  assert.deepEqual(reports.map(({ name, request }) => [name, request.days]), [['Copy', 90], ['Original', 7]]);
});

test('a name that the catalog lacks can be typed', async () => {
  await send(await server.project('old'), [
    { event: 'recent', distinct_id: 'ann' }, event('signup', 'ann', '24T10:00'), event('paid', 'ann', '25T10:00', { plan: 'pro', revenue: 49 })]);
  async function type(label, noun, name) {
    await choose(label, `Other ${noun}…`);
    await page.getByLabel(`Name of the ${noun}`).fill(` ${name} `);
    await page.keyboard.press('Enter');
    await dialog.waitFor({ state: 'detached' });
  }
  await arrive(`projects/old/trends?${WEEK}`);
  await type('Event', 'event', 'paid');
  await choose('Measure', 'Sum');
  await type('Of property', 'property', 'revenue');
  await type('Break down by', 'property', 'plan');
  await shows(page.locator('.totals td'), ['pro', '49', '1', '1', '49', '1']);
  await follow('Funnels');
  await type('Step 1', 'event', 'signup');
  await type('Step 2', 'event', 'paid');
  await see('100% converted: 1 of 1');
  await type('Break down by', 'property', 'plan');
  await see('Broken down by “plan” as it was in step 1, signup.');
  await see('break down by “Profile value…”');
  assert.equal(await page.getByText('Check the spelling').count(), 0);
  await audit('funnel-caption');
  await follow('Retention');
  await type('First did', 'event', 'signup');
  await type('Came back and did', 'event', 'paid');
  await shows(rows.locator('td:nth-child(-n+4)'), ['Mon, Mar 24', '1', '0%', '100%']);
});
