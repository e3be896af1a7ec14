// The server's pattern for bots against public lists: the npm packages crawler-user-agents and top-user-agents, and the tests of
// Debian's uap-core. Capture judges the site script's events, and ClickHouse those of Segment. They must agree.
import assert from 'node:assert/strict'
import fs from 'node:fs'
import crawlers from 'crawler-user-agents'
import commonBrowsers from 'top-user-agents'
import { Tallyman } from './server.mjs'
import { standalone } from './standalone.mjs'

// uap-core's families of browsers, of browsers inside apps, and of the HTTP clients that mobile and server SDKs use.
const PEOPLE = new RegExp(`^(${[
  'Chrom', 'Firefox', 'Safari', 'Mobile Safari', 'Edge', 'IE', 'Opera', 'Samsung', 'Android', 'Amazon Silk', 'Brave', 'Vivaldi',
  'DuckDuckGo Mobile', 'Konqueror', 'Kindle', '.* Browser', 'MiuiBrowser', 'Whale', 'Coc Coc', 'Electron', 'Crosswalk',
  'Facebook( Messenger)?$', 'Instagram', 'Pinterest$', 'Snapchat', 'Twitter$', 'LINE', 'Google$', 'Flipboard', 'Slack Desktop',
  'CFNetwork', 'okhttp', 'Java$', 'Apache-HttpClient', 'Python', 'Go-http-client', 'axios', 'got', 'GuzzleHttp', 'http.rb', 'reqwest',
].join('|')})`)

function uapCases(file) {
  return fs.readFileSync(`/usr/share/uap-core/tests/${file}`, 'utf8').split(/- user_agent_string: */).slice(1).map((entry) => ({
    agent: entry.split('\n')[0].trim().slice(1, -1), family: /family: *['"]?([^'"\n]*)/.exec(entry)[1],
  }))
}

standalone('bots: the pattern finds 90% of the crawlers that claim to be Chrome, and no browser, app or SDK', async (world) => {
  const server = new Tallyman(world.dir, 'bots')
  world.closing.push(() => server.stop())
  await server.start()
  const token = await server.project('shop')
  const bots = [...new Set(crawlers.flatMap(({ instances }) => instances))].filter((agent) => agent.includes('Chrome/'))
  const devices = uapCases('test_device.yaml')
  // uap-core files a few crawlers under the browser or the maker that they name.
  const people = [...new Set([
    ...commonBrowsers,
    ...[...uapCases('test_ua.yaml').filter(({ family }) => PEOPLE.test(family)), ...devices.filter(({ family }) => family !== 'Spider')]
      .map(({ agent }) => agent).filter((agent) => !/spider|googlebot|google web preview/i.test(agent)),
  ])]
  assert.ok(bots.length > 150 && people.length > 15000)

  const agents = [...bots, ...people]
  const post = async (path, body) => assert.equal((await fetch(server.url + path, { method: 'POST', body: JSON.stringify(body) })).status, 200)
  const REQUEST_AGENTS = 32 // capture judges no more in one request
  for (let start = 0; start < agents.length; start += REQUEST_AGENTS) {
    const some = agents.slice(start, start + REQUEST_AGENTS).map((agent, at) => [agent, `n${start + at}`])
    await post('/e/', { api_key: token, batch: some.map(([agent, id]) =>
      ({ event: 'script', distinct_id: id, properties: { $lib: 'tallyman.js', $raw_user_agent: agent, $process_person_profile: false } })) })
    await post('/v1/batch', { writeKey: token, batch: some.map(([userAgent, id]) => ({ type: 'page', anonymousId: id, context: { userAgent } })) })
  }
  await server.cli('wait')
  async function leftOut(kept) {
    const sql = `SELECT number FROM numbers(${agents.length}) WHERE concat('n', toString(number)) NOT IN (${kept}) ORDER BY number`
    return (await server.query(sql, 'shop')).map(({ number }) => agents[number])
  }
  const found = await leftOut("SELECT distinct_id FROM events WHERE event = 'script'")
  assert.deepEqual(found.filter((agent) => !bots.includes(agent)), [])
  assert.deepEqual(await leftOut("SELECT distinct_id FROM sessions WHERE pageview_count = 1 AND device_type != '$crawler'"), found)
  assert.ok(found.length >= 0.9 * bots.length, `found ${found.length} of ${bots.length}`)
  await server.stop()
})
