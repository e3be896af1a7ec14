// The reports of an application that has the manual's snippet in its pages, and PostHog's middleware in its server.
import assert from 'node:assert/strict'
import { PostHog, setupExpressRequestContext } from 'posthog-node'
import { printedSnippets, withAddress } from './printed.mjs'
import { follow, newVisitor, startApp } from './router_app.mjs'
import { HANG_MS, Tallyman, request, until } from './server.mjs'
import { standalone } from './standalone.mjs'

function addEndpoints(app, posthog) {
  setupExpressRequestContext(posthog, app)
  const endpoint = (path, capture) => app.post(path, (_, res) => {
    capture()
    res.end()
  })
  endpoint('/api/users/:address', () => posthog.capture({ distinctId: 'ann', event: 'signup' }))
  endpoint('/api/carts/:secret', () => posthog.capture({ event: 'cart saved' }))
  endpoint('/hooks/billing/:secret', () => posthog.capture({ distinctId: 'ann', event: 'paid' }))
  endpoint('/hooks/ping/:secret', () => posthog.capture({ event: 'ping' }))
  endpoint('/hooks/broken/:secret', () => posthog.captureException(new Error('in a request')))
}

standalone('Express middleware: server events add no pages and keep the source of their session, and errors add no persons', async (world) => {
  const server = new Tallyman(world.dir, 'middleware')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  const posthog = new PostHog(token, { host: server.url })
  const { app, url, addSite } = await startApp(world)
  addEndpoints(app, posthog)
  const { code } = printedSnippets().find(({ where, code }) => where.endsWith('/capture.md') && /^posthog.init.*$/.test(code))
  await addSite('/shop', withAddress(code, server.url).replace('tmc_…', token)
    .replace(/ }\)$/, ", tracing_headers: ['127.0.0.1'] })"), 'path')

  const failures = []
  const visit = async (query, link, endpoint) => {
    const page = await newVisitor(link, failures)
    await page.goto(`${url}/shop/${query}`)
    await page.waitForFunction('fetch.__posthog_wrapped__')
    await follow(page, link)
    await page.evaluate((target) => fetch(target, { method: 'POST' }).then(() => {}), url + endpoint)
    return page
  }
  const pages = [
    await visit('?utm_source=newsletter&utm_medium=email', 'signup', '/api/users/ann@example.com'),
    await visit('', 'pricing', '/api/carts/SECRET'),
  ]
  for (const hook of ['billing', 'ping', 'broken']) await request(`${url}/hooks/${hook}/SECRET`, { method: 'POST' })
  for (const job of ['first', 'second']) posthog.captureException(new Error(`in the ${job} job`))
  await posthog.shutdown(HANG_MS)
  const rows = await until('four views and seven server events are stored', async () => {
    const found = await server.query(`SELECT event, session_id, JSONExtractString(properties, '$current_url') AS url
      FROM events WHERE event IN ('$pageview', '$exception') OR NOT startsWith(event, '$')`, 'shop')
    return found.length === 11 && found
  }, { pause: 500 })
  for (const page of pages) await page.context().close()
  assert.deepEqual(failures, [])
  assert.deepEqual(rows.find(({ event }) => event === 'signup'), {
    event: 'signup', url: '/api/users/ann@example.com', session_id: rows.find((row) => row.url.includes('utm_')).session_id,
  })

  const report = async (name, ...options) => JSON.parse(await server.cli('analyze', name, 'shop', '--json', ...options))
  const values = (list) => [...new Set(list.map(({ value }) => value).filter(Boolean))].sort()
  const traffic = await report('traffic')
  const viewed = ['/shop/', '/shop/pricing', '/shop/signup']
  assert.deepEqual([traffic.current.visitors, traffic.current.views, values(traffic.pages)], [2, 4, viewed])
  assert.deepEqual({
    pagesOfEvents: values((await report('trend', '--breakdown', '$page')).points),
    exitPages: values(traffic.exit_pages),
    persons: traffic.current.persons,
    newPersons: (await report('retention')).cohorts.reduce((sum, { persons }) => sum + persons, 0),
    signupChannels: values((await report('trend', '--event', 'signup', '--breakdown', '$session_channel')).points),
  }, {
    pagesOfEvents: viewed,
    exitPages: ['/shop/pricing', '/shop/signup'],
    persons: 4, // the two browsers, the made-up ID of the ping, and ann, whom no browser has identified
    newPersons: 4,
    signupChannels: ['email'],
  })
  await server.stop()
}, { pool: 'browser' })
