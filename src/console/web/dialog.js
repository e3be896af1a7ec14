// Modal dialogs. The browser traps the focus, closes them on Escape and restores the focus afterwards,
// unless a redraw has replaced the control that opened them.
import { button, failure, form } from './components.js';
import { div, h, replace } from './dom.js';
import { refreshAll } from './live.js';
import { controlNamed } from './redraw.js';

/** @typedef {import('./dom.js').Content} Content */

/** @param {string} title @param {Content} content */
function open(title, content) {
  closeDialog();
  const dialog = h('dialog', { 'aria-label': title }, h('h2', {}, title), content);
  const opener = document.activeElement;
  dialog.onclose = () => {
    dialog.remove();
    if (opener && !opener.isConnected)
      controlNamed(document, opener.getAttribute('data-control'))?.focus();
  };
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

export function closeDialog() {
  document.querySelectorAll('dialog').forEach((dialog) => dialog.close());
}

/** @param {string} title @param {Content} content @param {Content[]} actions */
export function showDetails(title, content, ...actions) {
  const close = button('Close', closeDialog);
  const dialog = open(title, div('stack', content, div('row end', ...actions, close)));
  dialog.scrollTo(0, 0);
  close.focus({ preventScroll: true });
  return dialog;
}

/** A signal that closing the dialog aborts. @param {HTMLDialogElement} dialog */
export function whileOpen(dialog) {
  const open = new AbortController();
  dialog.addEventListener('close', () => open.abort());
  return open.signal;
}

/**
 * Asks before an action. If the action fails, the dialog stays open with what was typed.
 * @param {{ title: string, confirm: string, destructive?: boolean, action: (data: FormData) => Promise<unknown> }} options
 * @param {Content[]} content
 */
export function ask({ title, confirm, destructive, action }, ...content) {
  const problem = div('');
  const cancel = button('Cancel', closeDialog);
  const accept = h('button', { class: destructive ? 'destructive' : 'primary' }, confirm);
  /** @param {FormData} data */
  async function submit(data) {
    if (accept.ariaBusy) return;
    accept.ariaBusy = 'true';
    try {
      await action(data);
      dialog.close();
      refreshAll();
    } catch (error) {
      replace(problem, failure(error));
    }
    accept.ariaBusy = null;
  }
  const dialog = open(
    title,
    form('stack', submit, ...content, problem, div('row end', cancel, accept)),
  );
  if (destructive) cancel.focus();
}
