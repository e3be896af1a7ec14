// Every printed analytics snippet runs on a single-page site, in its own browser profile and under its own path.
import assert from 'node:assert/strict'
import http from 'node:http'
import { bundle, launched } from './browser.mjs'
import { consoleSnippets, isUpload, printedSnippets, withAddress } from './printed.mjs'
import { Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

// posthog-js ignores browsers that look automated.
const USER_AGENT = 'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36'
const NOT_AUTOMATED = 'delete Navigator.prototype.webdriver; delete Navigator.prototype.userAgentData'

const VIEWS = `SELECT distinct_id, JSONExtractString(properties, if(type = 'page', 'path', '$pathname')) AS path
  FROM events WHERE event = '$pageview' OR type = 'page'`

const scripts = new Map()

async function markup(code) {
  if (code.trimStart().startsWith('<')) return code
  // One-line snippets leave out the import.
  const source = code.includes('import ') ? code : `import posthog from 'posthog-js'\n${code}`
  const url = `/script-${scripts.size}.js`
  scripts.set(url, await bundle(source))
  return `<script src="${url}"></script>`
}

async function newVisitor(where, failures) {
  const context = await (await launched()).newContext({ userAgent: USER_AGENT })
  await context.addInitScript(NOT_AUTOMATED)
  const page = await context.newPage()
  page.setDefaultTimeout(120000)
  page.on('pageerror', (error) => failures.push(`${where}: ${error.message}`))
  page.on('request', (r) => /^(data:|http:\/\/127\.0\.0\.1:)/.test(r.url()) || failures.push(`${where}: ${r.url()}`))
  page.on('response', (r) => r.status() >= 400 && failures.push(`${where}: ${r.status()} for ${r.url()}`))
  return page
}

standalone('printed snippets: each records every view of a single-page site and of a second visit', async (world) => {
  const server = new Tallyman(world.dir, 'printed')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  await server.cli('project', 'set', 'shop', '--cookieless')
  const tab = await newVisitor('console', [])
  const snippets = [...printedSnippets().filter((x) => !isUpload(x)), ...await consoleSnippets(tab, server, token)]
  const cookieless = (await consoleSnippets(tab, server, token, true)).filter(({ where }) => where.includes('PostHog'))
  assert.deepEqual(cookieless.map(({ code }) => code.includes('cookieless_mode')), [true, true])
  snippets.push(...cookieless)
  await tab.context().close()
  for (const place of ['README.md', 'docs/guides/capture.md', 'docs/guides/cookieless.md', 'scripts/run', 'console']) {
    assert.ok(snippets.some(({ where }) => where.startsWith(place)), `a snippet is found in ${place}`)
  }

  const site = http.createServer((req, res) => {
    if (scripts.has(req.url)) {
      res.writeHead(200, { 'Content-Type': 'text/javascript; charset=utf-8' }).end(scripts.get(req.url))
      return
    }
    res.setHeader('Content-Type', 'text/html; charset=utf-8')
    res.end(`<!doctype html><title>Shop</title>${snippets[req.url.split('/')[1]]?.html ?? ''}<h1>Shop</h1>`)
  })
  await new Promise((done) => site.listen(0, '127.0.0.1', done))
  world.closing.push(() => site.close().closeAllConnections())
  const failures = []
  for (const [number, snippet] of snippets.entries()) {
    snippet.html = await markup(withAddress(snippet.code, server.url).replace(/tmc_…|\$token/g, token))
    snippet.page = await newVisitor(snippet.where, failures)
    snippet.root = `/${number}/`
  }

  // All visitors take each step together, so that one query serves them all.
  const expected = []
  let rows = []
  const viewsOf = ({ root }) => rows.filter(({ path }) => path.startsWith(root))
  const step = async (action, ...paths) => {
    await Promise.all(snippets.map(({ page, root }) => action(page, `http://127.0.0.1:${site.address().port}${root}`)))
    expected.push(...paths)
    await until('the views are stored', async () => {
      rows = await server.query(VIEWS, 'shop')
      const missing = snippets.filter((snippet) => viewsOf(snippet).length < expected.length)
      assert.ok(missing.length === 0, `too few of ${expected} from ${missing.map(({ where }) => where)}; ${failures}`)
      return true
    }, 90, 500)
  }
  await step((page, url) => page.goto(`${url}home`), 'home')
  await step(async (page) => {
    await page.evaluate("history.pushState(null, '', 'pricing')")
    await page.evaluate("history.replaceState({ scroll: 1 }, '', 'pricing')")
    await page.evaluate("history.pushState(null, '', 'signup')")
    await page.evaluate("history.replaceState(null, '', 'app')")
    await page.goBack()
  }, 'pricing', 'signup', 'app', 'pricing')
  await step((page, url) => page.goto(`${url}return`), 'return')

  for (const snippet of snippets) {
    const views = viewsOf(snippet)
    const paths = views.map(({ path }) => path.slice(snippet.root.length))
    assert.deepEqual({ [snippet.where]: paths.sort() }, { [snippet.where]: expected.toSorted() })
    // A cookieless ID changes at midnight; cookieless.mjs tests it.
    if (snippet.code.includes('cookieless_mode')) {
      assert.deepEqual(await snippet.page.evaluate('[document.cookie, localStorage.length]'), ['', 0], snippet.where)
    } else {
      assert.equal(new Set(views.map((view) => view.distinct_id)).size, 1, `${snippet.where}: one visitor`)
    }
    if (snippet.code.includes('capture_exceptions')) await snippet.page.waitForFunction('window.onerror')
    await snippet.page.context().close()
  }
  assert.deepEqual(failures, [])
  world.notes.push(`${snippets.length} printed analytics snippets were run`)
  await server.stop()
}, { seconds: 400, pool: 'browser' })
