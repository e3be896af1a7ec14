// The history as an audit log.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { audit, click, dialog, downloaded, open, page, post, rows, see, server, until } from './fixture.mjs';

const append = (batchId, count, payload) => post('/v1/events', { source: 'audit', batch_id: batchId,
  events: Array.from({ length: count }, (_, n) => ({ stream: batchId, record_key: `=${batchId}-${n}.`, kind: 'k', payload: payload(n) })) });
const csvLines = async () => (await downloaded('Download history CSV')).trimEnd().split('\n');

export function historyTests() {
  test('the history is searched, paged and exported, also on a phone', async () => {
    await append('doc', 10000, (n) => ({ actor: n < 60 ? 'u7' : 'u70' }));
    const day = (await server.api('/v1/events?last=1')).events[0].observed_at.slice(0, 10);
    await page.setViewportSize({ width: 375, height: 740 });
    await open('history');
    await page.getByLabel('Payload contains').fill('  "actor": "u7",'); // as copied from an event's details
    await click('Filter');
    await click('Search as compact JSON');
    await see('doc-59.', rows.first());
    await see(day, rows.first());

    const requests = [];
    const record = (request) => requests.push(new URL(request.url()).pathname);
    page.on('request', record);
    await until('two polls of the head', () => requests.filter((path) => path === '/v1/head').length >= 2);
    page.off('request', record);
    assert(!requests.includes('/v1/events'), 'a search is not polled');

    for (const [button, first] of [['Older', 34], ['Older', 9], ['Newer', 34]]) {
      await click(button);
      await see(`doc-${first}.`, rows.first());
      assert.equal(await page.getByRole('button', { name: 'Older' }).isDisabled(), first === 9);
    }
    await page.reload();
    await see('doc-34.', rows.first());
    await audit('history-search');
    const lines = await csvLines();
    assert.equal(lines.length, 1 + 60);
    assert(lines[1].includes(`"'=doc-59.","k","{""actor"":""u7""}"`), lines[1]);
    await page.goBack();
    await see('doc-9.', rows.first());

    await open('history?source=audit&to=2000-01-01');
    await see('No events');
    await page.getByLabel('First day').fill(day);
    await page.getByLabel('Last day').fill(day);
    await click('Filter');
    await see('doc-9999.', rows.first());
    assert.match((await csvLines()).at(-1), /doc-0\./);

    await append('large', 25, () => 'x'.repeat(400000));
    await open('history?source=audit&to=9000-01-01');
    await see('large-24.', rows.first());
    const cut = await csvLines();
    assert.equal(cut.length, 1 + 10000 + 1);
    assert.match(cut.at(-1), /Incomplete: only the newest 10,000/);
    await see('Incomplete: only the newest 10,000');
    assert.equal(await downloaded('Download history NDJSON'), await server.cli('replay', '--source', 'audit'));
    assert.equal(await page.getByText('Incomplete').count(), 0);
  });

  test('an imported log is searched by its own dates', async () => {
    const times = ['2024-03-31T23:59:59.999999999Z', '1969-07-20T20:17:40Z', '2024-04-01T00:00:00Z', '2024-03-01T00:00:00Z'];
    await post('/v1/events', { source: 'imported', batch_id: 'old',
      events: times.map((time, n) => ({ stream: 'old', record_key: `old-${n}.`, kind: 'k', payload: n, occurred_at: time })) });
    await page.setViewportSize({ width: 1280, height: 800 });
    await open('history?source=imported&from=2024-03-01&to=2024-03-31');
    await see('select days by the time occurred');
    await page.getByLabel('Select days by').selectOption('Time occurred');
    await click('Filter');
    await see('2024-03-01 00:00:00 UTC', rows.first());
    await page.reload();
    await see('2024-03-31 23:59:59 UTC', rows.nth(1));
    assert.equal(await page.getByLabel('Select days by').inputValue(), 'occurred');
    await audit('history-occurred');
    assert.deepEqual((await csvLines()).slice(1).map((line) => line.match(/old-\d/)[0]), ['old-3', 'old-0']);
    await page.getByLabel('Record key').fill('old-0.'); // typed, but not applied
    assert.equal((await csvLines()).length, 1 + 1);
    await see('old-0.', rows.first());
    await open('history?date=occurred&from=1969-07-20&to=1969-07-20');
    await see('old-1.', rows.first());
  });

  test('the history tells an erased payload from null, and names a wrong date in a link', async () => {
    await append('gone', 2, (n) => (n === 0 ? null : { name: 'secret' }));
    await server.cli('erase', '--source', 'audit', '--record-key', '=gone-1.', '--yes');
    await open('history?source=audit&stream=gone');
    await see('(erased)', rows.first());
    const [, erased, kept] = await csvLines();
    assert(erased.includes('"(erased)"') && kept.includes('"null"'), erased + kept);
    await open('history?to=soon');
    await see('The last day must be a date');
    await open('history?from=2026-03-02&to=2026-03-01');
    await see('The first day is after the last day');
    assert.equal(await page.getByRole('button', { name: 'Try again' }).count(), 0);
  });

  test('a key is limited to sources of the history', async () => {
    await open('projects/shop/keys');
    await click('New key');
    await dialog.getByLabel('Name').fill('connector');
    await dialog.getByLabel('Read the history').check();
    await dialog.getByLabel('History sources').fill('crm, billing');
    await audit('history-key');
    await click('Create key');
    await see('Key created');
    await click('Close');
    await see('Sources: crm, billing');
  });
}
