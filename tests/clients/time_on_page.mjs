// Time on page when the browser restores a page from memory, and posthog-js's own figure includes the time away.
import assert from 'node:assert/strict'
import { launch } from './browser.mjs'
import { guideSnippet, loaderSnippet } from './printed.mjs'
import { NOT_AUTOMATED, startApp } from './router_app.mjs'
import { HANG_MS, Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

// The pages share a clock, which the test advances to end the session of the last one.
// A restored page cannot be controlled, so each page asks what to do next.
const PAGE_SCRIPT = `
const RealDate = Date, ahead = () => RealDate.now() + Number(localStorage.ahead ?? 0)
window.Date = class extends RealDate {
  constructor(...values) { super(...(values.length ? values : [ahead()])) }
  static now = ahead
}
addEventListener('pageshow', async ({ persisted }) => {
  const { seconds, go } = await (await fetch('next?restored=' + persisted)).json()
  localStorage.ahead = Number(localStorage.ahead ?? 0) + 1000 * seconds
  go === 'back' ? history.back() : document.getElementById(go).click()
})`
const LINKS = '<a id="a" href="a">A</a><a id="b" href="b">B</a><a id="end" href="end">End</a>'
const ACTIONS = [[0, 'a'], [0, 'back'], [0, 'b'], [0, 'back'], [0, 'end'], [9 * 3600, 'back']]

standalone('time on page: a view counts once, without the time on other pages', async (world) => {
  const server = new Tallyman(world.dir, 'times')
  world.closing.push(() => server.stop())
  await server.start()
  const browser = await launch({ backForwardCache: true })
  world.closing.push(() => browser.close())
  const { app, url } = await startApp(world)

  // Only the guide's snippet records a restored page as a view.
  for (const [name, listener] of [['plain', false], ['listening', true]]) {
    const snippet = (listener ? guideSnippet : loaderSnippet)(server.url, await server.project(name))
    const stored = (event, count) => until(`${name} has ${count} of ${event}`, async () => {
      const rows = await server.query(`SELECT toUnixTimestamp64Milli(timestamp) / 1000 AS time, properties FROM events
        WHERE event = '${event}' ORDER BY timestamp`, name)
      return rows.length >= count && rows.map(({ time, properties }) => ({ time, ...JSON.parse(properties) }))
    }, { pause: 500 })
    const shown = []
    app.get(`/${name}/next`, (request, response) => shown.push({ response, restored: request.query.restored === 'true' }))
    app.get(`/${name}/:page`, (_, response) => response.send(
      `<!doctype html><title>Shop</title><script>${PAGE_SCRIPT}</script>${snippet}${LINKS}`))

    const page = await browser.newPage()
    page.setDefaultTimeout(HANG_MS)
    await page.addInitScript(NOT_AUTOMATED)
    await page.goto(`${url}/${name}/list`)
    for (const [at, [seconds, go]] of ACTIONS.entries()) {
      await until(`page ${at} is shown`, () => shown.length > at)
      await stored('$pageview', shown.filter(({ restored }) => listener || !restored).length)
      shown[at].response.json({ seconds, go })
    }
    const leaves = await stored('$pageleave', ACTIONS.length)
    const views = await stored('$pageview', listener ? 7 : 4)
    assert.deepEqual(shown.slice(0, 6).map(({ restored }) => restored), [false, false, true, false, true, false])
    assert.ok(listener || leaves.filter((leave) => leave.$pathname.endsWith('/list') && leave.$prev_pageview_duration).length === 3, 'the SDK times the one view three times')

    // A $pageleave that arrives late can be dated after the next view.
    const ends = (view) => [...views, ...leaves.filter((leave) => leave.$pathname === view.$pathname)]
      .map(({ time }) => time - view.time).filter((seconds) => seconds > 0)
    const lasted = (page) => views.slice(0, listener ? 6 : 4).filter((view) => view.$pathname === `/${name}/${page}`)
      .map((view) => Math.min(...ends(view)))
    const day = ({ time }) => new Date(time * 1000).toISOString().slice(0, 10)
    const report = JSON.parse(await server.cli('analyze', 'traffic', name, '--from', day(views[0]), '--to', day(leaves[5]),
      '--lists', 'page_times', '--json'))
    const times = Object.fromEntries(report.page_times.map((row) => [row.value.split('/')[2], row]))
    assert.deepEqual(Object.keys(times).sort(), ['a', 'b', 'list'], 'the tab that outlived its session has no time')
    for (const [page, count] of [['list', listener ? 3 : 1], ['a', 1], ['b', 1]]) {
      const mean = lasted(page).reduce((sum, each) => sum + each) / count
      assert.equal(times[page].count, count)
      assert.ok(Math.abs(times[page].seconds - mean) < 0.02, `${page}: ${times[page].seconds}, ${mean}`)
    }
    await page.close()
  }
  await browser.close()
  await server.stop()
}, { pool: 'browser' })
