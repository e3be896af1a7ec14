// WebKitGTK's MiniBrowser on a display of its own. It opens one address, so the page must drive itself.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'

const MINI_BROWSER = process.env.WEBKIT ?? fs.globSync('/usr/lib/*/webkit2gtk-4.1/MiniBrowser')[0]

function start(world, program, args, options) {
  const child = spawn(program, args, options)
  const ended = once(child, 'exit')
  const close = () => (child.kill(), ended)
  world.closing.push(close)
  return { child, close }
}

// Returns the function that closes it.
export async function openInWebKit(world, url, flags) {
  if (!MINI_BROWSER) throw new Error('install the packages of `scripts/packages webkit`, or name MiniBrowser in WEBKIT')
  const home = fs.mkdtempSync(`${world.dir}/webkit`)
  const screen = start(world, 'Xvfb', ['-displayfd', '1', '-nolisten', 'tcp'], { stdio: ['ignore', 'pipe', 'ignore'] })
  const [display] = await once(screen.child.stdout, 'data')
  const env = { PATH: process.env.PATH, HOME: home, DISPLAY: `:${Number(display)}`, NO_AT_BRIDGE: '1', WEBKIT_DISABLE_COMPOSITING_MODE: '1' }
  const browser = start(world, MINI_BROWSER, [...flags, url], { env, stdio: 'ignore' })
  return async () => {
    await browser.close()
    await screen.close()
  }
}
