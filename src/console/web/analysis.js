// What traffic, trends, funnels and retention share: the period, the filters and the request.
import { api, projectPath } from './api.js';
import { button, empty, failure, field, link, loading, select, textField } from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';
import { count } from './format.js';
import { routeParams, setParams, withParams } from './route.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Content} Content */
/** @typedef {(changes: Record<string, string | string[]>) => void} Update Changes the URL's parameters and redraws. */

const RANGES = { 1: 'Today', 7: 'Last 7 days', 30: 'Last 30 days', 90: 'Last 90 days', 365: 'Last 365 days' };
const FILTER = 'filter.';
const WAITING_REFRESH_MS = 5000;

const localZone = () => Intl.DateTimeFormat().resolvedOptions().timeZone;

/** The request's fields for the period in the URL. @param {URLSearchParams} params */
export function period(params) {
  const [from, to] = [params.get('from'), params.get('to')];
  const timezone = params.get('timezone') ?? localZone();
  return from && to ? { from, to, timezone } : { days: Number(params.get('days') ?? 30), timezone };
}

/**
 * The chosen interval, or the shortest that gives at most `most` of them.
 * @param {URLSearchParams} params @param {number} [most]
 */
export function intervalOf(params, most = 100) {
  const { from, to, days } = period(params);
  const length = from && to ? (Date.parse(to) - Date.parse(from)) / 864e5 + 1 : Number(days);
  return params.get('interval') ??
    (24 * length <= most ? 'hour' : length <= most ? 'day' : length <= 7 * most ? 'week' : 'month');
}

/** The index of the interval that contains the current time, or -1. @param {string[]} starts @param {URLSearchParams} params */
export function currentInterval(starts, params) {
  const { to, timezone } = period(params);
  const today = new Date().toLocaleDateString('sv', { timeZone: timezone }); // YYYY-MM-DD
  if (to && to < today) return -1;
  return starts.findLastIndex((start) => (start.includes('T') ? Date.parse(start) <= Date.now() : start <= today));
}

/** @param {URLSearchParams} params @returns {Record<string, string>} */
export const filtersOf = (params) => Object.fromEntries([...params].flatMap(([name, value]) =>
  (name.startsWith(FILTER) ? [[name.slice(FILTER.length), value]] : [])));

/** The change that sets a filter, or removes it. @param {string} name @param {string} [value] */
export const filterChange = (name, value = '') => ({ [FILTER + name]: value });

/** @param {URLSearchParams} params @param {Update} update @param {(name: string, value: string) => string} describe */
export const filterChips = (params, update, describe) => Object.entries(filtersOf(params)).map(([name, value]) =>
  h('button', { type: 'button', class: 'chip filter', 'aria-label': `Remove filter: ${describe(name, value)}`,
    onclick: () => update(filterChange(name)) }, h('span', {}, describe(name, value))));

/** Marks a control that gets the focus back after a redraw. @template {Element} E @param {string} name @param {E} control */
export function named(name, control) {
  control.setAttribute('data-control', name);
  return control;
}

/** @param {string} label @param {Parameters<typeof select>} args */
export const choice = (label, ...args) => field(label, named(label, select(...args)));

/** @param {URLSearchParams} params @param {Update} update */
export function periodPicker(params, update) {
  const { from, to, days, timezone } = period(params);
  /** @param {FormData} data */
  async function action(data) {
    const [first, last] = [String(data.get('from')), String(data.get('to'))];
    if (first > last) throw new Error('The first day must not be after the last.');
    update({ from: first, to: last, days: '', interval: '' });
  }
  /** @type {Record<string, string>} */
  const ranges = { ...RANGES };
  const current = from ? 'dates' : String(days);
  ranges[current] ??= from ? `${from} to ${to}` : `Last ${days} days`;
  const range = select([...Object.entries(ranges), ['custom', 'Custom…']], current, (value) => {
    if (value !== 'custom') return update({ days: value, from: '', to: '', interval: '' });
    range.value = current;
    return ask({ title: 'Custom period', confirm: 'Apply', action }, div('pair',
      textField('First day', 'from', { type: 'date', required: true, value: from }),
      textField('Last day', 'to', { type: 'date', required: true, value: to })));
  });
  const zone = select([...new Set([timezone, localZone(), 'UTC'])].map((name) => [name, name]), timezone,
    (value) => update({ timezone: value }));
  range.ariaLabel = 'Period';
  zone.ariaLabel = 'Time zone';
  return div('row', zone.length > 1 && named('zone', zone), named('period', range));
}

export const nothingFound = () => empty('No matching events', 'Try a longer period or fewer filters.');

/** @param {string} project @param {Json} result */
const footnote = (project, { sql, delivery: { pending, quarantined = 0, error } }) => div('footnote',
  div('muted',
    pending > quarantined && `${count(pending - quarantined, 'event')} not included yet. ${error ? `${error} ` : ''}`,
    quarantined > 0 && `${count(quarantined, 'event')} in quarantine and not included.`),
  link('Open as SQL', withParams(`query/${project}`, { sql })));

/** @param {Json} result @param {Update} update */
const sampleNote = ({ sample_share: share }, update) => share < 1 && div('footnote',
  div('muted', `Estimated from a sample of ${Number((100 * share).toPrecision(3))}% of persons.`),
  button('Count exactly', () => update({ exact: '1' })));

/**
 * A page that shows the result of one operation for the parameters in the URL.
 * @param {AbortSignal} signal @param {string} project
 * @param {object} page
 * @param {string} page.operation
 * @param {(params: URLSearchParams) => Json} page.request
 * @param {(params: URLSearchParams, update: Update) => Content} page.controls
 * @param {(result: Json, params: URLSearchParams, update: Update) => Content} page.render
 */
export function analysis(signal, project, page) {
  const controls = div('stack');
  const output = div('stack result', loading());
  let running = new AbortController();
  /** @type {{ body: string, result: Json } | undefined} */
  let latest;
  let timer = 0;

  /** @param {Element} region @param {Content[]} content */
  function redraw(region, ...content) {
    const focused = region.contains(document.activeElement) && document.activeElement?.getAttribute('data-control');
    replace(region, ...content);
    if (focused) /** @type {HTMLElement | null} */ (region.querySelector(`[data-control="${CSS.escape(focused)}"]`))?.focus();
  }

  /** @param {boolean} [fresh] Whether to repeat an unchanged request. */
  async function load(fresh) {
    clearTimeout(timer);
    running.abort();
    running = new AbortController();
    const current = AbortSignal.any([signal, running.signal]);
    const params = routeParams();
    const body = JSON.stringify({ ...page.request(params), exact: params.has('exact') || undefined });
    output.ariaBusy = String(!fresh);
    try {
      const result = !fresh && latest?.body === body ? latest.result
        : await api(`${projectPath(project)}/${page.operation}`, { method: 'POST', body, signal: current });
      if (current.aborted) return;
      latest = { body, result };
      redraw(output, sampleNote(result, update), page.render(result, params, update), footnote(project, result));
      // Analyses are too costly to repeat, except while a project waits for its first event.
      if (!result.delivery.last_success) timer = setTimeout(() => signal.aborted || load(true), WAITING_REFRESH_MS);
    } catch (error) {
      if (current.aborted) return;
      replace(output, failure(error, () => load(true)),
        params.has('exact') && button('Allow a sample', () => update({ exact: '' })));
    }
    output.ariaBusy = null;
  }

  function draw() {
    const refresh = named('refresh', button('Refresh', () => load(true)));
    redraw(controls, page.controls(routeParams(), update));
    controls.querySelector('[data-control="period"]')?.after(refresh);
    load();
  }

  /** @type {Update} */
  function update(changes) {
    setParams(changes);
    draw();
  }

  draw();
  return [controls, output];
}
