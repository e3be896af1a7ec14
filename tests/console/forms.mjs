// What a person types works or is refused in plain words, and what is erased or downloaded is what the page says.
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { after, before, test } from 'node:test';
import { freePort } from '../../tests/clients/server.mjs';
import { WEEK, addFilter, choose, event, follow, shows, view } from './analytics.mjs';
import {
  audit, browser, click, dialog, downloaded, open, page, post, rowCount, rows, see, server, signIn, until, work,
} from './fixture.mjs';

const RECEIVER = `127.0.0.1:${await freePort()}`; // No event follows the webhook's creation, so nothing is sent.
const DEVICE = '01900000-0000-7000-8000-000000000000';
const EMAIL = 'eve@example.com';
const settings = () => server.api('/api/v1/projects/shop');
const chips = (...expected) => shows(page.locator('.chip'), expected);
const names = (...expected) => shows(dialog.locator('.name:visible'), expected);
const visitors = (expected) => shows(page.locator('.metrics .value').first(), [expected]);

async function newTab() {
  const [tab] = await Promise.all([page.context().waitForEvent('page'), page.evaluate(() => void window.open('about:blank'))]);
  return tab;
}

async function fileName(label) {
  const [file] = await Promise.all([page.waitForEvent('download'), click(label)]);
  return file.suggestedFilename();
}

// Clicks in one place, as a double click does, but lets the page change between the clicks.
async function clickRepeatedly(target, ...changes) {
  await target.hover();
  for (const [at, changed] of changes.entries()) {
    await page.mouse.down({ clickCount: at + 1 });
    await page.mouse.up({ clickCount: at + 1 });
    await changed();
  }
}

before(async () => {
  fs.writeFileSync(`${work}/key`, 'ab'.repeat(32), { mode: 0o600 });
  await server.start('--pipeline-allow', RECEIVER, '--pipeline-key-file', `${work}/key`);
  await post('/batch', { api_key: await server.project('shop'), batch: [
    view(DEVICE, '24T10:00', '/', { $browser: 'Odd, new ' }),
    view('eve', '24T10:00', '/café', { $set: { email: EMAIL } }),
    view('staff-1', '24T10:00', '/', { $set: { email: 'sam@staff.example' } }),
    event('paid', 'customer-4711', '24T11:00', { plan: 'a, b' }),
    event('$identify', 'user-8', '24T12:00', { $set: { Email: 'kim@example.com' } }),
  ] });
  await server.cli('wait');
  await signIn();
});
after(() => Promise.all([browser.close(), server.stop()]));

test('an exclusion is trimmed, a blank one is refused, and each value is a chip', async () => {
  await open('projects/shop/setup');
  await addFilter('Add exclusion', { profile: ' email ' }, 'contains', '@staff.example ');
  await chips('Profile: email contains @staff.example');
  await addFilter('Add exclusion', 'Host', 'is', ' ');
  assert(await dialog.getByLabel('Value', { exact: true }).evaluate((input) => input.validity.valueMissing));
  await page.keyboard.type(',\n');
  await see('Enter a value', dialog);
  await dialog.getByLabel('Value', { exact: true }).clear();
  await page.context().grantPermissions(['clipboard-write']);
  await page.evaluate(() => navigator.clipboard.writeText('localhost \r\ndev.example\n'));
  await page.keyboard.press('Control+V');
  await names('localhost', 'dev.example');
  await page.keyboard.press('Enter');
  await dialog.waitFor({ state: 'detached' });
  await addFilter('Add exclusion', 'Path', 'is', '/admin/*');
  await see(/^Write a page group[^{]*“starts with”/, dialog);
  await audit('exclusion');
  await dialog.getByLabel('Value', { exact: true }).fill('/né');
  await click('Apply');
  await chips('Host is localhost', 'Host is dev.example', 'Path is /né', 'Profile: email contains @staff.example');
  await click('Remove filter: Host is localhost');
  await chips('Host is dev.example', 'Path is /né', 'Profile: email contains @staff.example');
  await click('Remove filter: Path is /né');
  await chips('Host is dev.example', 'Profile: email contains @staff.example');
  assert.deepEqual((await settings()).exclude, { hosts: { is: ['dev.example'] }, persons: { email: { contains: ['@staff.example'] } } });
  await open(`projects/shop/traffic?${WEEK}`);
  await visitors('2');
});

test('a suggested value is taken as it is, and a property can be typed', async () => {
  await click('Add filter');
  await choose('Property', 'Browser');
  await dialog.locator('datalist option[value="Odd, new "]').waitFor({ state: 'attached' });
  await dialog.getByLabel('Value', { exact: true }).fill('Odd, new ');
  await click('Apply');
  await chips('Browser is "Odd, new "');
  await visitors('1');

  await open(`projects/shop/trends?event=paid&${WEEK}`);
  await click('Add filter');
  await choose('Property', 'Other property…');
  await page.getByLabel('Name of the property').fill('plan ');
  await dialog.getByLabel('Value', { exact: true }).fill('"a, b');
  await click('Apply');
  await see('Close the quote', dialog);
  await dialog.getByLabel('Value', { exact: true }).fill('"a, b", “c, d”');
  await names('a, b', 'c, d');
  await audit('other-property');
  await click('Apply');
  await chips('plan is a, b or c, d');
  await page.getByRole('button', { name: '1', exact: true }).first().waitFor();
});

test('an event that the list lacks is typed, with the keyboard alone', async () => {
  await post('/batch', { api_key: await server.project('old'), batch: [
    event('renewed', 'ann', '24T10:00'), { event: 'recent', distinct_id: 'ann' }] });
  await server.cli('wait');
  await open(`projects/old/trends?${WEEK}`);
  const list = page.getByRole('combobox', { name: /^Event/ });
  await shows(list.locator('option'), ['All events', 'recent', 'Other event…']);
  await list.press('End');
  await page.getByLabel('Name of the event').waitFor();
  await page.keyboard.type(' renewed ');
  await audit('other-event');
  await page.keyboard.press('Enter');
  await shows(rows.locator('td'), ['renewed', '1', '1']);
  await until('the list has the focus again', () => list.evaluate((each) => each === document.activeElement && each.value === 'renewed'));
});

test('lists take commas and lines alike, and come back as they were saved', async () => {
  await open('projects/shop/pipelines');
  await click('New webhook');
  await page.getByLabel('URL').fill(`http://${RECEIVER}`);
  await page.getByLabel('Only these names').fill('order, refund \n"Paid, ""late"""');
  await names('order', 'refund', 'Paid, "late"');
  await audit('webhook-names');
  const [response] = await Promise.all([page.waitForResponse((each) => each.request().method() === 'POST'), click('Create webhook')]);
  assert.deepEqual((await response.json()).names, ['order', 'refund', 'Paid, "late"']);

  await open('projects/shop/setup');
  await click('Edit page groups');
  await page.getByLabel('Patterns').fill('/docs/*, orders');
  await click('Save page groups');
  await see(/^Pattern 2 must begin with \//, dialog);
  await page.getByLabel('Patterns').fill('/docs/*, "/map/1,2/:id"');
  await click('Save page groups');
  await dialog.waitFor({ state: 'detached' });
  await click('Edit page groups');
  await names('/docs/*', '/map/1,2/:id');
  await audit('page-group-list');
  assert.deepEqual((await settings()).page_groups, ['/docs/*', '/map/1,2/:id']);
});

test('page groups that were changed elsewhere are not overwritten unseen', async () => {
  await page.getByLabel('Patterns').fill('/two/*');
  const other = await newTab();
  await other.goto(page.url());
  await click('Edit page groups', other);
  await other.getByLabel('Patterns').fill('/one/*');
  await click('Save page groups', other);
  await other.getByRole('dialog').waitFor({ state: 'detached' });
  await other.close();
  await click('Save page groups');
  await see('changed elsewhere, and are now /one/*.', dialog);
  assert.deepEqual((await settings()).page_groups, ['/one/*']);
  await audit('page-group-conflict');
  await page.getByLabel('Patterns').fill('/one/*, /two/*');
  await click('Save page groups');
  await dialog.waitFor({ state: 'detached' });
  assert.deepEqual((await settings()).page_groups, ['/one/*', '/two/*']);
});

test('a double click does not act on what its first click brings under the pointer', async () => {
  await open('projects/old/setup');
  await addFilter('Add exclusion', 'Host', 'is', 'a.example, b.example, c.example');
  await chips('Host is a.example', 'Host is b.example', 'Host is c.example');
  await clickRepeatedly(page.locator('.chip').first(), () => chips('Host is b.example', 'Host is c.example'), () => {});
  await click('Remove filter: Host is c.example');
  await chips('Host is b.example');

  await open(`projects/shop/traffic?${WEEK}`);
  await visitors('2');
  const address = page.url();
  await clickRepeatedly(page.getByRole('button', { name: 'Details' }).first(), () => dialog.locator('tbody button').first().hover(), () => {});
  assert.deepEqual([page.url(), await dialog.count()], [address, 1]);
  await dialog.getByRole('heading').dblclick({ position: { x: 10, y: 10 } });
  assert.equal(await page.evaluate(() => getSelection().toString().trim()), await dialog.getByRole('heading').textContent());
  await click('Close');
  const arrow = page.getByRole('button', { name: 'Previous period' });
  await clickRepeatedly(arrow, ...['23', '16', '09'].map((day) => () => page.waitForURL(new RegExp(`to=2025-03-${day}`)).then(() => arrow.hover())));
});

test('a phone shows both dates of a period', async () => {
  await open(`projects/shop/traffic?${WEEK}`);
  await visitors('2');
  await page.setViewportSize({ width: 375, height: 740 });
  const [shown, needed] = await page.getByRole('combobox', { name: 'Period' }).evaluate((list) => {
    const width = list.offsetWidth;
    list.style.flex = 'none';
    const whole = list.offsetWidth;
    list.style.flex = '';
    return [width, whole];
  });
  assert(shown >= needed, `${shown} of ${needed} pixels`);
  await audit('custom-period');
});

test('a file is named for its filters', async () => {
  assert.equal(await fileName('Download pages CSV'), 'pages - 2025-03-24 to 2025-03-30.csv');
  await open(`projects/shop/traffic?filter:is_not.browser=Firefox&${WEEK}`);
  await chips('Browser is not Firefox');
  assert.equal(await fileName('Download pages CSV'), 'pages - 2025-03-24 to 2025-03-30 - Browser is not Firefox.csv');
  await open('projects/shop/persons?search=kim');
  assert.equal(await fileName('Download persons page 1 CSV'), 'persons page 1 - search kim.csv');
});

test('the search finds a part of any ID and a capitalized email, with the right badge', async () => {
  await open('projects/shop/persons');
  for (const [text, ...cells] of [[' 471 ', 'customer-4711', 'Not identified'], ['KIM@', 'kim@example.com', 'Identified'],
    ['eve@', EMAIL, 'Identified'], ['7000', DEVICE, 'Anonymous']]) {
    await page.getByRole('searchbox').fill(text);
    await page.keyboard.press('Enter');
    await shows(rows.locator('a, .badge'), cells);
  }
  await page.getByRole('searchbox').fill('nobody');
  await page.keyboard.press('Enter');
  await see('For any other profile value, add a filter');
});

test('messages name what the page shows', async () => {
  await open(`projects/shop/trends?event=paid&breakdown=email&${WEEK}`);
  await see('if it is in the profile, break down by “Profile value…”');
  await server.cli('saved-report', 'save', 'shop', 'Taken', 'trend', '--request', '{"days":7}');
  await click('Save');
  await page.getByLabel('Name', { exact: true }).fill('Taken ');
  await click('Save report');
  await see(/^A saved report has this name\. Choose another name/, dialog);
  await page.getByLabel('Name', { exact: true }).fill('Mine');
  await click('Save report');
  await dialog.waitFor({ state: 'detached' });
  await click('Save');
  await see('Saving replaces this report, “Mine”.', dialog);
  assert.equal(await page.getByLabel('Replace').isVisible(), false);
  await audit('save-own-name');
  await page.getByLabel('Name', { exact: true }).fill('Taken');
  await click('Save report');
  await see(/^A saved report has this name/, dialog);
  await page.getByLabel('Replace another report').check();
  await click('Save report');
  await dialog.waitFor({ state: 'detached' });
  await click('Save');
  await see('Saving replaces this report, “Taken”.', dialog);
  await click('Save report');
  await dialog.waitFor({ state: 'detached' });
  assert.equal((await page.goto(`${server.url}/console/projects/shop`)).status(), 404);
  await audit('not-found');
  await follow('Open the console');
  await see('Sign out');
});

test('a person’s open page shows that they were erased elsewhere', async () => {
  await post('/batch', { api_key: await server.project('left'),
    batch: [{ event: 'signup', distinct_id: 'flo', properties: { $set: { email: 'flo@left.example' } } }] });
  await server.cli('wait');
  await open('projects/left/persons?id=flo');
  await see('flo@left.example');
  await server.cli('person', 'erase', 'left', 'flo', '--yes', '--no-physical');
  await until('the page has lost the person', async () => {
    await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));
    return (await page.getByText('No such person').count()) > 0;
  }, { pause: 1000 });
  assert.ok(!(await page.content()).includes('flo@left.example'));
});

test('an erasure clears the shown and the remembered reports of every tab', async () => {
  const byEmail = `projects/shop/trends?event=$pageview&profile=email&${WEEK}`;
  const [showing, away] = [await newTab(), await newTab()];
  for (const tab of [showing, away, page]) {
    await tab.goto(`${server.url}/console/#/${byEmail}`);
    await see(EMAIL, tab.locator('tbody'));
  }
  await away.getByRole('link', { name: 'Events', exact: true }).click();
  await away.getByRole('link', { name: 'eve', exact: true }).waitFor();
  const others = [];
  for (const route of ['projects/shop/persons?id=eve', 'projects/shop/persons', 'query/shop?sql=SELECT+properties+FROM+persons', 'projects/shop/events?search=eve']) {
    const tab = await newTab();
    await tab.goto(`${server.url}/console/#/${route}`);
    if (route.includes('/events')) await tab.locator('tbody tr', { has: tab.getByRole('link', { name: 'eve', exact: true }) }).getByRole('button').first().click();
    await until(`${route} shows the person`, async () => (await tab.content()).includes(EMAIL));
    others.push(tab);
  }
  await open('projects/shop/persons?id=eve');
  await click('Erase person');
  await dialog.getByLabel('Also remove the bytes').uncheck();
  await click('Erase person', dialog);
  await see('The person is hidden');
  await until('the open report has lost the person', async () =>
    (await showing.locator('tbody tr').count()) > 0 && !(await showing.content()).includes(EMAIL));
  await see('No such person', others[0]);
  for (const tab of others) {
    await until(`${tab.url()} has lost the person`, async () => !(await tab.content()).includes(EMAIL));
    await tab.close();
  }
  for (const tab of [away, page]) {
    const held = Promise.withResolvers();
    await tab.route(/\/trend$/, (route) => held.resolve(route), { times: 1 });
    await tab.goto(`${server.url}/console/#/${byEmail}`);
    const route = await held.promise;
    assert(!(await tab.content()).includes(EMAIL), 'while the report loads');
    await route.continue();
    await see('(not set)', tab.locator('tbody'));
    assert(!(await tab.content()).includes(EMAIL));
  }
  await Promise.all([showing.close(), away.close()]);
});

test('a payload is shown, searched and downloaded as it is stored', async () => {
  const payload = '{"10":{"payload":"a, \\"b\\": {"},"9":[[],{},1.5],"z":"é"}';
  await post('/v1/events', `{"source":"crm","batch_id":"b","events":[${[['leads', '1001', payload], ['users', '1001', '7'],
    ['users', '1002 ', 'null']].map(([stream, key, text]) => `{"stream":"${stream}","record_key":"${key}","kind":"k","payload":${text}}`)}]}`);
  await open('history');
  await page.getByLabel('Record key').fill('1001 ');
  await click('Filter');
  await shows(rows.locator('.preview'), ['7', payload]);
  // A long search sends spaces to keep the connection open.
  await page.route(/last=250/, async (route) => route.fulfill({ body: `  ${await (await route.fetch()).text()}` }), { times: 1 });
  assert.equal(await downloaded('Download history NDJSON'), await server.cli('replay', '--record-key', '1001'));
  assert((await downloaded('Download history CSV')).includes(payload.replaceAll('"', '""')));
  assert.equal(await fileName('Download history NDJSON'), 'history - record_key 1001.ndjson');
  assert.equal(await fileName('Download history CSV'), 'history - record_key 1001.csv');
  await audit('history-downloads');
  await click('1001', rows.filter({ hasText: 'crm/leads' }));
  const shown = await dialog.locator('pre').textContent();
  assert.deepEqual(JSON.parse(shown), JSON.parse(await server.cli('replay', '--stream', 'leads')));
  await audit('history-event');
  await click('Close');
  await page.getByLabel('Payload contains').fill(shown.slice(shown.indexOf('"10"'), shown.indexOf('"z"')));
  await click('Filter');
  await click('Search as compact JSON');
  await shows(rows.locator('.preview'), [payload]);

  await open('history?source=crm&stream=users&kind=k&record_key=1001&from=2020-01-01&to=2099-12-31');
  await shows(rows.locator('.preview'), ['7']);
  assert.match(await fileName('Download history NDJSON'), /^history - 2020-01-01 to 2099-12-31, source crm/);

  await open('history?record_key=1002+');
  await page.getByLabel('Kind').fill('k');
  await click('Filter');
  await shows(rows.locator('.preview'), ['null']);
});

test('a failure goes with the next action', async () => {
  await page.route(/last=250/, (route) => route.abort(), { times: 1 });
  await click('Download history CSV');
  await see('did not respond');
  await downloaded('Download history CSV');
  assert.equal(await page.getByRole('button', { name: 'Dismiss' }).count(), 0);
});

test("an auditor's search has an address for everyone, and a stream keeps the other filters", async () => {
  const key = JSON.parse(await server.cli('key', 'create', '--instance', '--scopes', 'history:read', '--json'));
  await click('Sign out');
  await see('Or paste a service key');
  await page.goto(`${server.url}/console/`);
  await page.getByLabel('service key').fill(` ${key.token} `);
  await click('Sign in');
  await page.getByLabel('Record key').fill('1001');
  await click('Filter');
  await click('crm/users');
  await rowCount(1 + 2);
  assert.equal(new URL(page.url()).hash, '#/history?source=crm&stream=users&record_key=1001');
});

test('a shared link works without the newest functions, and says when it is revoked', async () => {
  const key = JSON.parse(await server.cli('key', 'create', 'shop', '--scopes', 'reports:read', '--json'));
  await page.addInitScript(() => {
    for (const [owner, ...functions] of [[AbortSignal, 'any'], [Object, 'groupBy'], [Map, 'groupBy'], [Array, 'fromAsync'],
      [URL, 'parse', 'canParse'], [JSON, 'rawJSON'], [Set.prototype, 'union', 'difference', 'intersection'],
      [Object.getPrototypeOf(Object.getPrototypeOf([].values())), 'map', 'filter', 'some', 'every', 'find', 'toArray']])
      for (const name of functions) delete owner[name];
  });
  await page.goto('about:blank');
  await open(`shared/${key.token}?filter.page=/&${WEEK}`);
  await visitors('1');
  await see('Next pages');
  await server.cli('key', 'revoke', 'shop', key.id);
  await click('Refresh');
  await see('This link does not work');
  assert.equal(await page.locator('.metrics').count(), 0);
  await audit('revoked-link');
});
