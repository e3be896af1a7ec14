// Each role starts at the address that it is given, and uses its first page without navigating. Every control starts
// from that address again, because an earlier one may have changed the URL.
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { after, before, test } from 'node:test';
import { freePort } from '../../tests/clients/server.mjs';
import { addFilter, choose, follow, shows } from './analytics.mjs';
import { audit, browser, click, dialog, downloaded, page, post, rowCount, rows, see, server, until, work } from './fixture.mjs';

const RECEIVER = `127.0.0.1:${await freePort()}`; // No event follows the webhook's creation, so nothing is sent.
const daysAgo = (days) => new Date(Date.now() - days * 864e5).toISOString();
const visitors = (expected) => shows(page.locator('.metrics .value').first(), [String(expected)]);
const csvRows = async (name) => (await downloaded(`Download ${name} CSV`)).trimEnd().split('\n').length - 1;
const heading = (name) => page.getByRole('heading', { name, exact: true }).waitFor();
const createKey = async (owner, scopes, ...flags) =>
  JSON.parse(await server.cli('key', 'create', owner, '--scopes', scopes, ...flags, '--json'));

before(async () => {
  fs.writeFileSync(`${work}/key`, 'ab'.repeat(32), { mode: 0o600 });
  await server.start('--pipeline-allow', RECEIVER, '--pipeline-key-file', `${work}/key`);
  const view = (user, days, path) => ({ event: '$pageview', distinct_id: user, timestamp: daysAgo(days),
    properties: { $pathname: path, $current_url: `https://example.com${path}`, $session_id: user, $browser: 'Firefox' } });
  await post('/batch', { api_key: await server.project('site'), batch: [
    ...Array.from({ length: 10 }, (_, n) => view(`user-${n}`, 2, `/page-${n}`)), view('earlier', 60, '/old'),
    ...Array(26).fill({ event: 'anonymous' }),
  ] });
  for (const [source, length] of [['crm', 30], ['payroll', 2]]) {
    await post('/v1/events', { source, batch_id: 'b', events: Array.from({ length }, (_, n) => ({
      stream: n < 3 ? 'leads' : 'users', record_key: `${source}-${n}.`, kind: n === 5 ? 'deleted' : 'changed',
      payload: { action: 'permissions.changed', actor: n === 7 ? 'CORP\\ann' : 'Zoë', note: 'x'.repeat(200) } })) });
  }
  fs.mkdirSync(`${work}/delivered`);
  await server.cli('project', 'create', 'scans', '--directory', `${work}/delivered`);
  for (const name of ['first.txt', 'second.txt']) {
    fs.writeFileSync(`${work}/${name}`, name);
    await server.cli('put', 'scans', `${work}/${name}`, '--verified');
  }
  await server.drained();
});
after(() => Promise.all([browser.close(), server.stop()]));

async function arrive(address = `${server.url}/console/`) {
  await page.goto('about:blank');
  await page.goto(address);
}

async function forgetSession() {
  await page.goto(`${server.url}/healthz`);
  await page.evaluate(() => localStorage.clear());
  await page.context().clearCookies();
}

async function signIn(...keyArguments) {
  const key = await createKey(...keyArguments);
  await forgetSession();
  await arrive();
  await page.getByLabel('service key').fill(key.token);
  await click('Sign in');
  await see('Sign out');
  return key;
}

async function useEach(t, controls, address) {
  for (const [name, use] of Object.entries(controls)) {
    await t.test(name, use);
    await arrive(address);
  }
}

const TRAFFIC = {
  async period() {
    await visitors(10);
    await choose('Period', '90');
    await visitors(11);
    await page.reload();
    await visitors(11);
  },
  async 'custom period'() {
    await choose('Period', 'custom');
    await page.getByLabel('First day').fill(daysAgo(62).slice(0, 10));
    await page.getByLabel('Last day').fill(daysAgo(58).slice(0, 10));
    await click('Apply');
    await visitors(1);
  },
  async 'refresh and time zone'() {
    await visitors(10);
    await Promise.all([page.waitForResponse(/traffic$/), click('Refresh')]);
    const [request] = await Promise.all([page.waitForRequest(/traffic$/), choose('Time zone', 'UTC')]);
    assert.equal(request.postDataJSON().timezone, 'UTC');
  },
  async 'a row, its CSV, and Back'() {
    await click('/page-1');
    await visitors(1);
    assert.equal(await csvRows('pages'), 1);
    await page.goBack();
    await visitors(10);
  },
  async details() {
    await click('Details');
    await click('/page-9', dialog);
    await visitors(1);
  },
  async filter() {
    await addFilter('Add filter', 'Page', 'is not', '/page-1');
    await visitors(9);
    await click('Remove filter: Page is not /page-1');
    await visitors(10);
  },
  async 'every period'() {
    await visitors(10);
    const others = page.getByRole('combobox', { name: 'Period' }).locator('option:not(:checked, [value=custom])');
    const periods = await others.evaluateAll((options) => options.map(({ value }) => value));
    for (const period of periods.filter((value) => value !== 'all')) {
      const [response] = await Promise.all([page.waitForResponse(/traffic$/), choose('Period', period)]);
      assert.equal(response.status(), 200, period);
    }
    await choose('Period', 'all');
    await page.waitForURL(/#.*range=all/);
    await visitors(11);
  },
  async 'every metric and list'() {
    await visitors(10);
    const switches = await page.locator('.result button[aria-pressed]').all();
    assert.equal(switches.length, page.url().includes('#/shared/') ? 20 : 21); // viewers get no downloads
    for (const button of switches.reverse()) { // the first of each group starts as pressed
      await button.click();
      await button.and(page.locator('[aria-pressed=true]')).waitFor();
    }
    await click('Browsers');
    await see('Firefox');
  },
  async 'the chart and its downloads'() {
    await until('a tooltip', async () => { // scrolling to the chart can remove the first one
      await page.getByRole('img', { name: /^Visitors/ }).hover();
      return page.locator('.tooltip', { hasText: 'Visitors' }).isVisible();
    });
    assert.equal(await csvRows('traffic chart'), 60);
    assert.equal(await csvRows('traffic totals'), 2);
    assert.equal(await csvRows('pages'), 10);
  },
};

async function filterHistory(label, value) {
  await page.getByLabel(label).fill(value);
  await click('Filter');
}
const eventRows = rows.filter({ has: page.locator('.preview') });
const records = (...keys) => shows(eventRows.locator('button'), keys);

const historyControls = (payroll) => ({
  async 'record key, CSV and proof'() {
    await filterHistory('Record key', 'crm-4.');
    await records('crm-4.');
    assert.equal(await csvRows('history'), 1);
    await click('crm-4.');
    assert.match(await downloaded('Download proof'), /crm-4\./);
  },
  async 'the other filters'() {
    await filterHistory('Stream', 'leads');
    await records(...payroll, 'crm-2.', 'crm-1.', 'crm-0.');
    await filterHistory('Source', 'crm');
    await records('crm-2.', 'crm-1.', 'crm-0.');
    await page.getByLabel('Stream').clear();
    await filterHistory('Kind', 'deleted');
    await records('crm-5.');
    for (const [label, value] of [['First day', '9000-01-01'], ['Last day', '2000-01-01'], ['Payload contains', 'zoë']]) {
      await filterHistory(label, value);
      await see('No events');
      await filterHistory(label, '');
      await records('crm-5.');
    }
  },
  async paging() {
    for (const back of ['Newest', 'Newer']) {
      await click('Older');
      await see('crm-0.');
      await click(back);
      await see('crm-29.');
    }
  },
  async 'pause, head and streams'() {
    await click('Pause');
    await see('Paused');
    await click('Resume');
    await see('Live');
    assert.equal(JSON.parse(await downloaded('Download head')).frontier_event_count, 32);
    await click('crm/leads');
    await records('crm-2.', 'crm-1.', 'crm-0.');
  },
});

test('an analyst uses the traffic report', async (t) => {
  await signIn('site', 'events:read,query:read,reports:write,deliveries:read');
  await useEach(t, { ...TRAFFIC, async save() {
    await click('Save');
    await page.getByLabel('Name', { exact: true }).fill('Weekly');
    await click('Save report');
    await see('Report saved');
  }, async sql() {
    await follow('Open as SQL');
    await see(/^[1-9]\d* rows? in /);
  } });
});

test('a viewer uses a shared link', async (t) => {
  const address = `${server.url}/console/#/shared/${(await createKey('site', 'reports:read')).token}`;
  await forgetSession();
  await arrive(address);
  await useEach(t, TRAFFIC, address);
});

test('an auditor uses the history', async (t) => {
  await signIn('--instance', 'history:read');
  await useEach(t, historyControls(['payroll-1.', 'payroll-0.']));
});

test('a search explains escaping, and shows three lines of a payload', async () => {
  await signIn('--instance', 'history:read');
  await filterHistory('Payload contains', 'CORP\\ann');
  await see(/case-sensitive.*backslash as \\\\ and a quotation mark as \\"/);
  await filterHistory('Payload contains', 'CORP\\\\ann');
  await records('crm-7.');
  const lines = await eventRows.locator('.preview').evaluate((code) =>
    code.clientHeight / parseFloat(window.getComputedStyle(code).lineHeight));
  assert.equal(Math.round(lines), 3);
  await audit('auditor');
});

test("an auditor with a project's key sees one source, and none once the key is revoked", async (t) => {
  const { id } = await signIn('site', 'history:read', '--sources', 'crm');
  await useEach(t, historyControls([]));
  await see('crm-29.');
  await server.cli('key', 'revoke', 'site', id);
  await see('Your session has ended');
});

test('a reader of rejected events pages and opens them', async () => {
  await signIn('site', 'events:read');
  await click('Next');
  await rowCount(1);
  await click('Previous');
  await rowCount(25);
  await click('distinct_id is missing');
  await see('anonymous', dialog);
});

for (const scope of ['deliveries:read', 'artifacts:read', 'projects:admin']) {
  test(`a key with ${scope} finds a file`, async () => {
    await signIn('scans', scope);
    await rowCount(2);
    await page.getByLabel('File name').fill('second');
    await click('Find');
    await rowCount(1);
    await click('second.txt');
    await see('Verified', dialog);
  });
}

for (const remember of [false, true]) {
  test(`sign-out leaves no SQL behind, ${remember ? 'even with' : 'and the tab alone has it without'} Keep me signed in`, async () => {
    const holders = (tab) => tab.evaluate(() => ['localStorage', 'sessionStorage'].filter(
      (name) => JSON.stringify({ ...window[name] }).includes('ann@example.org')));
    const key = await createKey('site', 'query:read');
    await forgetSession();
    await arrive();
    await page.getByLabel('service key').fill(key.token);
    await page.getByLabel('Keep me signed in').setChecked(remember);
    await click('Sign in');
    await see('Sign out');
    const [other] = await Promise.all([page.waitForEvent('popup'), page.evaluate(() => { window.open('#/query/site'); })]);
    await arrive(`${server.url}/console/#/query/site`);
    for (const tab of [other, page]) await tab.getByLabel('SQL').fill("SELECT 'ann@example.org'");
    await page.keyboard.press('Control+Enter');
    await rowCount(1);
    assert.deepEqual(await holders(page), remember ? ['localStorage', 'sessionStorage'] : ['sessionStorage']);
    await click('Sign out');
    await heading('Sign in');
    assert.deepEqual(await holders(page), []);
    await until('the other tab to forget', async () => (await holders(other)).length === 0);
    await other.close();
  });
}

test('a key that only sends events chooses a snippet', async () => {
  await signIn('site', 'events:write');
  await choose('SDK', 'Segment, Node.js');
  await see('@segment/analytics-node');
});

test('a key without a page is told so, and signs out', async () => {
  await signIn('--instance', 'metrics:read');
  await see('your key lacks the scope');
  await click('Sign out');
  await heading('Sign in');
});

test("an administrator's key and link open the projects, since one has events", async () => {
  await signIn('--instance', 'instance:admin');
  await see('scans', rows);
  await click('Sign out');
  await heading('Sign in');
  await arrive((await server.cli('console')).trim());
  await see('scans', rows);
  await follow('Overview');
  await see('Free disk space');
});

test('a manager shares the reports, and creates a webhook for one of its sources', async () => {
  await signIn('site', 'project:manage,history:read', '--sources', 'crm,billing');
  await click('Share');
  await click('Create link');
  await see('/console/#/shared/tms_', dialog);
  await click('Close');
  await click('New export');
  await see('Bucket', dialog);
  await click('Cancel');
  await click('New webhook');
  await page.getByLabel('URL').fill(`http://${RECEIVER}`);
  assert(await page.getByLabel('History sources').isHidden());
  await choose('Send', 'history');
  await page.getByLabel('History sources').fill('crm, payroll');
  await click('Create webhook');
  await see('other sources than "payroll"', dialog);
  await page.getByLabel('History sources').fill('crm');
  await page.getByLabel('Only these names').fill('crm/*');
  await audit('history-webhook');
  await click('Create webhook');
  await see('no stream can have the name "crm/*"', dialog);
  await see('enter them under “History sources”', dialog);
  await page.getByLabel('Only these names').fill('crm/leads');
  await click('Create webhook');
  await click('Close');
  await see(/history.*crm.*crm\/leads/, rows);
  await click('Pause');
  await click('Resume');
  await click('Resume', dialog);
  await see('Active', rows);
});
