// Several events on one chart, and numeric filters.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WEEK, choose, event, follow, shows } from './analytics.mjs';
import { MARKUP, audit, click, dialog, open, page, post, see, server } from './fixture.mjs';

const totals = (...expected) => shows(page.locator('.totals td'), expected);
const options = (name) => page.getByRole('combobox', { name }).locator('option:not([hidden])').allTextContents();
async function addBound(opener, condition, number) {
  await click(opener);
  await choose('Property', 'amount');
  await choose('Condition', condition);
  const input = dialog.getByLabel('Number');
  await input.pressSequentially('49,9');
  assert.equal(await input.evaluate((element) => element.checkValidity()), false);
  await input.fill(number);
  await click('Apply');
  await dialog.waitFor({ state: 'detached' });
}
async function save() {
  await click('Save');
  await page.getByLabel('Name', { exact: true }).fill('Money');
  await click('Save report');
  await dialog.waitFor({ state: 'detached' });
  return (await server.api('/api/v1/projects/till/saved-reports')).reports[0].request;
}

export function comparisonTests() {
  test('a trend compares events and filters by numbers', async () => {
    await post('/batch', { api_key: await server.project('till'), batch: [
      event('order', 'ann', '24T10:00', { amount: 150, $el_text: 'Buy', $browser: 'Firefox', $lib: 'web' }),
      event('order', 'ann', '25T10:00', { amount: '99.50' }),
      event('order', 'bob', '25T11:00'),
      event(MARKUP, 'ann', '26T10:00', { amount: 120 }),
      event('signup', 'cy', '26T10:00'),
    ] });
    await server.cli('wait', '--project', 'till');
    await open(`projects/till/trends?event=order&${WEEK}`);
    await click('Add event');
    await choose('Event 2', MARKUP);
    await totals('order', '3', '2', MARKUP, '1', '1');
    assert.deepEqual((await options('Break down by')).slice(-4), ['Operating system', 'Profile value…', 'Other property…', 'Loading properties…']);
    await page.getByRole('combobox', { name: 'Break down by' }).focus();
    await page.getByText('Loading properties…').first().waitFor({ state: 'detached' });
    assert.deepEqual((await options('Break down by')).slice(-7),
      ['Browser', 'Operating system', 'Clicked text', 'amount', '$lib', 'Profile value…', 'Other property…']);
    await addBound('Add filter', 'is at least', '130');
    await totals('order', '1', '1');
    await addBound('Add filter', 'is at least', '99.5');
    await totals('order', '2', '1', MARKUP, '1', '1');
    await audit('several-events');

    const { events, event_breakdown: split, filters } = await save();
    assert.deepEqual([events, split, filters], [['order', MARKUP], true, { amount: { gte: '99.5' } }]);
    await follow('Saved');
    await see('amount is at least 99.5');
    await follow('Money');
    await see('Close saved report');
    await totals('order', '2', '1', MARKUP, '1', '1');
    await choose('Break down by', 'Nothing');
    await totals(`order, ${MARKUP}`, '3', '1');
    await choose('Event 2', '(remove)');
    await totals('order', '2', '1');
    const single = await save();
    assert.deepEqual([single.event, single.events, single.event_breakdown], ['order', undefined, undefined]);

    await open(`projects/till/funnels?step=order&step=order&${WEEK}`);
    await see('1 dropped off (50%)');
    await addBound('Filter step 2', 'is less than', '0');
    await see('2 dropped off (100%)');

    await open(`projects/till/traffic?${WEEK}`);
    await page.locator('.metrics').waitFor();
    await click('Add filter');
    assert.ok(!(await options('Condition')).includes('is at most'));
    await choose('Property', 'Profile value…');
    await choose('Condition', 'is at most');
    await audit('numeric-filter');
    await click('Cancel');
  });
}
