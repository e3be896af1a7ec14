// One server and one page for all tests. With SCREENSHOTS=FOLDER, audit() saves each view in three variants.
import assert from 'node:assert/strict';
import fs from 'node:fs';
import axe from 'axe-core';
import { chromium } from 'playwright-core';
import { HANG_MS, Tallyman, request, until } from '../../tests/clients/server.mjs';

export { until };

export const MARKUP = '<img src=x onerror=alert(1)>';
const DESKTOP = { width: 1280, height: 800 };
const VARIANTS = [['phone', 'light', { width: 375, height: 740 }], ['dark', 'dark', DESKTOP], ['light', 'light', DESKTOP]];

export const work = process.env.WORK;
export const server = new Tallyman(work, 'data');
export const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking',
    '--disable-component-update', '--disable-sync'],
});
export const page = await browser.newPage({ viewport: DESKTOP, timezoneId: 'Europe/Berlin', locale: 'en-US' });
page.setDefaultTimeout(HANG_MS);

const errors = [];
page.on('pageerror', (error) => errors.push(error.message));
page.on('console', (message) => /Content Security|Trusted/.test(message.text()) && errors.push(message.text()));
page.on('request', (sent) => sent.url().includes(server.url) || errors.push(sent.url()));

export const dialog = page.getByRole('dialog');
export const rows = page.locator('tbody tr');
export const rowCount = (count) => until(`${count} rows`, async () => (await rows.count()) === count);
export const open = (route) => page.goto(`${server.url}/console/#/${route}`);
export const see = (text, within = page) => within.getByText(text).first().waitFor();
export const click = (name, within = page) => within.getByRole('button', { name, exact: true }).first().click();

export async function signIn() {
  await page.goto((await server.cli('console')).trim());
  await see('Sign out');
}

export async function post(path, body) {
  const headers = { 'Content-Type': 'application/json' };
  const text = typeof body === 'string' ? body : JSON.stringify(body);
  const response = await request({ socketPath: `${server.data}/tallyman.sock`, path }, { method: 'POST', headers, body: text });
  assert.equal(response.status, 200, `${response.body}`);
}

export async function downloaded(name) {
  const [download] = await Promise.all([page.waitForEvent('download'), click(name)]);
  return fs.readFileSync(await download.path(), 'utf8');
}

// Checks accessibility and layout, and that no text became an element.
export async function audit(name) {
  await page.locator('.loading').first().waitFor({ state: 'detached' });
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  for (const [variant, colorScheme, viewport] of VARIANTS) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(viewport);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${variant}.png`, fullPage: true });
    if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) errors.push(`${variant}: too wide`);
    if (variant === 'light') continue; // the other two cover both colour schemes and both layouts
    errors.push(...await page.evaluate(async () => {
      const { violations } = await window.axe.run({ resultTypes: ['violations'], preload: false });
      return violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`);
    }));
  }
  assert.equal(await page.locator('main img[src="x"], dialog img').count(), 0);
  assert.deepEqual(errors.splice(0), [], name);
}
