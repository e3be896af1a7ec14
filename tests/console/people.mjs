// From a report's numbers to their persons and timelines, as an analyst who stays signed in.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WEEK, addFilter, choose, event, follow, shows, view } from './analytics.mjs';
import { MARKUP, audit, click, dialog, downloaded, open, page, post, rowCount, rows, see, server, signIn } from './fixture.mjs';

const LONG = 'long '.repeat(200);
const REVENUE = `projects/team/trends?event=paid&count=sum&of=amount&breakdown=partner&${WEEK}`;
const PARTNER = 'the-largest-of-all-our-partners.referrals.example.com';
const many = (length, make) => Array.from({ length }, (_, at) => make(String(at).padStart(3, '0'))).flat();
const lines = async (name) => (await downloaded(`Download ${name} CSV`)).trimEnd().split('\n').slice(1);
const listed = (...expected) => shows(dialog.locator('td'), expected);
const ZOE = ['=Zoë', 'zoe@example.com'];

async function openPersonAndReturn() {
  await rows.getByRole('link').first().click();
  await see('Timeline');
  await page.goBack();
}

export function peopleTests() {
  test('people: the overview counts requests with a key that was not adopted', async () => {
    const body = JSON.stringify({ api_key: 'phc_old', event: 'a', distinct_id: 'a' });
    assert.equal((await fetch(`${server.url}/capture`, { method: 'POST', body })).status, 401);
    await open('overview');
    await see('1 request with an unknown or revoked key');
  });

  test('people: an analyst stays signed in, and saves a report', async () => {
    const web = { $session_id: 'first', $lib: 'web', $pathname: '/pricing', token: 'public', gclid: null, utm_source: 'letter' };
    await post('/batch', { api_key: await server.project('team'), batch: [
      ...many(110, (n) => [view(`user-${n}`, '24T08:00', `/docs/${n}`),
        event('paid', `user-${n}`, '24T08:01', { amount: 10, partner: `p${n}`, $set: { plan: 'free' } })]),
      view('laptop', '24T10:00', '/pricing', { ...web, utm_campaign: 'spring', $browser: 'Firefox', $os: 'Linux' }),
      event('$autocapture', 'laptop', '24T10:01', { ...web, $event_type: 'click', $el_text: 'Start trial' }),
      event('$autocapture', 'laptop', '24T10:02', { ...web, $event_type: 'submit', $elements_chain: 'form:nth-child="1"' }),
      event('$identify', 'zoe', '24T10:03', { ...web, $anon_distinct_id: 'laptop',
        $set: { name: ZOE[0], email: ZOE[1], plan: 'pro', $os: 'Linux', gclid: 'g', utm_source: 'letter',
          mp_lib: 'web', initial_utm_source: 'letter', initial_gclid: 'EMPTY', initial_seats: 1 } }),
      event('invited', 'zoe', '24T10:04', { ...web, seats: 3, role: MARKUP }),
      view('zoe', '25T09:00', '/caf%C3%A9'),
      event('paid', 'zoe', '26T09:00', { amount: 5000, partner: PARTNER, note: LONG }),
    ] });
    await server.cli('wait');
    await open('projects/team/keys');
    await click('New key');
    await page.getByLabel('Name').fill('maria');
    await choose('Kind', 'Analyst');
    await click('Create key');
    const key = await dialog.locator('pre').textContent();
    await click('Close');
    await see('Analyst', rows);
    await click('Sign out');
    await page.getByLabel('service key').fill(key);
    await page.getByLabel('Keep me signed in').check();
    await click('Sign in');
    await see('maria');
    const [cookie] = await page.context().cookies();
    assert.equal(Math.round((cookie.expires - Date.now() / 1000) / 86400), 30);
    await open(REVENUE);
    await click('Save');
    await page.getByLabel('Name', { exact: true }).fill('Revenue');
    await click('Save report');
    await see('Report saved');
    assert.equal(await page.getByRole('link', { name: 'Keys' }).count(), 0);
  });

  test('people: a breakdown is ranked by its measure, and a cut list says so', async () => {
    await server.cli('saved-report', 'save', 'team', 'Revenue', 'trend', '--replace', '--measure', 'sum', '--request',
      JSON.stringify({ to: '2025-03-30', days: 7, event: 'paid', sum: 'amount', breakdown: 'partner', limit: 1 }));
    await follow('Saved');
    await shows(rows.locator('td:nth-child(2)'), ['5,000', '1,100']);
    await follow('Revenue');
    await page.getByRole('button', { name: 'Show more' }).waitFor();
    await audit('revenue');
    await page.setViewportSize({ width: 375, height: 740 });
    const { x, width } = await page.getByRole('button', { name: '5,000' }).boundingBox();
    assert.ok(x + width < 375 - 16, 'a phone shows the sum');
    await click('Show more');
    await see('Showing the 100 largest of 111 values, by sum');
    await shows(rows.last().locator('td'), ['(11 other values)', '110', '–', '11', '10', '11']);
    assert.equal((await lines('trend totals')).reduce((sum, line) => sum + Number(line.split(',')[1]), 0), 6100);
    assert.equal((await lines('trend chart')).length, 8 * 7);
    await open(`projects/team/trends?event=invited&${WEEK}`);
    await choose('Break down by', 'Campaign of the session');
    await shows(rows.locator('td'), ['spring', '1', '1']);
    await open(`projects/team/trends?event=$autocapture&${WEEK}`);
    await choose('Break down by', 'Clicked text');
    await see('Start trial', rows);
    await open(`projects/team/traffic?${WEEK}`);
    await see('112 rows; the CSV has the top 100');
    const [response] = await Promise.all([page.waitForResponse(/funnel$/), open(`projects/team/funnels?step=paid&step=piad&${WEEK}`)]);
    assert.match((await response.json()).hint, /catalog/);
    await see(/^Nobody reached step 2 .* exactly as they were sent/);
  });

  test('people: every number of a trend, a funnel and a cohort lists its persons', async () => {
    await open(REVENUE);
    await click('5,000');
    await listed(...ZOE);
    await click('Close');
    await page.locator('.chart rect').nth(2).click({ position: { x: 5, y: 5 } });
    await shows(dialog.locator('option:checked'), ['Wed, Mar 26', PARTNER]);
    await listed(...ZOE);
    await choose('When', 'Mon, Mar 24');
    await see('0 persons', dialog);
    await choose('Value', 'p050');
    await listed('user-050', '');

    await open(`projects/team/trends?event=paid&${WEEK}`);
    await click('111');
    await see('The first 100 of 111 persons');
    await audit('trend-persons');
    const all = await lines('trend persons');
    assert.equal(new Set(all).size, 111);
    assert.ok(all.some((line) => line.includes('"\'=Zoë","zoe@example.com"')));

    await open(`projects/team/funnels?step=$pageview&step=invited&${WEEK}`);
    await click('110 dropped off (99.1%)');
    await see('of 110 persons', dialog);
    await click('Close');
    await click('1 person');
    await listed(...ZOE);

    await open(`projects/team/retention?${WEEK}`);
    await click('111');
    await see('of 111 persons', dialog);
    await click('Close');
    // Only millions of events are sampled.
    await page.route(/retention$/, async (route) =>
      route.fulfill({ json: { ...await (await route.fetch()).json(), sample_share: 0.25, persons_total: 4 } }), { times: 1 });
    await click('0.9%');
    await see('A sample: 1 of about 4 persons');
    await listed(...ZOE);
  });

  test('people: a timeline tells what happened in each session', async () => {
    const [tab] = await Promise.all([page.context().waitForEvent('page'), follow(ZOE[0])]);
    await see('Timeline', tab);
    await listed(...ZOE);
    await page.goto(tab.url());
    await tab.close();
    await shows(page.locator('.session :is(h3, button)'), ['Outside a session', 'paid', 'Direct session', 'Viewed /café',
      'Session from letter', 'invited', 'Identified as zoe', 'Submitted a form', 'Clicked "Start trial"', 'Viewed /pricing']);
    await see('5 events in 4m 0s · campaign spring · Firefox on Linux');
    await shows(page.locator('.session li', { hasText: 'invited' }).locator('div.muted'), [`seats: 3, role: "${MARKUP}"`]);
    await shows(page.locator('.person dt:visible'), ['email', 'initial_seats', 'name', 'plan', 'Person', 'Distinct IDs']);
    await audit('timeline');
    const events = await lines('persons page 1');
    assert.deepEqual([events.length, events[0].includes(LONG)], [7, true]);
    await follow('Events');
    await page.getByRole('heading', { name: 'Latest events' }).waitFor();
    await see('Clicked "Start trial"');
    assert.ok((await lines('events page 1'))[0].includes(LONG));
  });

  test('people: Back from a person returns to the same search and page of events', async () => {
    await page.getByRole('searchbox').fill('paid');
    await click('Search');
    await click('Next');
    await see('Page 2');
    await openPersonAndReturn();
    await see('Page 2');
    await shows(rows.locator('td:first-child'), Array(25).fill('paid'));
    assert.equal(await page.getByRole('searchbox').inputValue(), 'paid');
  });

  test('people: a search of events for an email address finds those of its user and their device', async () => {
    await page.getByRole('searchbox').fill(ZOE[1].toUpperCase());
    await click('Search');
    await see('invited', rows);
    assert.deepEqual(new Set(await rows.getByRole('link').allTextContents()), new Set(['zoe', 'laptop']));
  });

  test('people: the list of persons is paged and filtered', async () => {
    await follow('Persons');
    await see(ZOE[1], page.locator('[data-label=Email]').first());
    for (const number of [2, 3, 4, 5]) {
      await click('Next');
      await see(`Page ${number}`);
    }
    await rowCount(11);
    await openPersonAndReturn();
    await see('Page 5');
    await rowCount(11);
    await click('Previous');
    await see('Page 4');
    await addFilter('Add filter', { profile: 'plan' }, 'is not', 'free');
    await rowCount(1);
    await page.reload();
    await rowCount(1);
    await see('This page');
    await audit('filtered-persons');
    assert.equal((await lines('persons page 1'))[0].match(/plan/g).length, 1);
    await click('Remove filter: Profile: plan is not free');
    await rowCount(25);
    await click('Sign out');
    await see('Or paste a service key');
    assert.deepEqual(await page.context().cookies(), []);
    await signIn();
  });

  test('people: an action after the session has ended leaves no error behind', async () => {
    await open(REVENUE);
    await click('5,000');
    await listed(...ZOE);
    await page.context().clearCookies();
    await click('Download trend persons CSV');
    await see('Your session has ended');
    await signIn();
    assert.equal(await page.getByRole('button', { name: 'Dismiss' }).count(), 0);
  });
}
