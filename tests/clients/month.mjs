// The application of tests/blackbox/model/test_ordinary_month.py: one day's work with unmodified SDKs.
//
// Standard input has the plan. Standard output has what was refused, and how many files were accepted.
import { randomBytes } from 'node:crypto'
import { json } from 'node:stream/consumers'
import { PostHog } from 'posthog-node'
import { Upload } from 'tus-js-client'

const plan = await json(process.stdin)
const refused = []
const backend = new PostHog(plan.token, { host: plan.url, fetchRetryCount: 0 })

async function fromBackend(call, message) {
  backend[call](message)
  await backend.flush().catch((error) => refused.push(`the backend's ${call}: ${error.message}`))
}

// The requests of posthog-js, without the cost of a browser.
function simulatedBrowser(visitor) {
  let id = visitor.device
  const send = async (event, properties = {}) => {
    const response = await fetch(`${plan.url}/e/`, {
      method: 'POST',
      body: JSON.stringify({
        event,
        properties: {
          token: plan.token, distinct_id: id, $device_id: visitor.device, $session_id: visitor.session, $lib: 'web',
          $current_url: 'https://shop.example/', $pathname: '/', ...properties,
        },
      }),
    })
    if (!response.ok) refused.push(`a browser's ${event}: ${response.status}`)
  }
  return {
    view: () => send('$pageview').then(() => id),
    identify: (user) => {
      id = user
      return send('$identify', { $anon_distinct_id: visitor.device })
    },
    signUp: () => send('signup'),
    close: () => {},
  }
}

// Chromium runs without the preloaded clock, so its page is told the month's time.
async function realBrowser() {
  delete process.env.LD_PRELOAD
  const { closeBrowser, withPage } = await import('./browser.mjs')
  const { page, leave } = await withPage("import posthog from 'posthog-js'; window.posthog = posthog")
  await page.clock.setSystemTime(Date.now())
  const sent = async (action, argument) => {
    const answer = page.waitForResponse((response) => /\/e\/(\?|$)/.test(response.url()))
    await page.evaluate(action, argument)
    const response = await answer
    if (!response.ok()) refused.push(`posthog-js: ${response.status()}`)
  }
  return {
    view: async () => {
      await sent(({ token, url }) => void window.posthog.init(token, {
        api_host: url, opt_out_useragent_filter: true, request_batching: false, capture_pageleave: false,
      }), plan)
      return page.evaluate(() => window.posthog.get_distinct_id())
    },
    identify: (user) => sent((id) => window.posthog.identify(id), user),
    signUp: () => sent(() => void window.posthog.capture('signup')),
    close: () => leave().then(closeBrowser),
  }
}

// True if the file was accepted, and false if there was no space.
const upload = () => new Promise((resolve, reject) => {
  new Upload(randomBytes(plan.uploads.bytes), {
    endpoint: `${plan.url}/files/?project=${plan.uploads.project}`,
    headers: { Authorization: `Bearer ${plan.uploads.key}` },
    retryDelays: null,
    onSuccess: () => resolve(true),
    onError: (error) => (error.originalResponse?.getStatus() === 429 ? resolve(false) : reject(error)),
  }).start()
})

let files = 0
while (files < plan.uploads.most && await upload()) files++

for (const visitor of plan.visitors) {
  const browser = visitor.in_chromium ? await realBrowser() : simulatedBrowser(visitor)
  const device = await browser.view()
  if (visitor.email) await fromBackend('identify', { distinctId: device, properties: { email: visitor.email } })
  if (visitor.user) {
    if (visitor.backend_first) await fromBackend('identify', { distinctId: visitor.user, properties: { plan: 'free' } })
    await browser.identify(visitor.user)
    await browser.signUp()
    await fromBackend('identify', { distinctId: visitor.user, properties: { plan: 'trial' } })
  }
  await browser.close()
}
await backend.shutdown()
console.log(JSON.stringify({ refused, files }))
