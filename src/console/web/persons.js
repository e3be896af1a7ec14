// The list of persons, and one person's page.
import { anySignal, api, apiExact, can, projectPath } from './api.js';
import {
  badge,
  button,
  card,
  code,
  empty,
  facts,
  form,
  link,
  preview,
  stats,
  time,
} from './components.js';
import { isDailyId } from './daily_id.js';
import { closeDialog } from './dialog.js';
import { div, h, replace } from './dom.js';
import { erasePerson, erasureList, erasureReport } from './erasure.js';
import { SDK_PROPERTY } from './event_text.js';
import { personRoute } from './events.js';
import { askFilter, filterAddition, filterChips, filterObject, filtersIn } from './filters.js';
import { asText, count, localTime, number } from './format.js';
import { PAGE_ROWS, live, pagedTable, recentFirst } from './live.js';
import { routeParams, setParams } from './route.js';
import { timeline } from './timeline.js';

/** @typedef {import('./api.js').Json} Json */

const IDS_SHOWN = 100;
const IDLE_MS = 60000;
const RECENT_DAYS = [1, 30];

/** A user without a cookie gets a daily ID for each day and network. @param {string[]} ids */
const listedIds = (ids) => (ids.every(isDailyId) ? ids : ids.filter((id) => !isDailyId(id)));

/** @param {Json} person */
const displayName = (person) =>
  person.name ||
  person.email ||
  person.user_id ||
  listedIds(person.distinct_ids)[0] ||
  person.person_id;

/** An application can also name a user without an identify call: with its own ID, and a name or email. @param {Json} person */
function kindBadge(person) {
  const hasOwnId = person.user_id !== undefined;
  // The site script's cookie claims a daily ID with an alias, which names nobody.
  const isCookie = person.alias_only && !hasOwnId && listedIds(person.distinct_ids).length === 1;
  if ((person.is_identified && !isCookie) || (hasOwnId && (person.name || person.email))) {
    return badge('Identified', 'good');
  }
  return badge(hasOwnId ? 'Not identified' : 'Anonymous');
}

/** @param {AbortSignal} signal @param {string} project */
function search(signal, project) {
  const text = () => routeParams().get('search') ?? '';
  const filters = () => filtersIn(routeParams(), 'person');
  let spans = RECENT_DAYS;
  const list = pagedTable(signal, {
    // An exact match comes first, however long ago it was seen.
    load: (after, current) =>
      recentFirst(text() ? [] : spans, async (days) => {
        spans = spans.filter((each) => each >= (days ?? Infinity));
        const page = await apiExact(`${projectPath(project)}/persons/list`, {
          method: 'POST',
          readOnly: true,
          body: { text: text(), filters: filterObject(filters()), limit: PAGE_ROWS, after, days },
          signal: current,
        });
        return { rows: page.persons, next: page.next_after };
      }),
    columns: [
      ['Person', (row) => link(displayName(row), personRoute(project, row.distinct_ids[0]))],
      ['Email', (row) => row.email],
      ['IDs', (row) => preview(listedIds(row.distinct_ids).join(', ')), 'narrow'],
      ['Kind', kindBadge],
      ['Last seen', (row) => time(row.last_seen), 'number'],
    ],
    whenEmpty: () =>
      text() || filters().length
        ? empty(
            'No matching persons',
            'The search looks for the whole text as typed, in any letter case, within IDs and the `email` and `name` in profiles. Try a single word. For any other profile value, add a filter.',
          )
        : empty('No persons yet', 'They appear with their first event.'),
    refreshMs: IDLE_MS,
    keepsPage: true,
  });
  const input = h('input', {
    type: 'search',
    'aria-label': 'ID, email or name',
    placeholder: 'ID, email or name',
    value: text(),
  });
  const chips = div('row', filterChips(filters(), new Map(), update));
  /** @type {import('./analysis.js').Update} */
  function update(changes) {
    setParams(changes);
    spans = RECENT_DAYS;
    replace(chips, filterChips(filters(), new Map(), update));
    list.restart();
  }
  const addFilter = () =>
    askFilter(
      signal,
      project,
      { title: 'Filter by a profile value', labels: new Map(), profiles: true },
      (filter) => update(filterAddition(routeParams(), filter)),
    );
  const submit = () => update({ search: input.value });
  return card(
    {
      title: 'Persons',
      note: 'The most recently active first',
      actions: form('row', submit, input, h('button', {}, 'Search')),
    },
    div('row padded', button('Add filter', addFilter), chips),
    list,
  );
}

/** The application's own properties come first, and those that SDKs add are folded. @param {Json} properties */
function profileCard(properties) {
  const names = Object.keys(properties)
    .filter((name) => properties[name] !== null)
    .sort((a, b) => a.localeCompare(b));
  const own = names.filter((name) => !SDK_PROPERTY.test(name));
  const added = names.filter((name) => SDK_PROPERTY.test(name));
  /** @param {string[]} some */
  const list = (some) =>
    facts(Object.fromEntries(some.map((name) => [name, asText(properties[name]) || '""'])));
  return card(
    { title: 'Profile' },
    div(
      'stack padded',
      names.length === 0 && div('muted', 'No properties have been set.'),
      list(own),
      added.length > 0 &&
        h(
          'details',
          { open: own.length === 0 },
          h('summary', {}, `Set by the SDK (${added.length})`),
          list(added),
        ),
    ),
  );
}

/** @param {string | undefined} uuid @param {string[]} ids */
function idsCard(uuid, ids) {
  const listed = listedIds(ids);
  const daily = ids.length - listed.length;
  return card(
    {
      title: 'IDs',
      note: listed.length > IDS_SHOWN && `The first ${IDS_SHOWN} of ${count(listed.length, 'ID')}`,
    },
    div(
      'padded',
      facts({
        Person: uuid && code(uuid),
        'Distinct IDs': listed.slice(0, IDS_SHOWN).map((id) => div('', code(id))),
        ...(daily > 0 && {
          'Daily IDs': `Reports also count the events of ${count(daily, 'daily ID')} for this person. This page leaves them out, because they may be someone else’s.`,
        }),
        ...(ids.every(isDailyId) && {
          'Daily ID': 'It stands for everybody with one address and browser version on one day.',
        }),
      }),
    ),
  );
}

/**
 * @param {AbortSignal} signal @param {string} project @param {string} user
 * @param {(signal: AbortSignal) => Promise<void>} alongside Runs with each refresh.
 */
const activity = (signal, project, user, alongside) =>
  live(
    signal,
    async (current) => {
      await alongside(current);
      const totals = await api(`${projectPath(project)}/persons/activity`, {
        query: { distinct_id: user },
        signal: current,
      });
      /** @param {string} label @param {string | null} at @returns {[string, import('./dom.js').Content, string]} */
      const seen = (label, at) => [label, time(at), at ? localTime(at) : ''];
      return stats(
        ['Events', number(totals.event_count), 'All time'],
        ['Sessions', number(totals.session_count), 'All time'],
        seen('First seen', totals.first_seen),
        seen('Last seen', totals.last_seen),
      );
    },
    IDLE_MS,
  );

/** @param {string} project */
const noSuchPerson = (project) =>
  div(
    'card',
    empty(
      'No such person',
      'No person has this ID. It may have been erased.',
      link('Search persons', `projects/${project}/persons`, 'button'),
    ),
  );

/** @param {string} project @param {Json} person */
const personHeading = (project, person) => [
  div('row', h('h2', { class: 'name' }, displayName(person)), kindBadge(person)),
  person.person_id &&
    can('events:edit') &&
    button('Erase person', () => erasePerson(project, person, displayName(person)), 'danger'),
];

/** @param {AbortSignal} signal @param {string} project @param {string} id A distinct id or a person's UUID. */
async function personPage(signal, project, id) {
  /** @param {AbortSignal} current */
  async function load(current) {
    const person = await apiExact(`${projectPath(project)}/persons`, {
      query: { distinct_id: id },
      signal: current,
      allow: 404,
    });
    // A daily ID's page must neither name nor erase whoever has claimed it.
    const isClaimed = isDailyId(id) && person.distinct_ids?.length > 1;
    return isClaimed ? { distinct_ids: [id], properties: {} } : { ...person, ...person.display };
  }
  const first = await load(signal);
  if (first.error) return noSuchPerson(project);
  const [page, heading, aside] = [div('stack'), div('toolbar'), div('stack')];
  const gone = new AbortController();
  const whileShown = anySignal(signal, gone.signal);
  let shown = '';
  let ids = listedIds(first.distinct_ids);
  /** @param {Json} person */
  function show(person) {
    if (JSON.stringify(person) === shown) return;
    shown = JSON.stringify(person);
    if (person.error) {
      gone.abort();
      closeDialog();
      replace(page, noSuchPerson(project));
    } else {
      ids = listedIds(person.distinct_ids);
      replace(heading, personHeading(project, person));
      replace(
        aside,
        profileCard(person.properties),
        idsCard(person.person_id, person.distinct_ids),
      );
    }
  }
  const [user] = ids;
  show(first);
  page.append(
    heading,
    activity(whileShown, project, user, (current) => load(current).then(show)),
    div(
      'with-aside person',
      card(
        { title: 'Timeline' },
        timeline(whileShown, project, () => ids),
      ),
      aside,
    ),
  );
  return page;
}

/** @type {import('./projects.js').Tab} */
export function personsTab(signal, { id }) {
  const [person, erasure] = ['id', 'erasure'].map((name) => routeParams().get(name));
  if (person) return personPage(signal, id, person);
  if (erasure) return erasureReport(signal, id, erasure);
  return [search(signal, id), can('events:read', 'events:edit') && erasureList(signal, id)];
}
