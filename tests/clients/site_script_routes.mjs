// The site script's routes in WebKit. In a private window, its Navigation API exists, but reports no change.
import assert from 'node:assert/strict'
import { siteTag } from './printed.mjs'
import { startApp } from './router_app.mjs'
import { Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'
import { openInWebKit } from './webkit.mjs'

const WINDOWS = {
  normal: ['--features=+NavigationAPI'],
  private: ['--features=+NavigationAPI', '--private'],
  older: ['--features=-NavigationAPI'],
}

const VISIT = `addEventListener('load', async () => {
  const next = (name) => new Promise((done) => addEventListener(name, done, { once: true }))
  await new Promise((done) => setTimeout(done)) // while the page loads, a fragment would replace its entry
  history.pushState(null, '', 'pricing')
  history.pushState(null, '', 'signup')
  history.replaceState(null, '', 'thanks')
  location.hash = '/step'
  await next('hashchange')
  history.go(-2)
  await next('popstate')
  tallyman.push(['track', 'done', { has_api: 'navigation' in window }])
})`

standalone('site script: in WebKit, each route is one view, also in a private window', async (world) => {
  const server = new Tallyman(world.dir, 'site-webkit')
  world.closing.push(() => server.stop())
  await server.start()
  const { app, url } = await startApp(world)
  for (const [name, flags] of Object.entries(WINDOWS)) {
    const tag = siteTag(server.url, await server.project(name))
    app.get(`/${name}/`, (_, res) => res.send(`<!doctype html>${tag}<script>${VISIT}</script>`))
    const close = await openInWebKit(world, `${url}/${name}/`, flags)
    const expected = ['', 'pricing', 'signup', 'thanks', 'thanks#/step', 'pricing'].map((page) => `${url}/${name}/${page}`)
    const events = await until(`the ${name} window has sent its views`, async () => {
      const rows = await server.query("SELECT event, properties FROM events WHERE event != '$pageleave' ORDER BY timestamp, event_id", name)
      return rows.length > expected.length && rows.map((row) => ({ ...row, ...JSON.parse(row.properties) }))
    }, { pause: 1000 })
    await close()
    // Views of the same millisecond can arrive in any order.
    assert.deepEqual(events.filter(({ event }) => event === '$pageview').map((view) => view.$current_url).sort(), expected.sort())
    assert.equal(events.find(({ event }) => event === 'done').has_api, name !== 'older')
  }
  await server.stop()
}, { pool: 'browser' })
