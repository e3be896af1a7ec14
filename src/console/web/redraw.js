// Replaces a region's content without losing the keyboard's place in it.
import { div, replace } from './dom.js';

/** The control that `named` marked. @param {ParentNode} parent @param {string | null | undefined} name @returns {HTMLElement | null} */
export const controlNamed = (parent, name) =>
  name ? parent.querySelector(`[data-control="${CSS.escape(name)}"]`) : null;

/** An element and its ancestors below `root`, from the inside out. @param {Element} element @param {Element} root @returns {Element[]} */
const lineage = (element, root) =>
  element === root ? [] : [element, ...lineage(element.parentElement ?? root, root)];

/** Gives `kept` the siblings of `twin` in place of its own. @param {Element} kept @param {Element} twin */
function takeSiblings(kept, twin) {
  while (kept.previousSibling) kept.previousSibling.remove();
  while (kept.nextSibling) kept.nextSibling.remove();
  const siblings = [...(twin.parentNode?.childNodes ?? [])];
  const at = siblings.indexOf(twin);
  kept.before(...siblings.slice(0, at));
  kept.after(...siblings.slice(at + 1));
}

/**
 * A select forgets the letters typed so far when it leaves the document, even for a moment. So it
 * stays, with its ancestors, and everything around it is replaced.
 * @param {Element} region @param {HTMLSelectElement} kept
 * @param {Element} wanted The new content. @param {HTMLSelectElement} twin The select's counterpart in it.
 * @returns {boolean} False, with nothing changed, if the two are at different depths.
 */
function replaceAround(region, kept, wanted, twin) {
  const [own, others] = [lineage(kept, region), lineage(twin, wanted)];
  if (own.length !== others.length) return false;
  own.forEach((element, depth) => takeSiblings(element, others[depth]));
  const { value, onchange } = twin;
  kept.replaceChildren(...twin.children);
  Object.assign(kept, { value, onchange });
  return true;
}

/**
 * The focus stays on the control of the same name. If that is gone, it moves to the region's first.
 * @param {Element} region @param {import('./dom.js').Content[]} content
 */
export function redraw(region, ...content) {
  const focused = region.contains(document.activeElement) ? document.activeElement : null;
  const wanted = div('', ...content);
  const twin = controlNamed(wanted, focused?.getAttribute('data-control'));
  const isSelect = focused instanceof HTMLSelectElement && twin instanceof HTMLSelectElement;
  if (isSelect && replaceAround(region, focused, wanted, twin)) return;
  replace(region, [...wanted.childNodes]);
  if (twin) twin.focus();
  else if (focused)
    /** @type {HTMLElement | null} */ (region.querySelector('button'))?.focus({
      preventScroll: true,
    });
}
