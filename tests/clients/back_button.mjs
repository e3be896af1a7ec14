// A visitor of a site with ordinary pages follows a link and goes back, and the browser restores the page from memory.
import assert from 'node:assert/strict'
import { launch } from './browser.mjs'
import { guideSnippet, siteTag } from './printed.mjs'
import { NOT_AUTOMATED, startApp } from './router_app.mjs'
import { HANG_MS, Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

standalone('back button: a restored page is a view, unless the site records its views itself', async (world) => {
  const server = new Tallyman(world.dir, 'back')
  world.closing.push(() => server.stop())
  await server.start()
  const browser = await launch({ backForwardCache: true })
  world.closing.push(() => browser.close())
  const { app, url } = await startApp(world)
  const sites = [
    ['plain', '', '', ['list', 'item', 'list']],
    ['own', 'capture_pageview: false, capture_pageleave: true,\n', "posthog.capture('$pageview')", ['list', 'item']],
    ['script', '', "window.posthog = { capture: (name) => tallyman.push(['track', name]) }", ['list', 'item', 'list']],
  ]
  for (const [name, options, script, expected] of sites) {
    const snippet = (name === 'script' ? siteTag : guideSnippet)(server.url, await server.project(name), options)
    app.get(`/${name}/:page`, (_, res) => res.send(`<!doctype html><title>Shop</title>${snippet}<script>${script}
      addEventListener('pageshow', (event) => event.persisted && posthog.capture('restored'))</script><a href="item">Item</a>`))
    const stored = (event, count) => until(`${name} has ${count} of ${event}`, async () => {
      const rows = await server.query(`SELECT properties FROM events WHERE event = '${event}' ORDER BY timestamp`, name)
      return rows.length >= count && rows.map((row) => JSON.parse(row.properties))
    }, { pause: 1000 })

    const page = await browser.newPage({ timezoneId: 'Asia/Kolkata' })
    page.setDefaultTimeout(HANG_MS)
    await page.addInitScript(NOT_AUTOMATED)
    await page.goto(`${url}/${name}/list`)
    await stored('$pageview', 1)
    await page.click('a')
    await stored('$pageview', 2)
    await stored('$pageleave', 1)
    await page.evaluate('void setTimeout(() => history.back())') // goBack() would wait for a load event
    await stored('restored', 1)
    const views = await stored('$pageview', expected.length)
    assert.deepEqual(views.map((view) => view.$pathname),
      expected.map((path) => `/${name}/${path}`))
    assert.deepEqual(await server.query('SELECT DISTINCT country FROM sessions', name), [{ country: 'IN' }])
    assert.deepEqual(Object.keys(views.at(-1)).filter((key) => key.startsWith('$prev_pageview_')), [], 'each view is measured once')
    if (name === 'script') {
      // One on arrival would add the time on the other page to the first view.
      const leaves = await stored('$pageleave', 2)
      assert.deepEqual(leaves.map((leave) => leave.$pathname), ['/script/list', '/script/item'])
    }
    await page.close()
  }
  await browser.close()
  await server.stop()
}, { pool: 'browser' })
