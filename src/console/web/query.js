// The SQL editor, with the project's schema, catalog and example queries.
import { api, canSave, listProjects, projectPath, quote, runSql } from './api.js';
import {
  button,
  card,
  empty,
  failure,
  field,
  form,
  link,
  loading,
  pageHeader,
  preview,
  select,
} from './components.js';
import { div, h, replace } from './dom.js';
import { draftStore } from './drafts.js';
import { compact, errorText } from './format.js';
import { resultCard } from './result.js';
import { routeParams, routePath, setParams, withParams } from './route.js';
import { loadSaved, saveQuery, savedCard } from './saved.js';

/** @typedef {import('./api.js').Json} Json */

const FILE_NAME_LENGTH = 60;
/** The error's name at its end says the same. */
const ERROR_PREFIX = /^Code: \d+\. DB::Exception: /;
const RECENT = 'FROM events\nWHERE timestamp > now() - INTERVAL 30 DAY';
const EXAMPLES = {
  'Top events': `SELECT event, count() AS total\n${RECENT}\nGROUP BY event\nORDER BY total DESC\nLIMIT 10`,
  'Daily activity': `SELECT toDate(timestamp) AS day, count() AS total, uniqExact(distinct_id) AS users
${RECENT}\nGROUP BY day\nORDER BY day WITH FILL`,
  'Top pages': `SELECT JSONExtractString(properties, '$pathname') AS page, count() AS views
${RECENT} AND event = '$pageview'\nGROUP BY page\nORDER BY views DESC\nLIMIT 10`,
  'Next pages': `WITH '/' AS start_page
SELECT next_page, count() AS views
FROM (
  SELECT JSONExtractString(properties, '$pathname') AS page,
    leadInFrame(page, 1, '(exit)') OVER (
      PARTITION BY if(session_id = '', distinct_id, session_id) ORDER BY timestamp
      ROWS BETWEEN CURRENT ROW AND 1 FOLLOWING) AS next_page
  ${RECENT.replace('\n', '\n  ')} AND event = '$pageview')
WHERE page = start_page
GROUP BY next_page\nORDER BY views DESC, next_page\nLIMIT 10`,
  'Latest events': `SELECT timestamp, event, distinct_id, properties\n${RECENT}\nORDER BY timestamp DESC\nLIMIT 100`,
};
/** @type {Record<string, string>} */
const EXTRACTORS = {
  string: 'JSONExtractString',
  number: 'JSONExtractFloat',
  boolean: 'JSONExtractBool',
};

/** A group that builds its items when it is opened. @param {string} name @param {string} note @param {() => Node[]} items */
function group(name, note, items) {
  const body = div('');
  return h(
    'details',
    { ontoggle: () => replace(body, items()) },
    h('summary', {}, name, h('span', { class: 'muted' }, note)),
    body,
  );
}

/** @param {AbortSignal} signal @param {string} project @param {(text: string) => void} insert */
function reference(signal, project, insert) {
  /** @param {Json} column @param {string} sql */
  const item = ({ name, type, description }, sql) =>
    h(
      'button',
      { title: description, onclick: () => insert(sql) },
      h('code', {}, name),
      h('span', { class: 'muted' }, type.replace(/(LowCardinality|Nullable)\(|\(.*|\)/g, '')),
    );
  /** @param {string} resource @param {(response: Json) => import('./dom.js').Content} render */
  function load(resource, render) {
    const body = div('tree', loading());
    /** @returns {Promise<void>} */
    const attempt = () =>
      api(`${projectPath(project)}/${resource}`, { signal })
        .then(render, (error) => failure(error, attempt))
        .then((content) => replace(body, content));
    attempt();
    return body;
  }
  /** @param {Json} table */
  const tableGroup = ({ name, columns }) =>
    Object.assign(
      group(name, '', () => columns.map((/** @type {Json} */ column) => item(column, column.name))),
      { open: name === 'events' },
    );
  /** @param {Json} event */
  const eventGroup = (event) =>
    group(event.name || `(${event.type})`, compact(event.count), () => [
      event.name
        ? item({ name: 'event = …', type: 'filter' }, `event = ${quote(event.name)}`)
        : item({ name: 'type = …', type: 'filter' }, `type = ${quote(event.type)} AND event = ''`),
      ...event.properties.map((/** @type {Json} */ each) =>
        item(each, `${EXTRACTORS[each.type] ?? 'JSONExtractRaw'}(properties, ${quote(each.name)})`),
      ),
    ]);
  return [
    card(
      { title: 'Schema', note: 'Select a name to insert it.' },
      load('schema', ({ tables }) => tables.map(tableGroup)),
    ),
    card(
      { title: 'Events and properties' },
      load('catalog', ({ events }) =>
        events.length ? events.map(eventGroup) : h('p', { class: 'muted' }, 'No recent events.'),
      ),
    ),
  ];
}

/** @param {AbortSignal} signal @param {string} project */
function workbench(signal, project) {
  const store = draftStore(project);
  const editor = h('textarea', {
    'aria-label': 'SQL',
    rows: 7,
    spellcheck: 'false',
    autocapitalize: 'off',
  });
  const output = div('', div('card', empty('No result yet', 'Run the query, or pick an example.')));
  const recent = div('');
  let savedName = routeParams().get('saved');
  /** The names of the examples, and of the queries opened or saved here, by their text. */
  const names = new Map(Object.entries(EXAMPLES).map(([name, sql]) => [sql, name]));
  let running = new AbortController();

  function showRecent() {
    const queries = store.recent();
    const clear = button(
      'Clear',
      () => {
        store.clearRecent();
        showRecent();
      },
      'switch',
    );
    replace(
      recent,
      queries.length > 0 &&
        card(
          { title: 'Recent', actions: clear },
          div(
            'tree recent',
            queries.map((sql) =>
              h('button', { type: 'button', title: sql, onclick: () => pick(sql) }, preview(sql)),
            ),
          ),
        ),
    );
  }

  async function run() {
    running.abort();
    running = new AbortController();
    const current = running.signal;
    const started = performance.now();
    const sql = editor.value;
    store.saveDraft(sql);
    store.remember(sql);
    showRecent();
    if (!routeParams().has('saved')) setParams({ sql });
    replace(output, div('card', loading()));
    /** @param {string[]} columns */
    const fileName = (columns) =>
      `${project} - ${names.get(sql) ?? columns.join(', ').slice(0, FILE_NAME_LENGTH)}`;
    const content = await runSql(project, sql, current)
      .then((result) => resultCard(result, performance.now() - started, fileName))
      .catch((error) => failure(errorText(error).replace(ERROR_PREFIX, '')));
    if (!current.aborted) replace(output, content);
  }

  /** Replaces the selection. Only execCommand keeps the browser's undo history. @param {string} text */
  function insert(text) {
    editor.focus();
    document.execCommand('insertText', false, text);
  }

  /** @param {string} sql */
  function pick(sql) {
    store.remember(editor.value);
    savedName = null;
    editor.select();
    insert(sql);
    return run();
  }

  /** Runs the query that the URL names. The draft moves to the recent queries. @param {string} sql */
  function openLinked(sql) {
    store.remember(store.draft());
    editor.value = sql;
    if (savedName) names.set(editor.value, savedName);
    run();
  }

  const linked = routeParams().get('sql');
  editor.value = store.draft() ?? EXAMPLES['Top events'];
  showRecent();
  if (savedName)
    loadSaved(project, savedName, signal).then(openLinked, (error) =>
      replace(output, failure(error)),
    );
  else if (linked) openLinked(linked);

  signal.addEventListener('abort', () => running.abort());
  editor.addEventListener('input', () => {
    store.saveDraft(editor.value);
    // The URL no longer describes the text, and a reload must bring back the draft.
    if (location.hash !== routePath()) history.pushState(null, '', routePath());
  });
  editor.addEventListener(
    'keydown',
    (event) => event.key === 'Enter' && (event.ctrlKey || event.metaKey) && run(),
  );
  const save = button('Save', () =>
    saveQuery(project, editor.value, savedName, (name) =>
      names.set(editor.value, (savedName = name)),
    ),
  );
  return div(
    'with-aside',
    div(
      'stack',
      form(
        'card editor',
        run,
        editor,
        h(
          'footer',
          {},
          div(
            'row',
            Object.entries(EXAMPLES).map(([name, sql]) => button(name, () => pick(sql), 'chip')),
          ),
          div(
            'row',
            h('kbd', {}, 'Ctrl+Enter'),
            canSave() && save,
            h('button', { class: 'primary' }, 'Run'),
          ),
        ),
      ),
      output,
    ),
    div('stack', savedCard(signal, project), recent, reference(signal, project, insert)),
  );
}

/** @type {import('./main.js').View} */
export async function queryView(signal, [named]) {
  const ids = (await listProjects(signal)).map(({ id }) => id);
  const project =
    named || ids.find((id) => id === sessionStorage.getItem('tallyman.project')) || ids[0];
  const subtitle = 'Read-only ClickHouse SQL on a project’s events.';
  if (!ids.includes(project)) {
    return [
      pageHeader('Query', subtitle),
      div(
        'card',
        empty(
          named ? 'No such project' : 'No projects yet',
          'A query runs in a project.',
          link('Go to projects', 'projects', 'button primary'),
        ),
      ),
    ];
  }
  sessionStorage.setItem('tallyman.project', project);
  if (!named) history.replaceState(null, '', withParams(`#/query/${project}`, routeParams()));
  const chooser = select(
    ids.map((id) => [id, id]),
    project,
    (id) => (location.hash = `#/query/${id}`),
  );
  return [pageHeader('Query', subtitle, field('Project', chooser)), workbench(signal, project)];
}
