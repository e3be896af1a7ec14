// A product with trials: open windows, an A/B test, conversion over time, first visits, accounts and web vitals.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { compareRates, intervalText } from '../../src/console/web/rates.js';
import { choose, follow, shows } from './analytics.mjs';
import { audit, click, dialog, downloaded, open, page, post, rows, see, server } from './fixture.mjs';

const ago = (days) => new Date(Date.now() - days * 864e5).toISOString();
const FUNNEL = 'projects/saas/funnels?step=trial&step=paid&days=90&timezone=UTC';

// 200 trials began 70 to 30 days ago, and two persons share a company. After 15 days, 10 of the variant control paid,
// and 25 of the variant short. Three more trials began yesterday.
function trials() {
  const batch = [];
  for (let n = 0; n < 203; n++) {
    const [began, variant] = [n < 200 ? 70 - 10 * (n % 5) : 1, n < 100 || n >= 200 ? 'control' : 'short'];
    const add = (event, days, properties) => batch.push({ event, distinct_id: `user${n}`, timestamp: ago(days),
      properties: { $groups: { company: `firm${n >> 1}` }, ...properties } });
    add('$pageview', began + 40, { $pathname: '/', $referring_domain: n < 100 ? 't.co' : 'www.google.com' });
    add('$pageview', began + 0.01, { $pathname: '/', $referring_domain: '$direct' });
    add('trial', began, { variant });
    add('checkout started', began - 0.5, { revenue: 1 });
    if (n < 10 || (n >= 100 && n < 125)) add('paid', began - 15, { revenue: 50 });
  }
  return batch;
}

export function subscriptionTests() {
  test('intervals and verdicts follow Wilson and the z-test', () => {
    assert.deepEqual([[81, 263], [15, 148], [0, 20], [29, 29]].map(([converted, entered]) => intervalText({ converted, entered })),
      ['25.5% to 36.6%', '6.2% to 16%', '0% to 16.1%', '88.3% to 100%']);
    const verdict = (converted, comparisons = 1, entered = 1000) =>
      compareRates({ converted, entered }, { converted: entered / 10, entered }, comparisons);
    // z is 1.90, 1.97, -2.06, 2.43 and 2.75. The thresholds are 1.96, and 2.69 for seven comparisons.
    assert.deepEqual([verdict(127), verdict(128), verdict(74), verdict(135, 7), verdict(140, 7), verdict(5, 1, 10)],
      ['unclear', 'better', 'worse', 'unclear', 'better', 'few']);
    assert.equal(intervalText({ converted: 12, entered: 50000 }), '0.014% to 0.042%');
    const against = (converted, entered) => compareRates({ converted, entered }, { converted: 500, entered: 10000 }, 1);
    assert.deepEqual([against(30, 40), against(1, 1), against(1, 2), against(0, 40)], ['better', 'few', 'few', 'few']);
    assert.equal(compareRates({ converted: 30, entered: 300 }, { converted: 30, entered: 600, moved: 300 }, 1), 'moved');
    const withDaily = (daily) => compareRates({ converted: 150, entered: 2250 }, { converted: 150, entered: 3000, daily }, 1);
    assert.deepEqual([0, 50, 1500, 3000].map(withDaily), ['better', 'better', 'daily', 'daily']);
  });

  test('a funnel shows the open apart, and says whether variants differ', async () => {
    await post('/batch', { api_key: await server.project('saas'), batch: trials() });
    await server.cli('wait');
    await open(FUNNEL);
    await see('More were late than converted, so the window may be too short. 35 persons took a step only after the window of 14 days.',
      page.locator('.card:has(.funnel) .warn'));
    await audit('funnel-late');
    await click('35 late (17.2%)');
    await see('35 persons', dialog);
    await click('Close');
    await choose('Within', 'Other…');
    await dialog.getByLabel('Length').fill('16');
    await click('Apply');
    await see('17.2% converted: 35 of 203 persons');
    assert.match(page.url(), /window=1382400/);
    await choose('Within', '60 days');
    await see('17.2% converted: 35 of 203 persons');
    await choose('Within', '30 days');
    await see('165 dropped off');
    assert.match(await downloaded('Download funnel CSV'), /"Dropped off","Still open","Median time \(s\)","Late","Finished anyway or restarted"\n.*\n2,"paid",35,17.2,165,3,1296000,0,0\n$/);
    assert.equal(await page.locator('.result').getByText(/late|anyway/i).count(), 0);
    await click('165 dropped off (81.3%)');
    await see('of 165 persons', dialog);
    await click('Close');
    await click('3 still open (1.5%)');
    await shows(dialog.getByRole('link'), ['user200', 'user201', 'user202']);
    await click('Close');

    await choose('Break down by', 'variant');
    await shows(page.locator('.verdicts p'), ['“short” converts better than “control”. That is unlikely to be chance.']);
    await see('95% interval: 17.5% to 34.3%');
    await audit('funnel-variants');
    // Only millions of events are sampled. A fifth of these persons is too few to tell.
    await page.route(/funnel$/, async (route) =>
      route.fulfill({ json: { ...await (await route.fetch()).json(), sample_share: 0.2 } }));
    await click('Refresh');
    await see('Too little data to compare with “control”: “short”.');
    await see('95% interval: 11.2% to 46.9%');
  });

  test('conversion by week is a line with every week, also once it is saved', async () => {
    await open(`${FUNNEL}&window=2592000&limit=2`);
    await choose('Break down by', 'Week');
    await shows(rows.locator('td:nth-child(2)'), [...Array(5).fill('17.5%'), '0%']);
    await shows(rows.locator('td:nth-child(6)'), [...Array(5).fill('0'), '3']);
    assert.equal(await page.getByText('Showing the').count(), 0);
    await audit('funnel-weeks');
    assert.match((await downloaded('Download funnel by week CSV')).trim(), /^"Started",.*,"Dropped off","Late","Partial days","Finished anyway or restarted"\n[^]*,0,"0% to 56.2%",3,0,3,0,0,\d?,0$/);
    await shows(page.locator('thead th:nth-child(n + 6)'), ['Still open', 'Dropped off']);
    await rows.last().locator('td:nth-child(6)').getByRole('button').click();
    await shows(dialog.getByRole('link'), ['user200', 'user201', 'user202']);
    await click('Close');
    await rows.first().getByRole('button', { name: '7', exact: true }).click();
    await see('7 persons', dialog);
    await click('Close');

    await choose('Count by', 'Account: company');
    await see('Accounts', page.locator('thead'));
    await click('Save');
    await dialog.getByLabel('Name', { exact: true }).fill('Trials');
    await click('Save report');
    await see('Report saved');
    await follow('Saved');
    await see('Accounts', page.locator('article thead'));
    await follow('Trials');
    await choose('Break down by', 'Nothing');
    await see('17.6% converted: 18 of 102 accounts');
    await see('Unsaved changes');
    await audit('funnel-accounts');
    await click('2 still open (2%)');
    await shows(dialog.locator('td'), ['firm100', 'firm101']);
    await click('Close');
  });

  test('those who paid anyway or began a new trial have not dropped off', async () => {
    const stories = { early: { paid: [40.1], trial: [40] }, again: { trial: [40, 2] }, gone: { trial: [40] },
      slow: { trial: [40], paid: [20] }, quick: { trial: [40], paid: [39] }, fresh: { trial: [1] } };
    const batch = Object.entries(stories).flatMap(([id, story]) => Object.entries(story).flatMap(([event, times]) =>
      times.map((days) => ({ event, distinct_id: id, timestamp: ago(days) }))));
    await post('/batch', { api_key: await server.project('anyway'), batch });
    await server.cli('wait');
    const funnel = `projects/anyway/funnels?step=trial&step=paid&timezone=UTC&from=${ago(50).slice(0, 10)}`;
    await open(`${funnel}&to=${ago(30).slice(0, 10)}`);
    await see('Of the 5 at step 1: 1 dropped off (20%) · 1 late (20%) · 2 finished anyway or restarted (40%) · median time');
    await see('Finished anyway: took the last step');
    await see('Late: 1 person took a step only after the window of 14 days.');
    assert.equal(await page.locator('.result .warn').count(), 0);
    await audit('funnel-other');
    assert.match(await downloaded('Download funnel CSV'), /\n2,"paid",1,20,1,0,86400,1,2\n$/);
    await click('2 finished anyway or restarted (40%)');
    await shows(dialog.getByRole('link'), ['again', 'early']);
    await click('Close');
    await open(`${funnel}&to=${ago(0).slice(0, 10)}&breakdown=$month`);
    await shows(page.locator('thead th:nth-child(n + 6)'), ['Still open', 'Dropped off', 'Late', 'Finished anyway or restarted']);
    await audit('funnel-other-months');
  });

  test('daily IDs get a calm note, are not open for days, and win no A/B test', async () => {
    // A tenth of each variant's 300 visitors sign up. Those of control come on three days, and the others on one.
    const visit = (n, days) => ['$pageview', ...(n % 10 === 0 && days === 3 ? ['signup'] : [])].map((event, at) => ({
      event, distinct_id: '$posthog_cookieless', timestamp: ago(days - at / 100),
      properties: { $cookieless_mode: 'device', $ip: `203.0.${n >> 8}.${n & 255}`, $host: 'shop.example', $pathname: '/',
        $raw_user_agent: 'Browser', $cookieless_extra: `${days}`, variant: n < 300 ? 'control' : 'test' } }));
    const batch = Array.from({ length: 600 }, (_, n) => (n < 300 ? [3, 4, 5] : [3]).flatMap((days) => visit(n, days))).flat();
    await post('/batch', { api_key: await server.project('daily-ids'), batch });
    await server.cli('wait');
    for (const report of ['trends?count=persons&days=7', 'traffic?days=7', 'funnels?step=$pageview&step=signup&breakdown=variant']) {
      await open(`projects/daily-ids/${report}`);
      await page.locator('.loading').first().waitFor({ state: 'detached' });
      await see('Visitors without a stored ID count once a day. Someone who comes on three days counts three times.');
      await audit(`daily-${report.split('?')[0]}`);
      assert.equal(await page.locator('.result .warn').count(), 0);
    }
    await see('It is not clear whether “test” and “control” really differ. Visitors without a stored ID');
    assert.equal(await page.getByText(/still (convert|open)/).count(), 0);
  });

  test('a saved report’s address opens its latest version, and a save over a newer one asks first', async () => {
    const store = (days) => server.cli('saved-report', 'save', 'saas', 'Paid', 'trend', '--replace', '--request', JSON.stringify({ event: 'paid', days }));
    const storedDays = async () => (await server.api('/api/v1/projects/saas/saved-reports')).reports.find(({ name }) => name === 'Paid').request.days;
    await store(30);
    await open('projects/saas/trends?saved=Paid');
    await page.waitForURL(/days=30.*version=/);
    await store(90);
    await page.reload();
    await page.waitForURL(/days=90/);
    await choose('Period', 'Last 7 days');
    await store(28);
    await page.reload();
    await see('Unsaved changes');
    await click('Save');
    await click('Save report');
    await see('was changed elsewhere', dialog);
    assert.equal(await storedDays(), 28);
    await click('Save report');
    await page.getByText('Unsaved changes').waitFor({ state: 'detached' });
    assert.equal(await storedDays(), 7);
    await choose('Period', 'Last 30 days');
    await click('Discard changes');
    await page.waitForURL(/days=7/);
  });

  test('a week that the period cuts is marked, and a phone shows every count', async () => {
    const batch = ['04', '10', '11', '17'].flatMap((day) => ['trial', 'paid'].map((event, hour) =>
      ({ event, distinct_id: day, timestamp: `2025-06-${day}T0${hour}:00:00Z` })));
    await post('/batch', { api_key: await server.project('june'), batch });
    await server.cli('wait');
    await open('projects/june/funnels?step=trial&step=paid&from=2025-06-04&to=2025-06-21&timezone=UTC&breakdown=$week');
    await shows(rows.locator('td:first-child'), ['Week of Jun 2 Partial: 5 days', 'Week of Jun 9', 'Week of Jun 16 Partial: 6 days']);
    const before = page.viewportSize();
    await page.setViewportSize({ width: 375, height: 800 });
    for (const cell of await rows.locator('td').all()) {
      const { x, width } = await cell.boundingBox();
      assert.ok(x + width <= 375);
    }
    await page.setViewportSize(before);
    await audit('funnel-partial');
  });

  test('revenue is credited to the first visit, and trends and cohorts count accounts', async () => {
    await open('projects/saas/trends?days=90');
    await click('Show examples');
    await follow('Revenue by source');
    await shows(page.locator('.totals td:nth-child(-n + 3)'), ['Search', '1,250', '25', 'Social', '500', '10']);
    await choose('Count by', 'Account: company');
    await shows(page.locator('.totals th'), ['Channel of the first visit', 'Sum', 'Accounts', 'Events', 'Mean', 'Values']);
    await shows(page.locator('.totals td:nth-child(3)'), ['13', '5']);
    await audit('revenue-accounts');
    await choose('Break down by', 'Group: company');
    await see('firm50', page.locator('.totals'));
    await open('projects/saas/retention?event=trial&days=90&accounts=$groups.company');
    await see('All accounts');
    await choose('Period', 'Last week');
    await click('Previous period');
    const sunday = new Date(new URLSearchParams(page.url().split('?')[1]).get('to'));
    assert.ok(sunday.getUTCDay() === 0 && Date.now() - sunday > 7 * 864e5 && Date.now() - sunday < 16 * 864e5);
  });

  test('web vitals are rated at their 75th percentile', async () => {
    const pages = { '/': [900, 1000, 1100, 2500, 9000], '/pricing': [2000, 2400, 2400, 2900], '/docs': [100, 4000, 4002] };
    const batch = Object.entries(pages).flatMap(([$pathname, times]) => times.map((time) => ({
      event: '$web_vitals', distinct_id: 'ann', properties: { $pathname, $web_vitals_LCP_value: time, $web_vitals_CLS_value: 0.11 } })));
    await post('/batch', { api_key: await server.project('slow'), batch });
    await server.cli('wait');
    await open('projects/slow/trends?days=7');
    await click('Show examples');
    await follow('Web vitals');
    await shows(page.locator('.totals :is(.toolbar > *, td:nth-child(2))'),
      ['/docs', 'Poor', '4,001 ms', '/pricing', 'Needs improvement', '2,525 ms', '/', 'Good', '2,500 ms']);
    await audit('web-vitals');
    await choose('Of property', '$web_vitals_CLS_value');
    await shows(page.locator('.totals .badge'), Array(3).fill('Needs improvement'));
  });
}
