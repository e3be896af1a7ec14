// Builds and updates elements. Strings always become text nodes, never markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Child | Child[]} Content */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => unknown)>} Attributes */

/** @param {Content[]} content */
const nodes = (content) => /** @type {(Node | string)[]} */ (content.flat().filter(Boolean));

/**
 * @template {Element} E
 * @param {E} element @param {Attributes} attributes @param {Content[]} content
 */
function build(element, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') Reflect.set(element, name, value);
    else if (value !== false && value != null)
      element.setAttribute(name, value === true ? '' : String(value));
  }
  element.append(...nodes(content));
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Attributes} attributes @param {Content[]} content
 */
export const h = (tag, attributes = {}, ...content) =>
  build(document.createElement(tag), attributes, content);

/** @param {string} tag @param {Attributes} attributes @param {Content[]} content */
export const svg = (tag, attributes, ...content) =>
  build(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, content);

/** @param {string} className @param {Content[]} content */
export const div = (className, ...content) =>
  h('div', { class: className || undefined }, ...content);

/** @param {Element} parent @param {Content[]} content */
export const replace = (parent, ...content) => parent.replaceChildren(...nodes(content));

/** An element with a data-key is never reused for another key. @param {Node} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute('data-key') : null);

/** @param {Element} current @param {Element} wanted */
function patchChildren(current, wanted) {
  const after = [...wanted.childNodes];
  const keys = new Set(after.map(keyOf));
  for (const old of [...current.childNodes]) {
    if (!keys.has(keyOf(old))) old.remove();
  }
  for (const [index, node] of after.entries()) {
    const old = current.childNodes[index];
    if (!old) current.append(node);
    else if (keyOf(old) !== keyOf(node)) old.before(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (old instanceof Element && node instanceof Element) patchElement(old, node);
    else if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
  }
  for (const old of [...current.childNodes].slice(after.length)) old.remove();
}

/** @param {Element} current @param {Element} wanted */
function patchElement(current, wanted) {
  for (const name of current.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) current.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (current.getAttribute(name) === value) continue;
    // The content security policy allows styles only through the property.
    if (name === 'style') Reflect.set(current, name, value);
    else current.setAttribute(name, value);
  }
  Reflect.set(current, 'onclick', Reflect.get(wanted, 'onclick'));
  patchChildren(current, wanted);
}

/**
 * Like replace, but reuses elements, so that focus, selection and scrolling survive a refresh.
 * The content must hold no form fields and no handlers other than onclick.
 * @param {Element} parent @param {Content[]} content
 */
export const patch = (parent, ...content) => patchChildren(parent, div('', ...content));
