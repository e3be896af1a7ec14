// traffic.mjs: the benchmarks' generator (bench/tools/traffic.c) must stay true to what posthog-js sends.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { recordVisit } from './shop.mjs'
import { standalone } from './standalone.mjs'

async function generate(...options) {
  const { stdout } = await promisify(execFile)(process.env.TRAFFIC, ['--end=1764547200', ...options], { maxBuffer: 1 << 26 })
  return stdout.trimEnd().split('\n').map((line) => JSON.parse(line))
}

function types(value) {
  if (value === null) return 'null'
  if (typeof value !== 'object') return typeof value
  return Array.isArray(value) ? value.map(types) : Object.fromEntries(Object.entries(value).map(([k, v]) => [k, types(v)]))
}

const kindOf = ({ event, properties: p }) =>
  [event, p.$is_identified && 'signed in', p.utm_source && 'campaign', p.$prev_pageview_id && 'after a page']
    .filter(Boolean).join(', ')
const size = (event) => JSON.stringify(event).length

const VISITS = {
  'a direct visit': { query: '' },
  'a visit from a campaign': {
    query: '?utm_source=newsletter&utm_medium=email&utm_campaign=spring_sale', referer: 'http://blog.example.org/',
  },
}

// The generator models the pinned release, down to its version number, so that benchmarks stay comparable.
for (const [name, visit] of Object.entries(process.env.NEWEST ? {} : VISITS)) {
  standalone(`traffic: the generator has the names, types and sizes of ${name} with posthog-js`, async () => {
    const generated = Object.groupBy(await generate('--events=4000', '--identify=5'), kindOf)
    const recorded = await recordVisit(visit)
    assert.deepEqual(new Set(recorded.map((e) => e.event)), new Set(Object.values(generated).map(([e]) => e.event)))
    for (const real of recorded) {
      const kind = kindOf(real)
      const alike = generated[kind]
      assert.ok(alike, `no event was generated for: ${kind}`)
      for (const event of alike) assert.deepEqual(types(event), types(real), `${kind}: ${JSON.stringify(real)}`)
      assert.equal(alike[0].properties.$lib_version, real.properties.$lib_version)
      const mean = alike.reduce((sum, event) => sum + size(event), 0) / alike.length
      assert.ok(Math.abs(mean / size(real) - 1) < 0.05, `${kind}: ${mean} bytes, but the SDK sent ${size(real)}`)
    }
  }, { pool: 'traffic' })
}

standalone('traffic: the generator follows its options and repeats itself', async () => {
  const options = ['--events=4000', '--visitors=500', '--days=2']
  const events = await generate(...options, '--identify=5')
  assert.equal(new Set(events.map((e) => e.uuid)).size, 4000)
  const times = events.map((e) => e.timestamp)
  assert.deepEqual(times, times.toSorted())
  assert.deepEqual(new Set(times.map((time) => time.slice(0, 10))), new Set(['2025-11-29', '2025-11-30']))
  const signIns = events.filter((e) => e.event === '$identify').length
  assert.ok(signIns > 160 && signIns < 240, `${signIns} identify calls`)
  assert.deepEqual(await generate(...options, '--identify=5', '--first=1234', '--count=9'), events.slice(1234, 1243))
  assert.notEqual((await generate(...options, '--seed=2', '--count=1'))[0].uuid, events[0].uuid)
  const withoutSignIns = await generate(...options, '--identify=0')
  assert.equal(new Set(withoutSignIns.map((e) => e.properties.distinct_id)).size, 500)
})
