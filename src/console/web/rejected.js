// Events that were invalid when they arrived, and the dialogs that retry, correct and delete them.
import { api, can, projectPath } from './api.js';
import {
  button,
  card,
  codeBlock,
  empty,
  facts,
  field,
  preview,
  time,
  toast,
} from './components.js';
import { ask, showDetails } from './dialog.js';
import { h } from './dom.js';
import { count } from './format.js';
import { PAGE_ROWS, pagedTable } from './live.js';

/** @typedef {import('./api.js').Json} Json */

const sourceField = () => field('Source (if there are several)', h('input', { name: 'source' }));

/** The content is sent as typed, so that no number is rounded. @param {string} path @param {FormData} data */
async function resubmit(path, data) {
  const [content, source] = [data.get('content'), data.get('source')];
  const members = source ? [`"source":${JSON.stringify(source)}`] : [];
  if (typeof content === 'string') {
    members.push(
      `"content":${Array.isArray(JSON.parse(content)) ? `{"batch":${content}}` : content}`,
    );
  }
  const { accepted, duplicates } = await api(`${path}/retry`, {
    method: 'POST',
    body: `{${members.join()}}`,
  });
  toast(
    `${count(accepted, 'event')} accepted${duplicates ? `, ${count(duplicates, 'duplicate')} skipped` : ''}.`,
  );
}

/** @param {string} list @param {Json} row */
function actions(list, row) {
  const path = `${list}/${row.id}`;
  const action = (/** @type {FormData} */ data) => resubmit(path, data);
  const reason = () => facts({ Reason: row.reason });
  const retry = () =>
    ask(
      { title: 'Retry this event?', confirm: 'Retry event', action },
      reason(),
      h(
        'p',
        {},
        'It is sent unchanged, which helps after a limit was raised. It stays here unless it is accepted.',
      ),
      sourceField(),
    );
  const correct = () =>
    ask(
      { title: 'Correct rejected event', confirm: 'Send correction', action },
      reason(),
      field(
        'Content as JSON',
        h('textarea', { name: 'content', rows: 10, spellcheck: 'false', required: true }, row.text),
      ),
      sourceField(),
    );
  const remove = () =>
    ask(
      {
        title: 'Delete this rejected event?',
        confirm: 'Delete event',
        destructive: true,
        action: () => api(path, { method: 'DELETE' }),
      },
      reason(),
      h('p', {}, 'This cannot be undone.'),
    );
  return (
    can('events:edit') && [
      row.text !== '' && button('Retry', retry),
      button('Correct', correct),
      button('Delete', remove, 'danger'),
    ]
  );
}

/** @param {string} list @param {Json} row */
const show = (list, row) =>
  showDetails(
    'Rejected event',
    [
      facts({
        Reason: row.reason,
        Received: row.received_at,
        Protocol: row.door,
        'Index in batch': String(row.index),
      }),
      codeBlock(row.text),
    ],
    actions(list, row),
  );

/** @type {import('./projects.js').Tab} */
export function rejectedTab(signal, { id }) {
  const list = `${projectPath(id)}/rejected`;
  const note =
    'These were invalid when they arrived. Correct them here, and fix the client that sent them.';
  /** Events that arrive while the dialog is open stay, since nobody has seen them. */
  async function askToClear() {
    const { rejected } = await api(list, { query: { limit: 1, newest_first: true } });
    const query = { through_id: rejected[0]?.id ?? '0' };
    async function action() {
      const { removed } = await api(list, { method: 'DELETE', query });
      toast(`${count(removed, 'rejected event')} deleted.`);
    }
    ask(
      { title: 'Clear the list?', confirm: 'Delete all', destructive: true, action },
      h('p', {}, 'This deletes the rejected events on all pages, and cannot be undone.'),
    );
  }
  const clear = Object.assign(button('Clear list', askToClear, 'danger'), { hidden: true });
  return card(
    { title: 'Rejected events', note, actions: can('events:edit') && clear },
    pagedTable(signal, {
      async load(after, current) {
        const page = await api(list, {
          query: { limit: PAGE_ROWS, after_id: after, newest_first: true },
          signal: current,
        });
        clear.hidden = page.rejected.length === 0;
        return { rows: page.rejected, next: page.next_after_id };
      },
      columns: [
        ['Reason', (row) => button(row.reason, () => show(list, row), 'link')],
        ['As sent', (row) => preview(row.text), 'wide'],
        ['Received', (row) => time(row.received_at), 'number'],
        ['Actions', (row) => actions(list, row), 'actions'],
      ],
      whenEmpty: () =>
        empty('No rejected events', 'Invalid events are listed here with the reason.'),
    }),
  );
}
