// Unmodified posthog-js in cookieless mode. Each visit is a new browser profile behind a trusted proxy.
import assert from 'node:assert/strict'
import fs from 'node:fs'
import path from 'node:path'
import { withPage } from './browser.mjs'
import { init, QUIET, source } from './posthog_js.mjs'
import { Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'

const ADDRESSES = ['203.0.113.77', '203.0.113.77', '203.0.113.78']

// Returns the browser's user agent.
async function visit(server, token, number) {
  const { page, leave } = await withPage(source)
  try {
    await page.setExtraHTTPHeaders({ 'X-Forwarded-For': ADDRESSES[number] })
    await page.evaluate(init({ ...QUIET, cookieless_mode: 'always', request_batching: false })({ ...server, token }))
    // Each test page has its own port, which would be part of $host.
    await page.evaluate("posthog.capture('$pageview', { $host: location.hostname })")
    await until('the page view', async () => (await server.api('/api/v1/status')).queue.receipts > number)
    assert.deepEqual(await page.evaluate('[document.cookie, localStorage.length]'), ['', 0])
    return await page.evaluate('navigator.userAgent')
  } finally {
    await leave()
  }
}

standalone('posthog-js: cookieless visitors get a daily ID, and their address is not stored', async (world) => {
  const server = new Tallyman(world.dir, 'cookieless')
  world.closing.push(() => server.stop())
  await server.start('--trusted-proxies', '127.0.0.1')
  const token = await server.project('shop')
  await server.cli('project', 'set', 'shop', '--cookieless')
  const personal = [...ADDRESSES]
  for (const number of ADDRESSES.keys()) personal.push(await visit(server, token, number))
  await server.drained()

  const rows = await server.query('select *, toDate(received_at) as day from raw_events order by event_id', 'shop')
  const [first, again, other] = rows
  assert.equal(rows.length, 3)
  for (const row of rows) assert.match(row.distinct_id, /^cookieless_[0-9a-f]{32}$/)
  assert.equal(first.distinct_id === again.distinct_id, first.day === again.day)
  assert.notEqual(again.distinct_id, other.distinct_id)
  const queue = ['', '-wal'].map((end) => fs.readFileSync(path.join(server.data, `tallyman.sqlite${end}`), 'latin1'))
  const stored = [JSON.stringify(rows), server.log, ...queue].join()
  assert.deepEqual(personal.filter((text) => stored.includes(text)), [])
  await server.stop()
}, { pool: 'browser' })
