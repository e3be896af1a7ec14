// What the site script takes from a link. Each table has the inputs that it must take, beside the nearest that it must not.
import assert from 'node:assert/strict'
import fs from 'node:fs'
import { parse } from 'acorn'
import { launch } from './browser.mjs'
import { NOT_AUTOMATED } from './router_app.mjs'
import { Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

const SITE = 'https://www.shop.example'

// What follows the key in the script's address, the link, and its page.
const PAGES = [
  ['', '/?p=12', '/?p=12'],
  ['', '/?q=private&page_id=2&gclid=private#/cart', '/?page_id=2#/cart'],
  ['', '/blog/index.php?cat=3&p=7&sid=private', '/blog/index.php?cat=3&p=7'],
  ['', '/blog/?p=2', '/blog/'],
  ['', '/a.php?p=12private&xp=1&P=2&page_id=&s=private%26p=1', '/a.php'],
  ['&params=id, topic', '/item?topic=a%20b&q=private&id=x-1#/tab', '/item?topic=a%20b&id=x-1#/tab'],
  ['&params=id,topic', '/b.php?p=12&id=&uid=private', '/b.php'],
  ['&params=', '/c.php?p=12', '/c.php'],
]

// The link's query, its referrer, and the source, medium and campaign of the view. Viewers see nothing that follows ref=.
const TAGS = [
  ...['producthunt', 'hacker_news', 'Hacker-News', 'newsletter', 'My-blog.com', 'letter.ghost.io'].map((ref) => [`ref=${ref}`, '', ref]),
  ['ref=blog.de', 'https://www.blog.de/', 'blog.de'],
  ...['ann', 'ann.smith', 'ann_smith', 'ann-smith', 'ann.li', 'tom.green', 'twitter_ann', 'ann.comer'].map((ref) => [`ref=${ref}`, '', `ref=${ref}`]),
  ['ref=ann', 'https://channel.example/', 'ref=ann'],
  ['ref=partner', 'https://notshop.example/', 'ref=partner'],
  [`ref=${'a'.repeat(40)}`, '', `ref=${'a'.repeat(40)}`],
  [`ref=${'a'.repeat(34)}private`, ''],
  ['ref=private%40example.org', ''],
  ['ref=private7Zk3', ''],
  ['ref=refs/heads/private', ''],
  ['href=private&ref=', ''],
  ['ref=private', `${SITE}/`],
  ['ref=private', 'https://app.shop.example:8443/'],
  ['ref=private&utm_source=news', '', 'news'],
  ['ref=private&mtm_source=news', '', 'news'],
  ['mtm_campaign=spring&mtm_medium=email&mtm_kwd=private', '', undefined, 'email', 'spring'],
  ['pk_campaign=autumn&pk_source=news&pk_vid=private', '', 'news', undefined, 'autumn'],
  ['mtm_campaign=private&utm_campaign=own&utm_source=own&pk_source=private&utm_medium=&pk_medium=cpc', '', 'own', 'cpc', 'own'],
]

// The syntax tree, in which each variable has a number instead of its name. Keys and members keep theirs.
function treeOf(code) {
  const numbers = new Map()
  return JSON.stringify(parse(code, { ecmaVersion: 'latest' }), function (field, value) {
    if (field === 'start' || field === 'end') return undefined
    if (value?.type !== 'Identifier') return value
    if (['key', 'property'].includes(field) && !this.computed) return value.name
    return numbers.get(value.name) ?? numbers.set(value.name, numbers.size).get(value.name)
  }, 1)
}

const FORM = `<form data-tallyman="signup" onsubmit="return false"><input id="name" required><input id="note">
  <a id="help" data-tallyman="help">Help</a><button id="send">Send</button></form>`

standalone('site script: it takes pages and campaigns from a link, and counts a form when it is submitted', async (world) => {
  const server = new Tallyman(world.dir, 'site-links')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  const served = await (await fetch(`${server.url}/static/site.js`)).text()
  assert.equal(treeOf(served), treeOf(fs.readFileSync(`${process.env.ROOT}/src/events/ingest/site_script.js`, 'utf8')))
  const browser = await launch()
  world.closing.push(() => browser.close())
  const tab = await browser.newPage()
  await tab.addInitScript(NOT_AUTOMATED)
  const sent = []
  let options = ''
  // No request leaves the browser.
  await tab.route('**/*', async (route) => {
    const [{ host, pathname, search }, body] = [new URL(route.request().url()), route.request().postData()]
    if (host !== 'stats.example') {
      const tag = `<script src="https://stats.example/static/site.js?key=${token}${options}"></script>`
      return route.fulfill({ contentType: 'text/html', body: `<!doctype html>${tag}${FORM}` })
    }
    const response = await fetch(server.url + pathname + search, { method: route.request().method(), body })
    sent.push(...JSON.parse(body ?? '{}').batch?.filter(({ event }) => event !== '$pageleave') ?? [])
    await route.fulfill({ headers: { 'access-control-allow-origin': '*' }, body: await response.text() }).catch(() => {})
  })
  async function open(link, referer) {
    const before = sent.length
    await tab.goto(SITE + link, referer ? { referer } : {})
    return (await until(`${link} has sent its view`, () => sent[before])).properties
  }

  for (const [more, link] of PAGES) {
    options = more
    await open(link)
  }
  await server.cli('wait')
  const { pages } = JSON.parse(await server.cli('analyze', 'traffic', 'shop', '--days', '2', '--json'))
  const tags = []
  for (const [query, referrer] of TAGS) {
    const view = await open(`/tags?${query}`, referrer)
    tags.push([query, view.utm_source, view.utm_medium, view.utm_campaign])
  }
  await server.cli('wait')
  const { token: viewer } = JSON.parse(await server.cli('key', 'create', 'shop', '--scopes', 'reports:read', '--json'))
  const day = (offset) => new Date(Date.now() + offset * 864e5).toJSON().slice(0, 10)
  const shown = await (await fetch(`${server.url}/api/v1/projects/shop/trend`, {
    method: 'POST', headers: { authorization: `Bearer ${viewer}`, 'content-type': 'application/json' },
    body: JSON.stringify({ from: day(-1), to: day(1), event: '$pageview', breakdown: 'utm_source', limit: 100 }),
  })).json()
  options = ''
  await open('/?p=12#/tab')
  await tab.evaluate("history.pushState(null, '', '/?p=13')")
  const next = await until('the next view is sent', () => sent.find(({ properties }) => properties.$current_url.endsWith('p=13')))
  const before = sent.length
  for (const id of ['name', 'note', 'send', 'help']) await tab.click(`#${id}`)
  await tab.fill('#name', 'Ann')
  await tab.click('#send')
  await tab.evaluate("tallyman.push(['track', 'done'])")
  await until('the last event is sent', () => sent.some(({ event }) => event === 'done'))

  assert.deepEqual({
    pages: pages.map(({ value }) => value).sort(), tags, events: sent.slice(before).map(({ event }) => event).sort(),
    shown: new Set(shown.totals.map(({ value }) => value)), left: next.properties.$prev_pageview_pathname,
  }, {
    shown: new Set(TAGS.map(([, , source = '']) => source.replace(/^ref=.*/, 'ref=:id'))),
    left: '/?p=12',
    pages: PAGES.map(([, , page]) => page).sort(),
    tags: TAGS.map(([query, , source, medium, campaign]) => [query, source, medium, campaign]),
    events: ['done', 'help', 'signup'],
  })
  assert.doesNotMatch(JSON.stringify(sent), /private/)
  await browser.close()
  await server.stop()
}, { pool: 'browser' })
