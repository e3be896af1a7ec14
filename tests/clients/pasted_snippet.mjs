// The printed HTML snippet after the tools and policies that sites apply to it.
import assert from 'node:assert/strict'
import { parse } from 'acorn'
import { minify } from 'html-minifier-terser'
import { guideSnippet, loaderSnippet } from './printed.mjs'
import { newVisitor, startApp } from './router_app.mjs'
import { Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

const NONCE = 'c2hvcA'

standalone('pasted snippet: it records when joined, minified or under a nonce, and so does loader.js', async (world) => {
  const server = new Tallyman(world.dir, 'pasted')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  const printed = guideSnippet(server.url, token)
  parse(printed.replace(/<\/?script>/g, ''), { ecmaVersion: 5, onComment: (_, text) => assert.fail(`a comment: ${text}`) })
  assert.doesNotMatch(printed, /\{[{%#]/, 'templates and tag managers would expand this')

  const sites = {
    joined: { html: printed.replace(/\s*\n\s*/g, '') },
    minified: { html: await minify(printed, { collapseWhitespace: true, minifyJS: true }) },
    module: { html: printed, attributes: 'type="module"' }, // has no document.currentScript
    nonce: { html: printed, attributes: `nonce="${NONCE}"`, policy: `script-src 'nonce-${NONCE}'` },
    loader: { html: loaderSnippet(server.url, token) },
  }
  assert.doesNotMatch(sites.minified.html, /recorder/, 'the minifier has rewritten the code')
  const { app, url } = await startApp(world)
  const failures = []
  for (const [name, { html, attributes = '', policy }] of Object.entries(sites)) {
    const scripts = `${html}<script>posthog.capture('early')</script>`.replaceAll('<script>', `<script ${attributes}>`)
    app.get(`/${name}`, (_, res) => res.set(policy ? { 'Content-Security-Policy': policy } : {})
      .send(`<!doctype html><title>Shop</title>${scripts}<button>Buy</button>`))
    const page = await newVisitor(name, failures)
    const paths = []
    page.on('request', (request) => paths.push(new URL(request.url()).pathname))
    await page.goto(`${url}/${name}`)
    await until(`the site "${name}" records a view, a call and a click`, async () => {
      await page.click('button')
      const rows = await server.query(`SELECT event FROM events WHERE JSONExtractString(properties, '$pathname') = '/${name}'`, 'shop')
      return ['$pageview', 'early', '$autocapture'].every((wanted) => rows.some(({ event }) => event === wanted))
    }, { pause: 1000 })
    assert.ok(!paths.includes('/healthz'), name)
    if (name !== 'loader') assert.deepEqual(paths.filter((path) => path.includes('surveys')), [], name)
    await page.context().close()
  }
  assert.deepEqual(failures, [])
  await server.stop()
}, { pool: 'browser' })
