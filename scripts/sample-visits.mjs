// node scripts/sample-visits.mjs SOCKET TOKEN END: sends the sample data of `make run`, and prints the number of events.
//
// Made-up people browse a coffee shop for the 64 days before the time END. Each page runs the server's own site script in a
// model of a browser. The same END gives the same events with the same UUIDs, so a second run stores nothing.
//
// The story: traffic grows steadily and dips at weekends. A newsletter goes out on Tuesdays, and one article was on
// Hacker News. Phones reach the checkout as often as computers, but finish it less often. Buyers sign in, and some return.
import http from 'node:http';
import { text } from 'node:stream/consumers';

const [socketPath, token, endText] = process.argv.slice(2);
const [SECOND, HOUR, DAY] = [1e3, 36e5, 864e5];
const END = Date.parse(endText);
const DAYS = 64;
const HOST = 'shop.example';
const ARTICLE = '/blog/how-we-roast';
const EVENTS_PER_REQUEST = 1000;

/** @typedef {Record<string, any>} Json */
/** @typedef {{ address: string, agent: string, zone: string, cookie: string, user?: string }} Person */
/** @typedef {{ at: number, person: Person, path: string, referrer: string }} Plan */

// Tables of weights.
const PRODUCTS = { '/coffee/house-blend': 10, '/coffee/ethiopia': 6, '/coffee/colombia': 4, '/coffee/decaf': 2, '/gear/grinder': 3 };
const LANDINGS = { '/': 24, '/coffee': 8, '/blog/brewing-guide': 9, [ARTICLE]: 3, ...PRODUCTS };
const REFERRERS = {
  'https://www.google.com/': 42, '': 26, 'https://www.instagram.com/': 11, 'https://duckduckgo.com/': 7, 'https://www.reddit.com/': 6,
  'https://www.bing.com/': 4, 'https://chatgpt.com/': 4,
};
const ZONES = {
  'Europe/Berlin': 30, 'America/New_York': 18, 'Europe/London': 16, 'Europe/Amsterdam': 10, 'Europe/Paris': 8, 'Europe/Vienna': 6,
  'America/Toronto': 5, 'Europe/Stockholm': 4, 'Asia/Tokyo': 3,
};
const AGENTS = {
  'Mozilla/5.0 (Windows NT 10.0) Chrome/140.0.0.0 Safari/537.36': 28,
  'Mozilla/5.0 (Windows NT 10.0; rv:143.0) Gecko/20100101 Firefox/143.0': 9,
  'Mozilla/5.0 (Macintosh) Version/26.0 Safari/605.1.15': 15,
  'Mozilla/5.0 (iPhone) Version/26.0 Mobile Safari/604.1': 27,
  'Mozilla/5.0 (Linux; Android 10) Chrome/140.0.0.0 Mobile Safari/537.36': 21,
};

let state = 1;

/** Mulberry32. @returns {number} */
function random() {
  state = (state + 0x6d2b79f5) | 0;
  let bits = Math.imul(state ^ (state >>> 15), state | 1);
  bits ^= bits + Math.imul(bits ^ (bits >>> 7), bits | 61);
  return ((bits ^ (bits >>> 14)) >>> 0) / 2 ** 32;
}

/** @type {(share: number) => boolean} */
const chance = (share) => random() < share;
/** @type {(low: number, high: number) => number} */
const between = (low, high) => low + Math.floor(random() * (high - low));

/** @param {Record<string, number>} weights @returns {string} */
function pick(weights) {
  let left = random() * Object.values(weights).reduce((sum, weight) => sum + weight);
  return Object.keys(weights).find((key) => (left -= weights[key]) < 0) ?? '';
}

/** Sends a GET, or a POST if there is a body. @param {string} path @param {string} [body] @returns {Promise<string>} */
async function request(path, body) {
  /** @type {http.IncomingMessage} */
  const response = await new Promise((resolve, reject) => {
    http.request({ socketPath, path, method: body ? 'POST' : 'GET' }, resolve).on('error', reject).end(body);
  });
  const content = await text(response);
  if (response.statusCode !== 200) throw new Error(`${path}: ${response.statusCode} ${content}`);
  return content;
}

const runScript = new Function('window', 'addEventListener', 'Date', 'fetch', 'crypto', 'performance', 'localStorage', 'queueMicrotask',
  await request('/static/site.js'));
/** @type {Json[]} */
const events = [];
/** @type {Person[]} */
const customers = [];

class Visit {
  /** @type {Json} */
  listeners = {};
  /** The page's `window.tallyman`. @type {unknown[][]} */
  calls = [];

  /** @param {Plan} plan */
  constructor(plan) {
    this.plan = plan;
    this.person = plan.person;
    this.now = plan.at;
  }

  // All events reach the server today and from here, so each names its own address and day for the daily ID.
  /** @param {Json} event */
  receive(event) {
    Object.assign(event.properties, { $ip: this.person.address, $cookieless_extra: String(Math.floor(this.plan.at / DAY)) });
    if (this.now <= END) events.push(event);
  }

  /** @param {string} path @param {string} referrer */
  load(path, referrer = `https://${HOST}/`) {
    const { person } = this;
    const scrollingElement = { scrollHeight: 3000, clientHeight: 1000, scrollTop: Math.min(between(0, 2600), 2000) };
    const document = {
      referrer, scrollingElement, currentScript: { src: `https://tally.example/static/site.js?key=${token}` },
      get cookie() {
        return person.cookie;
      },
      set cookie(value) {
        if (value.endsWith(`domain=${HOST}`)) person.cookie = value.includes('max-age=0') ? '' : value.split(';')[0];
      },
    };
    this.calls = person.user ? [['remember', true], ['identify', person.user]] : [];
    const window = {
      document, location: new URL(`https://${HOST}${path}`), history: {}, navigator: { userAgent: person.agent },
      Temporal: { Now: { timeZoneId: () => person.zone } }, tallyman: this.calls,
    };
    /** @type {(name: string, listener: unknown) => unknown} */
    const listen = (name, listener) => (this.listeners[name] = listener);
    /** @type {(url: URL, options: { body: string }) => Promise<never>} */
    const fetch = (_url, { body }) => {
      for (const event of JSON.parse(body).batch) this.receive(event);
      return new Promise(() => {});
    };
    const crypto = { getRandomValues: (/** @type {Uint8Array} */ bytes) => bytes.map(() => between(0, 256)) };
    const now = () => this.now;
    const Clock = Object.assign(function () {
      const date = new Date(now());
      return Object.assign(date, { getTimezoneOffset: () => 0 });
    }, { now });
    runScript(window, listen, Clock, fetch, crypto, { getEntriesByType: () => [] }, {}, (/** @type {() => void} */ task) => task());
  }

  /** @param {number} longest In seconds. */
  leave(longest) {
    this.now += between(2 * SECOND, longest * SECOND);
    this.listeners.pagehide();
    this.now += 200;
  }

  /** @param {string} path */
  go(path) {
    this.leave(70);
    this.load(path);
  }

  /** @param {unknown[]} call */
  push(...call) {
    this.now += between(3, 20) * SECOND;
    this.calls.push(call);
  }

  /** @param {string} product */
  order(product) {
    const { person } = this;
    this.push('track', 'add to cart', { product });
    if (chance(0.35)) return;
    this.go('/checkout');
    this.push('track', 'begin checkout');
    if (chance(person.agent.includes('Mobile') ? 0.55 : 0.25)) return;
    if (!person.user) {
      person.user = `customer-${customers.push(person)}`;
      this.push('remember', true);
      this.push('identify', person.user, { email: `${person.user}@example.org` });
    }
    this.go('/thanks');
    this.push('track', 'purchase', { product, revenue: product === 'grinder' ? 89 : 14 * between(1, 4), currency: 'EUR' });
  }

  browse() {
    let { path } = this.plan;
    this.load(path, this.plan.referrer);
    if (chance(path.startsWith('/blog/') ? 0.8 : 0.4)) return this.leave(9);
    if (chance(0.5) && path !== '/coffee') this.go((path = '/coffee'));
    if (chance(0.1)) this.go((path = '/shipping'));
    while (chance(path in PRODUCTS ? 0.25 : 0.85)) this.go((path = pick(PRODUCTS)));
    if (path in PRODUCTS && chance(this.person.user ? 0.6 : 0.3)) this.order(path.split('/')[2]);
    this.leave(60);
  }
}

let strangers = 0;

/** @returns {Person} */
function stranger() {
  return { address: `2001:db8:${(++strangers).toString(16)}::1`, agent: pick(AGENTS), zone: pick(ZONES), cookie: '' };
}

/** @param {number} age The number of days before END. @returns {Plan[]} */
function planDay(age) {
  const midnight = (Math.floor(END / DAY) - age) * DAY;
  const weekday = new Date(midnight).getUTCDay();
  const usual = (85 - 0.5 * age) * (weekday % 6 === 0 ? 0.75 : 1) * (0.92 + 0.16 * random());
  /** @type {(person: Person, path: string, referrer: string) => Plan} */
  const plan = (person, path, referrer) => ({ at: midnight + between(2 * HOUR, 13 * HOUR) + between(0, 10 * HOUR), person, path, referrer });
  /** @type {(count: number, make: () => Plan) => Plan[]} */
  const times = (count, make) => Array.from({ length: count }, make);
  const newsletter = '/coffee?utm_source=newsletter&utm_medium=email&utm_campaign=fresh-roast';

  return [
    ...times(usual, () => plan(stranger(), pick(LANDINGS), pick(REFERRERS))),
    ...times(weekday === 2 ? usual / 4 : 0, () => plan(stranger(), newsletter, '')),
    ...times({ 12: 90, 11: 35, 10: 10 }[age] ?? 0, () => plan(stranger(), ARTICLE, 'https://news.ycombinator.com/')),
    ...customers.filter(() => chance(0.025)).map((customer) => plan(customer, '/', '')),
  ];
}

for (let age = DAYS; age >= 0; age--) {
  for (const plan of planDay(age)) new Visit(plan).browse();
}
for (let first = 0; first < events.length; first += EVENTS_PER_REQUEST) {
  await request('/batch', JSON.stringify({ api_key: token, batch: events.slice(first, first + EVENTS_PER_REQUEST) }));
}
console.log(events.length);
