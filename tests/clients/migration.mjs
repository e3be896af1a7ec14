// A site leaves PostHog as docs/migrating.md says, and every statement of the query guide is run on the result.
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import fs from 'node:fs'
import http from 'node:http'
import { buffer } from 'node:stream/consumers'
import { gunzipSync, gzipSync } from 'node:zlib'
import { bundle, launched } from './browser.mjs'
import { actionsOf, ANSWERS, EVENTS_OF_EACH_PERSON, REVENUE_BY_FIRST_CAMPAIGN, timeOf, VISITS } from './migration_visits.mjs'
import { source as segmentSource } from './segment_next.mjs'
import { HANG_MS, Tallyman, until } from './server.mjs'
import { inline } from './snippet.mjs'
import { standalone } from './standalone.mjs'

const OLD_KEY = `phc_${'Old'.repeat(14)}`
const OLD_WRITE_KEY = 'OldSegmentWriteKey'
// Each step sends its event at once, and no other event follows when the page closes.
const OPTIONS = { opt_out_useragent_filter: true, request_batching: false, capture_pageleave: false }

const POSTHOG_CALLS = {
  identify: (user, plan) => `posthog.identify('${user}', { plan: '${plan}' })`,
  group: (company, seats) => `posthog.group('company', '${company}', { seats: ${seats} })`,
  signup: () => "posthog.capture('signup')",
  purchase: (total) => `posthog.capture('purchase', { total: ${total} })`,
  optOut: () => 'posthog.opt_out_capturing()',
  reset: () => 'posthog.reset()',
}
const SEGMENT_CALLS = { identify: (user, plan) => `analytics.identify('${user}', { plan: '${plan}' })` }

async function listen(world, handle) {
  const server = http.createServer(handle)
  await new Promise((done) => server.listen(0, '127.0.0.1', done))
  world.closing.push(() => server.close().closeAllConnections())
  return `http://127.0.0.1:${server.address().port}`
}

// Stands in for PostHog: serves the SDK and keeps the events that it receives.
async function previousProvider(world) {
  const events = []
  const url = await listen(world, async (req, res) => {
    const body = await buffer(req)
    if (req.url.startsWith('/e/')) {
      const sent = JSON.parse(body[0] === 0x1f ? gunzipSync(body) : body)
      events.push(...[sent.batch ?? sent].flat())
    }
    res.setHeader('Access-Control-Allow-Origin', '*')
    if (req.url === '/static/array.js') res.end(fs.readFileSync(`${process.env.TALLYMAN_POSTHOG_JS_DIR}/array.js`))
    else res.end(req.url.includes('.js') ? '' : '{"supportedCompression":["gzip-js"],"autocapture_opt_out":false}')
  })
  return { url, events }
}

// Writes the events as PostHog's batch export does: unsorted, each with its person at the time of the export.
function writeExport(folder, events, actions) {
  const rows = events.map(({ uuid, event, timestamp, properties: { $elements_chain: chain, ...properties }, $set, $set_once }) => ({
    uuid, event, timestamp, distinct_id: properties.distinct_id, elements_chain: chain ?? '',
    properties: JSON.stringify({ $set, $set_once, ...properties }),
    person_id: createHash('md5').update(actions.find((a) => a.time === Date.parse(timestamp)).person).digest('hex')
      .replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-'),
  }))
  fs.mkdirSync(folder)
  fs.writeFileSync(`${folder}/events.jsonl.gz`, gzipSync(rows.reverse().map((row) => `${JSON.stringify(row)}\n`).join('')))
}

// Plays a visit in a new tab, and waits after each step until its event has been acknowledged.
async function play(context, siteUrl, visit, recorded) {
  const page = await context.newPage()
  page.setDefaultTimeout(HANG_MS)
  for (const [step, [action, ...args]] of visit.steps.entries()) {
    const time = timeOf(visit, step)
    await context.clock.setFixedTime(time)
    const acknowledged = recorded.has(time) && page.waitForResponse((r) => /\/(e\/|v1\/[pi]$)/.test(r.url()) && r.ok())
    if (action === 'view') {
      const query = step === 0 && visit.campaign ? `?utm_campaign=${visit.campaign}` : ''
      const referer = step === 0 && visit.referrer ? `http://${visit.referrer}/` : undefined
      await page.goto(siteUrl + args[0] + query, { referer })
      await page.waitForFunction(visit.segment ? 'analytics.instance' : 'posthog.__loaded')
    } else if (action === 'click') {
      await page.waitForFunction('posthog.autocapture.isEnabled') // once the server's configuration has arrived
      await page.click('button')
    } else {
      await page.evaluate(`void ${(visit.segment ? SEGMENT_CALLS : POSTHOG_CALLS)[action](...args)}`)
    }
    await acknowledged
  }
  if (visit.device === 'refusing') assert.equal(await page.evaluate('posthog.has_opted_out_capturing()'), true)
  await page.close()
}

// The guide's statements, by the heading that each follows.
function guideStatements() {
  const sections = fs.readFileSync(`${process.env.ROOT}/docs/guides/queries.md`, 'utf8').split(/^#+ /m)
  return sections.flatMap((text) => [...text.matchAll(/^```sql\n(.*?)^```$/gms)].map((block) => [text.split('\n')[0], block[1]]))
}

standalone('posthog-js: after a move with the old key and an import, the query guide gives the right answers', async (world) => {
  const server = new Tallyman(world.dir, 'migration')
  world.closing.push(() => server.stop())
  await server.start()
  const previous = await previousProvider(world)
  const segmentSdk = await bundle(segmentSource)
  let snippet
  const siteUrl = await listen(world, (req, res) => {
    res.setHeader('Content-Type', req.url === '/segment.js' ? 'text/javascript' : 'text/html; charset=utf-8')
    res.end(req.url === '/segment.js' ? segmentSdk : `<!doctype html><title>Shop</title>${snippet}<button>Buy</button>`)
  })
  const devices = {}
  const recorded = new Set(actionsOf(VISITS).map((a) => a.time))
  const playAll = async (visits, host) => {
    for (const visit of visits) {
      snippet = visit.segment
        ? `<script src="/segment.js"></script><script>
            window.analytics = AnalyticsBrowser.load({ writeKey: '${OLD_WRITE_KEY}', cdnURL: '${host}' }); analytics.page()</script>`
        : inline(OLD_KEY, host, OPTIONS, [])
      devices[visit.device] ??= await (await launched()).newContext()
      await play(devices[visit.device], siteUrl, visit, recorded)
    }
  }

  const past = VISITS.filter((visit) => visit.day === 0)
  await playAll(past, previous.url)
  await server.project('shop')
  await server.cli('key', 'create', 'shop', '--kind', 'capture', '--token', OLD_KEY)
  await server.cli('key', 'create', 'shop', '--kind', 'segment', '--name', 'web', '--token', OLD_WRITE_KEY)
  await server.cli('project', 'set', 'shop', '--enrich')
  await playAll(VISITS.slice(past.length), server.url)
  for (const context of Object.values(devices)) await context.close()
  writeExport(`${world.dir}/posthog-export`, previous.events, actionsOf(past))
  await server.cli('import', '--project', 'shop', `${world.dir}/posthog-export`)

  const rows = async (sql) => (await server.query(sql, 'shop')).map(Object.values)
  const check = async () => {
    await server.drained()
    await until('persons are delivered',
      async () => JSON.parse(await server.cli('person', 'status', 'shop', '--json')).pending === 0, { pause: 500 })
    const persons = await rows(`SELECT arraySort(groupArray(toUnixTimestamp64Milli(timestamp))) AS times
      FROM person_events GROUP BY person_id ORDER BY times`)
    assert.deepEqual(persons.map(([times]) => times), EVENTS_OF_EACH_PERSON)
    const statements = guideStatements()
    assert.deepEqual(statements.map(([heading]) => heading), Object.keys(ANSWERS))
    for (const [heading, sql] of statements) {
      assert.deepEqual({ [heading]: await rows(sql) }, { [heading]: ANSWERS[heading] })
      if (!sql.includes("'plan'")) continue
      assert.deepEqual(await rows(sql.replace("'plan'", () => "'$initial_utm_campaign'")), REVENUE_BY_FIRST_CAMPAIGN)
    }
  }
  await check()
  await server.cli('person', 'rebuild', 'shop', '--yes')
  await check()
  assert.deepEqual((await server.api('/api/v1/status')).problems, [])
  await server.stop()
}, { pool: 'browser' })

standalone('posthog-js: with flags_api_host, flags come from the old host and events go to Tallyman', async (world) => {
  const server = new Tallyman(world.dir, 'flags-elsewhere')
  world.closing.push(() => server.stop())
  await server.start()
  await server.project('shop')
  await server.cli('key', 'create', 'shop', '--kind', 'capture', '--token', OLD_KEY)
  const paths = new Set()
  const flagsUrl = await listen(world, (req, res) => {
    paths.add(req.url.split('?')[0])
    res.writeHead(200, { 'Access-Control-Allow-Origin': '*', 'Access-Control-Allow-Headers': '*' })
    res.end('{"flags":{"checkout":{"key":"checkout","enabled":true,"variant":"new"}}}')
  })
  const siteUrl = await listen(world, (req, res) => {
    res.setHeader('Content-Type', 'text/html')
    res.end(`<!doctype html><title>Shop</title>${inline(OLD_KEY, server.url, { ...OPTIONS, flags_api_host: flagsUrl }, [])}`)
  })
  const page = await (await launched()).newPage()
  await page.goto(siteUrl)
  await page.waitForFunction("posthog.__loaded && posthog.getFeatureFlag('checkout') === 'new'")
  await until('the use of the flag is stored', async () =>
    (await server.query("SELECT 1 FROM events WHERE event = '$feature_flag_called'", 'shop')).length > 0, { pause: 500 })
  assert.deepEqual([...paths], ['/flags/'])
  await page.close()
  await server.stop()
}, { pool: 'browser' })
