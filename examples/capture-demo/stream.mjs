#!/usr/bin/env node
// stream.mjs URL TOKEN: sends 20 page views a second with the unmodified posthog-node SDK until its input ends.
// Prints how many it sent. The exit status is 1 if the SDK reported an error.
import { once } from 'node:events'
import { PostHog } from 'posthog-node'

const [url, token] = process.argv.slice(2)
if (!url || !token) {
  console.error('usage: node stream.mjs http://HOST:PORT TOKEN')
  process.exit(2)
}

// By default the SDK drops a batch after nine seconds of 503 responses, which is less than a takeover.
const posthog = new PostHog(token, { host: url, fetchRetryCount: 20, maxQueueSize: 10000 })
posthog.on('error', (/** @type {Error} */ error) => {
  console.error(`posthog-node: ${error.message}`)
  process.exitCode = 1
})

const PAGES = ['/', '/', '/teas', '/teas/sencha', '/cart']
let sent = 0
const timer = setInterval(() => {
  sent += 1
  const properties = { $current_url: `https://shop.example${PAGES[sent % PAGES.length]}`, sequence: sent }
  posthog.capture({ distinctId: `visitor-${sent % 101}`, event: '$pageview', properties })
}, 50)
await once(process.stdin.resume(), 'end')
clearInterval(timer)
await posthog.shutdown(90000)
console.log(sent)
