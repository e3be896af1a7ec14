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
 * A table that holds one page at a time.
 * @param {AbortSignal} signal
 * @param {object} list
 * @param {(cursor: any, signal: AbortSignal) => Promise<{ rows: Json[], next?: unknown }>} list.load
 * @param {import('./components.js').Column[]} list.columns
 * @param {() => import('./dom.js').Child} list.whenEmpty
 * @param {number} [list.refreshMs]
 */
export function pagedTable(signal, { load, columns, whenEmpty, refreshMs }) {
  /** @type {unknown[]} */
  const cursors = [undefined];
  let page = 0;
  const region = live(
    signal,
    async (current) => {
      let result = await load(cursors[page], current);
      while (result.rows.length === 0 && page > 0) result = await load(cursors[--page], current);
      cursors[page + 1] = result.next;
      const flat = result.rows.map((row) =>
        Object.fromEntries(
          Object.entries(row).map(([name, value]) => [
            name,
            value && typeof value === 'object' ? JSON.stringify(value) : value,
          ]),
        ),
      );
      const csv = div(
        'row end',
        csvButton(`${routePath().split('/').pop()} page ${page + 1}`, flat),
      );
      return result.rows.length
        ? [table(columns, result.rows), csv, pager(page, result.next != null, go)]
        : whenEmpty();
    },
    refreshMs,
  );

  /** @param {number} target */
  function go(target) {
    page = target;
    region.refresh();
  }

  function restart() {
    page = 0;
    region.reload();
  }

  return Object.assign(region, { restart });
}

/** One page of a list that the API returns whole. @param {Json[]} rows @param {number} [start] */
export const pageOf = (rows, start = 0) => ({
  rows: rows.slice(start, start + PAGE_ROWS),
  next: start + PAGE_ROWS < rows.length ? start + PAGE_ROWS : null,
});
