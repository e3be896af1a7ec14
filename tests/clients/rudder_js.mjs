// Unmodified @rudderstack/analytics-js in headless Chromium, with the server as configUrl and data plane.
// The bundled build is used because the default one loads its plugins from RudderStack's CDN.
import assert from 'node:assert/strict'
import { inBrowser } from './browser.mjs'

const source = `import { RudderAnalytics } from '@rudderstack/analytics-js/bundled'
  window.a = new RudderAnalytics()`
const CALLS = `a.track('plain', { text: '日本 😀' }); a.identify('user-1', { plan: 'pro' }); a.page('Docs', 'Home');
  a.group('g1', { size: 3 }); a.alias('user-2', 'user-1')`

function transport(name, options, paths) {
  inBrowser(`@rudderstack/analytics-js: ${name}`, {
    source,
    init: (t) => `new Promise((resolve) => {
      a.load('${t.token}', '${t.url}', ${JSON.stringify({ configUrl: t.url, polyfillIfRequired: false, ...options })})
      a.ready(() => resolve()) })`,
    run: async (t, page) => {
      await page.evaluate(CALLS)
      await t.untilAcknowledged(5)
      t.wants('plain', 'identify', 'page', 'group', 'alias')
      assert.deepEqual([...new Set(t.requests.map((r) => r.path))].sort(), paths)
      t.onColumns((rows) => assert.equal(rows.find((row) => row.type === 'identify').properties, '{"plan":"pro"}'))
    },
  })
}

transport('one request per event', {}, ['/v1/alias', '/v1/group', '/v1/identify', '/v1/page', '/v1/track'])
transport('batches', { queueOptions: { batch: { enabled: true, flushInterval: 500 } } }, ['/v1/batch'])
transport('beacons', { useBeacon: true, beaconQueueOptions: { flushQueueInterval: 500 } }, ['/beacon/v1/batch'])
