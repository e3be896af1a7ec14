// posthog_node.mjs: unmodified posthog-node, both of its protocols.
//
// On a failure it tries 4 times in all; only the pause between is set here, by its option. Retry-After means something
// to the second protocol alone. A 413 makes it halve its batches (first protocol), or give the batch up (second).
import assert from 'node:assert/strict'
import { intake } from './harness.mjs'
import { MODES, newPostHog } from './posthog_versions.mjs'
import { odd, seven } from './values.mjs'
import { HANG_MS } from './server.mjs'

function client(t, mode, options = {}) {
  const posthog = newPostHog(mode, t.token, {
    host: t.url, flushAt: 100, flushInterval: 600000, fetchRetryDelay: 500, ...options,
  })
  t.errors = []
  posthog.on('error', (error) => t.errors.push(error))
  return posthog
}

const path = (mode) => (mode !== 'v0' ? '/i/v1/analytics/events' : '/batch/')

async function shapes(t, mode) {
  const posthog = client(t, mode)
  const distinctId = 'user-1'
  posthog.capture({ distinctId, event: 'plain' })
  posthog.capture({
    distinctId, event: 'odd values', properties: odd(), timestamp: new Date('2020-01-01T00:00:00Z'),
    groups: { company: 'acme' }, uuid: '0190a3c4-0000-7000-8000-000000000001',
  })
  posthog.capture({ distinctId: '🙂', event: '日本 😀', properties: {} })
  posthog.capture({
    distinctId, event: 'no person',
    properties: { $process_person_profile: false, $session_id: 'sess', $window_id: 'win' },
  })
  posthog.identify({ distinctId, properties: { email: 'a@example.com', $set_once: { first: 1 } } })
  posthog.alias({ distinctId, alias: 'anon-9' })
  posthog.groupIdentify({ groupType: 'company', groupKey: 'acme', properties: { size: 10 }, distinctId })
  posthog.captureException(new Error('boom'), distinctId, { extra: 1 })
  posthog.capture({ distinctId, event: '$ai_generation', properties: { $ai_model: 'm' } })
  posthog.capture({ distinctId, event: 'bigint', properties: { n: 123456789012345678901234567890n } })
  if (mode !== 'current') await t.untilQueued(posthog, mode === 'v1' ? 9 : 10) // AI events have a queue of their own then
  await posthog.flush()
  await posthog.captureImmediate({ distinctId, event: 'immediate' })
  posthog.capture({ distinctId, event: 'at shutdown' })
  await posthog.shutdown(HANG_MS)
  t.wants('plain', 'odd values', '日本 😀', 'no person', '$identify', '$create_alias', '$groupidentify', '$exception',
    '$ai_generation', 'bigint', 'immediate', 'at shutdown')
  assert.deepEqual(t.errors, [])
  assert.ok(t.requests.some((r) => r.path === path(mode) && r.headers['content-encoding'] === 'gzip'))
}

async function otherOptions(t) {
  const plain = client(t, 'v0', { flushAt: 1, disableCompression: true, historicalMigration: true })
  plain.capture({ distinctId: 'user-2', event: 'historical', timestamp: new Date('2019-05-05') })
  await plain.shutdown(HANG_MS)
  assert.equal(t.requests[0].headers['content-encoding'], undefined)
  const many = client(t, 'v0')
  for (let i = 0; i < 250; i++) many.capture({ distinctId: 'bulk', event: `e${i}` })
  await many.shutdown(HANG_MS)
  assert.ok(t.requests.length >= 4, 'batches of 100')
  t.wants('historical', Array.from({ length: 250 }, (_, i) => `e${i}`))
}

// Seven events into a fault, then one more.
async function through(t, mode, options) {
  const posthog = client(t, mode, options)
  seven.forEach((event) => posthog.capture({ distinctId: 'u', event }))
  if (mode !== 'current') await t.untilQueued(posthog, 7)
  await posthog.flush().catch(() => {})
  const statuses = t.requests.map((r) => r.answered ?? r.fault ?? r.status)
  posthog.capture({ distinctId: 'u', event: 'later' })
  await posthog.shutdown(HANG_MS)
  return statuses
}

const after = (t) => t.requests.slice(1).map((r, i) => r.at - t.requests[i].at)

for (const mode of MODES) {
  const name = (what) => `posthog-node ${mode}: ${what}`
  intake(name('every kind of event'), (t) => shapes(t, mode))
  intake(name('503 with Retry-After twice'), async (t) => {
    t.rules({ times: 2, answer: 503, headers: { 'Retry-After': '5' } })
    assert.deepEqual(await through(t, mode), [503, 503, 200])
    const [first] = after(t)
    assert.ok(mode !== 'v0' ? first >= 4900 : first < 4900, `tried again after ${first} ms`)
    t.wants(seven, 'later')
  })
  intake(name('429 with Retry-After'), async (t) => {
    t.rules({ times: 1, answer: 429, headers: { 'Retry-After': '1' } })
    assert.deepEqual(await through(t, mode), [429, 200])
    t.wants(seven, 'later')
  })
  intake(name('413'), async (t) => {
    t.rules({ times: 1, answer: 413 })
    const statuses = await through(t, mode)
    assert.deepEqual(statuses, mode !== 'v0' ? [413] : [413, 200, 200, 200])
    assert.deepEqual(t.sizes(), mode !== 'v0' ? [7, 1] : [7, 3, 3, 1, 1], 'events of each batch')
    t.wants(mode !== 'v0' ? [] : seven, 'later')
  })
  intake(name('the reply is dropped'), async (t) => {
    t.rules({ times: 1, drop: true })
    assert.deepEqual(await through(t, mode), ['drop', 200])
    t.wants(seven, 'later')
  })
  intake(name('the connection is reset before the body'), async (t) => {
    t.rules({ times: 1, resetEarly: true })
    assert.deepEqual(await through(t, mode), ['resetEarly', 200])
    t.wants(seven, 'later')
  })
  intake(name('the connection is reset after the body'), async (t) => {
    t.rules({ times: 2, reset: true })
    assert.deepEqual(await through(t, mode), ['reset', 'reset', 200])
    t.wants(seven, 'later')
  })
  intake(name('the reply comes later than it waits'), async (t) => {
    t.rules({ times: 1, delay: 7000 })
    // On a busy machine, the reply to a retry can be late too.
    const [first, ...retries] = await through(t, mode, { requestTimeout: 3000 })
    assert.deepEqual([first, new Set(retries)], ['delay', new Set([200])])
    t.wants(seven, 'later')
  })
  intake(name('the reply is cut in its body'), async (t) => {
    t.rules({ times: 1, cut: true })
    await through(t, mode)
    t.wants(seven, 'later')
  })
}

intake('posthog-node v0: uncompressed, historical, batches of 100', otherOptions)

intake('posthog-node v0: down for longer than its tries', async (t) => {
  t.rules({ times: 4, reset: true })
  const statuses = await through(t, 'v0')
  assert.deepEqual(statuses, ['reset', 'reset', 'reset', 'reset'], 'it keeps what met a network error')
  t.wants(seven, 'later')
})

intake('posthog-node v1: down for longer than its tries', async (t) => {
  t.rules({ times: 4, answer: 503 })
  const statuses = await through(t, 'v1')
  assert.deepEqual(statuses, [503, 503, 503, 503])
  assert.ok(t.errors.length > 0, 'the SDK says that it lost them')
  t.wants('later')
})

intake('posthog-node current: every kind of compression, also for AI events', async (t) => {
  for (const coding of ['none', 'gzip', 'deflate', 'zstd']) {
    const posthog = client(t, 'current', { captureCompression: coding, captureAiCompression: coding })
    posthog.capture({ distinctId: 'u', event: coding })
    posthog.captureAi({ distinctId: 'u', event: '$ai_generation' })
    await posthog.shutdown(HANG_MS)
    assert.deepEqual(t.errors, [])
    assert.deepEqual(t.requests.slice(-2).map((r) => [r.path, r.headers['content-encoding'] ?? 'none']).sort(),
      [['/i/v1/ai/events', coding], ['/i/v1/analytics/events', coding]])
    t.wants(coding, '$ai_generation')
  }
})

intake('posthog-node current: a repeated UUID drops only the later copy', async (t) => {
  const posthog = client(t, 'current')
  const uuid = '0190a3c4-0000-7000-8000-000000000002'
  posthog.capture({ distinctId: 'u', event: 'first', uuid })
  seven.forEach((event) => posthog.capture({ distinctId: 'u', event }))
  posthog.capture({ distinctId: 'u', event: 'copy', uuid })
  await posthog.shutdown(HANG_MS)
  assert.deepEqual(t.errors.flatMap((error) => error.drops), [{ uuid, details: 'duplicate_event_uuid' }])
  t.wants('first', seven)
})
