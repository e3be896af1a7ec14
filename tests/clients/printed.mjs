// Finds the browser snippets that the project prints, so that a new one is tested without being listed anywhere.
import fs from 'node:fs'

const BROWSER_LANGUAGE = /^(html|jsx?|javascript|tsx?|typescript)$/
const BROWSER_CODE = /<script(?!>$)|posthog\.init\(|api_host\s*:|cdnURL\s*:|configUrl\s*:|AnalyticsBrowser\.|new (Uppy|RudderAnalytics)\b/
const FENCE = /^ *```(\w*).*\n([^]*?)^ *```$/gm

const read = (file) => fs.readFileSync(`${process.env.ROOT}/${file}`, 'utf8')

const guideBlock = (text) => [...read('docs/guides/capture.md').matchAll(FENCE)].find(([, , code]) => code.includes(text))[2]

export const siteTag = (url, token) => withToken(withAddress(guideBlock('/static/site.js'), url), token)

// The guide's snippet of posthog-js, with another line of options if one is given.
export function htmlSnippet(options = '') {
  const code = guideBlock('/static/array.js')
  return options ? code.replace(/( +)defaults: .*\n/, (line, indent) => line + indent + options) : code
}

function ofPage(where) {
  const text = read(where)
  const blocks = [...text.matchAll(FENCE)].map(([, language, code]) => ({ language, code }))
  const spans = [...text.replace(FENCE, '').matchAll(/`([^`]+)`/g)].map(([, code]) => ({ language: '', code }))
  const snippets = [...blocks, ...spans]
    .filter(({ language, code }) => BROWSER_LANGUAGE.test(language) || BROWSER_CODE.test(code))
    .filter(({ code }) => !code.includes('new EventSource(')) // reads the history, and sends nothing
    .filter(({ code }) => !code.includes('from "tallyman"')) // the history client has tests of its own
    .map(({ code }) => ({ code: /^\w+: /.test(code) ? htmlSnippet(code) : code }))
    .map(({ code }) => ({ code: code.startsWith('(window.tallyman') ? `${guideBlock('/static/site.js')}<script>${code}</script>` : code }))
  // The manual prints the code that records views once, for the SDKs that need it.
  const router = snippets.find(({ code }) => code.includes('function recordView'))
  return snippets.filter((snippet) => snippet !== router)
    .map(({ code }) => ({ where, code: code.includes('const analytics =') ? code + router.code : code }))
}

// [{ where, code }] of the README, the manual and `make demo`.
export function printedSnippets() {
  const pages = fs.readdirSync(`${process.env.ROOT}/docs`, { recursive: true }).filter((name) => name.endsWith('.md'))
  const run = read('scripts/demo').split('\n').filter((line) => BROWSER_CODE.test(line))
  return [
    ...['README.md', ...pages.map((name) => `docs/${name}`)].flatMap(ofPage),
    ...run.map((line) => ({ where: 'scripts/demo', code: line.trim().replace(/^.+? {2,}/, '') })),
  ]
}

// The same for the console's Setup tab, with the token and the server's address already in place.
export async function consoleSnippets(page, server, token, cookieless = false) {
  await page.goto(`${server.url}/console/`)
  const all = await page.evaluate(`import('./setup.js').then(({ setupTab }) => {
    const [card] = setupTab(undefined, { capture_token: '${token}', cookieless: ${cookieless} })
    const sdk = card.querySelector('select')
    return [...sdk.options].map(({ value }) => {
      sdk.value = value
      sdk.dispatchEvent(new Event('change'))
      return { where: 'console: ' + value, code: card.querySelector('pre').textContent }
    })
  })`)
  return all.filter(({ where }) => !/, (Node\.js|Python)$/.test(where))
}

export const guideSnippet = (url, token, options) => withToken(withAddress(htmlSnippet(options), url), token)

export const isUpload = ({ code }) => code.includes('new Uppy')

// A path below /t stands for the site's own proxy, whose recipes have a test of their own.
export const withAddress = (code, url) =>
  code.replace(/(?<=src=")\/t(?=\/)|http:\/\/127\.0\.0\.1:8080|http:\/\/\$listen|https:\/\/[\w.]+\.(example(\.com)?|posthog\.com)/g, url)

export const withToken = (code, token) => code.replace(/tmc_…|\$token|phc_Your\w+/g, token)

// The tag for loader.js, which blocks the page until the script loads or fails.
export const loaderSnippet = (url, token) => `<script src="${url}/static/loader.js"
  data-project-token="${token}" data-api-host="${url}" data-defaults="2025-05-24"></script>`
