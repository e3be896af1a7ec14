// Every printed analytics snippet runs in a React Router app, in its own browser profile and under its own path.
import assert from 'node:assert/strict'
import { consoleSnippets, isUpload, printedSnippets, withAddress, withToken } from './printed.mjs'
import { follow, newVisitor, startApp } from './router_app.mjs'
import { Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

const SITES_PER_REPORT = 10 // a list has at most 100 rows
const VIEWS = `SELECT distinct_id, JSONExtractString(properties, if(type = 'page', 'path', '$pathname')) AS path
  FROM events WHERE event = '$pageview' OR type = 'page'`

// Only the SDKs of Segment and RudderStack read canonical links. A bundled posthog-js needs options for hash routes.
function routingsOf({ code }) {
  if (code.includes('recordView')) return ['path', 'fixed', 'hash']
  if (countsAnchors(code)) return ['hash']
  return code.trimStart().startsWith('<script') ? ['path', 'hash'] : ['path']
}

const countsAnchors = (code) => /hash"?: ?true/.test(code)
const storesNothing = (code) => code.includes('cookieless_mode') || (code.includes('/static/site.js') && !code.includes("'remember'"))

standalone('printed snippets: each records every view of a single-page site and of a second visit', async (world) => {
  const server = new Tallyman(world.dir, 'printed')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  await server.cli('project', 'set', 'shop', '--cookieless')
  const tab = await newVisitor('console', [])
  const printed = [...printedSnippets().filter((x) => !isUpload(x)), ...await consoleSnippets(tab, server, token)]
  const cookieless = (await consoleSnippets(tab, server, token, true)).filter(({ where }) => where.includes('PostHog'))
  assert.deepEqual(cookieless.map(({ code }) => code.includes('cookieless_mode')), [true, true])
  printed.push(...cookieless)
  await tab.context().close()
  for (const place of ['README.md', 'docs/guides/capture.md', 'docs/guides/cookieless.md', 'scripts/demo', 'console']) {
    assert.ok(printed.some(({ where }) => where.startsWith(place)), `a snippet is found in ${place}`)
  }

  const { url, addSite } = await startApp(world)
  const failures = []
  const snippets = printed.flatMap((snippet) =>
    routingsOf(snippet).map((routing) => ({ ...snippet, routing, where: `${snippet.where} (${routing})` })))
  for (const [number, snippet] of snippets.entries()) {
    await addSite(`/${number}`, withToken(withAddress(snippet.code, server.url), token), snippet.routing)
    snippet.page = await newVisitor(snippet.where, failures)
    snippet.root = `/${number}/`
    snippet.pathOf = (name) => snippet.root + (name && snippet.routing === 'hash' ? '#/' : '') + name
  }

  // All visitors take each step together, so that one query serves them all.
  const expected = []
  let rows = []
  const viewsOf = ({ root }) => rows.filter(({ path }) => path.startsWith(root))
  const step = async (action, ...paths) => {
    await Promise.all(snippets.map(action))
    expected.push(...paths)
    await until('the views are stored', async () => {
      rows = await server.query(VIEWS, 'shop')
      const missing = snippets.filter((snippet) => viewsOf(snippet).length < expected.length)
      assert.ok(missing.length === 0, `too few of ${expected} from ${missing.map(({ where }) => where)}; ${failures}`)
      return true
    }, { pause: 500 })
  }
  await step(({ page, root }) => page.goto(url + root), '')
  await step(async ({ page, code }) => {
    await follow(page, 'pricing', 'pricing')
    // With its options for hash routes, posthog-js counts an anchor as a view, as the manual says.
    if (!countsAnchors(code)) await follow(page, 'faq')
    await follow(page, 'signup', 'app')
    await page.goBack()
  }, 'pricing', 'signup', 'app', 'pricing')
  await step(({ page }) => page.reload(), 'pricing')

  for (const snippet of snippets) {
    const views = viewsOf(snippet)
    // A cookieless ID changes at midnight; cookieless.mjs tests it.
    if (storesNothing(snippet.code)) {
      assert.deepEqual(await snippet.page.evaluate('[document.cookie, localStorage.length]'), ['', 0], snippet.where)
    } else {
      assert.equal(new Set(views.map((view) => view.distinct_id)).size, 1, `${snippet.where}: one visitor`)
    }
    if (snippet.code.includes('capture_exceptions')) await snippet.page.waitForFunction('window.onerror')
    await snippet.page.context().close()
  }
  const pages = []
  for (let first = 0; first < snippets.length; first += SITES_PER_REPORT) {
    const roots = snippets.slice(first, first + SITES_PER_REPORT).map(({ root }) => root)
    const filters = JSON.stringify({ page: { starts_with: roots } })
    pages.push(...JSON.parse(await server.cli('analyze', 'traffic', 'shop', '--filters', filters, '--limit', '100', '--json')).pages)
  }
  for (const { where, root, pathOf } of snippets) {
    const paths = pages.filter(({ value }) => value.startsWith(root)).flatMap(({ value, count }) => Array(count).fill(value))
    assert.deepEqual({ [where]: paths.sort() }, { [where]: expected.map(pathOf).sort() })
  }
  assert.deepEqual(failures, [])
  world.notes.push(`${printed.length} printed analytics snippets were run`)
  await server.stop()
}, { pool: 'browser' })
