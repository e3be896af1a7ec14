// People with a known story browse a site with the site script, in a model of a browser.
//
// Reads { script, seed, people, days, start, mode } from standard input, and prints { events, truth }. `start` is a
// midnight in milliseconds. The site makes no call with the mode 'nothing', calls `identify` with 'identify', and
// both calls with 'remember'. The stories depend only on the seed.
import fs from 'node:fs'

const input = JSON.parse(fs.readFileSync(0, 'utf8'))
const [SECOND, MINUTE, HOUR, DAY] = [1e3, 6e4, 36e5, 864e5]
const HOST = 'shop.example'

// Mulberry32.
function generator(state) {
  return () => {
    state = (state + 0x6d2b79f5) | 0
    let bits = Math.imul(state ^ (state >>> 15), state | 1)
    bits ^= bits + Math.imul(bits ^ (bits >>> 7), bits | 61)
    return ((bits ^ (bits >>> 14)) >>> 0) / 2 ** 32
  }
}
const random = generator(input.seed)
const scriptRandom = generator(-input.seed) // the script's draws depend on the mode
const chance = (share) => random() < share
const between = (low, high) => low + Math.floor(random() * (high - low))
const pick = (values) => values[between(0, values.length)]

// ---- The people ----

const chrome = (system, version) => `Mozilla/5.0 (${system}) AppleWebKit/537.36 Chrome/${version}.0.0.0 Safari/537.36`
const COMPUTERS = [140, 140, 140, 139, 138].map((version) => chrome('Windows NT 10.0', version)).concat(
  chrome('Macintosh', 140), chrome('Macintosh', 139), `${chrome('Windows NT 10.0', 140)} Edg/140.0.0.0`,
  'Mozilla/5.0 (Windows NT 10.0; rv:143.0) Gecko/20100101 Firefox/143.0', 'Mozilla/5.0 (Macintosh) Version/26.0 Safari/605.1.15')
const PHONES = [140, 139].map((version) => `${chrome('Linux; Android 10', version)} Mobile`).concat(
  ['26.0', '18.6', '18.5'].map((version) => `Mozilla/5.0 (iPhone) Version/${version} Mobile Safari/604.1`))
const SOURCES = { Google: 'https://www.google.com/', Bing: 'https://www.bing.com/', Reddit: 'https://www.reddit.com/', $direct: '' }

let addresses = 0
const newAddress = () => `2001:db8:${(++addresses).toString(16)}::1`
const CARRIER = Array.from({ length: Math.ceil(input.people / 20) }, newAddress)
const newDevice = (isPhone, address) => ({ isPhone, address, agent: pick(isPhone ? PHONES : COMPUTERS), cookie: '', freeAt: 0, owners: 0 })

// Most live alone. Some households share a computer, and an office has ten people at one address.
function populate() {
  const people = []
  while (people.length < input.people) {
    const [address, size] = [newAddress(), chance(0.85) ? 1 : chance(0.85) ? 2 : 10]
    const shared = size === 2 && chance(0.2) && newDevice(false, address)
    for (let member = 0; member < size && people.length < input.people; member++) {
      const devices = [shared || newDevice(size < 10 && chance(0.4), address)]
      if (!devices[0].isPhone && chance(0.15)) devices.push(newDevice(true, newAddress()))
      for (const device of devices) device.owners++
      people.push({ id: `user-${people.length}`, devices, hasNeighbours: size > 1, isApp: chance(0.5), consents: chance(0.7), isKeen: chance(0.3) })
    }
  }
  return people
}

// A visit in fifty begins just before midnight.
function planVisits(person) {
  const visits = []
  let day = between(0, input.days)
  do {
    const time = chance(0.02) ? DAY - between(10, 90) * SECOND : between(7 * HOUR, 23 * HOUR)
    visits.push({ person, at: input.start + day * DAY + time, device: chance(0.7) ? person.devices[0] : person.devices.at(-1) })
    day += pick([0, 1, 1, 2, 4])
  } while (day < input.days && chance(person.isKeen ? 0.8 : 0.35))
  return visits
}

// ---- A browser's tab ----

const runScript = new Function('window', 'addEventListener', 'Date', 'fetch', 'crypto', 'performance', 'localStorage', 'queueMicrotask', input.script)
const events = []

class Tab {
  constructor({ person, device, at }) {
    Object.assign(this, { person, device, now: at, address: device.isPhone && chance(0.5) ? pick(CARRIER) : device.address })
  }

  // The server's date changes a daily ID. The simulated one is hashed as $cookieless_extra instead.
  receive(event) {
    const extra = [Math.floor(this.now / DAY), event.properties.$cookieless_extra].join()
    Object.assign(event.properties, { $ip: this.address, $cookieless_extra: extra, true_person: this.person.id, on_shared_device: this.device.owners > 1 })
    events.push(event)
  }

  // Loads a document, whose head makes `calls` before the script starts.
  load(path, referrer, calls) {
    this.leave()
    const [tab, location, listeners] = [this, new URL(`https://${HOST}${path}`), {}]
    const document = {
      referrer, currentScript: { src: 'https://tally.example/static/site.js?key=any' }, scrollingElement: { scrollHeight: 1, clientHeight: 1 },
      get cookie() {
        return tab.device.cookie
      },
      set cookie(text) {
        if (text.endsWith(`domain=${HOST}`)) tab.device.cookie = text.includes('max-age=0') ? '' : text.split(';')[0]
      },
    }
    const history = { pushState: (_state, _title, next) => (location.pathname = next) }
    const Temporal = { Now: { timeZoneId: () => 'UTC' } }
    this.window = { document, location, history, Temporal, navigator: { userAgent: this.device.agent }, tallyman: calls, listeners }
    const Clock = Object.assign(function () {
      return new Date(tab.now)
    }, { now: () => tab.now })
    const fetch = (_url, { body }) => (JSON.parse(body).batch.forEach((event) => tab.receive(event)), new Promise(() => {}))
    const crypto = { getRandomValues: (bytes) => bytes.map(() => 256 * scriptRandom()) }
    runScript(this.window, (name, listener) => (listeners[name] = listener), Clock, fetch, crypto, { getEntriesByType: () => [] }, {}, (task) => task())
  }

  route(path) {
    this.window.history.pushState(null, '', path)
  }

  push(call) {
    this.now++
    this.window.tallyman.push(call)
  }

  leave() {
    this.window?.listeners.pagehide()
    this.window = undefined
    this.now++
  }
}

// ---- A visit to the site ----

const truth = { people: input.people, visits: 0, bounces: 0, buyers: 0, neighbours: [] }

class Visit extends Tab {
  // An ordinary page names its user in its head. An app does so once it has loaded them.
  open(path, referrer = `https://${HOST}/`) {
    const { person, device } = this
    const identify = input.mode === 'nothing' ? [] : [['identify', device.user?.id ?? null]]
    const remember = input.mode === 'remember' && device.agreed ? [['remember', true]] : []
    this.load(path, referrer, person.isApp ? remember : [...remember, ...identify])
    this.now += 300
    if (person.isApp) identify.forEach((call) => this.push(call))
  }

  next(path) {
    this.now += between(5, 90) * SECOND
    if (this.person.isApp) this.route(path)
    else this.open(path)
  }

  // Half of the consent forms reload the page.
  askConsent() {
    const { person, device } = this
    if (device.agreed !== undefined) return
    device.agreed = person.consents
    this.now += 2 * SECOND
    if (device.agreed && chance(0.5)) this.open(this.window.location.pathname)
    else if (device.agreed && input.mode === 'remember') this.push(['remember', true])
  }

  setUser(user, path) {
    this.device.user = user
    this.now += between(5, 30) * SECOND
    if (!this.person.isApp) return this.open(path)
    if (input.mode !== 'nothing') this.push(['identify', user?.id ?? null])
    this.route(path)
  }

  // The visitor pays at a provider, which sends them back. The backend reports the purchase.
  buy(source) {
    const { person } = this
    this.next('/checkout')
    this.leave()
    this.now += between(40, 240) * SECOND
    if (this.device.isPhone && chance(0.3)) this.address = pick(CARRIER)
    this.open('/thanks', 'https://checkout.stripe.com/')
    events.push({ event: 'purchase', distinct_id: person.id, timestamp: new Date(this.now).toJSON(), properties: { true_person: person.id, true_source: source } })
    person.hasBought = true
    truth.buyers++
  }

  browse() {
    const { person, device } = this
    const source = person.hasAccount && chance(0.6) ? '$direct' : pick(Object.keys(SOURCES))
    this.open('/', SOURCES[source])
    if (chance(person.isKeen ? 0.15 : 0.6)) {
      this.now += between(1, 8) * SECOND
      return truth.bounces++
    }
    this.askConsent()
    if (device.user && device.user !== person) this.setUser(undefined, '/login')
    this.next('/pricing')
    if (!device.user && chance(0.1)) {
      this.next('/careers')
      this.push(['track', 'apply'])
    }
    if (!device.user && (person.hasAccount || (person.isKeen && chance(0.7)))) {
      this.next('/login')
      this.setUser(person, '/app')
      if (!person.hasAccount && person.hasNeighbours) truth.neighbours.push(person.id)
      person.hasAccount = true
    }
    for (let pages = between(0, 3); pages > 0; pages--) this.next(`/docs/${pages}`)
    if (device.user && !person.hasBought && chance(0.25)) this.buy(source)
    if (device.user && chance(device.owners > 1 ? 0.7 : 0.15)) this.setUser(undefined, '/goodbye')
    this.now += between(10, 60) * SECOND
  }
}

// Visits are over half an hour apart, unless they are those of two people on one computer.
for (const plan of populate().flatMap(planVisits).sort((a, b) => a.at - b.at)) {
  const { person, device } = plan
  const visit = new Visit({ ...plan, at: Math.max(plan.at, device.freeAt, person.freeAt ?? 0) })
  visit.browse()
  visit.leave()
  device.freeAt = visit.now + MINUTE
  person.freeAt = visit.now + 31 * MINUTE
  truth.visits++
}
console.log(JSON.stringify({ events: events.sort((a, b) => Date.parse(a.timestamp) - Date.parse(b.timestamp)), truth }))
