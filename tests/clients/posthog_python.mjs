// Unmodified posthog-python. POSTHOG_PYTHON names an interpreter that has it.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { intake } from './harness.mjs'
import { HANG_MS } from './server.mjs'

const PROGRAM = `
import sys
from posthog import Posthog
client = Posthog(sys.argv[1], host=sys.argv[2], gzip=sys.argv[3] == "true")
for i in range(19):
    client.capture(f"e{i}", distinct_id="u", properties={"n": i, "text": "日本 😀"})
client.capture("nan", distinct_id="u", properties={"v": float("nan")})
client.set(distinct_id="u", properties={"plan": "pro"})
client.shutdown()
`

function scenario(name, gzip, ...rules) {
  intake(`posthog-python: ${name}`, async (t) => {
    t.rules(...rules)
    await promisify(execFile)(process.env.POSTHOG_PYTHON, ['-c', PROGRAM, t.token, t.url, String(gzip)],
      { timeout: HANG_MS, env: { PYTHONUTF8: '1' } })
    assert.ok(rules.every((rule) => rule.times === 0), 'the fault was injected')
    t.wants(Array.from({ length: 19 }, (_, i) => `e${i}`), 'nan', '$set')
    t.onColumns((rows) => {
      assert.equal(JSON.parse(rows.find((row) => row.event === 'nan').properties).v, 'NaN')
      assert.ok(rows.every((row) => row.sent_at !== null))
    })
  })
}

scenario('a batch with a NaN', false)
scenario('gzip, 503 with Retry-After', true, { times: 1, answer: 503, headers: { 'Retry-After': '1' } })
scenario('the response is lost', false, { times: 1, drop: true })
