// Reports count the companies that posthog-js, posthog-node and Segment's SDK name, each in its own way.
import assert from 'node:assert/strict'
import { Analytics } from '@segment/analytics-node'
import { PostHog } from 'posthog-node'
import { launched } from './browser.mjs'
import { guideSnippet } from './printed.mjs'
import { NOT_AUTOMATED, startApp } from './router_app.mjs'
import { HANG_MS, Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

standalone('groups: one person starts a trial, another pays, and the company converts', async (world) => {
  const server = new Tallyman(world.dir, 'groups')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('saas')
  const { app, url } = await startApp(world)
  app.get('/saas', (_, response) => response.send(`<!doctype html><title>App</title>${guideSnippet(server.url, token)}`))

  const page = await (await launched()).newPage()
  page.setDefaultTimeout(HANG_MS)
  await page.addInitScript(NOT_AUTOMATED)
  await page.goto(`${url}/saas?utm_source=adwords&utm_medium=cpc`)
  const stored = (event) => until(`${event} is stored`, async () =>
    (await server.query(`SELECT 1 FROM events WHERE event = '${event}'`, 'saas')).length, { pause: 500 })
  await stored('$pageview')
  await page.evaluate(`posthog.identify('ann'); posthog.group('project', 'p1'); posthog.group('company', 'acme', { seats: 5 })
    posthog.capture('trial')`)
  await stored('trial')
  await page.close()

  const later = (seconds) => new Date(Date.now() + 1000 * seconds)
  const posthog = new PostHog(token, { host: server.url })
  const capture = (distinctId, event, company, seconds, properties) =>
    posthog.capture({ distinctId, event, properties, groups: { company }, timestamp: later(seconds) })
  posthog.groupIdentify({ groupType: 'company', groupKey: 'acme', properties: { plan: 'pro' } })
  capture('bob', 'paid', 'acme', 10, { revenue: 100 })
  capture('ann', 'paid', 'acme', 20, { revenue: 7 })
  capture('cy', 'trial', 42, 0)
  await posthog.shutdown()

  const segment = new Analytics({ writeKey: token, host: server.url })
  const context = { groupId: 'initech' }
  segment.group({ userId: 'dee', groupId: 'initech' })
  segment.track({ userId: 'dee', event: 'trial', context, timestamp: later(0) })
  segment.track({ userId: 'eve', event: 'paid', context, timestamp: later(10), properties: { revenue: 30 } })
  await segment.closeAndFlush()
  await server.cli('wait')

  const period = ['--to', later(86400).toISOString().slice(0, 10), '--json']
  const analyze = async (kind, ...words) => JSON.parse(await server.cli('analyze', kind, 'saas', ...words, ...period))
  const funnel = async (...words) =>
    (await analyze('funnel', '--steps', 'trial,paid', ...words)).steps.map(({ persons, open }) => [persons, open])
  const revenue = async (breakdown) => Object.fromEntries(
    (await analyze('trend', '--event', 'paid', '--sum', 'revenue', '--breakdown', breakdown)).totals.map((row) => [row.value, row.sum]))
  assert.deepEqual(await funnel(), [[3, 0], [1, 2]])
  assert.deepEqual(await funnel('--count-by', '$groups.company'), [[3, 0], [2, 1]])
  assert.deepEqual(await funnel('--filters', '{"$groups.company":"42"}'), [[1, 0], [0, 1]])
  assert.deepEqual(await revenue('$groups.company'), { acme: 107, initech: 30 })
  assert.deepEqual(await revenue('$first_channel'), { paid: 7, '': 130 })
})
