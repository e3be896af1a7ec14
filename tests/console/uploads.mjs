// The Files tab's examples work as printed, and it shows refused uploads. The tests build on each other.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import { after, before, test } from 'node:test';
import { audit, browser, click, open, page, see, server, signIn, until, work } from './fixture.mjs';

const card = page.locator('.card').filter({ hasText: 'Upload a file' });
const clientChoice = page.getByRole('combobox', { name: 'Client' });
let token;

async function runExample(client) {
  await clientChoice.selectOption(client);
  const text = await card.locator('pre').textContent();
  const env = { ...process.env, TALLYMAN_TOKEN: token, XDG_STATE_HOME: work,
    PATH: `${path.dirname(process.env.TALLYMAN)}:${process.env.PATH}` };
  const content = `sent with ${client}, ${fs.readdirSync(`${work}/out`).length}`;
  fs.writeFileSync(`${work}/report.pdf`, content);
  const command = client === 'tus-js-client' ? ['node', '--input-type=module', '-e', text] : ['sh', '-ec', text];
  execFileSync(command[0], command.slice(1), { cwd: work, env, stdio: 'pipe' });
  await until(`${client} has delivered`, () =>
    fs.globSync(`${work}/out/*/report.pdf`).some((file) => fs.readFileSync(file, 'utf8') === content));
}

before(async () => {
  fs.mkdirSync(`${work}/out`);
  fs.symlinkSync(process.env.CLIENT_MODULES, `${work}/node_modules`);
  await server.start();
  await server.cli('project', 'create', 'scans', '--directory', `${work}/out`);
  token = JSON.parse(await server.cli('key', 'create', 'scans', '--scopes', 'artifacts:write', '--json')).token;
  await signIn();
  await open('projects/scans/files');
});
after(() => Promise.all([browser.close(), server.stop()]));

test('with the defaults, put and curl upload, and tus-js-client is told what to change', async () => {
  await runExample('tallyman put');
  await runExample('curl');
  await audit('upload-examples');
  await clientChoice.selectOption('tus-js-client');
  await see('requires a BLAKE3 checksum', card);
});

test('once checksums are optional, tus-js-client uploads too', async () => {
  await click('Change destination');
  await page.getByLabel('must declare a BLAKE3 checksum').uncheck();
  await click('Save destination');
  await see(/^Optional$/);
  await runExample('tus-js-client');
  await runExample('curl');
});

test('a refused upload is shown with its reason', async () => {
  token = 'revoked';
  await assert.rejects(runExample('curl'));
  await page.reload();
  await see(/^Last refused .*need a valid service key/);
  await audit('upload-refused');
});

test('the filters survive a reload', async () => {
  for (const route of ['projects/scans/files', 'files']) {
    await open(route);
    await page.getByLabel('State').selectOption('Verified');
    await page.getByLabel('File name').fill('absent');
    await click('Find');
    await page.reload();
    await see('No matching files');
    assert.deepEqual([await page.getByLabel('State').inputValue(), await page.getByLabel('File name').inputValue()],
      ['verified', 'absent']);
  }
});

test('a new destination first says how many files stay behind', async () => {
  fs.mkdirSync(`${work}/new`);
  await open('projects/scans/files');
  await click('Change destination');
  await page.getByLabel('Existing directory').fill(`${work}/new`);
  await click('Save destination');
  await see('4 delivered files will stay behind');
  await click('Save destination');
  await see(`${work}/new`);
});

test('the tab follows a destination that is set elsewhere, and a stale form does not replace it', async () => {
  for (const folder of ['theirs', 'mine']) fs.mkdirSync(`${work}/${folder}`);
  await server.cli('project', 'create', 'later');
  await open('projects/later/files');
  await click('Set destination');
  await page.getByLabel('Existing directory').fill(`${work}/mine`);
  await server.cli('project', 'set', 'later', '--directory', `${work}/theirs`, '--retention', '7d',
    '--no-require-checksum');
  const stored = async () => JSON.parse(await server.cli('project', 'show', 'later', '--json')).artifacts;
  await click('Save destination');
  await see(/^Not saved: .*theirs; .*kept for 7d; key required; checksum optional/);
  await audit('destination-stale');
  assert.equal((await stored()).directory, `${work}/theirs`);

  await click('Save destination');
  await see(`${work}/mine`);
  const { directory, retention, require_checksum: checksum } = await stored();
  assert.deepEqual([directory, retention, checksum], [`${work}/mine`, null, true]);
  await see('Refused uploads');
  await server.cli('project', 'set', 'later', '--retention', '9d');
  await see('Kept for 9d after verification');
  await audit('destination-live');
});
