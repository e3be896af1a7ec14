// An event's $exception_list as a readable stack. Anyone can send one, so any field can be missing or of any type.
import { div, h } from './dom.js';
import { count } from './format.js';

/** @typedef {import('./api.js').Json} Json */

const EXCEPTIONS_MAX = 20;
const FRAMES_MAX = 200;
/** A line of minified code can be a whole bundle. */
const TEXT_LENGTH_MAX = 1000;

/** @param {unknown} value @returns {Json[]} */
const objectsIn = (value) =>
  Array.isArray(value) ? value.filter((each) => each && typeof each === 'object') : [];

/** Empty unless the value is a text or a number. @param {unknown} value */
function text(value) {
  const whole = ['string', 'number'].includes(typeof value) ? String(value).trim() : '';
  return whole.length > TEXT_LENGTH_MAX ? `${whole.slice(0, TEXT_LENGTH_MAX)}…` : whole;
}

/** @param {string} separator @param {unknown[]} values */
const joined = (separator, ...values) => values.map(text).filter(Boolean).join(separator);

/** PostHog's server renames the fields, so an imported frame has the second names. @param {Json} frame */
function frameLines(frame) {
  const name = text(frame.function) || text(frame.resolved_name) || text(frame.mangled_name);
  const place = joined(
    ':',
    frame.filename ?? frame.source,
    frame.lineno ?? frame.line,
    frame.colno ?? frame.column,
  );
  const source = text(frame.context_line);
  const lines = h(
    'span',
    { class: frame.in_app === true ? undefined : 'muted' },
    `  ${name || '?'}${place && ` (${place})`}\n`,
    source && `      ${source}\n`,
  );
  lines.style.whiteSpace = 'pre'; // a wrapped line would look like another frame
  return lines;
}

/** The error comes first and its causes follow, each with its innermost frame first. @param {unknown} list */
export function errorStack(list) {
  const exceptions = objectsIn(list);
  if (exceptions.length === 0) return null;
  const stack = h('pre', { tabindex: 0, role: 'group', 'aria-label': 'Stack trace' });
  /** @param {number} omitted @param {string} noun */
  function noteOmitted(omitted, noun) {
    if (omitted > 0) stack.append(`… and ${count(omitted, `more ${noun}`)} in the JSON\n`);
  }
  let framesLeft = FRAMES_MAX;
  for (const { type, value, stacktrace } of exceptions.slice(0, EXCEPTIONS_MAX)) {
    const frames = objectsIn(stacktrace?.frames).reverse();
    const shown = frames.slice(0, framesLeft);
    framesLeft -= shown.length;
    stack.append(
      h('strong', {}, `${joined(': ', type, value) || 'Unnamed error'}\n`),
      ...shown.map(frameLines),
    );
    noteOmitted(frames.length - shown.length, 'frame');
  }
  noteOmitted(exceptions.length - EXCEPTIONS_MAX, 'exception');
  return div('code-block', stack);
}
