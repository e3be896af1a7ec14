// shop.mjs: a small site on loopback with posthog-js, and a recording of one visit to it.
import http from 'node:http'
import zlib from 'node:zlib'
import { bundle, launched } from './browser.mjs'
import { HANG_MS, until } from './server.mjs'

const AGENT = 'Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/142.0.0.0 Safari/537.36'

// The bot filter would drop a headless browser's events. Flags are off, because the site has none.
const SCRIPT = `import posthog from 'posthog-js'
  window.posthog = posthog
  posthog.init('phc_${'0'.repeat(43)}', { api_host: location.origin, opt_out_useragent_filter: true,
    advanced_disable_flags: true, capture_pageview: 'history_change' })
  document.querySelector('button').onclick = () => history.pushState(null, '', '/products/item-2')`

const PAGE = `<!doctype html><meta charset=utf-8><title>Item 1 | Demo shop</title>
<body><main class="page"><button class="btn primary">Show more</button></main><script src="/sdk.js"></script>`

function eventsIn(body) {
  const sent = JSON.parse(body[0] === 0x1f ? zlib.gunzipSync(body) : body)
  return sent.batch ?? [sent].flat()
}

// Returns the events of a visitor who opens two pages, signs in, buys and leaves.
export async function recordVisit({ query, referer }) {
  const script = await bundle(SCRIPT)
  const events = []
  const server = http.createServer(async (request, response) => {
    if (request.method === 'POST') {
      events.push(...eventsIn(Buffer.concat(await request.toArray())))
      response.end('{"status":"Ok"}')
    } else if (request.url === '/sdk.js') {
      response.setHeader('Content-Type', 'text/javascript; charset=utf-8').end(script)
    } else if (request.url.startsWith('/products/')) {
      response.setHeader('Content-Type', 'text/html; charset=utf-8').end(PAGE)
    } else {
      response.writeHead(404).end()
    }
  })
  await new Promise((done) => server.listen(0, '127.0.0.1', done))
  const context = await (await launched()).newContext({ userAgent: AGENT, timezoneId: 'America/New_York' })
  try {
    const page = await context.newPage()
    page.setDefaultTimeout(HANG_MS)
    const arrived = (name, count = 1) =>
      until(`${name} has arrived`, () => events.filter((e) => e.event === name).length >= count)
    await page.goto(`http://127.0.0.1:${server.address().port}/products/item-1${query}`, { referer })
    await arrived('$pageview')
    await page.click('button')
    await arrived('$pageview', 2)
    await page.evaluate(`posthog.register({ plan: 'pro' })
      posthog.identify('user-1', { email: 'user-1@example.com', plan: 'pro', last_sign_in: 1798247884 })
      posthog.capture('signup')
      posthog.capture('purchase', { revenue: 49.5, currency: 'USD' })`)
    await arrived('purchase')
    await page.evaluate(`dispatchEvent(new Event('pagehide'))`)
    await arrived('$pageleave')
    return events
  } finally {
    await context.close()
    server.closeAllConnections()
    await new Promise((done) => server.close(done))
  }
}
