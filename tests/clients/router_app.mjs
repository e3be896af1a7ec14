// A small application: React Router in the browser, served by Express. Each site has its own snippet and root path.
import { once } from 'node:events'
import express from 'express'
import { bundle, launched } from './browser.mjs'
import { HANG_MS } from './server.mjs'

// posthog-js ignores browsers that look automated.
export const NOT_AUTOMATED = 'delete Navigator.prototype.webdriver; delete Navigator.prototype.userAgentData'

const SOURCE = `
import { createElement as h } from 'react'
import { createRoot } from 'react-dom/client'
import { BrowserRouter, HashRouter, Link, useLocation } from 'react-router'

const { root, routing } = document.body.dataset
function Page() {
  const { pathname, key } = useLocation()
  return h('main', { id: key },
    routing === 'path' && h('link', { rel: 'canonical', href: location.origin + root + pathname }),
    h('h1', null, pathname),
    h(Link, { to: '/pricing' }, 'pricing'),
    h(Link, { to: '/pricing#faq', replace: true }, 'faq'),
    h(Link, { to: '/signup' }, 'signup'),
    h(Link, { to: '/app', replace: true }, 'app'))
}
createRoot(document.querySelector('div'))
  .render(routing === 'hash' ? h(HashRouter, null, h(Page)) : h(BrowserRouter, { basename: root }, h(Page)))`

export async function startApp(world) {
  const app = express()
  const listener = app.listen(0, '127.0.0.1')
  await once(listener, 'listening')
  world.closing.push(() => listener.close().closeAllConnections())
  const url = `http://127.0.0.1:${listener.address().port}`

  async function script(path, source) {
    const text = await bundle(source)
    app.get(path, (_, res) => res.type('js').send(text))
    return `<script src="${path}"></script>`
  }
  const main = await script('/app.js', SOURCE)

  // With the routing 'path', each page renders its canonical link. With 'fixed' and 'hash', all pages share one.
  async function addSite(root, code, routing) {
    // One-line snippets leave out the import.
    const source = code.includes('import ') ? code : `import posthog from 'posthog-js'\n${code}`
    const snippet = code.trimStart().startsWith('<') ? code : await script(`${root}.js`, source)
    const canonical = routing === 'path' ? '' : `<link rel="canonical" href="${url}${root}/">`
    app.get(`${root}/{:page}`, (_, res) => res.send(`<!doctype html><title>Shop</title>${canonical}${snippet}
      <body data-root="${root}" data-routing="${routing}"><div></div>${main}`))
  }
  return { app, url, addSite }
}

export async function newVisitor(where, failures, options = {}) {
  const context = await (await launched()).newContext(options)
  await context.addInitScript(NOT_AUTOMATED)
  const page = await context.newPage()
  page.setDefaultTimeout(HANG_MS)
  page.on('pageerror', (error) => failures.push(`${where}: ${error.message}`))
  page.on('request', (r) => /^(data:|http:\/\/127\.0\.0\.1:)/.test(r.url()) || failures.push(`${where}: ${r.url()}`))
  page.on('response', (r) => r.status() >= 400 && failures.push(`${where}: ${r.status()} for ${r.url()}`))
  page.on('requestfailed', (r) => {
    const { errorText } = r.failure()
    // Leaving a page aborts its requests.
    if (errorText !== 'net::ERR_ABORTED') failures.push(`${where}: ${errorText} for ${r.url()}`)
  })
  return page
}

// Follows each link, and waits until the router has rendered its target.
export async function follow(page, ...links) {
  for (const text of links) {
    const before = await page.locator('main').getAttribute('id')
    await page.locator('a', { hasText: text }).dispatchEvent('click')
    await page.locator(`main:not([id="${before}"])`).waitFor()
  }
}
