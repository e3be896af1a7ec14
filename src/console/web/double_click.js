// The first click of a double click can remove a chip or open a dialog. The second must not act on what is then under the pointer.

const CONTROLS = 'a, button, input, label, select, summary, textarea';

/**
 * Describes what a click acts on. Elements cannot be compared, since a redraw replaces a control
 * with its equal, and can also reuse its element for another.
 * @param {EventTarget | null} target
 */
function meaningOf(target) {
  if (!(target instanceof Element)) return '';
  const control = target.closest(CONTROLS) ?? target;
  const row = control.closest('[data-key], tbody tr');
  return JSON.stringify([
    control.closest('dialog')?.getAttribute('aria-label'),
    row?.getAttribute('data-key') ?? row?.textContent,
    control.tagName,
    control.getAttribute('data-control') ??
      control.getAttribute('aria-label') ??
      control.textContent,
  ]);
}

export function ignoreStrayClicks() {
  let first = '';
  let isStray = false;
  /** A click from the keyboard has the detail 0. @param {MouseEvent} event */
  function ignoreIfStray(event) {
    if (!isStray || event.detail < 2) return;
    event.preventDefault();
    event.stopPropagation();
  }
  /** @param {MouseEvent} event */
  function press(event) {
    if (event.detail < 2) first = meaningOf(event.target);
    isStray = meaningOf(event.target) !== first;
    ignoreIfStray(event);
  }
  addEventListener('mousedown', press, { capture: true });
  addEventListener('click', ignoreIfStray, { capture: true });
}
