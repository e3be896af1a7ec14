// The uploads guide's backend and page, with tus-js-client in Chromium and a webhook.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import http from 'node:http'
import { json } from 'node:stream/consumers'
import { withPage } from './browser.mjs'
import { withAddress } from './printed.mjs'
import { TALLYMAN, Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'
import { POOL, idOf, metadataHeader } from './tus_kit.mjs'
import { begin } from './tus_node.mjs'

const guide = fs.readFileSync(`${process.env.ROOT}/docs/guides/uploads.md`, 'utf8')
const printed = (name) => [...guide.matchAll(/^```js\n([^]*?)^```/gm)].find(([, code]) => code.includes(name))[1]

standalone('tus-js-client: a backend creates uploads, and a late webhook names their users', async (world) => {
  const dir = fs.mkdtempSync(`${world.dir}/backend-`)
  const notices = {}
  const receiver = http.createServer(async (request, response) => {
    const { data } = await json(request)
    notices[data.object_id] = data.metadata
    response.end()
  })
  await once(receiver.listen(0, '127.0.0.1'), 'listening')
  const server = new Tallyman(world.dir, 'tus-backend')
  world.closing.push(() => server.stop(), () => receiver.close())
  execFileSync(TALLYMAN, ['pipeline', 'keygen', `${dir}/key`], { stdio: 'pipe' })
  fs.writeFileSync(`${dir}/url`, `http://127.0.0.1:${receiver.address().port}/`)
  const start = () => server.start('--engine', 'off', '--pipeline-key-file', `${dir}/key`, '--pipeline-allow', '127.0.0.1:*')
  const cli = async (...args) => JSON.parse(await server.cli(...args, '--json'))
  await start()
  await cli('project', 'create', 'videos', '--directory', dir, '--no-require-checksum', '--require-key', '--retention', '1s')
  const { token } = await cli('key', 'create', 'videos', '--name', 'backend', '--scopes', 'artifacts:write')
  const hook = await cli('pipeline', 'create', 'videos', '--source', 'artifacts', '--url-file', `${dir}/url`)
  await cli('pipeline', 'pause', 'videos', hook.id)
  const backend = `export ${withAddress(printed('createUpload'), server.url)}`
  const { createUpload } = await import(`data:text/javascript,${encodeURIComponent(backend)}`)
  const [exact, empty, short, long] = await Promise.all([['Zoë', 100], ['bo', 0], ['cy', 100], ['di', 100]]
    .map(([user, size]) => createUpload(token, user, 'a.mov', size)))

  const headers = { 'Upload-Metadata': metadataHeader({ user: 'another' }) }
  const { log } = await begin(Buffer.alloc(200), { uploadUrl: long, chunkSize: 50, headers }).done
  assert.deepEqual(log.map((request) => request.status), [200, 204, 204, 413])
  const { page, leave } = await withPage(`${printed('sendUpload')}\nwindow.send = sendUpload`)
  try {
    const send = (url, size) => page.evaluate(`send(new File([new Uint8Array(${size})], 'a.mov'), '${url}')`)
    assert.equal((await send(exact, 100)).object_id, idOf(exact))
    assert.equal((await send(empty, 0)).object_id, idOf(empty))
    await assert.rejects(send(short, 60), /not accepted/)
    await assert.rejects(send(long, 200), /not accepted/)
  } finally {
    await leave()
  }

  await until('the retention has ended',
    () => [exact, empty, long].every((url) => !fs.existsSync(`${server.data}/uploads/${idOf(url)}.info`)))
  await server.stop()
  await start()
  await cli('pipeline', 'resume', 'videos', hook.id)
  await until('all notices have arrived', () => Object.keys(notices).length === 3)
  assert.deepEqual([exact, empty, long].map((url) => notices[idOf(url)]), [{ user: 'Zoë' }, { user: 'bo' }, { user: 'di' }])
}, { pool: POOL })
