// The metadata that a backend gives an upload reaches its webhook, whatever the sender claims later.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import http from 'node:http'
import { json } from 'node:stream/consumers'
import { TALLYMAN, Tallyman, until } from './server.mjs'
import { standalone } from './standalone.mjs'
import { POOL, idOf, metadataHeader } from './tus_kit.mjs'
import { begin } from './tus_node.mjs'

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
  const [exact, empty, long] = await Promise.all([['Zoë', 100], ['bo', 0], ['di', 100]].map(async ([user, size]) => {
    const created = await fetch(`${server.url}/files/?project=videos`, {
      method: 'POST',
      headers: { Authorization: `Bearer ${token}`, 'Tus-Resumable': '1.0.0', 'Upload-Length': size,
        'Upload-Metadata': metadataHeader({ user }) },
    })
    return new URL(created.headers.get('Location'), server.url).href
  }))

  const headers = { 'Upload-Metadata': metadataHeader({ user: 'another' }) }
  const { log } = await begin(Buffer.alloc(200), { uploadUrl: long, chunkSize: 50, headers }).done
  assert.deepEqual(log.map((request) => request.status), [200, 204, 204, 413])
  await begin(Buffer.alloc(100), { uploadUrl: exact }).done

  await until('the retention has ended',
    () => [exact, empty, long].every((url) => !fs.existsSync(`${server.data}/uploads/${idOf(url)}.info`)))
  await server.stop()
  await start()
  await cli('pipeline', 'resume', 'videos', hook.id)
  await until('all notices have arrived', () => Object.keys(notices).length === 3)
  assert.deepEqual([exact, empty, long].map((url) => notices[idOf(url)]), [{ user: 'Zoë' }, { user: 'bo' }, { user: 'di' }])
}, { pool: POOL })
