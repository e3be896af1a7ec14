// Less common SDK options and calls: feature flags, other transports, wrong paths and invalid events.
import assert from 'node:assert/strict'
import { Analytics } from '@segment/analytics-node'
import { inBrowser } from './browser.mjs'
import { intake } from './harness.mjs'
import { init, QUIET, source } from './posthog_js.mjs'
import { newPostHog } from './posthog_versions.mjs'
import { HANG_MS, until } from './server.mjs'

const distinctId = 'customer-7'

function posthogClient(t, mode, options) {
  return newPostHog(mode, t.token, { host: t.url, fetchRetryCount: 0, ...options })
}

function assertNotAcknowledged(t, prefix) {
  const sent = t.proxy.requests.filter((r) => r.path.startsWith(prefix))
  assert.ok(sent.length > 0, 'the SDK used the path')
  assert.deepEqual(sent.filter((r) => r.method === 'POST' && r.status < 400).map((r) => r.path), [])
}

for (const mode of ['v0', 'v1']) {
  intake(`posthog-node ${mode} options: feature flags are empty and do not block events`, async (t) => {
    const client = posthogClient(t, mode, { personalApiKey: 'phx_unused' })
    assert.ok(!(await client.isFeatureEnabled('new-checkout', distinctId, { sendFeatureFlagEvents: false })))
    assert.deepEqual(await client.getAllFlags(distinctId), {})
    await client.captureImmediate({ distinctId, event: 'checkout', sendFeatureFlags: true })
    await client.shutdown(HANG_MS)
    assert.ok(t.proxy.requests.some((r) => r.path.startsWith('/flags') && r.status === 200))
    t.wants('checkout')
  })

  intake(`posthog-node ${mode} options: an uncompressed import with one unnamed event`, async (t) => {
    const options = { host: `${t.url}/`, disableCompression: true, historicalMigration: true, disableGeoip: false }
    const client = posthogClient(t, mode, options)
    const names = Array.from({ length: 250 }, (_, i) => `order ${i}`)
    for (const event of ['', ...names]) client.capture({ distinctId, event, timestamp: new Date('2021-03-04') })
    await client.shutdown(HANG_MS)
    t.wants(names)
    t.refuses(1)
  })

  intake(`posthog-node ${mode} options: an unknown path prefix is not acknowledged`, async (t) => {
    const client = posthogClient(t, mode, { host: `${t.url}/wrong` })
    client.capture({ distinctId, event: 'misdirected' })
    await t.untilQueued(client, 1)
    await client.flush().catch(() => {}) // only one of the two modes throws
    await client.shutdown(HANG_MS)
    assertNotAcknowledged(t, '/wrong/')
  })
}

intake('@segment/analytics-node options: an unknown path is not acknowledged', async (t) => {
  const client = new Analytics({ writeKey: t.token, host: t.url, path: '/wrong/events', maxRetries: 0 })
  client.track({ userId: distinctId, event: 'misdirected' })
  await client.closeAndFlush({ timeout: HANG_MS })
  assertNotAcknowledged(t, '/wrong/')
})

const BROWSER_OPTIONS = {
  'beacons only': { api_transport: 'sendBeacon' },
  'batches by XMLHttpRequest': { api_transport: 'XHR' },
  'unbatched fetch with a bootstrapped id': {
    request_batching: false, person_profiles: 'always', bootstrap: { distinctID: distinctId },
  },
  'dated defaults with session recording requested': {
    defaults: '2025-05-24', disable_session_recording: false, advanced_disable_flags: false,
  },
}

for (const [name, options] of Object.entries(BROWSER_OPTIONS)) {
  inBrowser(`posthog-js options: ${name}`, {
    source,
    init: init({ ...QUIET, ...options }),
    async run(t, page) {
      await page.evaluate("posthog.capture('search', { query: 'größe 📦' }); posthog.identify('member-3')")
      await t.untilAcknowledged(2)
      t.wants('search', '$identify')
    },
  })
}

inBrowser('posthog-js options: an unknown path prefix is not acknowledged', {
  source,
  init: (t) => init({ ...QUIET, api_host: `${t.url}/wrong`, request_batching: false })(t),
  async run(t, page) {
    await page.evaluate("posthog.capture('misdirected')")
    await until('a response', () => t.proxy.requests.some((r) => r.method !== 'GET' && r.status))
    assertNotAcknowledged(t, '/wrong/')
  },
})
