// The parts that views are made of.
import { isShared } from './api.js';
import { div, h, replace } from './dom.js';
import { errorText, relative } from './format.js';

/** @typedef {import('./dom.js').Content} Content */
/** @typedef {import('./api.js').Json} Json */
/** @typedef {'good' | 'warn' | 'bad' | 'neutral'} Tone */
/** @typedef {[heading: string, cell: (row: Json) => Content, className?: string]} Column */

const PREVIEW_LENGTH = 300;

/** An error stays until it is dismissed, or until the next action. @param {string} text @param {boolean} [failed] */
export function toast(text, failed) {
  const message = div('toast', text, failed && button('Dismiss', () => message.remove()));
  replace(/** @type {Element} */ (document.getElementById('toast')), message);
  if (!failed) setTimeout(() => message.remove(), 4000);
}

/** A failure is about the last action, so the next one clears it. */
const dismissFailure = () => document.querySelector('.toast button')?.parentElement?.remove();

/** Leaves the end of a session to the sign-in page, which explains it. @param {unknown} error */
export function toastError(error) {
  const sessionEnded = !isShared && error instanceof Error && error.cause === 401;
  const wasCancelled = error instanceof DOMException && error.name === 'AbortError';
  if (!sessionEnded && !wasCancelled) toast(errorText(error), true);
}

/** @type {WeakSet<Element>} */
const busyButtons = new WeakSet();

/**
 * Ignores clicks while its action runs, and reports a failure.
 * @param {Content} label @param {(target: HTMLElement) => unknown} action @param {string} [className]
 */
export function button(label, action, className) {
  /** @param {{ currentTarget: HTMLElement }} event */
  async function onclick({ currentTarget: target }) {
    if (busyButtons.has(target)) return;
    busyButtons.add(target);
    dismissFailure();
    target.ariaBusy = 'true';
    try {
      await action(target);
    } catch (error) {
      toastError(error);
    }
    target.ariaBusy = null;
    busyButtons.delete(target);
  }
  return h('button', { type: 'button', class: className, onclick }, label);
}

/** @param {Content} label @param {string} route @param {string} [className] */
export const link = (label, route, className) =>
  h('a', { href: `#/${route}`, class: className }, label);

/** @param {string} title @param {Content} subtitle @param {Content[]} actions */
export const pageHeader = (title, subtitle, ...actions) =>
  div('page-header', div('', h('h1', {}, title), div('muted', subtitle)), div('row', ...actions));

/** @param {{ title: string, note?: Content, actions?: Content }} header @param {Content[]} content */
export const card = ({ title, note, actions }, ...content) =>
  h(
    'section',
    { class: 'card' },
    h(
      'header',
      {},
      div('', h('h2', {}, title), note && div('muted', note)),
      actions && div('row', actions),
    ),
    ...content,
  );

/** @param {string} text @param {Tone} [tone] */
export const badge = (text, tone = 'neutral') => h('span', { class: `badge ${tone}` }, text);

/** @param {[label: string, value: Content, note: Content][]} items */
export const stats = (...items) =>
  h(
    'dl',
    { class: 'stats' },
    items.map(([label, value, note]) =>
      div(
        'card',
        h('dt', {}, label),
        h('dd', { class: 'value' }, value),
        h('dd', { class: 'muted' }, note),
      ),
    ),
  );

/** Leaves out empty values. @param {Record<string, Content>} items */
export const facts = (items) =>
  h(
    'dl',
    { class: 'facts' },
    Object.entries(items).flatMap(([label, value]) =>
      value ? [h('dt', {}, label), h('dd', {}, value)] : [],
    ),
  );

/** Our own text, with `commands` in backticks. @param {string} text */
export const prose = (text) =>
  text.split('`').map((part, index) => (index % 2 ? code(part) : part));

/** @param {string} title @param {string} hint @param {Content} [action] */
export const empty = (title, hint, action) =>
  div('empty', h('strong', {}, title), h('p', { class: 'muted' }, prose(hint)), action);

/** A warning in the style of the server's problems. @param {Content[]} content */
export const notice = (...content) =>
  h('ul', { class: 'card problems' }, h('li', { class: 'warn' }, div('', ...content)));

export const loading = () => h('div', { class: 'loading', role: 'status' }, 'Loading…');

/** @param {unknown} error @param {() => unknown} [retry] */
export const failure = (error, retry) =>
  h(
    'div',
    { class: 'failure', role: 'alert' },
    h('p', {}, errorText(error)),
    retry && button('Try again', retry),
  );

/** @param {string} text */
export const code = (text) => h('code', {}, text);

/** One line of a text that may be very long. @param {string} text */
export const preview = (text) => h('code', { class: 'preview' }, text.slice(0, PREVIEW_LENGTH));

/** @param {string | null | undefined} text */
export const time = (text) => (text ? h('time', { title: text }, relative(text)) : '–');

/** @param {string} text */
export function codeBlock(text) {
  const copy = button('Copy', async (target) => {
    await navigator.clipboard.writeText(text);
    target.textContent = 'Copied';
    setTimeout(() => (target.textContent = 'Copy'), 1500);
  });
  return div('code-block', h('pre', { tabindex: 0 }, text), copy);
}

/** @param {unknown} value */
export const jsonBlock = (value) => codeBlock(JSON.stringify(value, null, 2));

/** Keeps the focus on the same item when rows move. @param {Json} row */
const rowKey = (row) =>
  JSON.stringify(
    row.id ??
      row.uuid ??
      row.event_id ??
      row.package_id ??
      row.person_id ?? [row.source, row.stream],
  );

/** @param {Column[]} columns @param {Json[]} rows @param {'list' | 'grid'} [kind] A list stacks on a phone. */
export function table(columns, rows, kind = 'list') {
  const headings = columns.map(([heading, , className]) =>
    h('th', { class: className }, h('span', {}, heading)),
  );
  const body = rows.map((row) =>
    h(
      'tr',
      { 'data-key': rowKey(row) },
      columns.map(([heading, cell, className]) =>
        h('td', { class: className, 'data-label': heading }, div('', cell(row))),
      ),
    ),
  );
  return h(
    'div',
    { class: `table ${kind}`, tabindex: 0 },
    h('table', {}, h('thead', {}, h('tr', {}, headings)), h('tbody', {}, body)),
  );
}

/** Marks a control that gets the focus back after a redraw. @template {Element} E @param {string} name @param {E} control */
export function named(name, control) {
  control.setAttribute('data-control', name);
  return control;
}

/** @param {string} label @param {HTMLElement} control */
export const field = (label, control) =>
  h('label', { class: 'field' }, h('span', {}, label), control);

/**
 * `change` must use the control that it is given, because a redraw can move it to an older element.
 * @param {[value: string, label: string][]} options @param {string} value
 * @param {(value: string, control: HTMLSelectElement) => void} change
 */
export const select = (options, value, change) =>
  h(
    'select',
    { onchange: (event) => change(event.target.value, event.target) },
    options.map(([key, label]) => h('option', { value: key, selected: key === value }, label)),
  );

/** @param {string} label @param {string} name @param {import('./dom.js').Attributes} [attributes] */
export const textField = (label, name, attributes) =>
  field(
    label,
    h('input', {
      name,
      autocapitalize: 'off',
      autocomplete: 'off',
      spellcheck: 'false',
      ...attributes,
    }),
  );

/** @param {string} label @param {string} name @param {Record<string, string>} options @param {string} [value] */
export const choiceField = (label, name, options, value = '') =>
  field(
    label,
    Object.assign(
      select(Object.entries(options), value, () => {}),
      { name },
    ),
  );

/** @param {string} label @param {string} name @param {boolean} [checked] */
export const checkbox = (label, name, checked) =>
  h('label', { class: 'check' }, h('input', { type: 'checkbox', name, checked }), label);

/** A form's fields without the empty ones. @param {FormData} data @returns {Record<string, string>} */
export const filled = (data) =>
  Object.fromEntries(
    [...data].map(([name, value]) => [name, String(value)]).filter(([, value]) => value),
  );

/** Whether a field holds a text from the data: its initial one, or a suggestion. @param {HTMLInputElement | HTMLTextAreaElement} control */
export const isFromData = (control) =>
  control.value === control.defaultValue ||
  ('list' in control &&
    [...(control.list?.options ?? [])].some(({ value }) => value === control.value));

/** What a text field holds: trimmed, unless it is from the data. @param {HTMLInputElement | HTMLTextAreaElement} control */
export const textOf = (control) => (isFromData(control) ? control.value : control.value.trim());

/**
 * Submits each text as textOf reads it, so a required field that holds only spaces is refused.
 * @param {string} className @param {(data: FormData) => unknown} submit @param {Content[]} content
 */
export function form(className, submit, ...content) {
  const element = h('form', { class: className }, ...content);
  element.onsubmit = (event) => {
    event.preventDefault();
    dismissFailure();
    for (const control of element.elements) {
      const isText = control instanceof HTMLInputElement || control instanceof HTMLTextAreaElement;
      if (isText && control.value !== textOf(control)) control.value = textOf(control);
    }
    if (element.reportValidity()) submit(new FormData(element));
  };
  return element;
}

/** @param {string} name @param {Blob} content */
export function download(name, content) {
  const href = URL.createObjectURL(content);
  h('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}
