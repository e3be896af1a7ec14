// What a new project meets first: the snippets, its countries, an example query and the list of persons.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { choose, shows } from './analytics.mjs';
import { audit, click, open, page, post, rows, see, server } from './fixture.mjs';

export function setupTests() {
  let token;
  async function send(batch) {
    await post('/batch', { api_key: token, batch });
    await server.drained();
  }
  const visit = (session, zone, ...paths) => paths.map((path, at) => ({
    event: '$pageview', distinct_id: zone, timestamp: new Date(Date.now() - 60000 + 1000 * at),
    properties: { $pathname: path, $session_id: session, $timezone: zone, $process_person_profile: false },
  }));
  const isEnriched = async () => Boolean((await server.api('/api/v1/projects/atlas')).enrich);

  test('setup: the site script is first, and no browser snippet sends an example event', async () => {
    token = await server.project('atlas');
    await open('projects/atlas/setup');
    await see(token);
    const snippet = () => page.locator('pre').first().textContent();
    assert.equal(await snippet(), `<script async src="${server.url}/static/site.js?key=${token}"></script>`);
    await see('The tag must not be a module');
    await audit('setup-website');
    for (const sdk of ['PostHog, HTML', 'PostHog, browser', 'Segment, browser']) {
      await choose('SDK', sdk);
      assert.doesNotMatch(await snippet(), /\.(capture|track)\((?!'\$pageview'\))/, 'it sends no sample event');
    }
  });

  test('setup: a new project has countries, and an empty card says where they come from', async () => {
    await send(visit('before', 'UTC', '/', '/pricing', '/', '/docs'));
    await open('projects/atlas/traffic');
    await see('A view has a country if it has a time zone');
    await audit('no-countries');
    await send([...visit('a', 'Asia/Calcutta', '/', '/pricing'), ...visit('b', 'Europe/Amsterdam', '/'),
      ...visit('c', 'Asia/Kolkata', '/docs'), ...visit('d', 'Europe/Amsterdam', '/docs'), ...visit('e', 'UTC', '/docs')]);
    await click('Refresh');
    await shows(page.locator('[data-control^="Country "]'), ['India', 'Netherlands']);
    await see('from the visitor’s time zone');
  });

  test('setup: enrichment is turned on and off', async () => {
    await open('projects/atlas/setup');
    await click('Turn on enrichment');
    await see('Enrichment is on');
    assert.equal(await isEnriched(), true);
    await click('Turn off enrichment');
    await see('Enrichment is off');
    assert.equal(await isEnriched(), false);
  });

  test('setup: the example of next pages stays within a session', async () => {
    await open('query/atlas');
    await click('Next pages');
    await shows(rows.locator('td'), ['/pricing', '2', '(exit)', '1', '/docs', '1']);
  });

  test('setup: a daily ID’s events are on its own page, which names nobody, and a cookie is anonymous', async () => {
    const DAILY = '$posthog_cookieless';
    const [cookie, user] = ['0194a1b2-c3d4-7e5f-8a6b-000000000001', 'f194a1b2-c3d4-7e5f-8a6b-000000000002'];
    const step = (minutes, event, user, properties) => ({
      event, distinct_id: user, timestamp: new Date(Date.now() - 60000 * minutes),
      properties: { $cookieless_mode: 'device', $ip: '203.0.113.1', $host: 'atlas.example', $raw_user_agent: 'Browser', ...properties },
    });
    await send([step(200, '$pageview', DAILY, { $pathname: '/someone-else' }), step(20, '$pageview', DAILY, { $pathname: '/before' }),
      step(10, '$identify', 'ann', { $anon_distinct_id: DAILY }), step(9, '$pageview', 'ann', { $pathname: '/account' }),
      step(8, '$create_alias', cookie, { alias: DAILY, $ip: '203.0.113.2' }),
      step(7, '$identify', user, { $anon_distinct_id: DAILY, $ip: '203.0.113.3' })]);
    await server.cli('wait');
    await open('projects/atlas/persons?id=ann');
    await see('Reports also count the events of 1 daily ID for this person.');
    await shows(page.locator('.session button'), ['Viewed /account', 'Identified as ann']);
    await shows(page.locator('.stats .card:nth-child(-n+2) .value'), ['2', '1']);
    assert.doesNotMatch(await page.locator('main').textContent(), /cookieless_/);
    await audit('daily-ids');

    const { distinct_ids: [, day] } = await server.api('/api/v1/projects/atlas/persons?distinct_id=ann');
    await open(`projects/atlas/persons?id=${day}`);
    await shows(page.locator('.session button'), ['Viewed /before', 'Viewed /someone-else']);
    assert.doesNotMatch(await page.locator('main').textContent(), /\bann\b|Erase/);

    for (const [id, kind, entry] of [[cookie, 'Anonymous', 'Accepted the cookie'], [user, 'Identified', `Identified as ${user}`]]) {
      await open(`projects/atlas/persons?search=${id}`);
      await shows(rows.locator('.badge'), [kind]);
      await rows.getByRole('link', { name: id }).click();
      await shows(page.locator('h2.name, h2.name + .badge'), [id, kind]);
      await shows(page.locator('.session li > div'), [entry]);
    }
  });

  test('setup: an email address stays on one line in the list of persons', async () => {
    const email = 'maria.fernandez@example.com';
    await send([{ event: '$identify', distinct_id: randomUUID(), properties: { $anon_distinct_id: randomUUID(), $set: { email } } },
      { event: 'visit', distinct_id: randomUUID() }]);
    await open('projects/atlas/persons');
    await see(email, rows);
    const lines = await rows.getByText(email).evaluateAll((cells) => cells.map((cell) => {
      const range = document.createRange();
      range.selectNodeContents(cell);
      return range.getClientRects().length;
    }));
    assert.deepEqual(lines, [1, 1]);
  });
}
