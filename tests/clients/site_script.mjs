// The site script in Chromium and Firefox. Each visit is planned, and the reports must equal a count from the plan.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import http from 'node:http'
import { launch } from './browser.mjs'
import { launchFirefox } from './firefox.mjs'
import { siteTag } from './printed.mjs'
import { NOT_AUTOMATED, newVisitor, startApp } from './router_app.mjs'
import { Tallyman, sleep, until } from './server.mjs'
import { PROXIES, startProxy } from './setup_site.mjs'
import { standalone } from './standalone.mjs'

const BROWSERS = {
  async Chrome(world) {
    const browser = await launch()
    world.closing.push(() => browser.close())
    const context = await browser.newContext()
    await context.addInitScript(NOT_AUTOMATED)
    return { newTab: () => context.newPage(), close: () => browser.close() }
  },
  Firefox: (world) => launchFirefox(world, NOT_AUTOMATED),
}

const BODY = `<h2 id="tallyman">Private title</h2><a id="next" href="next?q=private">Private text</a><a id="anchor" href="#faq">FAQ</a>
  <a id="file" href="/guide.pdf?private" onclick="return false">Guide</a>
  <a id="out" href="https://ann:private@partner.example/offer?private" onclick="return false">Offer</a>
  <button data-tallyman="buy"><b id="buy">Buy</b></button><div style="height: 5000px"></div>`

const push = (...call) => `void (window.tallyman = Array.isArray(window.tallyman) ? tallyman : []).push(${JSON.stringify(call)})`

// A CDN in front of the server, which names one visitor's address. Every request reaches the server from 127.0.0.1.
async function startCdn(world, server, address) {
  const cdn = http.createServer((req, res) => {
    const headers = { ...req.headers, 'cf-connecting-ip': address }
    req.pipe(http.request(server.url + req.url, { method: req.method, headers, agent: false }, (answer) => {
      answer.pipe(res.writeHead(answer.statusCode, answer.headers))
    }).on('error', () => res.destroy()))
  }).listen(0, '127.0.0.1')
  await once(cdn, 'listening')
  world.closing.push(() => cdn.close().closeAllConnections())
  return `http://127.0.0.1:${cdn.address().port}`
}

const EVENTS = `SELECT event, distinct_id, anonymous_id, properties FROM events ORDER BY timestamp, event_id`

async function startShop(world, name) {
  const server = new Tallyman(world.dir, name)
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  const events = async () => (await server.query(EVENTS, 'shop')).map((row) => ({ ...row, ...JSON.parse(row.properties) }))
  const stored = (what, test) => until(what, async () => {
    const all = await events()
    return test(all) && all
  }, { pause: 500 })
  return { server, token, stored, ...await startApp(world) }
}

// What a visitor can do in a tab. Each action waits for its effect in the page.
function actionsOf(tab) {
  const reach = (ending) => until(`the page is ${ending}`,
    () => tab.evaluate(`location.href.endsWith('${ending}') && document.readyState === 'complete' && window.tallyman.started`))
  const act = async (code, ending) => {
    await tab.evaluate(ending ? `void setTimeout(() => { ${code} })` : `void (${code})`)
    if (ending) await reach(ending)
  }
  return {
    act,
    click: (id, ending) => act(`document.getElementById('${id}').click()`, ending),
    async follow(text, ending) {
      const link = `[...document.links].find((each) => each.text === '${text}')`
      await until(`the link ${text} is shown`, () => tab.evaluate(`Boolean(${link})`))
      await act(`${link}.click()`, ending)
    },
    back: (ending) => act('history.back()', ending),
    read: (expression) => tab.evaluate(expression),
    // The headless Chromium has no hidden tabs.
    show: (shown) => act(`Object.defineProperty(document, 'hidden', { value: ${!shown}, configurable: true }),
      document.dispatchEvent(new Event('visibilitychange'))`),
  }
}

const inline = (code) => `<script>${code}</script>`

// Each visitor opens /NAME/START. `views` and `events` are what must be recorded.
const PLAN = {
  pages: {
    start: '?utm_source=news&utm_campaign=jan&gclid=private&q=private',
    head: (tag) => inline("if (location.search.includes('utm')) history.replaceState(null, '', '.')") + tag,
    async run({ act, click, back, read }) {
      await read(`new Promise((done) => {
        addEventListener('scroll', done)
        scrollTo(0, (document.documentElement.scrollHeight - document.documentElement.clientHeight) / 2)
      }).then(() => true)`)
      for (const id of ['file', 'out', 'buy']) await click(id)
      await click('next', 'next?q=private')
      await click('anchor', '#faq')
      await back('next?q=private')
      await back('/pages/')
      await act("history.pushState(null, '', '?tab=private')")
      assert.equal(await read('document.cookie + localStorage.length + sessionStorage.length'), '00')
    },
    views: ['', 'next', ''],
    events: ['$autocapture', '$autocapture', 'buy'],
  },
  router: {
    routing: 'path',
    async run({ follow, back }) {
      await follow('pricing', '/pricing')
      await follow('faq', '#faq')
      await follow('signup', '/signup')
      await back('#faq')
    },
    views: ['', 'pricing', 'signup', 'pricing'],
  },
  hash: {
    routing: 'hash',
    run: (actions) => PLAN.router.run(actions),
    views: ['', '#/pricing', '#/signup', '#/pricing'],
  },
  saved: {
    head: (tag) => inline('window.saved = history.pushState.bind(history)') + tag,
    async run({ act }) {
      await act("saved(null, '', 'one')")
      await act("navigation.onnavigate = (event) => event.intercept(); navigation.navigate('two')", '/two')
    },
    views: ['', 'one', 'two'],
  },
  older: {
    head: (tag) => inline("Object.defineProperty(window, 'navigation', { value: undefined })") + tag,
    async run({ act, back }) {
      await act("history.pushState(null, '', 'one')")
      await act("location.hash = '!/two'", '#!/two')
      await back('/one')
    },
    views: ['', 'one', 'one#!/two', 'one'],
  },
  twice: {
    head: (tag) => inline([push('track', 'early'), push('track'), push('identify', { id: 1 }), push('unknown'), 'tallyman.push(null)'].join(';')) +
      tag + inline(`document.head.append(Object.assign(document.createElement('script'), { src: '${/src="(.*?)"/.exec(tag)[1]}' }))`),
    views: [''],
    events: ['early'],
  },
  mistakes: {
    async run({ act, read }) {
      for (const id of ['None', 'undefined', 'null', '0']) await act(push('identify', id))
      await act(`${push('remember', 'false')}, ${push('track', 'anonymous')}`)
      assert.equal(await read('document.cookie'), '')
    },
    views: [''],
    events: ['anonymous'],
  },
  // Nobody scrolls here. A short page is left by a click, and one by Back; the other is short only while it loads.
  heights: {
    async run({ act, click, back }) {
      const height = (pixels) => `document.querySelector('div').style.height = '${pixels}px'`
      const open = (path, pixels) => act(`history.pushState(null, '', '${path}'), ${height(pixels)}`)
      await open('short', 0)
      await click('tallyman')
      await open('loading', 0)
      await act(`dispatchEvent(new Event('scroll')), ${height(5000)}`)
      await click('tallyman')
      await open('last', 0)
      await back('/loading')
    },
    views: ['', 'short', 'loading', 'last', 'loading'],
  },
  policy: {
    policy: (url) => `default-src 'none'; script-src ${url}; connect-src ${url}; require-trusted-types-for 'script'`,
    views: [''],
  },
  sandboxed: { policy: () => 'sandbox allow-scripts', views: [''] },
  prerendered: {
    head: (tag) => inline("Object.defineProperty(document, 'prerendering', { value: true })") + tag,
    async run({ act }) {
      await act("history.replaceState(null, '', 'opened'), document.dispatchEvent(new Event('prerenderingchange'))")
    },
    views: ['opened'],
  },
  hidden: {
    head: (tag) => inline("Object.defineProperty(document, 'hidden', { value: true, configurable: true })") + tag,
    async run({ act, show }) {
      await act("history.replaceState(null, '', 'shown')")
      for (const shown of [true, false, true, false]) await show(shown)
    },
    views: ['shown'],
  },
  crawler: {
    head: (tag) => inline("Object.defineProperty(navigator, 'userAgent', { value: 'Mozilla/5.0 (compatible; Googlebot/2.1)' })") + tag,
    views: [],
  },
  owner: {
    start: '#tallyman-ignore',
    async run({ act, click }) {
      await click('next', 'next?q=private')
      await act("location.href = 'again#tallyman-count'", '#tallyman-count')
    },
    views: ['again'],
  },
  user: {
    async run({ act, click, read }) {
      await act(push('remember', true))
      await click('next', 'next?q=private')
      const cookie = await read('document.cookie')
      assert.match(cookie, /^tallyman_id=\w{8}-\w{4}-7\w{3}-8\w{3}-\w{12}$/)
      await act(`${push('identify', 'ann', { plan: 'pro' })}, ${push('track', 'signup', { revenue: 40 })}, ${push('identify', null)}`)
      assert.notEqual(await read('document.cookie'), cookie)
      await act(push('remember', false))
      assert.equal(await read('document.cookie'), '')
    },
    views: ['', 'next'],
    events: ['$create_alias', '$identify', 'signup'],
  },
  // A form has given consent, and the next page says so before the script starts.
  consent: {
    head: (tag) => inline(`if (location.pathname.endsWith('next')) ${push('remember', true)}`) + tag,
    async run({ act, click }) {
      await click('next', 'next?q=private')
      await act(push('remember', false))
    },
    views: ['', 'next'],
    events: ['$create_alias'],
  },
  // Firefox drops many of the requests that a page sends while its tab closes.
  closing: {
    async run({ act }) {
      await act(push('track', 'last'))
      await sleep(1000)
    },
    views: [''],
    events: ['last'],
  },
}

const tally = (values) => Object.fromEntries(Object.entries(Object.groupBy(values, String)).map(([name, all]) => [name, all.length]))
const countsOf = (rows) => Object.fromEntries(rows.map(({ value, count }) => [value, count]))

for (const [browserName, start] of Object.entries(BROWSERS)) {
  standalone(`site script: in ${browserName}, the reports equal the planned visits`, async (world) => {
    const { server, token, stored, app, url, addSite } = await startShop(world, `site-${browserName}`)
    const browser = await start(world)
    for (const [number, [name, visit]] of Object.entries(PLAN).entries()) {
      const cdn = await startCdn(world, server, `203.0.113.${number}`)
      const { head = (tag) => tag, views, events = [] } = visit
      if (visit.routing) await addSite(`/${name}`, siteTag(cdn, token), visit.routing)
      else {
        app.get(`/${name}/{:page}`, (_, res) => res.set(visit.policy ? { 'Content-Security-Policy': visit.policy(cdn) } : {})
          .send(`<!doctype html><title>Private title</title>${head(siteTag(cdn, token))}${BODY}`))
      }
      const tab = await browser.newTab()
      await tab.goto(`${url}/${name}/${visit.start ?? ''}`)
      // A click before the script has started is not recorded.
      if (visit.run) await until(`the script has started for ${name}`, () => tab.evaluate('Boolean(window.tallyman?.started)'))
      await visit.run?.(actionsOf(tab))
      const arrived = () => stored(`${name} has sent ${[...views, ...events]}`, (all) =>
        all.filter(({ event, $pathname: path }) => path.startsWith(`/${name}/`) && event !== '$pageleave').length >= views.length + events.length)
      if (name !== 'closing') await arrived()
      await tab.close()
      await arrived()
    }
    await browser.close()
    await server.cli('wait')

    const visits = Object.entries(PLAN).filter(([, { views }]) => views.length > 0)
    const analyze = async (...args) => JSON.parse(await server.cli('analyze', args[0], 'shop', ...args.slice(1), '--days', '2', '--json'))
    const traffic = await analyze('traffic', '--limit', '100')
    assert.deepEqual(countsOf(traffic.pages), tally(visits.flatMap(([name, { views }]) => views.map((view) => `/${name}/${view}`))))
    assert.deepEqual(countsOf(traffic.entry_pages), tally(visits.map(([name, { views }]) => `/${name}/${views[0]}`)))
    const { $pageleave: _, ...sent } = countsOf(traffic.events)
    assert.deepEqual(sent, tally(visits.flatMap(([, { events = [] }]) => events)))
    assert.deepEqual([traffic.current.visitors, traffic.current.sessions], [visits.length, visits.length])
    assert.deepEqual(traffic.browsers.map(({ value, visitors }) => [value, visitors]), [[browserName, visits.length]])
    assert.deepEqual([traffic.campaigns[0].value, traffic.channels.find(({ value }) => value === 'paid').visitors], ['jan', 1])

    const all = await stored('all events', () => true)
    assert.doesNotMatch(JSON.stringify(all), /private|Mozilla/i)
    const of = (event, path) => all.filter((each) => each.event === event && each.$pathname === path)
    assert.deepEqual(of('$autocapture', '/pages/').map((each) => [each.$elements_chain, each.$external_click_url]), [
      ['a:href="/guide.pdf"', undefined], ['a:href="https://partner.example/offer"', 'https://partner.example/offer']])
    assert.equal(of('$pageleave', '/pages/')[0].$prev_pageview_max_scroll_percentage, 0.5)
    assert.deepEqual(all.filter((each) => each.event === '$pageview' && each.$prev_pageview_pathname?.startsWith('/heights/'))
      .map((each) => each.$prev_pageview_max_scroll_percentage), [0, 1, 0, 1])
    assert.match(of('anonymous', '/mistakes/')[0].distinct_id, /^cookieless_/)
    assert.equal(of('$pageleave', '/hidden/shown').length, 2)
    assert.deepEqual(await server.query(`SELECT count() AS views FROM person_events WHERE event = '$pageview'
      AND person_id IN (SELECT person_id FROM persons WHERE JSONExtractString(properties, 'plan') = 'pro')`, 'shop'), [{ views: 2 }])
    assert.equal(await server.cli('rejected', 'shop', '--json'), '')
    assert.deepEqual((await server.api('/api/v1/status')).problems, [])
    await server.stop()
  }, { pool: 'browser' })
}

for (const [browserName, start] of Object.entries(BROWSERS)) {
  standalone(`site script: in ${browserName}, a sign-out replaces only a cookie that a user has had`, async (world) => {
    const { server, token, stored, app, url } = await startShop(world, `sign-out-${browserName}`)
    app.get('/:page', ({ params: { page } }, res) =>
      res.send(`<!doctype html>${inline(push('identify', page.startsWith('account') ? 'ann' : null))}${siteTag(server.url, token)}`))
    const browser = await start(world)
    const tab = await browser.newTab()
    const { act, read } = actionsOf(tab)
    const open = (page) => act(`location.href = '${page}'`, page)
    const route = (page) => act(`history.pushState(null, '', '${page}')`)
    const cookie = async () => (await read('document.cookie')).split('=')[1]
    const OLD = '0194a1b2-c3d4-7e5f-8a6b-000000000001' // 0.12.0 marks no cookie

    await tab.goto(`${url}/daily`)
    await open('account-daily')
    await act(push('identify', null))
    await route('daily-again')
    await act(`document.cookie = 'tallyman_id=${OLD};domain=127.0.0.1'`)
    await open('anonymous')
    assert.equal(await cookie(), OLD)
    await open('account')
    const marked = await cookie()
    assert.match(marked, new RegExp(`^${OLD}[.]\\d{1,4}$`))
    await open('loading')
    await act(`${push('identify', 'ann')}, ${push('remember')}`)
    assert.equal(await cookie(), marked)
    await open('goodbye')
    const fresh = await cookie()
    assert.match(fresh, /^[\w-]{36}$/)
    await act('Date.now = ((now) => () => now() + 5001)(Date.now)')
    await route('later')
    await open('stranger')
    assert.equal(await cookie(), fresh)
    // Bob signs in after Ann's session has expired, and Cat right after his sign-out.
    await open('account-expiring')
    await act(push('identify', 'bob'))
    const bobs = await cookie()
    await act(`${push('identify', null)}, ${push('identify', 'cat')}`)
    const ids = [OLD, fresh, bobs, await cookie()].map((each) => each.split('.')[0])
    assert.equal(new Set(ids).size, 4)

    const viewsIn = (all) => all.filter(({ event }) => event === '$pageview')
    const views = viewsIn(await stored('all views', (all) => viewsIn(all).length === 10))
    const day = views[0].anonymous_id
    assert.deepEqual(Object.fromEntries(views.map((view) => [view.$pathname.slice(1), view.distinct_id])), {
      daily: day, 'account-daily': 'ann', 'daily-again': day, anonymous: OLD, account: 'ann', loading: OLD, goodbye: OLD, later: fresh, stranger: fresh,
      'account-expiring': 'ann',
    })
    const claims = await stored('all sign-ins', (all) => all.filter((each) => each.event === '$identify' && each.distinct_id !== 'ann').length === 2)
    assert.deepEqual(['bob', 'cat'].map((user) => claims.find((each) => each.event === '$identify' && each.distinct_id === user).$anon_distinct_id), ids.slice(2))
    await browser.close()
    await server.stop()
  }, { pool: 'browser' })
}

standalone('site script: it loads through both proxies of setup, and its events survive a restart', async (world) => {
  const { server, token, stored, app, url } = await startShop(world, 'site-restart')
  const addresses = { direct: server.url }
  for (const name of Object.keys(PROXIES)) addresses[name] = (await startProxy(world, name, server)).url
  const flags = ['--trusted-proxies', '127.0.0.1']
  await server.stop()
  await server.startAtSameAddress(...flags)
  const pages = []
  for (const [name, address] of Object.entries(addresses)) {
    app.get(`/${name}/`, (_, res) => res.send(`<!doctype html>${siteTag(address, token)}`))
    const page = await newVisitor(name, [], { ignoreHTTPSErrors: true })
    await page.goto(`${url}/${name}/`)
    pages.push(page)
  }
  await stored('the first views', (all) => all.length === pages.length)
  await server.stop()
  const failed = pages[0].waitForEvent('requestfailed')
  for (const page of pages) await page.evaluate("history.pushState(null, '', 'down')")
  await failed
  await server.startAtSameAddress(...flags)
  const all = await stored('the views of the outage', (rows) => rows.length >= 2 * pages.length)
  assert.deepEqual(all.map((each) => each.$pathname).sort(), Object.keys(addresses).flatMap((name) => [`/${name}/`, `/${name}/down`]).sort())
  // The direct visitor has the address of a trusted proxy, and names no client.
  assert.ok(all.every((each) => each.$pathname.startsWith('/direct/') || each.distinct_id.startsWith('cookieless_')))
  for (const page of pages) await page.context().close()
  await server.stop()
}, { pool: 'browser' })
