// The pages about a project's own data. Every expected number follows from the few events below.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MARKUP, audit, click, dialog, downloaded, open, page, post, rowCount, rows, see, server, until } from './fixture.mjs';

export const WEEK = 'from=2025-03-24&to=2025-03-30'; // Berlin changes to summer time on its last day

export const event = (name, user, time, properties = {}) =>
  ({ event: name, distinct_id: user, timestamp: `2025-03-${time}:00Z`, properties });
export const view = (user, time, path, properties) => event('$pageview', user, time, {
  $pathname: path, $current_url: `https://example.com${path}`, $session_id: `${user} ${time}`, $referring_domain: '$direct',
  ...properties,
});
export const shows = (locator, expected) => until(expected.join(), async () => {
  assert.deepEqual(await locator.allTextContents(), expected);
  return true;
});
const metrics = (...expected) => shows(page.locator('.metrics .value'), expected);
// A menu loads its properties when it gets the focus.
export async function choose(label, value) {
  const menu = page.getByRole('combobox', { name: label });
  await menu.focus();
  await menu.selectOption(value);
}
export async function addFilter(opener, property, condition, ...values) {
  await click(opener);
  if (property.profile) {
    await choose('Property', 'Profile value…');
    await page.getByLabel('Name in the profile').fill(property.profile);
  } else await choose('Property', property);
  await choose('Condition', condition);
  for (const [at, value] of values.entries()) await dialog.locator('[name=value]').nth(at).fill(value);
  await click('Apply');
}
const visitors = (expected) => shows(page.locator('.metrics .value').first(), [expected]);
const cells = (title) => page.locator('section', { has: page.getByRole('heading', { name: title, exact: true }) }).locator('td');
export const follow = (name) => page.getByRole('link', { name, exact: true }).first().click();

export function analyticsTests() {
  test('traffic is counted by person and time zone, and filtered by a click', async () => {
    const [site, backend] = [await server.project('site'), await server.project('backend')];
    await open('projects/site');
    await see('Your traffic appears here');
    await post('/batch', { api_key: site, batch: [
      view('earlier', '18T10:00', '/'),
      view('device-1', '24T10:00', '/', { $referring_domain: MARKUP, $geoip_country_code: 'DE', utm_campaign: MARKUP,
        $device_type: 'Mobile', $browser: 'Firefox', plan: MARKUP }),
      event('$identify', 'ann', '24T10:01', { $anon_distinct_id: 'device-1',
        $set: { email: 'ann@example.com', name: MARKUP, [MARKUP]: { seats: 3 } } }),
      event('signup', 'ann', '24T10:02', { plan: MARKUP }),
      view('ann', '25T09:00', '/pricing'),
      view('bob', '24T11:00', `/${MARKUP}`),
      ...Array(24).fill(event(MARKUP, 'ann', '26T12:00')),
    ] });
    await post('/v1/batch', { writeKey: site, batch: [{ type: 'page', anonymousId: 'cy', timestamp: '2025-03-30T22:30:00Z',
      context: { page: { path: '/late', url: 'https://example.com/late' } } }] });
    await post('/batch', { api_key: backend, batch: [event('invoice', 'a', '24T10:00'), event('invoice', 'a', '25T10:00')] });
    await server.drained();
    await until('ann has both ids', async () => (await server.query('SELECT 1 FROM person_distinct_ids', 'site')).length === 2);

    await choose('Period', 'custom');
    await page.getByLabel('First day').fill('2025-03-24');
    await page.getByLabel('Last day').fill('2025-03-30');
    await click('Apply');
    await metrics('2', '3', '3', '100%', '0s', '29');
    await see('↑ 100% from 1');
    await page.locator('.chart rect').first().hover();
    await shows(page.locator('.tooltip :is(strong, .shortened)'), ['Mon, Mar 24', 'Visitors, Mar 24 – Mar 30', '2', 'Mon, Mar 17', '0']);
    await choose('Time zone', 'UTC');
    await metrics('3', '4', '4', '100%', '0s', '30');
    await click('Browsers');
    await see('Firefox');
    await click('Germany');
    await visitors('1');
    await audit('traffic');
    await page.goBack();
    await metrics('3', '4', '4', '100%', '0s', '30');
    await click(`/${MARKUP}`);
    await click(`Remove filter: Page is /${MARKUP}`);
    await metrics('3', '4', '4', '100%', '0s', '30');

    await open(`projects/backend?${WEEK}`);
    await metrics('1', '2');
    await shows(rows.locator('td'), ['invoice', '1', '2', '100%']);
    assert.equal(await page.locator('.chart .unfinished').count(), 0);

    const day = (offset) => new Date(Date.now() + offset * 864e5).toISOString().slice(0, 10);
    await post('/batch', { api_key: backend, batch: [{ event: 'invoice', distinct_id: 'a' }] });
    await server.drained();
    // A period that begins with a month is compared with the month before, not with the eight days before.
    const first = day(-3).endsWith('-01') ? -4 : -3;
    await open(`projects/backend?from=${day(first)}&to=${day(first + 7)}`);
    await metrics('1', '1');
    assert.equal(await page.locator('.chart .unfinished').count(), 1);
    const tips = await page.locator('.chart rect').evaluateAll((all) => all.map(({ dataset }) => JSON.parse(dataset.tip)));
    const today = tips.findIndex(([title]) => title.endsWith('(so far)'));
    assert.deepEqual(tips.map(([, values]) => values.length), tips.map((_, at) => Number(at <= today)), 'the future is blank');

    await post('/batch', { api_key: backend, batch: [{ event: 'invoice', distinct_id: 'a', timestamp: `${day(first - 8)}T12:00:00Z` }] });
    await server.drained();
    await click('Refresh');
    await see(/, until \w+ \d+ \d\d:(00|15|30|45)$/, page.locator('.legend'));
  });

  test('trends, funnels and retention are built from choices', async () => {
    await open(`projects/site/trends?${WEEK}`);
    await choose('Event', '$pageview');
    await choose('Break down by', 'plan');
    await shows(rows.locator('td'), ['(not set)', '2', '2', MARKUP, '1', '1']);
    await audit('trends');
    await addFilter('Add filter', '$pathname', 'is', '/pricing');
    await shows(rows.locator('td'), ['(not set)', '1', '1']);
    await follow('Open as SQL');
    await see(/^[1-9]\d* rows? in /);
    assert.match(await page.getByLabel('SQL').inputValue(), /pricing/);

    await open(`projects/site/funnels?${WEEK}`);
    await choose('Step 1', '$pageview');
    await choose('Step 2', 'signup');
    await click('Add step');
    await see(`3. ${MARKUP}`);
    await see('50% converted: 1 of 2 persons');
    await audit('funnels');
    await choose('Within', '1 hour');
    await see('0% converted: 0 of 2 persons');
    await click('Remove step 3');
    await see('50% converted: 1 of 2 persons');

    await open(`projects/site/retention?${WEEK}`);
    await shows(rows.locator('td'), ['Mon, Mar 24', '2', '100%', '50%', '50%', '0%', '0%', '0%', '0%']);
    await choose('Break down by', 'plan');
    await see(MARKUP, page.locator('h2'));
    await audit('retention');

    for (const route of ['trends?event=singup', 'funnels?step=signup&step=singup', 'retention?event=signup&return=singup']) {
      await open(`projects/site/${route}&${WEEK}`);
      await shows(page.getByText('No recent event'), ['No recent event is named “singup”. Check the spelling.']);
    }
  });

  test('sessions, entry pages, conversions and filters of every kind', async () => {
    const visit = (user, time, path, properties) => view(user, time, path, { $session_id: user, $host: 'example.com', ...properties });
    await post('/batch', { api_key: await server.project('blog'), batch: [
      visit('old', '10T10:00', '/', { $session_id: 'earlier' }),
      visit('old', '24T10:00', '/'),
      visit('dev', '24T10:00', '/', { $host: 'localhost:3000' }),
      visit('eve', '24T10:00', '/', { $referring_domain: 'www.google.de' }),
      visit('eve', '24T10:02', '/caf%C3%A9'),
      visit('fay', '25T10:00', '/'),
      visit('fay', '25T10:06', '/caf%C3%A9'),
      event('$identify', 'eve', '24T10:02', { $set: { plan: 'pro' } }),
      ...['old', 'dev'].map((user) => event('$web_vitals', user, '24T10:00')),
      ...[[10, '49.90'], [30, '$5']].map(([revenue, price]) => event('purchase', 'eve', '24T10:02', { revenue, price })),
    ] });
    await server.cli('wait');
    await open(`projects/blog?${WEEK}`);
    await metrics('4', '6', '4', '50%', '2m 0s', '11');
    await shows(cells('Events'), ['purchase', '1', '2', '25%']);
    await click('2 SDK events');
    await shows(cells('Events'), ['purchase', '1', '2', '25%', '$web_vitals', '2', '2', '50%', '$identify', '1', '1', '25%']);
    await click('Exit');
    await shows(cells('Exit pages'), ['/', '2', '2', '/café', '2', '2']);
    await click('Channels');
    await click('Search');
    await visitors('1');
    await click('Remove filter: Channel is Search');
    await addFilter('Add filter', 'Exit page', 'is not', '/café', '/other');
    await visitors('2');
    await click('Remove filter: Exit page is not /café or /other');
    await addFilter('Add filter', { profile: 'plan' }, 'contains', 'PR');
    await addFilter('Add filter', 'Channel', 'is not', 'AI assistants');
    await until('the stored value', async () => /channel=ai\b/.test(page.url()));
    await visitors('1');

    await choose('Period', 'All time');
    await see('0 visitors now');
    await visitors('1');
    assert.match(page.url(), /from=2025-03-01/);
    for (const [label, range] of [['Last month', 'last_month'], ['Yesterday', 'yesterday'], ['This month', 'this_month']]) {
      const [response] = await Promise.all([page.waitForResponse(/traffic$/), choose('Period', label)]);
      assert.deepEqual([response.status(), response.request().postDataJSON().range], [200, range]);
    }
  });

  test('sums, profile values, funnels of pages and cohorts by first visit', async () => {
    await open(`projects/blog/trends?event=purchase&${WEEK}`);
    await choose('Measure', 'Sum');
    await choose('Break down by', 'Profile value…');
    await page.getByLabel('Name in the profile').fill('plan');
    await click('Apply');
    await shows(rows.locator('td'), ['pro', '40', '1', '2', '20', '2']);
    await choose('Of property', 'price');
    await choose('Break down by', 'Channel of the session');
    await shows(rows.locator('td'), ['Search', '49.90', '1', '2', '49.90', '1']);
    await see('not numbers: 1 value of price');

    await open(`projects/blog/funnels?step=$pageview&step=purchase&step=$pageview&${WEEK}`);
    await addFilter('Filter step 1', 'Page', 'is', '/');
    await addFilter('Filter step 3', 'Page', 'is', '/café');
    await click('Remove step 2');
    await see('2. $pageview · Page is /café');
    await see('median time 4m 0s');
    await click('2 dropped off (50%)');
    await until('the dropped persons', async () => (await dialog.getByRole('link').allTextContents()).sort().join() === 'dev,old');
    await click('Close');

    await open(`projects/blog/retention?interval=week&${WEEK}`);
    await shows(rows.locator('td'), ['Week of Mar 24', '3', '100%']);
    await choose('For the first time', 'In the period');
    await shows(rows.locator('td'), ['Week of Mar 24', '4', '100%']);
    assert.equal(await page.locator('.running').count(), 0);
    await open('projects/backend/retention?days=1&interval=month&cohort=first_in_period');
    await shows(page.locator('.running'), ['100%']);
  });

  test('exclusions apply to a shared link, which opens read-only until it is revoked', async () => {
    await open('projects/blog/setup');
    await addFilter('Add exclusion', 'Host', 'is', 'localhost');
    await addFilter('Add exclusion', { profile: 'plan' }, 'is', 'pro');
    await addFilter('Add exclusion', 'Path', 'starts with', '/');
    await click('Remove filter: Path starts with /');
    await shows(page.locator('.chip'), ['Host is localhost', 'Profile: plan is pro']);
    await click('Share');
    await click('Create link');
    const url = await dialog.locator('pre').textContent();
    const key = url.split('/').pop();
    await click('Close');

    const requests = [];
    const record = (request) => requests.push(request.allHeaders().then((headers) => [request.url(), headers]));
    await page.goto(`${url}?${WEEK}`);
    await see('Shared reports, read-only');
    page.on('request', record);
    await visitors('2');
    await see('This project excludes some hosts and persons');
    await shows(page.getByRole('link'), ['Traffic', 'Trends', 'Funnels', 'Retention']);
    await audit('shared');
    await page.goto(`${url}/funnels?step=$pageview&step=$pageview&${WEEK}`);
    await choose('Break down by', 'Page');
    await see('1 dropped off (50%)');
    assert.equal(await page.locator('button.persons').count(), 0);
    page.off('request', record);
    for (const [target, { authorization, ...others }] of await Promise.all(requests)) {
      if (target.includes('/api/')) assert.deepEqual([authorization, others.cookie, others['x-tallyman-csrf']], [`Bearer ${key}`, undefined, undefined]);
      assert.ok(!JSON.stringify([target, others]).includes(key));
    }
    assert.ok(!server.log.includes(key));

    await server.cli('project', 'set', 'blog', '--timezone', 'Asia/Tokyo');
    await page.reload();
    await shows(page.getByLabel('Time zone').locator('option:checked'), ['Asia/Tokyo']);
    await server.cli('project', 'set', 'blog', '--timezone', 'Europe/Berlin');

    await open('projects/blog/keys');
    await click('Revoke', rows.filter({ hasText: 'Shared link' }));
    await click('Revoke key');
    await see('Revoked');
    await page.goto(url);
    await see('This link does not work');
    await open('projects/blog/keys');
    await see('Revoked');
  });

  test('a person is found by email, and shown with all ids', async () => {
    await open('projects/site/events');
    await page.getByRole('searchbox').fill('page');
    await click('Search');
    await rowCount(5);
    await see('example.com/late', rows.first());
    await follow('cy');
    await see('Not identified');

    await follow('Persons');
    await rowCount(4);
    await page.getByRole('searchbox').fill('ANN@example');
    await click('Search');
    await rowCount(1);
    await audit('persons');
    assert.match(await downloaded('Download persons page 1 CSV'), /"distinct_ids".*\n.*""device-1""/);
    await follow(MARKUP);
    await see('device-1');
    await see('{"seats":3}');
    await shows(page.locator('.stats .value').first(), ['28']);
    await click('Next');
    await shows(page.locator('.session button'), ['signup', 'Identified as ann', 'Viewed /']);
    await audit('person');
  });

  test('a person is erased with all ids', async () => {
    await click('Erase person');
    await dialog.getByLabel('Reason').fill(MARKUP);
    assert.ok(await dialog.getByLabel('Also remove the bytes').isChecked());
    await click('Erase person', dialog);
    await see('The person is hidden from all queries');
    await page.locator('header .badge', { hasText: 'Done' }).waitFor();
    await see('28 events of 2 IDs');
    await audit('erasure');
    assert.deepEqual(await server.query("SELECT uuid FROM events WHERE distinct_id IN ('ann', 'device-1')", 'site'), []);
    await follow('Persons');
    await see('Erasure 1');
    await server.cli('person', 'erase', 'site', 'nobody', '--no-physical', '--yes');
    await open('projects/site/persons?erasure=2');
    await see('this erasure hides nobody');
  });

  test('the reports share the period, and each keeps its choices', async () => {
    const params = () => Object.fromEntries(new URLSearchParams(page.url().split('?')[1]));
    async function tab(name) {
      await follow(name);
      await shows(page.locator('.tabs [aria-current=page]'), [name]);
    }
    await open('projects/site/trends?days=7&interval=hour&event=signup');
    await page.reload();
    await tab('Funnels');
    await choose('Period', 'Last 90 days');
    await click('Add step');
    const funnel = page.url();
    await tab('Traffic');
    assert.deepEqual(params(), { days: '90' });
    await follow('Manage');
    await tab('Keys');
    assert.deepEqual(params(), {});
    await tab('Funnels');
    await page.getByRole('combobox', { name: 'Step 3' }).waitFor();
    assert.equal(page.url(), funnel);
    await tab('Trends');
    assert.deepEqual(params(), { days: '90', event: 'signup' });
  });

  test('cookieless mode changes the snippet, and traffic warns about visitors without a daily ID', async () => {
    await open('projects');
    await click('New project');
    await dialog.getByLabel('ID', { exact: true }).fill('journal');
    await click('Create project');
    await choose('SDK', 'PostHog, HTML');
    await see('It sets a cookie for a year');
    const { capture_token: token } = await server.api('/api/v1/projects/journal');
    await post('/capture', { api_key: token, ...view('$posthog_cookieless', '25T10:00', '/', { $cookieless_mode: true }) });
    await server.drained();
    await open(`projects/journal/traffic?${WEEK}`);
    await see('stored without a daily ID');
    await see('A view has a country if it has a time zone');
    await audit('cookieless');
    const hint = async (id) => JSON.parse(await server.cli('analyze', 'traffic', id, '--from', '2025-03-24', '--to', '2025-03-30', '--json')).hint;
    assert.equal(await hint('site'), null);
    await follow('Events');
    await see('Some cookieless visitors count as one');
    await server.cli('project', 'set', 'journal', '--cookieless');
    await page.reload();
    await open('projects/journal/setup');
    await choose('SDK', 'PostHog, HTML');
    await see("cookieless_mode: 'always'");
    assert.match(await hint('journal'), /count as one/);
  });

  test('conversion rates name their divisor, and tables download as text', async () => {
    await post('/batch', { api_key: await server.project('store'), batch: [
      ...['a', 'b', 'c', 'd', 'e'].map((user, at) =>
        view(user, '24T10:00', `/orders/${at}`, { $session_id: user, utm_campaign: at < 4 ? '=1+1' : '007' })),
      ...['a', 'e'].map((user) => event('signup', user, '24T10:01', { $session_id: user, plan: 'a,"b"', seats: -2 })),
      event('$exception', '0195c7a0-0000-4000-8000-000000000001', '24T10:00', { $process_person_profile: false, $lib: 'posthog-node' }),
    ] });
    await server.cli('wait');
    await open(`projects/store?${WEEK}`);
    await click('1 SDK event');
    await shows(cells('Events'), ['signup', '2', '2', '40%', '$exception', '0', '1', '–']);
    assert.match(await downloaded('Download traffic chart CSV'), /^\ufeff"Period","Day","Visitors","Views",.*\n"Current","2025-03-24",5,5,5,[^]*\n"Earlier","2025-03-17",0,/);
    await click('signup');
    await shows(cells('Campaigns'), ['007', '1', '1', '100%', '=1+1', '1', '1', '25%']);
    await shows(cells('Events'), ['signup', '2', '2', '40%']);
    await see('the share of the 5 persons with any event');
    assert.equal(await downloaded('Download campaigns CSV'),
      '\ufeff"Campaign","Visitors","Views","Conversion (%)"\n"\'007",1,1,100\n"\'=1+1",1,1,25\n');
    await audit('conversions');
  });

  test('the last result stays, marked as loading, until the next arrives', async () => {
    await follow('Saved');
    await see('No saved reports');
    await page.evaluate(() => {
      const { now } = Date;
      Date.now = () => now() + 60000; // the reports expire, but not their last picture
      window.resetClock = () => (Date.now = now);
    });
    const held = Promise.withResolvers();
    await page.route(/traffic$/, (route) => held.promise.then(() => route.continue()));
    await follow('Traffic');
    await click('Remove filter: Event is signup');
    await page.locator('.result > .loading').waitFor();
    await visitors('2');
    held.resolve();
    await visitors('5');
    assert.equal(await page.locator('.loading').count(), 0);
    await page.unrouteAll();
    await page.evaluate(() => void window.resetClock());
  });

  test('reports are saved, shown as charts, opened and deleted', async () => {
    async function save(name, route, replace) {
      if (route) {
        // An earlier report has a Save button too, until the new page replaces it.
        const earlier = await page.getByRole('button', { name: 'Save', exact: true }).elementHandles();
        await open(`projects/store/${route}`);
        for (const button of earlier) await button.waitForElementState('hidden');
      }
      await click('Save');
      await page.getByLabel('Name', { exact: true }).fill(name);
      if (replace) await see(`Saving replaces this report, “${name}”`, dialog);
      await click('Save report');
      await dialog.waitFor({ state: 'detached' });
    }
    const stored = async (name) => (await server.api('/api/v1/projects/store/saved-reports')).reports.find((each) => each.name === name);
    await save('Site');
    await save('Seats', `trends?event=signup&count=mean&of=seats&breakdown=plan&${WEEK}`);
    await save(MARKUP, `funnels?step=$pageview&step=signup&step1:is_not.utm_campaign=007&window=600&${WEEK}`);
    await save('Recent', 'trends');
    const { request: recent } = await stored('Recent');
    assert.deepEqual([recent.days, recent.from, recent.to], [30, undefined, undefined]);
    await server.cli('saved-report', 'save', 'store', 'Returns', 'retention', '--request', '{"to":"2025-03-26","days":3}');

    let [running, most] = [0, 0];
    await page.route(/\/(traffic|trend|funnel|retention)$/, async (route) => {
      most = Math.max(most, ++running);
      const response = await route.fetch();
      running--;
      await route.fulfill({ response });
    });
    await follow('Saved');
    for (const text of ['25% converted: 1 of 4', 'Mean of seats per day', 'Trend · Last 30 days', 'Retention · 2025-03-24 to']) await see(text);
    await shows(page.locator('[data-report=Seats] .y-axis span'), ['0', '-1', '-2']);
    await visitors('5');
    await audit('saved');
    await page.unrouteAll();
    assert.equal(most, 2);
    for (const [label, lines] of [['trend chart', /^\ufeff"plan","Day","Mean","Persons","Events","Sum","Values"\n/],
      ['trend totals', /^\ufeff"plan","Mean","Persons","Events","Sum","Values"\n/], ['retention', /^\ufeff"Cohort","Persons","Day 0 \(%\)",/],
      ['traffic totals', /"Bounce rate \(%\)","Session length \(s\)","Events"\n"Current","2025-03-24","2025-03-30",,5,/]]) {
      assert.match(await downloaded(`Download ${label} CSV`), lines);
    }
    assert.match(await downloaded('Download funnel CSV'), /\n2,"signup",1,25,3,0,60,0,0\n$/);
    await click('Delete Recent');
    await click('Delete report');
    await shows(page.locator('article h2 a'), [MARKUP, 'Returns', 'Seats', 'Site']);

    const { request } = await stored(MARKUP);
    await follow(MARKUP);
    await choose('Period', 'All time');
    await page.waitForURL(/range=all/);
    await save(MARKUP, null, true);
    delete request.to;
    assert.deepEqual((await stored(MARKUP)).request, { ...request, from: '2025-03-01' });

    const top = { to: '2025-03-26', days: 3, limit: 3 };
    for (const [kind, own] of Object.entries({ traffic: {}, trend: { event: '$pageview', breakdown: '$page' },
      funnel: { steps: ['$pageview', 'signup'], list_dropped: true }, retention: { event: '$pageview', breakdown: 'utm_campaign' } })) {
      await server.cli('saved-report', 'save', 'store', 'A', kind, '--replace', '--request', JSON.stringify({ ...top, ...own }));
      async function check() {
        if (kind === 'trend') await see('Showing the 3 largest of 5 values');
        if (kind !== 'retention') return;
        await see('in which they first did $pageview in the period.');
        const [file] = await Promise.all([page.waitForEvent('download'), click('Download retention 007 CSV')]);
        assert.equal(file.suggestedFilename(), 'A - retention 007 - $pageview - 2025-03-24 to 2025-03-26.csv');
      }
      await follow('Saved');
      await check();
      await follow('A');
      await page.getByRole('button', { name: 'Close saved report' }).waitFor();
      await page.getByRole('heading', { name: 'A', exact: true }).waitFor();
      await check();
      await save('A', null, true);
      assert.deepEqual((await stored('A')).request, { ...top, ...own });
    }
    await choose('Period', 'Last month');
    await save('A', null, true);
    assert.deepEqual((await stored('A')).request,
      { event: '$pageview', breakdown: 'utm_campaign', limit: 3, range: 'last_month', interval: 'day' });
    await follow('Saved');
    await see('Retention · Last month');
    for (const [tab, interval] of [['trends', 'week'], ['retention', 'month']]) {
      await save(tab, `${tab}?range=all&from=${new Date().toISOString().slice(0, 10)}&timezone=UTC`);
      assert.equal((await stored(tab)).request.interval, interval);
    }
  });

  test('the axis of a chart fits a small refund', async () => {
    assert.deepEqual(await page.evaluate(async () => {
      const { lineChart } = await import(new URL('chart.js', document.querySelector('script').src));
      const chart = lineChart({ times: [0, 1], series: [{ name: 'Sum', values: [-5, 700] }] });
      document.querySelector('main').append(chart);
      const plot = chart.querySelector('svg').getBoundingClientRect();
      const labels = [...chart.querySelectorAll('.y-axis span')].map((label) =>
        [label.textContent, Math.abs(Math.round(9 * (label.getBoundingClientRect().top + 9 - plot.top) / plot.height))]);
      chart.remove();
      return labels;
    }), [['800', 0], ['0', 8], ['-100', 9]], 'a small refund takes a ninth of the height');
  });

  test('page groups are edited as lines', async () => {
    await open('projects/store/setup');
    await click('Edit page groups');
    await page.getByLabel('Patterns').fill('/orders/{id}');
    await click('Save page groups');
    await see(/^Pattern 1 must .* as in \/orders\/:id/, dialog);
    await page.getByLabel('Patterns').fill('/orders/:id, /docs/*');
    await shows(dialog.locator('.name'), ['/orders/:id', '/docs/*']);
    await audit('page-groups');
    await page.getByLabel('Patterns').fill(' /orders/:id\n\n/docs/*\n');
    await click('Save page groups');
    await see('/docs/*', page.locator('main'));
    assert.deepEqual((await server.api('/api/v1/projects/store')).page_groups, ['/orders/:id', '/docs/*']);
    await open(`projects/store?${WEEK}`);
    await shows(cells('Pages'), ['/orders/:id', '5', '5']);
  });

  test('a query is saved and linked, and a draft is never lost', async () => {
    const editor = page.getByLabel('SQL');
    const name = `${MARKUP} 50% & more/?`;
    const sql = "SELECT toDate(timestamp) AS day, event, count() FROM events WHERE event != '+#&' GROUP BY ALL";
    await open('query/site');
    await editor.fill(sql);
    await click('Top events');
    await page.keyboard.press('Control+Z');
    assert.equal(await editor.inputValue(), sql);
    await click('Save');
    await page.getByLabel('Name', { exact: true }).fill(name);
    await click('Save query');
    await page.getByRole('link', { name }).waitFor();
    const saved = page.url();

    await editor.fill('SELECT 2 -- unfinished');
    await click('Save');
    await click('Save query');
    await see(/^A saved query has this name/, dialog);
    await click('Cancel');
    await page.reload();
    assert.equal(await editor.inputValue(), 'SELECT 2 -- unfinished');
    await page.goto(saved);
    await page.getByRole('img', { name: '$pageview: peak 1' }).waitFor();
    assert.equal(await editor.inputValue(), sql);
    await click('SELECT 2 -- unfinished');
    await shows(rows, ['2']);
    await click(`Delete ${name}`);
    await click('Delete query');
    await see('None yet');
  });
}
