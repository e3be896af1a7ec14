// What the console says about the server's state is true, and so is a query's download. The tests build on each other.
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { after, before, test } from 'node:test';
import { audit, browser, click, dialog, open, page, post, rowCount, rows, see, server, signIn, until, work } from './fixture.mjs';

const LARGE = '9007199254740993';
const attention = page.getByRole('list', { name: 'Needs attention' });
const stat = (name) => page.locator('.stats .card').filter({ has: page.getByText(name, { exact: true }) }).locator('.value');
const visitors = page.locator('[data-visitors="shop"]');
const reads = (locator, text) => until(`the text ${text}`, async () => (await locator.allTextContents()).join() === text);
let token;

async function visit(user) {
  await post('/batch', { api_key: token, batch: [{ event: '$pageview', distinct_id: user, properties: { $pathname: '/' } }] });
  await server.drained();
}

async function press(locator) {
  await locator.focus();
  await page.keyboard.press('Enter');
}
const pressButton = (name, within = page) => press(within.getByRole('button', { name, exact: true }).first());

async function useKey(project, name, scopes) {
  const key = JSON.parse(await server.cli('key', 'create', project, '--name', name, '--scopes', scopes, '--json')).token;
  await click('Sign out');
  await page.getByLabel('service key').fill(key);
  await click('Sign in');
  await see(name, page.locator('.account'));
}

async function useAdministrator() {
  await click('Sign out');
  await page.getByLabel('service key').waitFor();
  await signIn();
}

function enginePid() {
  const children = fs.readFileSync(`/proc/${server.child.pid}/task/${server.child.pid}/children`, 'utf8').trim().split(' ');
  return Number(children.find((pid) => fs.readFileSync(`/proc/${pid}/comm`, 'utf8').trim() === 'tallyman-engine'));
}

before(async () => {
  fs.writeFileSync(`${work}/key`, 'ab'.repeat(32), { mode: 0o600 });
  await server.start('--pipeline-allow', '127.0.0.1/32:*', '--pipeline-key-file', `${work}/key`, '--query-time-ms', '10s');
  token = await server.project('shop');
  await visit('ann');
  await signIn();
});
after(() => Promise.all([browser.close(), server.stop()]));

test('a project’s count is at most a minute old when the list opens, and Refresh renews it on a phone', async () => {
  await open('projects');
  await reads(visitors.getByRole('link'), '1');
  await visit('bob');
  await open('overview');
  await see('Healthy');
  await page.clock.setSystemTime(Date.now() + 61000);
  await open('projects');
  await reads(visitors.getByRole('link'), '2');
  await page.clock.setSystemTime(Date.now());
  await visit('cy');
  await page.setViewportSize({ width: 375, height: 740 });
  await pressButton('Refresh');
  await reads(visitors.getByRole('link'), '3');
  await open('projects/shop/traffic');
  await page.getByRole('button', { name: 'Refresh' }).waitFor();
  await see('Pages');
  await audit('refresh');
});

test('a frozen engine is a problem, and its row’s dash goes after recovery', async () => {
  const engine = enginePid();
  process.kill(engine, 'SIGSTOP');
  try {
    await open('projects');
    await pressButton('Refresh');
    await see('The analytics engine does not respond', attention);
    await visitors.getByTitle(/engine is not responding; see tallyman status$/).waitFor();
    await audit('frozen');
  } finally {
    process.kill(engine, 'SIGCONT');
  }
  await reads(visitors.getByRole('link'), '3');
  await attention.waitFor({ state: 'detached' });
});

test('the count of rejected events is that of the list, leads to it, and goes when it is cleared', async () => {
  await post('/batch', { api_key: token, batch: Array(30).fill({ event: 'without a user' }) });
  await rows.getByRole('link', { name: '30 rejected' }).waitFor();
  await open('projects/shop/traffic');
  await press(page.locator('.tabs').getByRole('link', { name: '30 rejected' }));
  await rowCount(25);
  await click('Delete');
  await click('Delete event');
  await see('29 rejected');
  await audit('rejected-list');
  await click('Next');
  await rowCount(4);
  await post('/batch', { api_key: token, batch: [{ event: 'counted' }] });
  await see('30 rejected');
  await pressButton('Clear list');
  await see('Clear the list?', dialog);
  await post('/batch', { api_key: token, batch: [{ event: 'unseen' }] });
  await pressButton('Delete all');
  await rowCount(1);
  await see('unseen', rows);
  await pressButton('Clear list');
  await pressButton('Delete all');
  await see('No rejected events');
  await reads(stat('Rejected'), '0');
  await reads(page.locator('.tabs .badge'), '');
});

test('a query’s file has the rows on the screen and the query’s name, and needs no request', async () => {
  async function run(sql) {
    await page.getByLabel('SQL').fill(sql);
    await page.keyboard.press('Control+Enter');
  }
  async function save() {
    const [file] = await Promise.all([page.waitForEvent('download'), pressButton('Download CSV')]);
    return [file.suggestedFilename(), fs.readFileSync(await file.path(), 'utf8')];
  }
  await open('query/shop');
  await click('Top events');
  await see('$pageview', rows);
  assert.deepEqual(await save(), ['shop - Top events.csv', '\ufeff"event","total"\n"$pageview",3\n']);
  await run(`SELECT rand64() AS r, -${LARGE} AS n, '=1' AS t, [1, 2] AS a, NULL AS e, 7`);
  await see(LARGE, rows);
  const random = await rows.locator('td').first().textContent();
  const text = `\ufeff"r","n","t","a","e","'7"\n${random},-${LARGE},"'=1","[1,2]",,7\n`;
  assert.deepEqual(await save(), ['shop - r, n, t, a, e, 7.csv', text]);
  await click('Save');
  await page.getByLabel('Name', { exact: true }).fill('Dice');
  await click('Save query');
  await see('Query saved');
  assert.deepEqual(await save(), ['shop - Dice.csv', text]);

  await run('SELEC 1');
  await see(/^Syntax error: failed at position 1 /, page.getByRole('alert'));
  await run('SELECT count() FROM events WHERE event = "signup"');
  await see('put a text in single quotes', page.getByRole('alert'));
  await audit('query-error');
});

test('a webhook says that all deliveries are paused, and a key names the webhooks that its end pauses', async () => {
  await useKey('shop', 'ops', 'project:manage,events:read,query:read');
  await open('projects/shop/pipelines');
  await click('New webhook');
  await page.getByLabel('URL').fill(`${server.url}/hook`);
  await page.getByLabel('Name (optional)').fill('Orders');
  await page.getByLabel('Only these names').fill('order\nrefund');
  await click('Create webhook');
  await see('whsec_', dialog);
  await click('Close');
  await reads(rows.locator('.name'), 'order,refund');
  await server.cli('sinks', 'pause');
  await see('All of this server’s deliveries are paused', rows);
  assert.equal(await page.getByRole('button', { name: /Resume/ }).count(), 0);
  await click('Pause');
  await click('Resume');
  await click('Resume', dialog);
  await see('It sends nothing yet');
  await click('Dismiss');

  await useAdministrator();
  await open('projects/shop/pipelines');
  await see('Resume all deliveries');
  await audit('all-paused');
  await pressButton('Resume all deliveries');
  await pressButton('Resume', dialog);
  await see('Active', rows);
  await open('projects/shop/keys');
  await pressButton('Revoke', rows.filter({ hasText: 'ops' }));
  await see('They pause until someone resumes them', dialog);
  await reads(dialog.locator('.name'), 'Orders');
  await audit('revoke');
  await click('Cancel');
  await server.cli('key', 'create', 'shop', '--name', 'ops', '--scopes', 'project:manage');
  await until('both keys', async () => (await rows.filter({ hasText: 'ops' }).count()) === 2);
  await pressButton('Revoke', rows.filter({ hasText: 'ops' }).first());
  await see('Requests that use this key fail', dialog);
  assert.equal(await dialog.locator('.name').count(), 0, 'a namesake has no webhook');
  await click('Cancel');
});

test('the Files tab opens with the cause and the number of files that wait, for every role', async () => {
  fs.mkdirSync(`${work}/out`);
  await server.cli('project', 'create', 'scans', '--directory', `${work}/out`);
  fs.renameSync(`${work}/out`, `${work}/moved`);
  const files = Array.from({ length: 40 }, (_, n) => `${work}/scan-${n}`);
  for (const file of files) fs.writeFileSync(file, file);
  await server.cli('put', 'scans', ...files);
  await open('projects/scans/files');
  await reads(stat('In delivery'), '40');
  await until('the problem counts all files', async () => {
    const [, failed, more = 0] = /(\d+) files?(?:, and (\d+) more waiting)?: /.exec(await attention.textContent()) ?? [];
    return Number(failed) + Number(more) === 40;
  });
  await page.getByLabel('State').selectOption('Retrying');
  await until('only failures', async () => (await rows.getByText('Pending').count()) === 0 && (await rows.count()) > 0);
  await audit('files-waiting');

  await useKey('scans', 'analyst', 'events:read,query:read,deliveries:read');
  for (const route of ['projects/scans/files', 'files']) {
    await open(route);
    await see('Files cannot be delivered', attention);
    await reads(stat('In delivery'), '40');
  }
  await useKey('scans', 'courier', 'deliveries:read');
  await open('projects/scans/files');
  await see('Files cannot be delivered');
});
