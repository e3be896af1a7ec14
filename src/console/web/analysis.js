// What traffic, trends, funnels and retention share: the toolbar, the request and the notes around the result.
import { anySignal, can, canSave, isShared } from './api.js';
import {
  badge,
  button,
  empty,
  failure,
  link,
  loading,
  named,
  notice,
  prose,
} from './components.js';
import { div, h, replace } from './dom.js';
import { askFilter, filterAddition, filterChips, filterFields, filtersIn } from './filters.js';
import { count, parseTime } from './format.js';
import { forgetAll, memory } from './memory.js';
import { inWords } from './messages.js';
import { period, periodPicker } from './period.js';
import { redraw } from './redraw.js';
import { report } from './reports.js';
import { routeParams, setParams, withParams } from './route.js';
import { hasUnsavedChanges, openSaved, saveReport } from './saved.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Content} Content */
/** @typedef {(changes: Record<string, string | string[]>) => void} Update Changes the URL's parameters and redraws. */

const WAITING_REFRESH_MS = 5000;
/** An approximate report of this age is requested again, after as long. */
const STALE_MS = 60000;
const SHOWN_MAX = 100;
const SHOWN_MS = 600000;
/** As ANALYSIS_DAILY_HINT. A hint that begins with it names no fault. */
const DAILY_HINT = 'visitors without a stored ID count once a day';
const LIST = new Intl.ListFormat('en');
const DAY_AND_TIME = new Intl.DateTimeFormat('en', {
  month: 'short',
  day: 'numeric',
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
});

/** @param {string} project @param {string} hint */
export const noEventsYet = (project, hint) =>
  div(
    'card',
    empty(
      'No events yet',
      hint,
      !isShared && link('Connect an SDK', `projects/${project}/setup`, 'button primary'),
    ),
  );

export const nothingFound = () =>
  empty('No matching events', 'Try a longer period or fewer filters.');

/** What each report last showed. @type {ReturnType<typeof memory<{ controls?: Element, result: Element[] }>>} */
const shown = memory(SHOWN_MAX, SHOWN_MS);

/** @param {string} project @param {string} name @param {Element} output @param {Element} [controls] */
export const rememberResult = (project, name, output, controls) =>
  shown.set(`${project}/${name}`, { controls, result: [...output.children] });

/**
 * An inert copy that stands in for a report while it loads.
 * @param {string} project @param {string} name @param {boolean} [withControls]
 */
export function lastResult(project, name, withControls) {
  const last = shown.recall(`${project}/${name}`);
  const copies =
    last &&
    [withControls ? last.controls : undefined, ...last.result].map((element) =>
      element?.cloneNode(true),
    );
  return [
    copies && h('div', { class: 'stack', inert: true, 'aria-hidden': 'true' }, copies),
    loading(),
  ];
}

/** @param {string} text @param {string} time */
export const timeAfter = (text, time) =>
  h(
    'time',
    { datetime: time, title: 'In your browser’s time zone' },
    `${text} ${DAY_AND_TIME.format(parseTime(time))}`,
  );

/** @param {Json} result */
export const madeAt = (result) => timeAfter('Report made', result.made_at);

/** @param {Json} result @param {Content} [links] */
export const footnote = ({ exclusions, delivery: { pending, quarantined = 0, error } }, links) =>
  div(
    'footnote',
    div(
      'muted',
      exclusions.length > 0 &&
        `This project excludes some ${LIST.format(exclusions)} from its reports. `,
      pending > quarantined &&
        `${count(pending - quarantined, 'event')} not included yet. ${error ? `${error} ` : ''}`,
      quarantined > 0 && `${count(quarantined, 'event')} in quarantine and not included.`,
    ),
    links,
  );

/** @param {string} project @param {Json} result */
const footLinks = (project, result) =>
  div(
    'row',
    div('made muted', madeAt(result)),
    can('project:manage') && link('Exclusions and page groups', `projects/${project}/setup`),
    result.sql && link('Open as SQL', withParams(`query/${project}`, { sql: result.sql })),
  );

/**
 * The server's advice on a result that looks wrong. Viewers cannot act on it.
 * That daily IDs are counted is normal, and explains the figures to viewers too.
 * @param {Json} result @param {Element[]} [details]
 */
export function hintNote({ hint }, details = []) {
  if (!hint) return null;
  if (hint.startsWith(DAILY_HINT))
    return div(
      'muted',
      `${inWords(hint)}. Someone who comes on three days counts three times.`,
      details,
    );
  return isShared ? div('', details) : notice(prose(`${inWords(hint)}.`), details);
}

/** @param {Json} result */
export const sampleText = ({ sample_share: share }) =>
  share < 1 && `Estimated from a sample of ${Number((100 * share).toPrecision(3))}% of persons.`;

/** Marks figures that are approximate or sampled. @param {Json} result @param {Update} [update] */
export const estimateNote = (result, update) =>
  (result.as_of || result.sample_share < 1) &&
  div(
    'footnote estimate',
    div(
      'muted',
      result.as_of && ['Approximate, ', timeAfter('as of', result.as_of), '. '],
      sampleText(result),
    ),
    update &&
      !isShared &&
      named(
        'exact',
        button('Count exactly', () => update({ exact: '1' }), 'link'),
      ),
  );

/** The way back from Count exactly. @param {Update} update */
const exactNote = (update) =>
  div(
    'footnote estimate',
    div('muted', 'Counted exactly.'),
    named(
      'exact',
      button('Allow estimates', () => update({ exact: '' }), 'link'),
    ),
  );

/** @param {() => unknown} action @param {AbortSignal} signal */
function whenVisible(action, signal) {
  if (signal.aborted) return;
  if (document.hidden)
    document.addEventListener('visibilitychange', action, { once: true, signal });
  else action();
}

/**
 * A page that shows the result of one operation for the parameters in the URL.
 * @param {AbortSignal} signal @param {string} project
 * @param {object} page
 * @param {string} page.operation
 * @param {(params: URLSearchParams) => Json} page.request Its fields other than the period and the filters.
 * @param {(params: URLSearchParams) => Json} [page.unsaved] Further fields for `load`, which a saved report does not keep.
 * @param {Omit<Parameters<typeof askFilter>[2], 'title'> & { prepare?: () => Promise<unknown> }} page.filters
 * @param {typeof report} [page.load] Replaces the single request.
 * @param {() => Promise<unknown>} [page.reloadChoices] On Refresh, loads again what the controls offer.
 * @param {(drawControls: () => void) => void} [page.watchChoices] Gets what to call when the controls offer more.
 * @param {(params: URLSearchParams) => Promise<unknown> | false} [page.prepare] Loads what `request` needs.
 * @param {Content} [page.status] Shown in the toolbar.
 * @param {(params: URLSearchParams, update: Update) => Element[]} [page.options] Shown before the period.
 * @param {(params: URLSearchParams, update: Update) => Content} [page.controls]
 * @param {(result: Json, params: URLSearchParams, update: Update, request: Json) => Content} page.render
 */
export function analysis(signal, project, page) {
  const controls = div('stack');
  const output = div('stack result', lastResult(project, page.operation));
  let running = new AbortController();
  /** `wantedAt` is when the first result for that request was made. @type {{ body: string, result?: Json, wantedAt: number } | undefined} */
  let latest;
  let timer = 0;
  let isSavedChecked = isShared;

  /** @param {URLSearchParams} params */
  const requestOf = (params) => ({
    ...period(params),
    ...filterFields(params),
    ...page.request(params),
    exact: params.has('exact') || undefined,
  });

  /** @param {AbortSignal} current */
  async function startAfresh(current) {
    latest = undefined;
    forgetAll();
    isSavedChecked = isShared;
    if (!page.reloadChoices) return;
    await page.reloadChoices();
    if (!current.aborted) drawControls();
  }

  const awaitsSaved = () => !isSavedChecked && routeParams().has('saved');

  /** @param {AbortSignal} current */
  async function checkSaved(current) {
    await openSaved(project, page.operation, requestOf, current);
    if (current.aborted) return;
    isSavedChecked = true;
    drawControls();
  }

  function discardChanges() {
    isSavedChecked = false;
    update({ version: '' });
  }

  /** Downloads take the name from `data-saved`. @param {URLSearchParams} params */
  function savedHeading(params) {
    const name = params.get('saved');
    const isChanged = hasUnsavedChanges(params, requestOf);
    return div(
      'row',
      h('h2', { 'data-saved': !isChanged && name }, name),
      isChanged && [
        badge('Unsaved changes', 'warn'),
        button('Discard changes', discardChanges, 'switch'),
      ],
      button('Close saved report', () => update({ saved: '', version: '', limit: '' }), 'switch'),
    );
  }

  /** @param {boolean} [fresh] Whether to discard all earlier results. @param {boolean} [quiet] Whether to hide that it loads. */
  async function load(fresh, quiet) {
    clearTimeout(timer);
    running.abort();
    running = new AbortController();
    const current = anySignal(signal, running.signal);
    if (!quiet && !output.querySelector('.loading')) output.append(loading());
    try {
      if (fresh) await startAfresh(current);
      if (awaitsSaved()) await checkSaved(current);
      if (page.prepare) await page.prepare(routeParams());
      if (current.aborted) return;
      const params = routeParams();
      const request = { ...requestOf(params), ...page.unsaved?.(params) };
      const body = JSON.stringify(request);
      const same = latest?.body === body ? latest : undefined;
      const result =
        same?.result ?? (await (page.load ?? report)(project, page.operation, request, current));
      if (current.aborted) return;
      const wantedAt = same?.wantedAt ?? parseTime(result.made_at);
      latest = { body, result, wantedAt };
      redraw(
        output,
        params.has('exact') ? exactNote(update) : estimateNote(result, update),
        page.render(result, params, update, request),
        footnote(result, footLinks(project, result)),
      );
      rememberResult(project, page.operation, output, controls);
      // Analyses are too costly to repeat, except while a project waits for its first event, and
      // until an approximate report has caught up with the time at which it was wanted.
      if (!result.delivery.last_success)
        timer = setTimeout(() => signal.aborted || load(true, true), WAITING_REFRESH_MS);
      else if (result.as_of && wantedAt - parseTime(result.as_of) > STALE_MS)
        timer = setTimeout(() => whenVisible(askAgain, current), STALE_MS);
    } catch (error) {
      if (current.aborted) return;
      replace(
        output,
        failure(error, () => load(true)),
        routeParams().has('exact') && button('Allow estimates', () => update({ exact: '' })),
      );
    }
  }

  function askAgain() {
    delete latest?.result;
    load(false, true);
  }

  function drawControls() {
    const params = routeParams();
    async function addFilter() {
      await page.filters.prepare?.();
      if (signal.aborted) return;
      askFilter(
        signal,
        project,
        { title: 'Add a filter', profiles: !isShared, ...page.filters },
        (filter) => update(filterAddition(routeParams(), filter)),
      );
    }
    const picker = periodPicker(signal, project, page.operation, params, update);
    if (page.options) picker.prepend(...page.options(params, update));
    picker.append(
      named(
        'refresh',
        button('Refresh', () => load(true)),
      ),
    );
    if (canSave())
      picker.append(
        named(
          'save',
          button('Save', () => saveReport(project, page.operation, requestOf, update)),
        ),
      );
    redraw(
      controls,
      params.has('saved') && savedHeading(params),
      div(
        'toolbar',
        div(
          'row',
          named('filter', button('Add filter', addFilter)),
          filterChips(filtersIn(params, 'filter', 'person'), page.filters.labels, update),
          page.status,
        ),
        picker,
      ),
      page.controls?.(params, update),
    );
  }

  /** @type {Update} */
  function update(changes) {
    setParams(changes);
    drawControls();
    load();
  }

  page.watchChoices?.(drawControls);
  if (!awaitsSaved()) drawControls(); // the stored settings would replace a change
  load();
  return [controls, output];
}
