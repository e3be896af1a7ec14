// What an event says, in a few words. Lists load only these excerpts, because an event can be large.
import { quote } from './api.js';
import { decodedPath, isFromSdk } from './format.js';

/** @typedef {import('./api.js').Json} Json */

/**
 * Besides names with $, posthog-js adds its token and the landing page's campaign and click IDs.
 * Imports bring Mixpanel's mp_ values, and the first visit's campaign under initial_.
 */
export const SDK_PROPERTY =
  /^([$]|mp_|(initial_|stored_)?utm_|(token|distinct_id|initial_referr(er|ing_domain))$|(initial_)?(ph_keyword|[a-z]*cl(k?id|src)|ko_click_id|[gw]braid|gad_source|(mc_|rdt_|rtd_|sc)cid|li_fat_id|igshid|epik|_kx)$)/;

export const EVENT_NAME = "if(event = '', type, event)";

/** The first of these JSON paths that has a text, shortened. @param {string[]} paths */
const firstText = (...paths) =>
  `leftUTF8(arrayFirst(text -> text != '', [${paths.map((path) => `JSONExtractString(${path})`)}]), 300)`;

/** The columns that the functions below need. */
export const EVENT_FIELDS = `toString(event_id) AS id, uuid, ${EVENT_NAME} AS name, type, timestamp, received_at,
  distinct_id,
  ${firstText("properties, '$current_url'", "context, 'page', 'url'", "if(type = 'page', properties, ''), 'url'")} AS url,
  ${firstText("properties, '$pathname'", "context, 'page', 'path'", "if(type = 'page', properties, ''), 'path'", "properties, '$screen_name'")} AS path,
  ${firstText("properties, '$event_type'")} AS action,
  ${firstText("properties, '$el_text'")} AS element_text,
  leftUTF8(JSONExtractString(properties, '$elements_chain'), 2000) AS elements,
  ${firstText("properties, '$exception_list', 1, 'value'", "properties, '$exception_message'")} AS error,
  leftUTF8(arrayStringConcat(arrayMap(pair -> concat(pair.1, ': ', pair.2), arrayFilter(
    pair -> NOT match(pair.1, ${quote(SDK_PROPERTY.source)}),
    arrayConcat(JSONExtractKeysAndValuesRaw(properties), JSONExtractKeysAndValuesRaw(properties, '$set')))), ', '), 301) AS own`;

const ACTIONS = new Map([
  ['submit', 'Submitted'],
  ['change', 'Changed'],
  ['touch', 'Tapped'],
]);
const ELEMENTS = new Map([
  ['a', 'a link'],
  ['button', 'a button'],
  ['form', 'a form'],
  ['input', 'a field'],
  ['select', 'a field'],
  ['textarea', 'a field'],
]);

/** @param {Json} row */
export const isView = ({ name, type }) =>
  ['$pageview', '$screen'].includes(name) || ['page', 'screen'].includes(type);

/** The parameters that name a page by default, as in derived.sql. @param {string} url @param {string} path */
function queryOf(url, path) {
  if (!/^\/$|\.php$/.test(path)) return '';
  const pairs = /^[^?#]*\?([^#]*)/.exec(url)?.[1].split('&') ?? [];
  const naming = pairs.filter((pair) => /^(p|page_id|cat)=\d+$/.test(pair)).join('&');
  return naming && `?${naming}`;
}

/** The path with its query and hash route, or the name of a screen. @param {Json} row */
export function eventPage({ url, path }) {
  const ofUrl = url && (url.replace(/^\w*:?\/\/[^/?#]*|[?#].*/gs, '') || '/');
  const route = /#!?\/[^?]+/.exec(url)?.[0] ?? '';
  return decodedPath((path || ofUrl) + queryOf(url, path || ofUrl) + route);
}

/** Empty unless the event is an autocaptured interaction. @param {Json} row */
export function interaction({ name, action, element_text: text, elements }) {
  if (!['$autocapture', '$rageclick', '$dead_click'].includes(name)) return '';
  const inChain = /[:"](?:text|attr__aria-label)="((?:[^"\\]|\\.)+)"/.exec(elements)?.[1];
  const label = text || inChain?.replaceAll('\\"', '"');
  const target = label ? `"${label}"` : (ELEMENTS.get(elements.split(/\W/)[0]) ?? 'an element');
  if (name === '$rageclick') return `Clicked ${target} repeatedly`;
  if (name === '$dead_click') return `Clicked ${target} without effect`;
  return `${ACTIONS.get(action) ?? 'Clicked'} ${target}`;
}

/** The only own property of the event with which the site script's new cookie claims the daily ID. */
const COOKIE_CLAIM = 'alias: "$posthog_cookieless"';

/** An error's message, and the properties that the application sent itself. @param {Json} row */
export function ownText({ error, own }) {
  if (own === COOKIE_CLAIM) return '';
  const shortened = [...own].length > 300 ? `${own}…` : own;
  return [error, shortened].filter(Boolean).join(' · ');
}

/** @param {Json} row */
export function headline(row) {
  if (isView(row)) return `Viewed ${eventPage(row) || (isFromSdk(row.name) ? 'a page' : row.name)}`;
  if (row.name === '$pageleave') return `Left ${eventPage(row) || 'the page'}`;
  if (row.name === '$identify' || row.type === 'identify')
    return `Identified as ${row.distinct_id}`;
  if (row.name === '$create_alias' && row.own === COOKIE_CLAIM) return 'Accepted the cookie';
  return interaction(row) || row.name;
}
