// Finds the browser snippets that the project prints, so that a new one is tested without being listed anywhere.
import fs from 'node:fs'

const BROWSER_LANGUAGE = /^(html|jsx?|javascript|tsx?|typescript)$/
const BROWSER_CODE = /<script|posthog\.init\(|api_host\s*:|cdnURL\s*:|configUrl\s*:|AnalyticsBrowser\.|new (Uppy|RudderAnalytics)\b/
const FENCE = /^ *```(\w*).*\n([^]*?)^ *```$/gm

const read = (file) => fs.readFileSync(`${process.env.ROOT}/${file}`, 'utf8')

function ofPage(where) {
  const text = read(where)
  const blocks = [...text.matchAll(FENCE)].map(([, language, code]) => ({ language, code }))
  const spans = [...text.replace(FENCE, '').matchAll(/`([^`]+)`/g)].map(([, code]) => ({ language: '', code }))
  return [...blocks, ...spans]
    .filter(({ language, code }) => BROWSER_LANGUAGE.test(language) || BROWSER_CODE.test(code))
    .filter(({ code }) => !code.includes('new EventSource(')) // reads the history, and sends nothing
    .filter(({ code }) => !code.includes('from "tallyman"')) // the history client has tests of its own
    .filter(({ code }) => !/createUpload|sendUpload/.test(code)) // tus_backend.mjs runs these
    .map(({ code }) => ({ where, code }))
}

// [{ where, code }] of the README, the manual and `make run`.
export function printedSnippets() {
  const pages = fs.readdirSync(`${process.env.ROOT}/docs`, { recursive: true }).filter((name) => name.endsWith('.md'))
  const run = read('scripts/run').split('\n').filter((line) => BROWSER_CODE.test(line))
  return [
    ...['README.md', ...pages.map((name) => `docs/${name}`)].flatMap(ofPage),
    ...run.map((line) => ({ where: 'scripts/run', code: line.trim().replace(/^\S+ +/, '') })),
  ]
}

// The same for the console's Setup tab, with the token and the server's address already in place.
export async function consoleSnippets(page, server, token, cookieless = false) {
  await page.goto(`${server.url}/console/`)
  const all = await page.evaluate(`import('./setup.js').then(({ setupTab }) => {
    const [card] = setupTab(undefined, { capture_token: '${token}', cookieless: ${cookieless} })
    const select = card.querySelector('select')
    return [...select.options].map(({ value }) => {
      select.value = value
      select.dispatchEvent(new Event('change'))
      return { where: 'console: ' + value, code: card.querySelector('pre').textContent }
    })
  })`)
  return all.filter(({ where }) => !/, (Node\.js|Python)$/.test(where))
}

export const isUpload = ({ code }) => code.includes('new Uppy')

export const withAddress = (code, url) =>
  code.replace(/http:\/\/127\.0\.0\.1:8080|http:\/\/\$listen|https:\/\/[\w.]+\.example(\.com)?/g, url)
