// Small pictures before the values of a list. A flag is the system's emoji, so nothing is fetched.
import { h, svg } from './dom.js';

const REGIONAL_INDICATOR_OFFSET = 0x1f1e6 - 'A'.charCodeAt(0);
const DEVICES = new Map([
  ['desktop', 'M2.5 4h15v9.5h-15zM7 17h6M10 13.5V17'],
  ['mobile', 'M7 2.5h6a1 1 0 0 1 1 1v13a1 1 0 0 1-1 1H7a1 1 0 0 1-1-1v-13a1 1 0 0 1 1-1M9.5 15h1'],
  ['tablet', 'M3 4h14a1 1 0 0 1 1 1v10a1 1 0 0 1-1 1H3a1 1 0 0 1-1-1V5a1 1 0 0 1 1-1M15.5 9.5v1'],
]);
const OTHER_DEVICE = 'M5 5h10v10H5zM10 10h0';

/** Any other text than a country's code gets a blank. @param {string} code */
const flag = (code) =>
  /^[A-Z]{2}$/.test(code) &&
  String.fromCodePoint(
    ...[...code].map((letter) => letter.charCodeAt(0) + REGIONAL_INDICATOR_OFFSET),
  );

/** @param {string} filter @param {string} value */
export function iconOf(filter, value) {
  const attributes = { class: 'icon', 'aria-hidden': 'true' };
  if (filter === 'country') return h('span', { ...attributes, 'data-flag': flag(value) });
  if (filter !== 'device') return null;
  const outline = DEVICES.get(value.toLowerCase()) ?? OTHER_DEVICE;
  return svg('svg', { ...attributes, viewBox: '0 0 20 20' }, svg('path', { d: outline }));
}
