// What a view costs the visitor and the server, with the site script, posthog-js and Plausible's tracker.
// docs/performance.md publishes the lines that this prints.
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import fs from 'node:fs'
import http from 'node:http'
import { gunzipSync, gzipSync } from 'node:zlib'
import { transform } from 'esbuild'
import { bundle } from './browser.mjs'
import { guideSnippet, siteTag } from './printed.mjs'
import { newVisitor, startApp } from './router_app.mjs'
import { Tallyman, request, until } from './server.mjs'
import { standalone } from './standalone.mjs'

const VISITS = Number(process.env.VISITS ?? 100) // that are replayed
const LOADS = Number(process.env.LOADS ?? 1)
const VIEWS = 3 // of a visit
const SENDERS = 8
const UUID = /[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/g

const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1]

// Passes requests on, and keeps them. It stands in for Plausible's server.
async function startRecorder(world, server) {
  const tracker = await bundle("import { init } from '@plausible-analytics/tracker'\n" +
    "init({ domain: 'shop.example', endpoint: new URL('/api/event', document.currentScript.src).href, captureOnLocalhost: true, " +
    'outboundLinks: true, fileDownloads: true })')
  const plausible = gzipSync((await transform(tracker, { minify: true })).code)
  const seen = []
  const recorder = http.createServer(async (req, res) => {
    const body = Buffer.concat(await req.toArray())
    const answer = { '/plausible.js': { status: 200, headers: { 'Content-Encoding': 'gzip' }, body: plausible },
      '/api/event': { status: 202, headers: { 'Access-Control-Allow-Origin': '*' }, body: '' } }[req.url] ??
      await request(server.url + req.url, { method: req.method, headers: req.headers, body })
    seen.push({ url: req.url, method: req.method, body, received: answer.body.length })
    res.writeHead(answer.status, answer.headers).end(answer.body)
  }).listen(0, '127.0.0.1')
  await once(recorder, 'listening')
  world.closing.push(() => recorder.close().closeAllConnections())
  return { url: `http://127.0.0.1:${recorder.address().port}`, seen }
}

const isGzip = (body) => body[0] === 0x1f
function textOf({ body }) {
  const text = String(isGzip(body) ? gunzipSync(body) : body)
  return text.startsWith('data=') ? atob(new URLSearchParams(text).get('data')) : text
}
const countViews = (seen) => seen.map(textOf).join().match(/"(\$pageview|pageview)"/g)?.length ?? 0

// The CPU time of a process and its descendants.
function cpuMicros(pid) {
  return fs.readdirSync(`/proc/${pid}/task`).reduce((sum, task) => {
    const read = (name) => fs.readFileSync(`/proc/${pid}/task/${task}/${name}`, 'utf8').split(' ').filter(Boolean)
    return read('children').reduce((all, child) => all + cpuMicros(child), sum)
  }, fs.readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ').slice(11, 15).reduce((sum, ticks) => sum + 10000 * ticks, 0))
}

// Sends the recorded visit again and again, each time with new IDs and from a new address.
async function replay(server, project, requests) {
  const before = cpuMicros(server.child.pid)
  let next = 0
  await Promise.all(Array.from({ length: SENDERS }, async () => {
    for (let visit = next++; visit < VISITS; visit = next++) {
      const ids = new Map()
      const renew = (id) => ids.get(id) ?? ids.set(id, id.slice(0, 15) + randomUUID().slice(15)).get(id)
      const headers = { 'X-Real-IP': `203.0.${visit >> 8}.${visit & 255}`, Origin: 'https://shop.example' }
      for (const each of requests) {
        const text = textOf(each).replace(UUID, renew)
        const body = isGzip(each.body) ? gzipSync(text) : text || undefined
        const response = await fetch(server.url + each.url.replace('compression=base64', ''), { method: each.method, headers, body })
        await response.arrayBuffer()
        assert.ok(response.ok, each.url)
      }
    }
  }))
  await server.cli('wait')
  const micros = cpuMicros(server.child.pid) - before
  const [{ views }] = await server.query("SELECT count() AS views FROM events WHERE event = '$pageview'", project)
  assert.ok(views >= VIEWS * VISITS)
  await server.owner('OPTIMIZE TABLE tallyman.events_v2 FINAL')
  const parts = (await server.owner('SELECT DISTINCT _part AS part FROM tallyman.events_v2')).map(({ part }) => part)
  const bytes = fs.globSync(parts.map((part) => `${server.data}/engine/**/${part}/*`)).reduce((sum, file) => sum + fs.statSync(file).size, 0)
  return { 'server CPU µs': Math.round(micros / (VIEWS * VISITS)), 'stored bytes': Math.round(bytes / views) }
}

standalone('site script cost: a view sends less than with posthog-js', async (world) => {
  const { app, url } = await startApp(world)
  const tags = {
    none: () => '',
    script: siteTag,
    'posthog-js': guideSnippet,
    Plausible: (host) => `<script async src="${host}/plausible.js"></script>`,
  }
  const figures = {}
  for (const [name, tag] of Object.entries(tags)) {
    const server = new Tallyman(world.dir, `cost-${name}`)
    world.closing.push(() => server.stop())
    const isOurs = name === 'script' || name === 'posthog-js'
    if (isOurs) await server.start()
    const recorder = await startRecorder(world, server)
    const html = tag(recorder.url, isOurs && await server.project('shop'))
    app.get(`/${name}/:page`, (req, res) => res.send(`<!doctype html><title>Shop</title>${html}<a href="${+req.params.page + 1}">Next</a>`))
    const viewed = (count) => until(`${name} has sent ${count} views`, () => name === 'none' || countViews(recorder.seen) >= count)

    const millis = []
    async function load() {
      const page = await newVisitor(name, [])
      const devtools = await page.context().newCDPSession(page)
      await devtools.send('Performance.enable', { timeDomain: 'threadTicks' })
      const views = countViews(recorder.seen)
      await page.goto(`${url}/${name}/1`)
      await viewed(views + 1)
      millis.push(1000 * (await devtools.send('Performance.getMetrics')).metrics.find((each) => each.name === 'TaskDuration').value)
      return page
    }
    const page = await load()
    const downloaded = recorder.seen.filter(({ method }) => method === 'GET').reduce((sum, { received }) => sum + received, 0)
    for (let view = 2; view <= VIEWS; view++) {
      await page.click('a')
      await viewed(view)
    }
    await page.goto('about:blank')
    if (isOurs) await until('the last page is left', () => recorder.seen.map(textOf).join().match(/"\$pageleave"/g).length >= VIEWS)
    await page.context().close()
    const requests = [...recorder.seen]
    while (millis.length < LOADS) await (await load()).context().close()

    figures[name] = {
      'downloaded bytes': downloaded,
      'main thread ms': +(median(millis) - (figures.none?.['main thread ms'] ?? 0)).toFixed(1),
      'sent bytes': Math.round(requests.reduce((sum, { body }) => sum + body.length, 0) / VIEWS),
      ...isOurs && await replay(server, 'shop', requests),
    }
    world.notes.push(`${name}: ${JSON.stringify(figures[name])}`)
    await server.stop()
  }
  assert.ok(figures.script['sent bytes'] <= 1600)
  assert.ok(figures.script['sent bytes'] < figures['posthog-js']['sent bytes'])
}, { pool: 'browser' })
