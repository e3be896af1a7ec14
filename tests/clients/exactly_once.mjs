// Acknowledged events arrive exactly once through nginx with the site of `setup`, under load and across crashes.
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import http2 from 'node:http2'
import { gunzipSync, gzipSync } from 'node:zlib'
import { guideSnippet } from './printed.mjs'
import { newVisitor, startApp } from './router_app.mjs'
import { sleep, Tallyman, until } from './server.mjs'
import { startProxy } from './setup_site.mjs'
import { standalone } from './standalone.mjs'

const SENDERS = 24
const PAUSE_MS = 80

// What one kind of client was told about its events. Each event has a label of its own.
class Outcomes extends EventEmitter {
  acknowledged = new Set()
  failed = new Set()
  failures = 0

  record(events, status) {
    for (const { properties: { label } } of events.filter(({ event }) => event === 'labelled')) {
      (status === 200 ? this.acknowledged : this.failed).add(label)
    }
    if (status === 200) this.emit('acknowledged')
    else this.failures++
  }

  async untilMoreAreAcknowledged(count) {
    const target = this.acknowledged.size + count
    await until(`${target} events are acknowledged`, () => this.acknowledged.size >= target)
  }

  async untilTheNextFailure() {
    const before = this.failures
    await until('a request fails', () => this.failures > before)
  }
}

// Runs in the page before the SDK loads. Reports each POST with its status, which is 0 for a network error.
function observeRequests() {
  const { fetch } = globalThis
  globalThis.fetch = (url, options) => {
    const response = fetch(url, options)
    if (options?.method === 'POST' && /\/e\/?(\?|$)/.test(url)) {
      Promise.all([new Response(options.body).arrayBuffer(), response.then(({ status }) => status, () => 0)])
        .then(([body, status]) => globalThis.report([...new Uint8Array(body)], status))
    }
    return response
  }
}

// Every other event is sent at once, and the SDK collects the others into batches.
const CAPTURE = `let n = 0
  window.timer = setInterval(() => posthog.capture('labelled', { label: 'browser ' + n++ }, { send_instantly: n % 2 === 0 }), 120)`

async function startBrowser(world, host, token) {
  const outcomes = new Outcomes()
  const { url, addSite } = await startApp(world)
  await addSite('/shop', guideSnippet(host, token), 'path')
  const page = await newVisitor(url, [], { ignoreHTTPSErrors: true })
  await page.exposeFunction('report', (bytes, status) => {
    const body = Buffer.from(bytes)
    const sent = JSON.parse(body[0] === 0x1f ? gunzipSync(body) : body)
    outcomes.record([sent.batch ?? sent].flat(), status)
  })
  await page.addInitScript(observeRequests)
  await page.goto(`${url}/shop/`)
  await page.waitForFunction('posthog.__loaded')
  await page.evaluate(CAPTURE)
  return { outcomes, stop: () => page.context().close() }
}

function post(session, body) {
  const stream = session.request({
    ':method': 'POST', ':path': '/e/?compression=gzip-js', 'content-type': 'text/plain', origin: 'https://shop.example',
  })
  return new Promise((resolve) => {
    stream.on('response', (headers) => resolve(headers[':status']))
    stream.on('error', () => resolve(0)).on('close', () => resolve(0)).resume().end(body)
  })
}

// Other visitors send gzipped requests of 1 to 5 events, and repeat each until it is acknowledged.
function startLoad({ url, ca }, token) {
  const outcomes = new Outcomes()
  let running = true
  async function send(visitor) {
    let session
    for (let n = 0; running; n++) {
      const events = Array.from({ length: 1 + n % 5 }, (_, i) => ({
        uuid: randomUUID(), event: 'labelled', timestamp: new Date().toISOString(),
        properties: { token, distinct_id: `visitor ${visitor}`, label: `load ${visitor} ${n} ${i}` },
      }))
      const body = gzipSync(JSON.stringify(events))
      for (let status; running && status !== 200; await sleep(PAUSE_MS + visitor)) {
        // nginx ends a client's connection after 1,000 requests.
        if (!session || session.closed || session.destroyed) session = http2.connect(url, { ca }).on('error', () => {})
        status = await post(session, body)
        outcomes.record(events, status)
      }
    }
    session?.close()
  }
  const senders = Promise.all(Array.from({ length: SENDERS }, (_, visitor) => send(visitor)))
  return { outcomes, stop: () => { running = false; return senders } }
}

standalone('posthog-js behind nginx: acknowledged events arrive once, under load and after kill -9', async (world) => {
  const server = new Tallyman(world.dir, 'exactly-once')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  await server.cli('project', 'set', 'shop', '--enrich')
  const site = await startProxy(world, 'nginx', server)
  const browser = await startBrowser(world, site.url, token)
  const load = startLoad(site, token)
  const clients = [browser.outcomes, load.outcomes]
  const progress = () => Promise.all([browser.outcomes.untilMoreAreAcknowledged(20), load.outcomes.untilMoreAreAcknowledged(1000)])

  try {
    await progress()
    assert.equal(browser.outcomes.failures, 0)
    for (const last of [browser, load, browser]) {
      await once(last.outcomes, 'acknowledged') // a response that came before its commit would now be lost
      await server.kill()
      await Promise.all(clients.map((outcomes) => outcomes.untilTheNextFailure()))
      await server.startAtSameAddress()
      await progress()
    }
    await until('the SDK has repeated a failed request', () => !browser.outcomes.failed.isDisjointFrom(browser.outcomes.acknowledged))
  } finally {
    await Promise.all([browser.stop(), load.stop()])
  }

  await server.drained()
  const rows = await server.query(`SELECT groupArray(JSONExtractString(properties, 'label')) AS labels FROM events
    WHERE event = 'labelled'`, 'shop')
  const stored = new Set(rows[0].labels)
  assert.equal(rows[0].labels.length, stored.size, 'no event is stored twice')
  for (const { acknowledged } of clients) assert.deepEqual([...acknowledged.difference(stored)], [], 'acknowledged, but lost')
  world.notes.push(`behind nginx, ${clients.map(({ acknowledged }) => acknowledged.size).join(' events of posthog-js and ')} others were acknowledged`)
  await server.stop()
}, { pool: 'browser' })
