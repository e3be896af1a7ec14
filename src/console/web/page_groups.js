// The patterns that count many paths as one page.
import { api, projectPath } from './api.js';
import { button, card, code, prose } from './components.js';
import { ask } from './dialog.js';
import { div, h } from './dom.js';
import { listField, listOf } from './fields.js';
import { live } from './live.js';

const REFRESH_MS = 60000;

/** @param {AbortSignal} signal @param {string} project */
export function pageGroupsCard(signal, project) {
  /** @returns {Promise<string[]>} */
  const load = async () => (await api(projectPath(project), { signal })).page_groups ?? [];
  async function edit() {
    let known = await load();
    /** The order of the patterns matters, so two edits cannot be merged. @param {FormData} data */
    async function action(data) {
      const patterns = listOf(data.get('patterns'));
      const stored = await load();
      if (JSON.stringify(stored) !== JSON.stringify(known)) {
        known = stored;
        throw new Error(
          `Not saved: the page groups were changed elsewhere, and are now ${stored.join(', ') || 'empty'}. Add any that you want to keep, then save again.`,
        );
      }
      await api(projectPath(project), { method: 'PATCH', body: { page_groups: patterns } });
    }
    ask(
      { title: 'Page groups', confirm: 'Save page groups', action },
      h(
        'p',
        { class: 'muted' },
        prose(
          '`:name` matches one segment, and a final `*` the rest. The first matching pattern names the page.',
        ),
      ),
      listField('Patterns', 'patterns', {
        rows: 8,
        placeholder: '/orders/:id\n/docs/*',
        names: known,
      }),
    );
  }
  const list = live(
    signal,
    async () => {
      const patterns = await load();
      return div(
        'padded',
        patterns.length
          ? patterns.map((pattern) => div('', code(pattern)))
          : div('muted', 'Each path is its own page.'),
      );
    },
    REFRESH_MS,
  );
  return card(
    {
      title: 'Page groups',
      actions: button('Edit page groups', edit),
      note: 'Reports count the paths that match a pattern as one page, also for past events. Stored events do not change.',
    },
    list,
  );
}
