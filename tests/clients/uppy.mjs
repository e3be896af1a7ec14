// Unmodified Uppy with its tus plugin in headless Chromium, on another origin than the server.
import assert from 'node:assert/strict'
import path from 'node:path'
import { bundle, withPage } from './browser.mjs'
import { isUpload, printedSnippets, withAddress } from './printed.mjs'
import { standalone } from './standalone.mjs'
import { POOL, api, arrived, idOf, newFile, throughProxy, tusServer } from './tus_kit.mjs'

const source = `import Uppy from '@uppy/core'
import Tus from '@uppy/tus'
const input = Object.assign(document.createElement('input'), { type: 'file', id: 'file', multiple: true })
document.body.append(input)
window.upload = async (project, options) => {
  const uppy = new Uppy({ meta: { project } }).use(Tus, options)
  const receipts = {}
  uppy.on('upload-success', (file, response) => {
    receipts[file.id] = response.body.xhr.getResponseHeader('Artifact-Receipt')
  })
  for (const file of input.files) uppy.addFile(file)
  await uppy.upload()
  return uppy.getFiles().map((file) => ({ url: file.uploadURL, error: file.error, receipt: receipts[file.id] }))
}`

let projects = 0
function withUppy(what, rules, run) {
  standalone(`Uppy in Chromium: ${what}`, (world) => throughProxy(world, rules, async (t) => {
    const project = `uppy-${++projects}`
    await t.server.cli('project', 'create', project, '--no-require-key', '--directory', t.directory, '--no-require-checksum', '--json')
    const { page, leave } = await withPage(source)
    const upload = async (sizes, options) => {
      const files = await Promise.all(sizes.map((size) => newFile(t, size)))
      await page.setInputFiles('#file', files.map((file) => file.path))
      const results = await page.evaluate(`upload('${project}', ${JSON.stringify({ endpoint: t.endpoint, ...options })})`)
      return files.map((file, i) => ({ file, ...results[i] }))
    }
    try {
      await run({ ...t, project, upload })
      assert.deepEqual(page.errors, [])
    } finally {
      await leave()
    }
  }), { pool: POOL })
}

async function delivered(t, results) {
  for (const { file, url, error, receipt } of results) {
    assert.ok(receipt, error ?? 'the page can read the receipt')
    await arrived(t, url, file, { header: receipt, name: path.basename(file.path) })
  }
}

withUppy('several files, with a failed request', [{ match: (r) => r.method === 'PATCH', times: 1, answer: 503 }],
  async (t) => {
    await delivered(t, await t.upload([300000, 0, 1000], { chunkSize: 200000 }))
    const count = (method) => t.proxy.requests.filter((r) => r.method === method).length
    assert.deepEqual([count('POST'), count('HEAD')], [3, 1])
  })

withUppy('parallelUploads, with a failed request', [{ match: (r) => r.method === 'PATCH', times: 1, answer: 503 }],
  async (t) => {
    await delivered(t, await t.upload([700001], { parallelUploads: 3, chunkSize: 200000 }))
    assert.equal(t.proxy.requests.filter((r) => r.method === 'POST').length, 4)
  })

withUppy('a project that requires a key', [], async (t) => {
  await t.server.cli('project', 'set', t.project, '--require-key', '--json')
  const key = await t.server.cli('key', 'create', t.project, '--name', 'page', '--scopes', 'artifacts:write', '--json')
  const headers = { Authorization: `Bearer ${JSON.parse(key).token}` }
  const refusal = async (options) => (await t.upload([1000], options))[0].error
  assert.match(await refusal({}), /ERR_UNAUTHORIZED: .*artifacts:write/)
  assert.match(await refusal({ parallelUploads: 2 }), /ERR_UNAUTHORIZED: .*artifacts:write/)
  const named = { endpoint: `${t.endpoint}/?project=${t.project}`, parallelUploads: 2 }
  const before = t.proxy.requests.length
  assert.match(await refusal(named), /ERR_UNAUTHORIZED: .*artifacts:write/)
  assert.ok(t.proxy.requests.slice(before).every((r) => r.passed === 0), 'no bytes were sent')
  await delivered(t, await t.upload([1000], { ...named, headers }))
  await delivered(t, await t.upload([1000], { headers }))
})

standalone('Uppy in Chromium: the printed snippets send a file again, to the same project or another', async (world) => {
  const t = await tusServer(world)
  const keys = {}
  for (const name of ['videos', 'clips']) {
    await t.server.cli('project', 'create', name, '--directory', t.directory, '--no-require-checksum', '--json')
    keys[name] = JSON.parse(await t.server.cli('key', 'create', name, '--scopes', 'artifacts:write', '--json')).token
  }
  const snippets = printedSnippets().filter(isUpload)
  assert.ok(snippets.length > 0)
  const { page, leave } = await withPage(source)
  try {
    for (const { where, code } of snippets) {
      const file = await newFile(t, 1000)
      const urls = new Set()
      for (const project of ['videos', 'clips', 'videos']) {
        await page.reload()
        await page.setInputFiles('#file', file.path)
        const printed = withAddress(code, t.server.url).replaceAll('videos', project).replace('KEY', keys[project])
        await page.addScriptTag({ content: await bundle(`${printed}\nwindow.uppy = uppy`) })
        const url = await page.evaluate('uppy.addFile(file.files[0]); uppy.upload().then((r) => r.successful[0].uploadURL)')
        assert.equal(JSON.parse((await api(t, 'artifacts', idOf(url))).text).project, project, where)
        await arrived(t, url, file, { name: path.basename(file.path) })
        urls.add(url)
      }
      assert.equal(urls.size, 3, where)
    }
  } finally {
    await leave()
  }
}, { pool: POOL })
