// examples/upload-app, installed from its own lock file, with two users in Chromium.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { createRequire } from 'node:module'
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

  const copies = () => [...app.delivered(1), ...fs.readdirSync(`${app.dir}/tallyman/uploads`)]
    .filter((name) => name.startsWith(`${id}-`) || name === id)
  assert.equal(copies().length, 3)
  await one.locator('li', { has: linkTo(one, photo) }).getByText('Delete').click()
  await linkTo(one, photo).waitFor({ state: 'detached' })
  assert.deepEqual(copies(), [])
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
