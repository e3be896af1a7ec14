// Fields that take names: a typed list, and a choice that also takes a name which it does not offer.
import { field, select, textField } from './components.js';
import { ask } from './dialog.js';
import { div, h, replace } from './dom.js';

/** A quoted name, in which a quote is doubled, or else all up to a separator. Phones type curly quotes. */
const ITEM = /\s*(?:"((?:[^"]|"")*)"|“([^”]*)”|([^,\n]*))[^\S\n]*(?:[,\n]|$)/g;
/** The value of the option that asks for a name. */
export const OTHER = '\0';

/**
 * The distinct names in a text. Commas and lines separate them, and only a quoted name is not trimmed.
 * @param {FormDataEntryValue | null} [text] @returns {string[]}
 */
export function listOf(text) {
  const names = [...String(text ?? '').matchAll(ITEM)].map(([, straight, curly, plain]) => {
    if (/^["“]/.test(plain ?? ''))
      throw new Error(`Close the quote at the end of this name: ${plain.trim()}`);
    return straight?.replaceAll('""', '"') ?? curly ?? plain.trim();
  });
  return [...new Set(names.filter(Boolean))];
}

/** The reverse of listOf. @param {string[]} names */
const listText = (names) =>
  names
    .map((name) => (/^[\s"“]|[,\n]|\s$/.test(name) ? `"${name.replaceAll('"', '""')}"` : name))
    .join('\n');

/** Quotes make spaces at a name's ends visible. @param {string} name */
export const visibleName = (name) => (name === name.trim() ? name : `"${name}"`);

/** Each name as its own chip. @param {string[]} names */
export const nameChips = (names) =>
  h(
    'span',
    { class: 'names' },
    names.flatMap((name) => [h('span', { class: 'name' }, visibleName(name)), ' ']),
  );

/**
 * Shows under a list's inputs how their text is read.
 * @param {HTMLElement} inputs @param {() => string[]} read
 */
export function withNamesShown(inputs, read) {
  const shown = div('');
  function show() {
    try {
      replace(shown, nameChips(read()));
    } catch {
      replace(shown); // a quote is still open, which submitting reports
    }
  }
  inputs.addEventListener('input', show);
  show();
  const hint = div('muted', 'Separate several with commas. Put one that has a comma in "quotes".');
  return div('list-field', inputs, hint, shown);
}

/**
 * A field that listOf reads.
 * @param {string} label @param {string} name
 * @param {{ placeholder?: string, rows?: number, names?: string[] }} [options]
 */
export function listField(label, name, { placeholder, rows = 2, names = [] } = {}) {
  const input = h(
    'textarea',
    { name, placeholder, rows, autocapitalize: 'off', autocomplete: 'off', spellcheck: 'false' },
    listText(names),
  );
  return withNamesShown(field(label, input), () => listOf(input.value));
}

/**
 * Like select, with a last option that asks for a name.
 * @param {'event' | 'property'} noun
 * @param {[value: string, label: string][]} options @param {string} value
 * @param {(value: string, control: HTMLSelectElement) => void} change
 * @param {(name: string) => string} [valueOf] What `change` gets for a typed name, if not the name.
 */
export function nameSelect(noun, options, value, change, valueOf = (name) => name) {
  return select([...options, [OTHER, `Other ${noun}…`]], value, (chosen, control) => {
    if (chosen !== OTHER) return change(chosen, control);
    control.selectedIndex = Math.max(
      options.findIndex(([key]) => key === value),
      0,
    );
    return ask(
      {
        title: `Other ${noun}`,
        confirm: 'Apply',
        action: async (data) => change(valueOf(String(data.get('name'))), control),
      },
      h('p', { class: 'muted' }, 'The list has only recent names. Type the name as it was sent.'),
      textField(`Name of the ${noun}`, 'name', { required: true }),
    );
  });
}
