// The blog of tests/blackbox/model/test_ordinary_month.py: its readers' pages run the site script, as the proxy serves it.
//
// Standard input has the script's address and the views. Standard output has the cookie that each view left, and the
// responses' statuses.
import { json } from 'node:stream/consumers'

const { source, views } = await json(process.stdin)
const runScript = new Function('window', 'addEventListener', 'fetch', 'localStorage', await (await fetch(source)).text())
const userAgent = 'Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 Chrome/140.0.0.0 Safari/537.36'
const [cookies, responses] = [[], []]

for (const { address, path, referrer, consents, cookie = '' } of views) {
  let stored = cookie
  const document = {
    referrer, currentScript: { src: source }, scrollingElement: { scrollHeight: 1, clientHeight: 1 },
    get cookie() {
      return stored
    },
    set cookie(text) {
      if (text.endsWith('domain=blog.example')) stored = text.includes('max-age=0') ? '' : text.split(';')[0]
    },
  }
  // A CDN names the reader, and nginx sees only the CDN.
  const throughCdn = (url, options) => {
    responses.push(fetch(url, { ...options, headers: { 'X-Forwarded-For': address } }))
    return responses.at(-1)
  }
  const window = {
    document, location: new URL(path, 'https://blog.example'), history: {}, navigator: { userAgent },
    tallyman: consents ? [['remember', true]] : [],
  }
  runScript(window, () => {}, throughCdn, {})
  await new Promise(setImmediate)
  await Promise.all(responses)
  cookies.push(stored)
}
console.log(JSON.stringify({ cookies, statuses: (await Promise.all(responses)).map(({ status }) => status) }))
