// Uses the installed JavaScript client for test_clients.py: driver.mjs COMMAND URL OPTIONS. driver.py is its twin.
import assert from 'node:assert/strict';
import { runInNewContext } from 'node:vm';
import { Client, TallymanError } from 'tallyman';

const [command, url, json] = process.argv.slice(2);
const { token, timeout = 40, deadline = 120, batches = 1, bytes = 0, ...filters } = JSON.parse(json);
const client = new Client(url, { token, timeoutMs: timeout * 1000, deadlineMs: deadline * 1000 });
const event = (n, stream = 's') => ({ stream, record_key: `k &+é${n}`, kind: 'noted', payload: n });

async function list(items, pick = (e) => e.payload) {
  const all = [];
  for await (const item of items) all.push(await pick(item));
  return all;
}

async function append() {
  for (let n = 0; n < batches; n++) {
    console.log((await client.append('test', [event('x'.repeat(bytes))], { batchId: `client-${n}` })).status);
  }
}

const read = () => list(client[command](filters), (e) => console.log(e.event_id));

async function checkArguments() {
  const time = new Date('2001-01-01T12:00:00+02:00');
  await new Client(new URL(url), { token }).append('times', [{ ...event(null), occurred_at: time }], { batchId: '1' });
  const reader = client.replay({ source: 'times', since: time });
  assert.deepEqual(await list(reader, (e) => e.occurred_at), ['2001-01-01T10:00:00.000Z']);
  await assert.rejects(list(reader), /iterated once/);
  const later = new Date(time.getTime() + 1);
  for (const [occurredSince, occurredUntil, count] of [[time, later, 1], [later, undefined, 0], ['1969-01-01', time, 0]]) {
    assert.equal((await list(client.replay({ source: 'times', occurredSince, occurredUntil }))).length, count);
  }
  for (const lost of [new Map([[1, 2]]), new Set([1]), Promise.resolve(1), new Error('x'), new Date(NaN), 1n]) {
    await assert.rejects(client.append('a', [event({ lost })], { batchId: '2' }), /TypeError: lost: /);
  }
  await assert.rejects(client.append('a', [event(1)]), /takes the options/);
  await assert.rejects(client.update('a', 's', () => {}, { batchId: '2' }), /array of events/);
  await assert.rejects(client.update('a', 's', () => [], { batch_id: '2' }), /not batch_id/);
  await assert.rejects(list(client.streams('a')), /takes the options/);
  assert.throws(() => new Client(url, { deadline: 1 }), /not deadline/);
  await assert.rejects(list(new Client('unix:missing.sock', { deadlineMs: 10 }).streams()), /at unix:missing.sock/);
  Object.defineProperty(TallymanError, 'name', { value: 'minified' });
  assert.equal(new TallymanError().name, 'TallymanError');
}

async function checkTypes() {
  class Hidden {
    #total = 1;
    get total() { return this.#total; }
  }
  for (const lost of [new FormData(), new Map([[1, 2]]).values(), new Hidden(), new URLSearchParams('a=1'), new Headers(),
    new WeakMap(), new Blob(['a']), /a/, new ArrayBuffer(1), Object.assign(new Error('x'), { code: 1 }), Symbol('a'),
    [() => 1], runInNewContext('new Set([1])')]) {
    await assert.rejects(client.append('types', [event({ lost })], { batchId: '1' }), /TypeError: .*JSON cannot hold/);
  }
  const kept = [{}, [], Object.create(null), runInNewContext('({})'), new class { a = 1; }(), new URL('http://a/'),
    Object(1), Uint8Array.of(1)];
  await client.append('types', [{ ...event(0), payload: kept, record_key: '7' }], { batchId: '1' });
  for (const recordKey of [7, { toJSON: () => '7' }, { toString: () => '7' }]) {
    assert.deepEqual(await list(client.replay({ recordKey })), [[{}, [], {}, {}, { a: 1 }, 'http://a/', 1, { 0: 1 }]]);
  }
  for (const kind of [new Set(['noted']), [undefined], [['a', 'b']], {}, Promise.resolve('noted'), NaN]) {
    await assert.rejects(list(client.follow({ kind })), /TypeError: the filter kind/);
  }
  for (const missing of [undefined, null]) {
    for (const name of ['stream', 'recordKey', 'record_key']) {
      assert.throws(() => client.replay({ [name]: missing }), /TypeError: .*omit it/);
      assert.throws(() => client.follow({ [name]: missing }), /TypeError: .*omit it/);
    }
  }
  for (const names of [['a', undefined], [null, 's'], ['a', ['s1', 's2']]]) {
    await assert.rejects(client.update(...names, () => [], { batchId: '2' }), /one source and one stream/);
  }
  const absent = new Client('unix:missing.sock', { deadlineMs: 10 });
  for (const items of [absent.replay(), absent.replay().pages(), absent.streams()]) {
    await assert.rejects(list(items), { name: 'Unavailable' });
    await assert.rejects(list(items), TypeError);
  }
}

async function cursor() {
  const reader = client.replay(filters);
  await list(reader);
  console.log(reader.cursor);
}

// The key is limited to the source `app`. filters.foreign is an event of another source.
async function erase() {
  const users = (count, key, stream = 'users') => Array(count).fill({ stream, record_key: key, kind: 'noted', payload: 'secret' });
  const unerased = async () => (await list(client.replay({ source: 'app' }), (e) => e)).filter((e) => e.payload);
  await client.append('app', [...users(1100, '7'), ...users(1, '8'), ...users(1, '7', 'orders')], { batchId: '1' });
  const erasure = await client.erase('app', 'users', 7);
  assert.deepEqual([erasure.state, erasure.events, erasure.erasure_event_ids.length], ['erased', 1100, 2]);
  assert.deepEqual(await client.erase('app', 'users', '7'), erasure);
  assert.deepEqual(await client.erase('app', 'users', 'nobody'), { state: 'erased', events: 0, erasure_event_ids: [] });
  for (const names of [['app', 'users'], ['app', null, '8'], [null, 'users', '8'], ['app', ['users'], '8']]) {
    await assert.rejects(client.erase(...names), TypeError);
  }
  const kept = (await unerased()).map((e) => e.event_id);
  await assert.rejects(client.eraseEvents(kept[0]), TypeError);
  await assert.rejects(client.eraseEvents([kept[0], filters.foreign]), { status: 403 });
  assert.equal((await client.eraseEvents([kept[1], kept[1]])).events, 1);
  console.log(...(await unerased()).map((e) => e.record_key));
}

async function eraseOne() {
  console.log((await client.eraseEvents([filters.id], { wait: filters.wait })).state);
}

// Before, within and after the stored events, and after one more. Prints whole hours.
async function lag() {
  const reader = client.follow({ source: 'test' });
  const events = reader[Symbol.asyncIterator]();
  const ages = [await reader.lagMs(), await client.replay({ source: 'test', last: 1 }).lagMs()];
  await events.next();
  ages.push(await reader.lagMs());
  await events.next();
  await client.append('other', [event(1)], { batchId: '1' });
  assert.deepEqual([await reader.lagMs(), await client.replay({ source: 'test', after: reader.cursor }).lagMs()], [0, 0]);
  await client.append('test', [event(1)], { batchId: 'new' });
  const age = await reader.lagMs();
  assert.ok(age > 0 && age < 3_600_000);
  await events.return();
  console.log(ages.map((ms) => Math.round(ms / 3_600_000)).join(' '));
}

async function updateRecord() {
  const mine = event(0), seen = [];
  const rivals = [mine, event('other')];
  const decide = async (events) => {
    seen.push(events.length);
    await client.append('e', [rivals.shift()], { batchId: `rival-${seen.length}` });
    return [mine];
  };
  await client.append('e', [event('other')], { batchId: 'first' });
  for (const status of ['committed', 'duplicate']) {
    assert.equal((await client.update('e', 's', decide, { batchId: '1', recordKey: mine.record_key })).status, status);
  }
  assert.deepEqual(seen, [0, 1], 'only a change to the same record needs a new decision');
  await assert.rejects(client.update('e', 's', () => [mine], { batchId: '2', recordKey: 'another' }), /only events/);
  await assert.rejects(client.update('e', 's', () => [], { batchId: '2', recordKey: undefined }), TypeError);
}

async function count() {
  const decide = (events) => [{ ...event(events.length), record_key: filters.key }];
  for (let n = 0; n < batches; n++) {
    console.log((await client.update('test', 's', decide, { batchId: `${process.pid}-${n}`, recordKey: filters.key })).status);
  }
}

async function api() {
  assert.deepEqual([await list(client.replay()), await list(client.streams())], [[], []]);
  const numbers = [...Array(2100).keys()];
  let receipt = await client.append('a', numbers.map((n) => event(n, `s${n}`)), { batchId: '1' });
  assert.equal(new Set(await list(client.streams({ source: 'a' }), (s) => s.stream)).size, 2100);
  const large = { ...event(0), payload: '€\n'.repeat(300_000) };
  let frontier, reader = client.replay();
  assert.deepEqual(await list(reader, async (e) => {
    frontier ??= (await client.append('b', [large], { batchId: '1' })).last_event_id;
    assert.equal(reader.cursor, e.event_id);
    return e.payload;
  }), numbers);
  assert.equal(reader.cursor, receipt.last_event_id);
  assert.deepEqual(await list(client.replay({ last: 2 })), [2099, large.payload]);
  assert.deepEqual(await list(client.replay({ stream: ['s3', 's5'], kind: 'noted', since: '2020-01-01' })), [3, 5]);
  reader = client.follow({ recordKey: 'k &+é7', onCaughtUp: () => setTimeout(() => reader.close(), 50) });
  assert.deepEqual(await list(reader, (e) => [e.payload, reader.caughtUp]), [[7, false]]);
  assert.deepEqual([reader.caughtUp, reader.cursor], [true, frontier]);
  // The process would not exit if either of these left its connection open.
  for await (const page of client.follow().pages()) if (page.caughtUp) break;
  await assert.rejects(list(client.follow({ signal: AbortSignal.timeout(200) })), { name: 'TimeoutError' });

  const precondition = { stream: 's', expected_frontier: null };
  await assert.rejects(client.append('b', [event(1)], { batchId: '2', precondition }),
    { name: 'FrontierConflict', status: 409, actual_frontier: frontier });
  await assert.rejects(client.append('a', [event(1)], { batchId: '1' }), { name: 'BatchIdConflict', events: 2100 });
  await assert.rejects(client.append('a', [event(1), event(2, 'NO')], { batchId: '2' }),
    (error) => error.name === 'InvalidEvents' && error.errors[0].index === 1);
  await assert.rejects(client.append('a', [event(NaN)], { batchId: '2' }), TypeError);
  await assert.rejects(client.append('a', [event(1)], { batchId: '2', stream_precondition: precondition }), TypeError);
  await assert.rejects(list(client.replay({ source: [] })), TypeError);
  await assert.rejects(list(client.replay({ sources: 'a' })), { status: 400 });
  assert.throws(() => new Client('localhost:1'), TypeError);
  assert.throws(() => new Client(url, { token: 'a\n' }), TypeError);

  const decide = async (events) => {
    if (events.length === 0) await client.append('d', [event('rival')], { batchId: 'rival' });
    return [{ ...event(events.length), occurred_at: '2026-01-01T00:00:00.50Z' }];
  };
  receipt = await client.update('d', 's', decide, { batchId: '1' });
  assert.deepEqual(await client.update('d', 's', decide, { batchId: '1' }), { ...receipt, status: 'duplicate' });
  assert.equal(await client.update('d', 's', () => [], { batchId: '2' }), null);
  assert.deepEqual(await list(client.replay({ source: 'd' })), ['rival', 1]);
  assert.equal((await client.retire('d')).final_frontier, receipt.last_event_id);
  await assert.rejects(client.append('d', [event(1)], { batchId: '2' }), { name: 'SourceRetired' });
  await updateRecord();
  await checkArguments();
  await checkTypes();
  console.log('passed');
}

try {
  await { api, append, count, cursor, erase, erase_one: eraseOne, follow: read, lag, replay: read }[command]();
} catch (error) {
  if (!(error instanceof TallymanError)) throw error;
  console.log(error.name, error.status ?? '');
}
