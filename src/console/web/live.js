// Regions that load their content and keep it current, and paged lists built on them.
import { post } from './api.js';
import { button, failure, loading, table, toast } from './components.js';
import { csvButton } from './csv.js';
import { div, h, patch, replace } from './dom.js';
import { routePath } from './route.js';

/** @typedef {import('./dom.js').Content} Content */
/** @typedef {import('./api.js').Json} Json */

export const PAGE_ROWS = 25;
const REFRESH_MS = 2000;
const IDLE_RATIO = 10; // a slow request is repeated less often

export const refreshAll = () => dispatchEvent(new Event('refresh'));

/** A button that posts to the API. @param {string} label @param {string} path @param {string} done */
export const postButton = (label, path, done) =>
  button(label, async () => {
    await post(path);
    toast(done);
    refreshAll();
  });

/**
 * Renders now and repeatedly while the tab is visible. After a failure the last content stays, below the error.
 * @param {AbortSignal} signal Ends the refreshing.
 * @param {(signal: AbortSignal) => Promise<Content>} render
 * @param {number} [refreshMs] The least time between two renderings.
 */
export function live(signal, render, refreshMs = REFRESH_MS) {
  const problem = div('');
  const content = div('region', loading());
  let attempt = new AbortController();
  let timer = 0;

  async function refresh() {
    clearTimeout(timer);
    attempt.abort();
    attempt = new AbortController();
    const current = attempt.signal;
    const started = performance.now();
    if (signal.aborted || document.hidden) return;
    try {
      const rendered = await render(current);
      if (current.aborted) return;
      patch(content, rendered);
      replace(problem);
    } catch (error) {
      if (current.aborted) return;
      content.querySelector('.loading')?.remove();
      patch(problem, failure(error, refresh));
    }
    timer = setTimeout(
      refresh,
      Math.min(60000, Math.max(refreshMs, IDLE_RATIO * (performance.now() - started))),
    );
  }

  function reload() {
    replace(content, loading());
    refresh();
  }

  signal.addEventListener('abort', () => attempt.abort());
  addEventListener('refresh', refresh, { signal });
  document.addEventListener('visibilitychange', refresh, { signal });
  refresh();
  return Object.assign(div('region', problem, content), { refresh, reload });
}

/** @param {number} page From 0. @param {boolean} more @param {(page: number) => unknown} go */
export function pager(page, more, go) {
  /** @param {string} label @param {boolean} enabled @param {number} target */
  const step = (label, enabled, target) =>
    h(
      'button',
      { type: 'button', 'aria-disabled': String(!enabled), onclick: () => enabled && go(target) },
      label,
    );
  return (
    (page > 0 || more) &&
    div(
      'pager',
      div('muted', `Page ${page + 1}`),
      step('Previous', page > 0, page - 1),
      step('Next', more, page + 1),
    )
  );
}

/**
 * @typedef {object} Paged
 * @property {(cursor: any, signal: AbortSignal) => Promise<{ rows: Json[], next?: unknown }>} load
 * @property {() => import('./dom.js').Child} whenEmpty
 * @property {(rows: Json[]) => Promise<Json[]>} [forDownload] Loads what the shown rows lack.
 * @property {number} [refreshMs]
 * @property {boolean} [keepsPage] Back and Reload return to the same page. For one list in a view, with its filters in the URL.
 */

/**
 * For a list with the newest rows first. It reads only a short span of time, and a longer one while that leaves no
 * next page. The last attempt has no span.
 * @template Span @template {{ next?: unknown }} Page
 * @param {Span[]} spans @param {(span?: Span) => Promise<Page>} load
 */
export async function recentFirst(spans, load) {
  for (const span of spans) {
    const page = await load(span);
    if (page.next != null) return page;
  }
  return load();
}

/** Objects and lists become JSON, each in one cell. @param {Json} row */
const withJsonCells = (row) =>
  Object.fromEntries(
    Object.entries(row).map(([name, value]) => [
      name,
      value && typeof value === 'object' ? JSON.stringify(value) : value,
    ]),
  );

/**
 * A list that holds one page at a time.
 * @param {AbortSignal} signal @param {Paged & { render: (rows: Json[]) => Element }} list
 */
export function pagedList(signal, { load, render, whenEmpty, forDownload, refreshMs, keepsPage }) {
  /** @type {unknown[]} */
  const cursors = keepsPage && history.state ? [...history.state.cursors] : [undefined];
  let page = cursors.length - 1;
  const region = live(
    signal,
    async (current) => {
      let result = await load(cursors[page], current);
      while (result.rows.length === 0 && page > 0) result = await load(cursors[--page], current);
      cursors[page + 1] = result.next;
      const flat = async () =>
        ((await forDownload?.(result.rows)) ?? result.rows).map(withJsonCells);
      const csv = div(
        'row end list-foot',
        div('muted', 'This page'),
        csvButton(`${routePath().split('/').pop()} page ${page + 1}`, flat),
      );
      return result.rows.length
        ? [render(result.rows), csv, pager(page, result.next != null, go)]
        : whenEmpty();
    },
    refreshMs,
  );

  /** @param {number} target */
  function setPage(target) {
    page = target;
    if (keepsPage) history.replaceState({ cursors: cursors.slice(0, page + 1) }, '');
  }

  /** @param {number} target */
  function go(target) {
    setPage(target);
    region.refresh();
  }

  function restart() {
    setPage(0);
    region.reload();
  }

  return Object.assign(region, { restart });
}

/** @param {AbortSignal} signal @param {Paged & { columns: import('./components.js').Column[] }} list */
export const pagedTable = (signal, { columns, ...list }) =>
  pagedList(signal, { ...list, render: (rows) => table(columns, rows) });

/** One page of a list that the API returns whole. @param {Json[]} rows @param {number} [start] */
export const pageOf = (rows, start = 0) => ({
  rows: rows.slice(start, start + PAGE_ROWS),
  next: start + PAGE_ROWS < rows.length ? start + PAGE_ROWS : null,
});
