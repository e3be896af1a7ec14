// Prints the requests that the console makes for the pages of the project `bench`, as JSON.
//
//     node console_requests.mjs SIGN_IN_LINK USER
//
// It runs in the folder that has playwright-core.
import { createRequire } from 'node:module';

/** @typedef {{ method: string, target: string, body: string | null }} Recorded */

const { chromium } = createRequire(`${process.cwd()}/`)('playwright-core');
const [link, user] = process.argv.slice(2);
const PERIOD = 'days=28';
const TRAFFIC = `/bench/traffic?${PERIOD}`;
/** Each page's route, and the button that is measured instead of opening it. @type {Record<string, string[]>} */
const PAGES = {
  Projects: [''],
  Traffic: [TRAFFIC],
  'A click on a referrer': [TRAFFIC, 'Google'],
  'A click on a page': [TRAFFIC, '/pricing'],
  Trends: [`/bench/trends?${PERIOD}`],
  'Trends by a property': [`/bench/trends?${PERIOD}&event=order_placed&breakdown=plan`],
  Funnels: [`/bench/funnels?${PERIOD}`],
  Events: ['/bench/events'],
  Persons: ['/bench/persons'],
  'One person': [`/bench/persons?id=${user}`],
  Retention: [`/bench/retention?${PERIOD}`],
  'Searching persons': [`/bench/persons?search=${user}%40`],
};

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: ['--disable-gpu', '--disable-background-networking', '--disable-component-update', '--disable-sync'],
});
const context = await browser.newContext({ timezoneId: 'Europe/Berlin', locale: 'en-US' });
const page = await context.newPage();
page.setDefaultTimeout(600_000);

/** A page repeats some requests while it is open, and each counts once. @type {Map<string, Recorded>} */
const requests = new Map();
let unanswered = 0;
page.on('request', (/** @type {any} */ request) => {
  const { pathname, search } = new URL(request.url());
  const sent = { method: request.method(), target: pathname + search, body: request.postData() };
  if (pathname.startsWith('/api/v1/projects/bench/')) requests.set(JSON.stringify(sent), sent);
  unanswered++;
});
for (const end of ['requestfinished', 'requestfailed']) page.on(end, () => unanswered--);

/** One response can lead to the next request. */
async function settle() {
  await page.locator('main h1').first().waitFor();
  for (let quiet = 0; quiet < 5; ) {
    await page.waitForTimeout(100);
    quiet = unanswered > 0 || (await page.locator('.loading').count()) > 0 ? 0 : quiet + 1;
  }
}

await page.goto(link);
await settle();
/** @type {Record<string, Recorded[]>} */
const recorded = {};
for (const [name, [route, button]] of Object.entries(PAGES)) {
  await page.goto('about:blank'); // the console forgets its reports
  requests.clear();
  unanswered = 0;
  await page.goto(`${new URL(link).origin}/console/#/projects${route}`);
  await settle();
  if (button) {
    requests.clear();
    await page.getByRole('button', { name: button, exact: true }).first().click();
    await settle();
  }
  if (requests.size === 0) throw new Error(`${name} made no request`);
  recorded[name] = [...requests.values()];
}
await browser.close();
console.log(JSON.stringify(recorded));
