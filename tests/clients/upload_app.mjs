// examples/upload-app, installed from its own lock file, with two users in Chromium.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import fs from 'node:fs'
import { createRequire } from 'node:module'
import { DatabaseSync } from 'node:sqlite'
import { launched } from './browser.mjs'
import { HANG_MS, Process, freePort, request, until } from './server.mjs'
import { standalone } from './standalone.mjs'
import { POOL, metadataHeader } from './tus_kit.mjs'
import { TusProxy } from './tus_proxy.mjs'

const START = `${process.env.ROOT}/build/upload-app/start.mjs`
const MIB = 1 << 20

class App extends Process {
  static async open(world) {
    const dir = fs.mkdtempSync(`${world.dir}/app-`)
    const app = Object.assign(new App(`${dir}.log`), { dir, uploadPort: await freePort() })
    app.proxy = await TusProxy.start(`http://127.0.0.1:${app.uploadPort}`)
    world.closing.push(() => app.stop(), () => app.proxy.close())
    return app.start()
  }

  async start() {
    const port = await freePort()
    this.url = `http://127.0.0.1:${port}`
    const settings = [`APP_DATA=${this.dir}`, `APP_PORT=${port}`, `UPLOAD_PORT=${this.uploadPort}`,
      `TALLYMAN_PUBLIC_URL=${this.proxy.url}`]
    return this.launch('env', [...settings, process.execPath, START], () => this.log.includes(`Open ${this.url}/`))
  }

  async signIn(user, page) {
    if (!page) {
      page = await (await launched()).newPage()
      page.setDefaultTimeout(HANG_MS)
      page.on('dialog', (dialog) => dialog.accept())
    }
    await page.goto(this.url)
    await page.getByText(`Sign in as user ${user}`).click()
    await page.getByText(`Files of user ${user}`).waitFor()
    return page
  }

  // On disk, because Uppy recognises a file by its modification time too.
  file(name, size) {
    fs.writeFileSync(`${this.dir}/${name}`, randomBytes(size))
    return `${this.dir}/${name}`
  }

  delivered(user) {
    return fs.readdirSync(`${this.dir}/delivered/${user}`).sort()
  }

  // At the destination and in Tallyman.
  copies(user, id) {
    return [...this.delivered(user), ...fs.readdirSync(`${this.dir}/tallyman/uploads`)]
      .filter((name) => name.startsWith(`${id}-`) || name === id)
  }

  cli(...args) {
    execFileSync(process.env.TALLYMAN, [...args, '--data', `${this.dir}/tallyman`], { stdio: 'pipe' })
  }

  async notify(data, secret = JSON.parse(fs.readFileSync(`${this.dir}/pipeline.json`)).secret) {
    const { Webhook } = createRequire(START)('standardwebhooks')
    const body = JSON.stringify({ type: 'artifact.verified', data })
    const now = new Date()
    const headers = { 'Content-Type': 'application/json', 'webhook-id': 'm', 'webhook-timestamp': Math.floor(now / 1000),
      'webhook-signature': new Webhook(secret).sign('m', now, body) }
    return (await request(`${this.url}/webhook`, { method: 'POST', headers, body })).status
  }
}

const choose = (page, ...files) => page.setInputFiles('input', files)
const linkTo = (page, file) => page.getByRole('link', { name: file.split('/').pop(), exact: true })
const statusOf = (page, method, url, headers) =>
  page.evaluate(async ([url, init]) => (await fetch(url, init)).status, [url, { method, headers }])
const listed = (page, user) =>
  page.evaluate(async (url) => (await (await fetch(url)).json()).map((file) => file.name).sort(), `/users/${user}/files`)

async function clickDelete(page, file) {
  await page.locator('li', { has: linkTo(page, file) }).getByText('Delete').click()
  await linkTo(page, file).waitFor({ state: 'detached' })
}

// Returns the file's ID.
async function checkDownload(page, file) {
  const [download] = await Promise.all([page.waitForEvent('download'), linkTo(page, file).click()])
  assert.ok(fs.readFileSync(await download.path()).equals(fs.readFileSync(file)), `the content of ${file}`)
  return download.url().split('/').pop()
}

standalone('example application: two users upload, download and delete only their own files', async (world) => {
  const app = await App.open(world)
  const [one, two] = [await app.signIn(1), await app.signIn(2)]
  const [photo, sameSize, empty] = [app.file('a.png', 100), app.file('<b>Größe 1.PDF', 100), app.file('empty.pdf', 0)]
  await choose(one, photo, sameSize)
  await choose(two, empty)
  const id = await checkDownload(one, photo)
  await checkDownload(one, sameSize)
  const emptyId = await checkDownload(two, empty)
  assert.deepEqual(app.delivered(2), [`${emptyId}-empty.pdf`, `${emptyId}-empty.pdf.manifest.jsonl`])

  for (const [page, self, owner, file] of [[two, 2, 1, id], [one, 1, 2, emptyId]]) {
    for (const method of ['GET', 'DELETE']) {
      assert.equal(await statusOf(page, method, `/users/${owner}/files/${file}`), 403)
      assert.equal(await statusOf(page, method, `/users/${self}/files/${file}`), 404)
      assert.equal((await request(`${app.url}/users/${owner}/files/${file}`, { method })).status, 403)
    }
    for (const method of ['GET', 'POST']) assert.equal(await statusOf(page, method, `/users/${owner}/files`), 403)
    assert.equal(await statusOf(page, 'DELETE', `${app.proxy.url}/files/${file}`, { 'Tus-Resumable': '1.0.0' }), 403)
    assert.equal((await request(`${app.proxy.url}/api/v1/artifacts/${file}`, { method: 'DELETE' })).status, 401)
  }
  const notice = { object_id: id, filename: 'a.png', identifier: '1', remote_name: `${id}-a.png`, metadata: { user: '1' } }
  assert.equal(await app.notify({ ...notice, object_id: 'x', metadata: { user: '2' } }, 'whsec_d3Jvbmc='), 401)
  assert.equal(await app.notify({ ...notice, metadata: null }), 422)
  assert.equal(await app.notify(notice), 204) // a repeated notice

  const create = (size, metadata) =>
    statusOf(two, 'POST', '/users/2/files', { 'Upload-Length': size, 'Upload-Metadata': metadataHeader(metadata) })
  assert.equal(await create(100 * MIB + 1, { filename: 'a.png' }), 413)
  assert.equal(await create('', { filename: 'a.png' }), 400)
  assert.equal(await create(1, { filename: `${'a'.repeat(300)}.png` }), 400)
  assert.equal(await create(1, { filename: 'a.html', filetype: 'image/png' }), 415)
  assert.equal(await create(0, { filename: 'claimed.png', user: '1' }), 201)
  await linkTo(two, 'claimed.png').waitFor()
  await choose(two, app.file('a.html', 1))
  await two.getByText('a.html: You can only upload').waitFor()
  assert.deepEqual(await listed(two, 2), ['claimed.png', 'empty.pdf'])

  assert.equal(app.copies(1, id).length, 3)
  await clickDelete(one, photo)
  await until('all copies are gone', () => app.copies(1, id).length === 0)
  assert.equal(await app.notify(notice), 204)
  assert.deepEqual(await listed(one, 1), ['<b>Größe 1.PDF'])
  await choose(one, photo)
  assert.notEqual(await checkDownload(one, photo), id)

  await app.stop()
  await app.start() // on another port
  await checkDownload(await app.signIn(2, two), empty)
  await choose(two, photo)
  await checkDownload(two, photo)
  await Promise.all([one.close(), two.close(), app.stop()])
}, { pool: POOL })

standalone('example application: a deletion works during a backup, and is repeated after a restore', async (world) => {
  const app = await App.open(world)
  const page = await app.signIn(1)
  const photo = app.file('a.png', 100)
  await choose(page, photo)
  const id = await checkDownload(page, photo)
  app.cli('backup', `${app.dir}/backup`)

  // Holds the lock that a backup has while it reads the files.
  const reader = spawn('flock', ['--shared', `${app.dir}/tallyman/receipts`, 'sh', '-c', 'echo locked; cat'])
  world.closing.push(() => reader.stdin.end())
  await once(reader.stdout, 'data')
  assert.equal(await statusOf(page, 'DELETE', `/users/1/files/${id}`), 204)
  assert.deepEqual(app.copies(1, id), [id])
  assert.deepEqual(await listed(page, 1), [])
  assert.equal(await statusOf(page, 'GET', `/users/1/files/${id}`), 404)

  await app.stop()
  fs.copyFileSync(photo, `${app.dir}/delivered/1/${id}-a.png`) // a transfer that arrived late
  reader.stdin.end()
  await app.start()
  const database = new DatabaseSync(`${app.dir}/app.sqlite`, { readOnly: true, timeout: HANG_MS })
  const isComplete = () => app.copies(1, id).length === 0 && database.prepare('SELECT path FROM files').get().path === null
  await until('the deletion is complete', isComplete)

  await app.stop()
  fs.rmSync(`${app.dir}/tallyman`, { recursive: true })
  app.cli('restore', `${app.dir}/backup`)
  assert.deepEqual(app.copies(1, id), [id])
  await app.start()
  app.cli('sinks', 'resume')
  app.cli('pipeline', 'resume', 'uploads', JSON.parse(fs.readFileSync(`${app.dir}/pipeline.json`)).id, '--reviewed')
  await until('the deletion is repeated', isComplete)
  assert.deepEqual(await listed(await app.signIn(1, page), 1), [])
  database.close()
  await Promise.all([page.close(), app.stop()])
}, { pool: POOL })

standalone('example application: a deletion works while too many others are waiting', async (world) => {
  const app = await App.open(world)
  const page = await app.signIn(1)
  const photo = app.file('a.png', 100)
  await choose(page, photo)
  const id = await checkDownload(page, photo)

  // Temporary names count towards the limit of waiting requests, and stay for an hour.
  const requests = `${app.dir}/tallyman/requests`
  const waiting = Array.from({ length: 1000 }, (_, n) => `${requests}/.${String(n).padStart(32, '0')}.delete`)
  fs.mkdirSync(requests, { recursive: true })
  for (const path of waiting) fs.writeFileSync(path, '{}\n')
  assert.throws(() => app.cli('artifact', 'delete', id, '--yes', '--retry', '0'), /wait for a running backup/)
  assert.equal(await statusOf(page, 'DELETE', `/users/1/files/${id}`), 204)
  assert.equal(await statusOf(page, 'GET', `/users/1/files/${id}`), 404)
  assert.deepEqual(app.copies(1, id), [id])

  for (const path of waiting) fs.rmSync(path)
  await until('all copies are gone', () => app.copies(1, id).length === 0)
  await Promise.all([page.close(), app.stop()])
}, { pool: POOL })

standalone('example application: the page survives being offline, and confirms an upload before its delivery', async (world) => {
  const app = await App.open(world)
  const page = await app.signIn(1)
  const warning = page.getByText('The list may be out of date')
  await page.context().setOffline(true)
  await warning.waitFor()
  await page.context().setOffline(false)
  await warning.waitFor({ state: 'detached' })

  const photo = app.file('a.png', 100)
  app.cli('sinks', 'pause')
  await choose(page, photo)
  await page.getByText('a.png is uploaded').waitFor()
  app.cli('sinks', 'resume')
  await checkDownload(page, photo)
  await Promise.all([page.close(), app.stop()])
}, { pool: POOL })

standalone('example application: an upload resumes after a reload, but not for another user', async (world) => {
  const app = await App.open(world)
  const patches = () => app.proxy.requests.filter(({ method }) => method === 'PATCH')
  app.proxy.rules = [{ match: ({ method }) => method === 'PATCH', times: 1, stall: MIB }]
  const video = app.file('a.mp4', 3 * MIB)
  const page = await app.signIn(1)
  await choose(page, video)
  await app.proxy.stalled
  const [{ path }] = patches()
  await page.reload()
  await until('the first part is stored', async () =>
    (await request(app.proxy.url + path, { method: 'HEAD' })).headers['upload-offset'] === `${MIB}`)

  await choose(await app.signIn(2, page), video)
  assert.notEqual(`/files/${await checkDownload(page, video)}`, path)
  await choose(await app.signIn(1, page), video)
  assert.equal(`/files/${await checkDownload(page, video)}`, path)
  assert.equal(patches().at(-1).headers['upload-offset'], `${MIB}`)

  app.proxy.rules = [{ match: ({ method }) => method === 'PATCH', times: 1, answer: 400 }]
  const failing = app.file('b.mp4', 10)
  await choose(page, failing)
  await page.getByText('response code: 400').waitFor()
  await choose(page, failing)
  await checkDownload(page, failing)
  await Promise.all([page.close(), app.stop()])
}, { pool: POOL })
