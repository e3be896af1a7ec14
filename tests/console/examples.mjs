// The examples in Trends, with the events that posthog-js sends from a small site.
import assert from 'node:assert/strict';
import http from 'node:http';
import { test } from 'node:test';
import { HANG_MS } from '../../tests/clients/server.mjs';
import { choose, follow, shows } from './analytics.mjs';
import { audit, browser, click, dialog, open, page, post, see, server, until } from './fixture.mjs';

// posthog-js ignores automated browsers.
const USER_AGENT = 'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36';
function hideAutomation(userAgent) {
  Object.defineProperty(navigator, 'userAgent', { value: userAgent });
  Object.defineProperty(navigator, 'webdriver', { value: false });
  Object.defineProperty(navigator, 'userAgentData', { value: undefined });
}

// The page can scroll by 2,000 pixels. No link is followed.
const sitePage = (snippet) => `<!doctype html><head><title>Shop</title>${snippet}</head>
<body style="margin: 0; height: 2600px" onclick="event.preventDefault()"><nav style="position: fixed">
<a href="https://partner.example/offer">Partner</a>
<a href="/files/guide.pdf"><span>Guide</span></a>
<a href="https://cdn.example/app.ZIP?v=2">App</a>
<a href="/about">About</a>
<button class="zip-code">Find a shop</button>
<button onclick="history.pushState(null, '', '/pricing')">Pricing</button></nav>`;

async function visit(url, sent) {
  const visitor = await browser.newPage({ viewport: { width: 800, height: 600 } });
  visitor.setDefaultTimeout(HANG_MS);
  await visitor.addInitScript(hideAutomation, USER_AGENT);
  const scroll = (y) => visitor.evaluate((top) => new Promise((done) => {
    window.addEventListener('scroll', () => setTimeout(done), { once: true });
    window.scrollTo(0, top);
  }), y);
  await visitor.goto(url);
  await sent('$pageview', 1);
  for (const text of ['Partner', 'Partner', 'Guide', 'Guide', 'App', 'About', 'Find a shop']) await visitor.getByText(text).click();
  await scroll(500);
  await visitor.getByText('Pricing').click();
  await sent('$pageview', 2);
  await scroll(2000);
  await visitor.goto('about:blank');
  await sent('$pageleave', 1);
  await sent('$autocapture', 8);
  await visitor.close();
}

export function exampleTests() {
  test('time on page lists the most viewed page first, also once it is saved', async () => {
    const left = (path, seconds) => ({
      event: '$pageleave', distinct_id: 'ann', properties: { $prev_pageview_pathname: path, $prev_pageview_duration: seconds },
    });
    await post('/batch', { api_key: await server.project('blog'), batch: [left('/', 10), left('/', 20), left('/rare', 900)] });
    await server.cli('wait');
    const pages = page.locator('.totals td:first-child');
    await open('projects/blog/trends');
    await follow('Time on page');
    await shows(pages, ['/', '/rare']);
    await click('Save');
    await dialog.getByLabel('Name', { exact: true }).fill('Reading time');
    await click('Save report');
    await see('Report saved');
    await follow('Saved');
    await page.locator('.made time').waitFor();
    await shows(page.locator('.legend span'), ['/', '/rare']);
    await follow('Reading time');
    await page.waitForURL(/trends\?saved=/);
    await page.getByRole('combobox', { name: 'Measure' }).waitFor();
    await shows(pages, ['/', '/rare']);
    await choose('Measure', 'Sum');
    await shows(pages, ['/rare', '/']);
  });

  test('the examples show time on page, scroll depth, outbound links and downloads', async (t) => {
    const token = await server.project('shop');
    await open('projects/shop/setup');
    await see(token);
    const html = sitePage(await page.locator('pre').first().textContent());
    const site = http.createServer((_, response) => response.writeHead(200, { 'Content-Type': 'text/html' }).end(html));
    await new Promise((done) => site.listen(0, '127.0.0.1', done));
    t.after(() => site.close());
    const stored = (name) => server.query(`SELECT properties FROM events WHERE event = '${name}' ORDER BY timestamp`, 'shop');
    const sent = (name, count) => until(`${count} of ${name}`, async () => (await stored(name)).length === count, { pause: 500 });
    await visit(`http://127.0.0.1:${site.address().port}/`, sent);

    const column = (at) => page.locator(`.totals td:nth-child(${at})`);
    const table = async () => {
      const [names, values] = [await column(1).allTextContents(), await column(2).allTextContents()];
      return Object.fromEntries(names.map((name, at) => [name, values[at]]));
    };
    async function example(label, heading, expected) {
      await follow(label);
      await shows(page.locator('.totals th').first(), [heading]);
      await until(label, async () => {
        assert.deepEqual(await table(), expected);
        return true;
      });
      assert.match(page.url(), /[?&]days=7\b/);
      assert.equal(await page.locator('.problems').count(), 0);
      await audit(label);
    }
    const seconds = ({ properties }) => {
      const value = JSON.parse(properties).$prev_pageview_duration;
      return value.toLocaleString('en', { maximumFractionDigits: value < 1 ? 4 : 2 });
    };
    await open('projects/shop/trends?days=7');
    await example('Time on page', 'Page that was left',
      { '/': seconds((await stored('$pageview'))[1]), '/pricing': seconds((await stored('$pageleave'))[0]) });
    await example('Scroll depth', 'Page that was left', { '/': '0.25', '/pricing': '1' });
    await example('Outbound links', 'Outbound link', { 'https://partner.example/offer': '2', 'https://cdn.example/app.ZIP?v=2': '1' });
    await example('Downloads', 'Clicked text', { Guide: '2', App: '1' });
  });
}
