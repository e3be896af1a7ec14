// Headless Firefox, driven by WebDriver BiDi. Playwright controls only its own build of Firefox.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import { freePort, until } from './server.mjs'

// Without DNS, the browser reaches only the tests' addresses.
const PREFERENCES = { 'network.dns.disabled': true, 'network.proxy.type': 0, 'dom.ipc.processPrelaunch.enabled': false }

// `preload` runs in each page before the page's own scripts.
export async function launchFirefox(world, preload) {
  const profile = fs.mkdtempSync(`${world.dir}/firefox`)
  fs.writeFileSync(`${profile}/user.js`,
    Object.entries(PREFERENCES).map(([name, value]) => `user_pref("${name}", ${value});\n`).join(''))
  const port = await freePort()
  const child = spawn(process.env.FIREFOX ?? 'firefox-esr',
    ['--headless', '--no-remote', '--profile', profile, '--remote-debugging-port', port],
    { env: { ...process.env, HOME: profile }, stdio: 'ignore' })
  const ended = once(child, 'exit')
  const close = () => (child.kill(), ended)
  world.closing.push(close)
  const socket = await until('Firefox listens', () => new Promise((resolve, reject) => {
    const attempt = new WebSocket(`ws://127.0.0.1:${port}/session`)
    Object.assign(attempt, { onopen: () => resolve(attempt), onerror: () => reject(new Error('no connection')) })
  }), { pause: 200 })

  const waiting = new Map()
  let lastId = 0
  socket.onmessage = ({ data }) => {
    const { id, result, error, message } = JSON.parse(data)
    if (error) waiting.get(id)?.reject(new Error(`${error}: ${message}`))
    else waiting.get(id)?.resolve(result)
    waiting.delete(id)
  }
  const call = (method, params) => new Promise((resolve, reject) => {
    waiting.set(++lastId, { resolve, reject })
    socket.send(JSON.stringify({ id: lastId, method, params }))
  })
  await call('session.new', { capabilities: {} })
  await call('script.addPreloadScript', { functionDeclaration: `() => { ${preload} }` })

  async function newTab() {
    const { context } = await call('browsingContext.create', { type: 'tab' })
    return {
      goto: (url) => call('browsingContext.navigate', { context, url, wait: 'complete' }),
      // Returns only texts, numbers and booleans.
      async evaluate(expression) {
        const { result, exceptionDetails } = await call('script.evaluate', { expression, target: { context }, awaitPromise: true })
        if (exceptionDetails) throw new Error(exceptionDetails.text)
        return result.value
      },
      bringToFront: () => call('browsingContext.activate', { context }),
      close: () => call('browsingContext.close', { context }),
    }
  }
  return { newTab, close }
}
