// A site must keep working while its analytics server is stopped or hangs, directly and behind the sites of `setup`.
import assert from 'node:assert/strict'
import { consoleSnippets, guideSnippet, isUpload, loaderSnippet, printedSnippets, withAddress, withToken } from './printed.mjs'
import { newVisitor, startApp } from './router_app.mjs'
import { Tallyman, until } from './server.mjs'
import { PROXIES, startProxy } from './setup_site.mjs'
import { standalone } from './standalone.mjs'

// The proxies hold other requests for a minute or more, so a page that waits for one misses this limit.
const PAGE_LIMIT_MS = 55000

const isHtml = ({ code }) => code.startsWith('<')

async function startServer(world, name) {
  const server = new Tallyman(world.dir, name)
  world.closing.push(() => server.stop())
  await server.start()
  return { server, token: await server.project('shop') }
}

// The kernel still accepts connections, as it does while systemd holds the socket.
async function whileHanging(server, action) {
  server.child.kill('SIGSTOP')
  try {
    return await action()
  } finally {
    server.child.kill('SIGCONT')
  }
}

// Opens the page with an empty cache, and returns once its own script has rendered it and the browser has painted it.
async function visit(url, waitUntil = 'load') {
  const page = await newVisitor(url, [], { ignoreHTTPSErrors: true })
  page.setDefaultTimeout(PAGE_LIMIT_MS)
  await page.goto(url, { waitUntil })
  await page.locator('h1').waitFor()
  await page.waitForFunction("performance.getEntriesByName('first-contentful-paint').length > 0")
  return page
}

const close = (page) => page.context().close()

const stored = (server, event) => until(`${event} is stored`, async () => {
  const rows = await server.query(`SELECT distinct_id, properties FROM events WHERE event = '${event}'`, 'shop')
  return rows.length > 0 && rows
}, { pause: 500 })

standalone('outage: a page with any printed snippet paints and runs its scripts', async (world) => {
  const { server, token } = await startServer(world, 'outage')
  const tab = await newVisitor('console', [])
  const printed = [...printedSnippets().filter((x) => !isUpload(x)), ...await consoleSnippets(tab, server, token)]
  await close(tab)
  const codes = new Set(printed.map(({ code }) => withToken(withAddress(code.trim(), server.url), token)))
  const { url, addSite } = await startApp(world)
  const sites = [...codes].map((code, number) => ({ code, root: `/${number}` }))
  assert.equal(sites.filter(isHtml).length, 11,
    'the guides and the console agree: the script alone, with params and with five calls, and four forms of posthog-js')
  for (const { root, code } of sites) await addSite(root, code, 'path')

  async function visitAll() {
    // A pending script delays the load event.
    for (const site of sites) await close(await visit(`${url}${site.root}/`, 'domcontentloaded'))
  }
  await whileHanging(server, visitAll)
  await server.stop()
  await visitAll()
}, { pool: 'browser' })

standalone('outage: calls right after the HTML snippet take effect once', async (world) => {
  const { server, token } = await startServer(world, 'early')
  const { url, addSite } = await startApp(world)
  const snippet = guideSnippet(server.url, token)
  await addSite('/refusing', `${snippet}<script>posthog.opt_out_capturing(); posthog.capture('early')</script>`, 'path')
  // A second copy of the snippet must not discard the recorded calls.
  await addSite('/shop', `${snippet}<script>
    window.before = [posthog.__loaded, posthog.then, posthog.has_opted_out_capturing()]
    posthog.identify('ann')
    posthog.people.set({ name: 'Ann' })
    posthog.register({ plan: 'pro' })
    posthog.capture('early', { total: 3 })
    posthog.push(function () { window.id = this.get_distinct_id() })
  </script>${snippet}`, 'path')

  const refusing = await visit(`${url}/refusing/`)
  await refusing.waitForFunction('posthog.has_opted_out_capturing()')
  const page = await visit(`${url}/shop/`)
  const rows = await stored(server, 'early')
  const { plan, total } = JSON.parse(rows[0].properties)
  assert.deepEqual([rows.length, rows[0].distinct_id, plan, total], [1, 'ann', 'pro', 3])
  assert.equal((await stored(server, '$pageview')).length, 1)
  assert.match((await stored(server, '$set'))[0].properties, /"Ann"/)
  assert.deepEqual(await page.evaluate('[...before, typeof id]'), [undefined, undefined, undefined, 'string'])
  await Promise.all([refusing, page].map(close))
  await server.stop()
}, { pool: 'browser' })

standalone('outage: a cached SDK starts without the server, and keeps an opt-out and a campaign', async (world) => {
  const { server, token } = await startServer(world, 'cached')
  const { url, addSite } = await startApp(world)
  await addSite('/shop', guideSnippet(server.url, token), 'path')
  await addSite('/refusing', `${guideSnippet(server.url, token)}<script>posthog.opt_out_capturing()</script>`, 'path')
  async function open(page, path) {
    await page.goto(url + path, { waitUntil: 'domcontentloaded' })
    await page.waitForFunction('posthog.__loaded')
  }
  const pages = [await visit(`${url}/shop/`), await visit(`${url}/shop/`), await visit(`${url}/shop/`)]
  const [buyer, duringHang, duringStop] = pages

  await whileHanging(server, async () => {
    await open(duringHang, '/refusing/')
    await open(buyer, '/shop/?utm_campaign=spring')
    await buyer.waitForFunction("posthog.getSessionProperty('utm_campaign')")
    await buyer.evaluate("history.replaceState(null, '', '/shop/login'); void posthog.capture('login')")
  })
  assert.equal(JSON.parse((await stored(server, 'login'))[0].properties).utm_campaign, 'spring')
  await server.stop()
  await open(duringStop, '/refusing/')
  for (const page of [duringHang, duringStop]) {
    await open(page, '/shop/')
    assert.equal(await page.evaluate('posthog.has_opted_out_capturing()'), true)
  }
  await Promise.all(pages.map(close))
}, { pool: 'browser' })

for (const name of Object.keys(PROXIES)) {
  standalone(`outage: behind ${name}, scripts fail quickly and events wait`, async (world) => {
    const { server, token } = await startServer(world, `behind-${name}`)
    const { url: host } = await startProxy(world, name, server)
    const { url, addSite } = await startApp(world)
    await addSite('/loader', `${loaderSnippet(host, token)}<script>window.posthog?.capture('loader')</script>`, 'path')
    await addSite('/guide', guideSnippet(host, token), 'path')
    await addSite('/bundled', `posthog.init('${token}', { api_host: '${host}' })`, 'path')
    const open = await visit(`${url}/loader/`)
    await stored(server, 'loader')

    async function visitOthers() {
      for (const root of ['loader', 'guide', 'bundled']) await close(await visit(`${url}/${root}/`))
    }
    // The open page's request begins first, so it outlasts the timeouts of the other pages' scripts.
    await whileHanging(server, async () => {
      const body = JSON.stringify({ api_key: token, event: 'waited', distinct_id: 'u1' })
      await open.evaluate(`void (window.sent = fetch('${host}/capture', { method: 'POST', body: '${body}' }))`)
      await visitOthers()
    })
    assert.equal(await open.evaluate('sent.then((response) => response.status)'), 200)
    await stored(server, 'waited')
    await close(open)

    await server.stop()
    await visitOthers()
  }, { pool: 'browser' })
}
