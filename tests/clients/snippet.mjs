// Sites that load posthog-js from the server, as PostHog's snippets do, and that keep their old key.
import assert from 'node:assert/strict'
import fs from 'node:fs'
import http from 'node:http'
import { launched } from './browser.mjs'
import { HANG_MS, request, Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

const OLD_KEY = `phc_${'Old'.repeat(14)}`
const OPTIONS = {
  opt_out_useragent_filter: true, request_batching: false, capture_exceptions: true, autocapture: false,
  capture_performance: { web_vitals: true, web_vitals_allowed_metrics: ['FCP'] }, capture_pageleave: false,
}

// The steps of PostHog's inline snippet: queue the calls, and load array.js from api_host across origins.
export const inline = (key, host, options = OPTIONS, calls = [['capture', 'queued']]) => `<script>
  window.posthog = Object.assign([], { __SV: 1, people: [] })
  posthog._i = [['${key}', ${JSON.stringify({ ...options, api_host: host })}, 'posthog']]
  posthog.push(...${JSON.stringify(calls)})
  document.head.append(Object.assign(document.createElement('script'),
    { src: '${host}/static/array.js', crossOrigin: 'anonymous', async: true }))
</script>`

async function start(world, name) {
  const server = new Tallyman(world.dir, name)
  world.closing.push(() => server.stop())
  await server.start('--trusted-proxies', '127.0.0.1', '--country-header', 'X-Country')
  const site = { snippet: '' }
  const pages = http.createServer((req, res) => {
    res.setHeader('Content-Type', 'text/html; charset=utf-8')
    res.end(`<!doctype html><title>Shop</title>${site.snippet}<h1>Shop</h1><button onclick="missing()">Buy</button>`)
  })
  await new Promise((done) => pages.listen(0, '127.0.0.1', done))
  world.closing.push(() => pages.close().closeAllConnections())
  site.url = `http://127.0.0.1:${pages.address().port}`
  return { server, site }
}

// A new browser profile. page.failed lists the URLs that gave an error.
async function newVisitor() {
  const context = await (await launched()).newContext({ extraHTTPHeaders: { 'X-Country': 'NZ' } })
  const page = await context.newPage()
  page.setDefaultTimeout(HANG_MS)
  page.failed = []
  page.on('response', (r) => r.status() >= 400 && page.failed.push(r.url()))
  return page
}

async function open(page, url) {
  await page.goto(url)
  await page.waitForFunction('posthog.__loaded')
}

const stored = (server, project, events) => until(`${events} are stored`, async () => {
  const rows = await server.query('select event, distinct_id, properties from events', project)
  return events.every((name) => rows.some((row) => row.event === name)) && rows
}, { pause: 1000 })

const profile = async (server, id) => JSON.parse(await server.cli('person', 'find', 'shop', id, '--json')).properties

standalone('posthog-js: the inline snippet loads the SDK, exceptions and web vitals from the server', async (world) => {
  const { server, site } = await start(world, 'snippet')
  site.snippet = inline(await server.project('shop'), server.url)
  const page = await newVisitor()
  await open(page, site.url)
  await page.waitForFunction('window.onerror')
  await page.click('button')
  const rows = await stored(server, 'shop', ['queued', '$pageview', '$exception', '$web_vitals'])
  const properties = (name) => JSON.parse(rows.find((row) => row.event === name).properties)
  assert.match(properties('$exception').$exception_list[0].value, /missing is not defined/)
  assert.ok(properties('$web_vitals').$web_vitals_FCP_value > 0)
  assert.deepEqual(page.failed, [])
  await page.context().close()
  const directory = process.env.TALLYMAN_POSTHOG_JS_DIR
  for (const name of fs.readdirSync(directory).filter((file) => file.endsWith('.js'))) {
    const { body } = await request(`${server.url}/static/${name}`)
    assert.ok(body.equals(fs.readFileSync(`${directory}/${name}`)), name)
  }
  assert.deepEqual((await server.api('/api/v1/status')).problems, [])
  await server.stop()
}, { pool: 'browser' })

standalone('posthog-js: with an adopted key, visitors keep their identity and their opt-out, and lose their flags', async (world) => {
  const { server, site } = await start(world, 'adopted')
  await server.project('shop')
  await server.cli('project', 'set', 'shop', '--enrich')

  // The previous provider: the same key at another address.
  const previous = new Tallyman(world.dir, 'previous')
  world.closing.push(() => previous.stop())
  await previous.start('--engine', 'off')
  await previous.project('shop')
  await previous.cli('key', 'create', 'shop', '--kind', 'capture', '--token', OLD_KEY)
  site.snippet = inline(OLD_KEY, previous.url)
  const [ann, anonymous, refusing] = [await newVisitor(), await newVisitor(), await newVisitor()]
  await open(ann, `${site.url}/?utm_source=newsletter`)
  await ann.evaluate("posthog.identify('ann')")
  await anonymous.route(`${previous.url}/flags/**`, (route) => route.fulfill({
    json: { featureFlags: { 'price-test': 'half-price' } }, headers: { 'Access-Control-Allow-Origin': '*' },
  }))
  await open(anonymous, site.url)
  await anonymous.waitForFunction("posthog.getFeatureFlag('price-test', { send_event: false }) === 'half-price'")
  const device = await anonymous.evaluate('posthog.get_distinct_id()')
  await open(refusing, site.url)
  await refusing.evaluate('posthog.opt_out_capturing()')

  await server.cli('key', 'create', 'shop', '--kind', 'capture', '--token', OLD_KEY)
  site.snippet = `${inline(OLD_KEY, server.url)}
    <script>posthog.push(['onFeatureFlags', (flags) => (window.flags = flags)])</script>`
  for (const [name, page] of Object.entries({ refusing, anonymous, ann })) {
    await open(page, `${site.url}/pricing`)
    if (page !== refusing) await page.waitForFunction('window.flags?.length === 0')
    await page.evaluate(`posthog.capture('$pageview'); posthog.capture('${name}')`)
  }
  assert.equal(await refusing.evaluate('posthog.has_opted_out_capturing()'), true)
  const rows = await stored(server, 'shop', ['anonymous', 'ann'])
  await until('the first touch', async () => (await profile(server, 'ann')).$initial_host, { pause: 500 })
  assert.deepEqual(new Set(rows.map((row) => row.distinct_id)), new Set(['ann', device]))
  for (const row of rows) assert.equal(JSON.parse(row.properties).$geoip_country_code, 'NZ')
  assert.doesNotMatch(rows.find((row) => row.event === 'anonymous').properties, /price-test/)

  const properties = await profile(server, 'ann')
  assert.deepEqual(
    ['$pathname', '$initial_pathname', '$initial_utm_source', '$initial_os', '$geoip_country_code']
      .map((name) => properties[name]),
    ['/pricing', '/', 'newsletter', 'Linux', 'NZ'])
  for (const page of [ann, anonymous, refusing]) await page.context().close()
  await previous.stop()
  await server.stop()
}, { pool: 'browser' })
