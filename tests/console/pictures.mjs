// Takes the manual's pictures of the sample data into the folder PICTURES. scripts/pictures runs this.
import { execFileSync } from 'node:child_process';
import { browser, open, page, server, signIn } from './fixture.mjs';

async function take(name, route, height) {
  await page.setViewportSize({ width: 1366, height });
  await open(route);
  await page.reload({ waitUntil: 'networkidle' });
  await page.locator('.loading').first().waitFor({ state: 'detached' });
  await page.screenshot({ path: `${process.env.PICTURES}/${name}.png` });
}

try {
  await server.start();
  const project = JSON.parse(await server.cli('project', 'create', 'demo', '--name', 'Demo shop', '--json'));
  execFileSync('node', ['../../scripts/sample-visits.mjs', `${server.data}/tallyman.sock`, project.capture_token, project.created_at]);
  await server.cli('wait');
  await signIn();
  await take('traffic', 'projects/demo', 876);
  await take('console', 'projects/demo/trends?event=purchase&count=sum&of=revenue&breakdown=$first_channel&interval=week', 1100);
  await take('funnel', 'projects/demo/funnels?step=$pageview&step=add to cart&step=begin checkout&step=purchase', 1010);
} finally {
  await browser.close();
  await server.stop();
}
