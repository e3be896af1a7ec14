// Uses every view as an operator would. The tests build on each other, in order.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import http from 'node:http';
import { after, before, test } from 'node:test';
import { analyticsTests } from './analytics.mjs';
import { comparisonTests } from './comparisons.mjs';
import {
  MARKUP, audit, browser, click, dialog, downloaded, open, page, post, rowCount, rows, see, server, signIn, until, work,
} from './fixture.mjs';
import { historyTests } from './history.mjs';
import { peopleTests } from './people.mjs';
import { setupTests } from './setup.mjs';

const LARGE = '9007199254740993';
let token;

const capture = (...names) => post('/batch', {
  api_key: token,
  batch: names.map((event, index) => ({ event, distinct_id: `user-${index}`, properties: { $pathname: '/pricing' } })),
});

let receiverStatus = 422;
const receiver = http.createServer((request, response) =>
  request.resume().on('end', () => response.writeHead(receiverStatus).end()));

before(async () => {
  await new Promise((done) => receiver.listen(0, '127.0.0.1', done));
  fs.writeFileSync(`${work}/key`, 'ab'.repeat(32), { mode: 0o600 });
  await server.start('--pipeline-allow', `127.0.0.1/32:${receiver.address().port}`, '--pipeline-key-file', `${work}/key`);
});
after(() => Promise.all([receiver.close(), browser.close(), server.stop()]));

test('the root leads to sign-in, and a link signs in', async () => {
  await page.goto(server.url);
  await page.getByLabel('service key').fill('wrong');
  await page.keyboard.press('Enter');
  await see('not a service key');
  await audit('sign-in');
  await page.goto((await server.cli('console')).trim());
  await see('Start with a project');
  assert.equal(page.url(), `${server.url}/console/`);
  for (const [route, text] of [['files', 'No files yet'], ['history', 'No streams'], ['query', 'No projects yet'],
    ['projects/missing', 'does not exist'], ['missing', 'Not available']]) {
    await open(route);
    await see(text);
  }
});

test('a project is created by keyboard, and shows its snippets', async () => {
  await open('projects');
  await see('No projects yet');
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await page.keyboard.type('Not valid\n');
  await dialog.getByRole('alert').waitFor();
  await page.keyboard.press('Control+A');
  await page.keyboard.type('shop\n');
  await see('Connect an SDK');
  token = (await server.api('/api/v1/projects/shop')).capture_token;
  await see(`${server.url}/static/site.js?key=${token}`);
  await page.getByRole('combobox', { name: 'SDK' }).selectOption('PostHog, HTML');
  await see(`})('${token}', { api_host: '${server.url}', disable_surveys: true, defaults: '2025-05-24', });`);
  await audit('setup');
});

test('events appear, and can be paged and searched', async () => {
  await server.drained();
  await open('projects/shop/events');
  await see('No events yet');
  await capture("it's \\", '=1+1', MARKUP, ...Array(7).fill('signup'), ...Array(20).fill('$pageview'));
  await rowCount(25);
  await click('Next');
  await rowCount(5);
  await see(MARKUP);
  assert.equal(await page.locator(':focus').textContent(), 'Next');
  await audit('events');
  await page.getByRole('searchbox').fill("'S \\");
  await click('Search');
  await rowCount(1);
});

test('a rejected event is shown, retried, corrected and deleted', async () => {
  await post('/batch', { api_key: token, batch: [{ event: 'signup', distinct_id: 'a' }, 7, { event: MARKUP }] });
  await open('projects/shop/rejected');
  await audit('rejected');
  await click('distinct_id is missing');
  await see(MARKUP, dialog);
  await click('Retry', dialog);
  await click('Retry event');
  await see('distinct_id is missing', dialog.getByRole('alert'));
  await click('Cancel');
  await click('Correct');
  await page.getByLabel('Content as JSON').fill(`[{"event":"fixed","distinct_id":"a","properties":{"n":${LARGE}}}]`);
  await audit('rejected-correct');
  await click('Send correction');
  await rowCount(1);
  await click('Delete');
  await click('Delete event');
  await see('No rejected events');
  await server.drained();
  assert.deepEqual(await server.query("SELECT properties FROM events WHERE event = 'fixed'", 'shop'),
    [{ properties: `{"n":${LARGE}}` }]);
});

test('the overview names problems and leads to their remedies', async () => {
  await server.owner("ALTER TABLE tallyman.events_v2 ADD CONSTRAINT no_tests CHECK event != 'test'");
  await post('/capture', `{"api_key":"${token}","event":"test","distinct_id":"a","properties":{"order":${LARGE}}}`);
  await capture('test', 'test');
  await open('projects');
  await see('3 quarantined', rows);
  await page.getByRole('list', { name: 'Needs attention' }).getByRole('link', { name: 'Review events' }).waitFor();
  await audit('projects');
  await server.cli('sinks', 'pause', '--reason', MARKUP);
  await open('overview');
  await see(MARKUP);
  await page.getByRole('img', { name: /Accepted: peak [1-9]/ }).waitFor();
  await audit('overview');
  await click('Resume');
  await click('Resume', dialog);
  await until('resumed', async () => !(await server.api('/api/v1/sinks')).paused);
  await page.getByRole('link', { name: 'Review events' }).click();
  await rowCount(3);
});

test('quarantined events are corrected, deleted and retried', async () => {
  await see('user-1', rows);
  await see('3 quarantined', page.getByRole('navigation', { name: 'Project' }));
  await audit('quarantine');
  await click('Correct');
  const editor = page.getByLabel('Event as JSON');
  const original = await editor.inputValue();
  await editor.fill('{');
  await click('Save correction');
  await dialog.getByRole('alert').waitFor();
  await editor.fill(original.replace('"test"', '"purchase"'));
  await audit('correct');
  await click('Save correction');
  await rowCount(2);
  await click('Delete');
  await see('Delete this event?');
  await page.keyboard.press('Enter'); // Cancel has the focus
  await click('Delete');
  await click('Delete event');
  await rowCount(1);
  await server.owner('ALTER TABLE tallyman.events_v2 DROP CONSTRAINT no_tests');
  await click('Retry');
  await see('Nothing is quarantined');
  await server.drained();
  const sql = "SELECT event, properties FROM events WHERE event IN ('purchase', 'test') ORDER BY event";
  await until('applied', async () => (await server.api('/api/v1/status')).queue.pending_mutations === 0);
  assert.deepEqual(await server.query(sql, 'shop'), [
    { event: 'purchase', properties: `{"order":${LARGE}}` }, { event: 'test', properties: '{"$pathname":"/pricing"}' }]);
});

test('queries give tables, charts, downloads and errors', async () => {
  const run = async (sql) => {
    await page.getByLabel('SQL').fill(sql);
    await page.keyboard.press('Control+Enter');
  };
  await open('query');
  for (const [example, column] of [['Daily activity', 'users'], ['Top pages', 'views'], ['Latest events', 'properties'],
    ['Top events', 'total']]) {
    await click(example);
    await see(column, page.locator('thead'));
  }
  await see(MARKUP, page.locator('.bars'));
  await see(MARKUP, page.locator('summary'));
  await audit('query');
  assert.match(await downloaded('Download CSV'), /'=1\+1/);
  await run(`SELECT "${MARKUP}"`);
  await see(MARKUP, page.getByRole('alert'));
  await run(`SELECT ${LARGE} AS n`);
  await see(LARGE, rows);
  await run("SELECT toDate('2026-01-01') + arrayJoin(range(30)) AS day, toDayOfMonth(day) - 5 AS n");
  await page.getByRole('img', { name: 'n: peak 25' }).waitFor();
  await rowCount(25);
});

analyticsTests();
peopleTests();
comparisonTests();
setupTests();

test('the history shows new events, filters them and gives the signed head', async () => {
  const append = (stream, keys) => post('/v1/events', { source: 'crm', batch_id: keys[0],
    events: keys.map((key) => ({ stream, record_key: key, kind: 'upserted', payload: { name: key, plan: 'pro' } })) });
  await append('accounts', ['first', MARKUP]);
  await open('history');
  await see(MARKUP);
  await audit('history');
  await append('orders', Array.from({ length: 1000 }, (_, index) => `order-${index}`));
  await see('order-999', rows.first());
  await click('crm/accounts');
  await see(MARKUP, rows.first());
  await append('accounts', ['latest']);
  await see('latest', rows.first());
  await rowCount(3 + 2); // events and streams
  await see('1,003');
  assert.equal(JSON.parse(await downloaded('Download head')).chain_head, (await server.api('/v1/head')).chain_head);
  await click('latest');
  fs.writeFileSync(`${work}/proof.json`, await downloaded('Download proof'));
  const vkey = (await server.cli('head', '--vkey')).trim();
  assert.match(execFileSync(process.env.TALLYMAN, ['check', `${work}/proof.json`, '--vkey', vkey], { encoding: 'utf8' }),
    /crm\/accounts latest/);
  await see('Verify it offline');
  await audit('proof');
  await click('Close');
});

historyTests();

test('a parked file is retried, and has a receipt', async () => {
  fs.mkdirSync(`${work}/out`);
  fs.writeFileSync(`${work}/${MARKUP}`, 'content');
  await server.project('media');
  await open('projects/media/files');
  await click('Set destination');
  await page.getByLabel('Existing directory').fill('relative');
  await click('Save destination');
  await see(/^Directory: it must be an absolute path/, dialog.getByRole('alert'));
  await page.getByLabel('Existing directory').fill(`${work}/out `);
  await audit('destination');
  await click('Save destination');
  await see(`${work}/out`);
  await see('Need a key');
  await click('Change destination');
  await page.getByLabel('Uploads need a key').uncheck();
  await click('Save destination');
  await see('Need no key');
  await server.cli('sinks', 'pause');
  const receipt = JSON.parse(await server.cli('put', `${work}/${MARKUP}`, '--project', 'media'));
  const stored = `${server.data}/uploads/${receipt.object_id}`;
  fs.chmodSync(stored, 0o600);
  fs.writeFileSync(stored, 'damaged');
  await server.cli('sinks', 'resume');
  await open('files');
  await see('Parked', rows);
  await audit('files');
  fs.writeFileSync(stored, 'content');
  await click('Retry');
  await see('Verified', rows);
  await open('projects/media');
  await page.getByLabel('File name').fill('missing');
  await click('Find');
  await see('No matching files');
  await page.getByLabel('File name').fill('ONERROR');
  await click('Find');
  await click(MARKUP);
  assert.equal(fs.readFileSync(await dialog.locator('dd code').textContent(), 'utf8'), 'content');
  assert.deepEqual(JSON.parse(await downloaded('Download receipt')), receipt);
});

test('an archived file is counted, and found with its receipt', async () => {
  await click('Close');
  await click('Change destination');
  await page.getByLabel('Keep local copies').fill('1s');
  await until('the retention has passed', async () =>
    Date.now() - Date.parse((await server.api('/api/v1/deliveries')).deliveries[0].verified_at) > 2000);
  await click('Save destination');
  await see('local copies of 1 delivered file');
  await click('Save destination');
  await see('Kept for 1s');
  await server.cli('project', 'set', 'media', '--metadata-retention', '1s', '--release-grace', '1s');
  fs.writeFileSync(`${work}/old`, 'old');
  const receipt = JSON.parse(await server.cli('put', `${work}/old`, '--project', 'media'));
  await server.cli('artifact', receipt.object_id, '--wait', '60');
  await server.cli('release', receipt.object_id);
  await open('files');
  await page.getByRole('row', { name: 'media 0 1 1' }).waitFor();
  await page.getByLabel('Object ID').fill(receipt.object_id);
  await click('Find');
  await see('-0001.jsonl.zst', dialog);
  assert.deepEqual(JSON.parse(await downloaded('Download receipt')), receipt);
});

test('a file is deleted after a question, and its delivered copies are named', async () => {
  await click('Close');
  fs.writeFileSync(`${work}/private.txt`, 'private');
  const { object_id: id } = JSON.parse(await server.cli('put', 'media', `${work}/private.txt`, '--verified'));
  await click('private.txt');
  await click('Delete');
  await audit('delete-file');
  await click('Cancel');
  assert.equal((await server.api(`/api/v1/artifacts/${id}`)).filename, 'private.txt');
  await click('private.txt');
  await click('Delete');
  await click('Delete file');
  await see('Remove these yourself', dialog);
  await audit('deleted-file');
  const [file, manifest] = await dialog.locator('code').allTextContents();
  assert.equal(fs.readFileSync(file, 'utf8'), 'private');
  assert.match(fs.readFileSync(manifest, 'utf8'), /private\.txt/);
  await click('Close');
  await page.getByRole('button', { name: 'private.txt' }).waitFor({ state: 'detached' });
  await page.getByLabel('Object ID').fill(id);
  await click('Find');
  await see('Deleted', dialog);
  assert.equal(await dialog.getByRole('button', { name: 'Delete' }).count(), 0);
});

test('deleting an unverified file warns that it may be the only copy', async () => {
  await click('Close');
  await server.cli('sinks', 'pause');
  fs.writeFileSync(`${work}/unsent.txt`, 'unsent');
  const { object_id: id } = JSON.parse(await server.cli('put', 'media', `${work}/unsent.txt`));
  await click('unsent.txt');
  await click('Delete');
  await see('its only copy', dialog);
  await click('Delete unverified file');
  await see('Deletion recorded', dialog);
  await until('the bytes are gone', async () => !(await server.api(`/api/v1/artifacts/${id}`)).local.present);
  await server.cli('sinks', 'resume');
});

test('a pipeline shows its dead letters, which can be retried', async () => {
  const url = `http://127.0.0.1:${receiver.address().port}`;
  await open('projects/shop/pipelines');
  await click('New webhook');
  await page.getByLabel('URL').fill(url);
  await page.getByLabel('Only these names').fill('refund\n');
  await page.getByLabel('Headers').fill('X-Team');
  await click('Create webhook');
  await see('line 1 must have the form');
  await page.getByLabel('Headers').fill('X-Team: a:b');
  await audit('new-webhook');
  await click('Create webhook');
  await see('whsec_', dialog);
  await capture('refund');
  await open('overview');
  // The pipeline may also be listed as failing, with the same link.
  const problem = page.getByRole('listitem').filter({ hasText: 'items that its receiver refused' });
  await problem.getByRole('link', { name: 'Review pipelines' }).click();
  await see(url);
  await audit('pipelines');
  await page.getByRole('link', { name: url }).click();
  await see('HTTP 422');
  await click('Pause');
  await see('Someone paused it');
  await audit('dead-letters');
  await click('Resume');
  await click('Resume', dialog);
  receiverStatus = 200;
  await click('Retry all');
  await see('No dead letters');
  assert.equal((await server.api('/api/v1/projects/shop/pipelines')).pipelines[0].delivered, 1);
  receiverStatus = 403;
  await click('Send test');
  await click('Send', dialog);
  await see('status 403');
  await click('Cancel', dialog);
  await capture('refund');
  await see('Blocked: New items');
  await audit('blocked-item');
  await click('Skip item');
  await click('Skip', dialog);
  await see('HTTP 403');
  receiverStatus = 200;
  await click('Retry all');
  await see('No dead letters');
});

test('an export is created and deleted', async () => {
  await open('projects/shop/pipelines');
  await click('New export');
  const fields = { Endpoint: `http://127.0.0.1:${receiver.address().port}`, Region: 'local', Bucket: 'events',
    'Access key ID': 'id', 'Secret access key': 'secret', 'Name (optional)': MARKUP };
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(value);
  await page.getByLabel('URL path').check();
  await audit('new-export');
  await click('Create export');
  await page.getByRole('link', { name: MARKUP }).click();
  const [webhook, { kind, bucket, every, path_style: pathStyle }] = (await server.api('/api/v1/projects/shop/pipelines')).pipelines;
  assert.deepEqual([webhook.header_names.length, kind, bucket, every, pathStyle], [1, 's3', 'events', '1h', true]);
  await click('Delete');
  await click('Delete pipeline');
  await see('New export');
  await rowCount(1);
});

test('a key signs in with its own rights, until it is revoked', async () => {
  await open('projects/shop/keys');
  await click('New key');
  await page.getByLabel('Name').fill('support');
  await page.getByLabel('project:manage').check();
  await audit('new-key');
  await click('Create key');
  const key = await dialog.locator('pre').textContent();
  await click('Close');
  await click('Sign out');
  await page.getByLabel('service key').fill(key);
  await click('Sign in');
  await see('support', rows);
  await audit('keys');
  assert.deepEqual(await page.locator('.sidebar a').allTextContents(), ['Projects']);
  await click('Revoke', rows.filter({ hasText: 'support' }));
  await click('Revoke key');
  await see('Your session has ended');
});

test('an interrupted upload shows its progress', async () => {
  const created = await fetch(`${server.url}/files`, { method: 'POST', body: 'x'.repeat(1024), headers: {
    'Tus-Resumable': '1.0.0', 'Upload-Length': '4096', 'Content-Type': 'application/offset+octet-stream',
    'Upload-Metadata': `project ${btoa('media')},checksum ${btoa(`blake3:${'0'.repeat(64)}`)}` } });
  assert.equal(created.status, 201);
  await server.stop();
  receiverStatus = 503;
  // Uploads are measured at startup.
  await server.start('--engine', 'off', '--oauth-issuer', `http://127.0.0.1:${receiver.address().port}`);
  await page.goto((await server.cli('console')).trim());
  await page.getByRole('link', { name: 'Files', exact: true }).click();
  await see('1.0 KiB of 4.0 KiB');
  await audit('uploads');
  await page.getByLabel('Object ID').fill(created.headers.get('location').split('/').pop());
  await click('Find');
  await see('1.0 KiB of 4.0 KiB', dialog);
});

test('an issuer outage needs attention', async () => {
  await open('overview');
  await see('returned HTTP 503', page.getByRole('listitem').filter({ hasText: 'Access tokens are refused' }));
  await audit('issuer');
});

test('the files view says when delivery is off, and that a deletion waits', async () => {
  fs.writeFileSync(`${work}/waiting.txt`, 'waiting');
  fs.mkdirSync(`${work}/albums`);
  await server.cli('project', 'create', 'photos', '--directory', `${work}/albums`, '--retention', '1d');
  await server.cli('put', 'photos', `${work}/waiting.txt`, '--verified');
  await page.goto('about:blank');
  await server.stop();
  await server.start('--deliver', 'off');
  await signIn();
  await open('files');
  await see('new files are not listed, counted or delivered, and deletions wait');
  assert.equal(await page.getByText('Nothing is waiting').count(), 0);
  await audit('deliver-off');
  await click('waiting.txt');
  await click('Delete');
  await click('Delete file');
  await see('Deletion recorded', dialog);
  await click('Close');
  await click('waiting.txt');
  await see('Waiting for removal', dialog);
});

test('lost events need attention', async () => {
  await page.goto('about:blank'); // the open view would keep polling the old port
  await server.stop();
  fs.rmSync(`${server.data}/engine`, { recursive: true });
  await server.start();
  await page.goto((await server.cli('console')).trim());
  await see('tallyman engine recover', page.locator('li.bad').filter({ hasText: 'Delivered events are missing' }));
  await audit('lost-events');
});

test('a session survives a reload, and a stopped server is reported', async () => {
  await open('overview');
  await see('Free disk space');
  await page.reload();
  await see('Free disk space');
  await server.stop();
  await see('Status unknown');
  await see('The server did not respond');
});
