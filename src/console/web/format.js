// Numbers, sizes and times as text.
import { h } from './dom.js';

const COMPACT = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

/** @param {number} [value] */
export const number = (value = 0) => value.toLocaleString('en');

/** @param {number} value */
export const compact = (value) => COMPACT.format(value);

/** Exact as long as it fits a narrow column. @param {number} value */
export const fitted = (value) => (value < 1e6 ? number(value) : compact(value));

/** PostHog's own events, and Segment's calls other than track. @param {string} name */
export const isFromSdk = (name) => /^(\$|(page|screen|identify|alias|group)$)/.test(name);

/** @param {number} value @param {string} noun */
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number} [value] */
export function bytes(value = 0) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return `${(value / 1024 ** power).toFixed(power ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  const total = Math.max(0, Math.floor(ms / 1000));
  const minutes = Math.floor(total / 60);
  if (total < 60) return `${total} s`;
  if (minutes < 60) return `${minutes} min`;
  return minutes < 2880
    ? `${Math.floor(minutes / 60)} h ${minutes % 60} min`
    : `${Math.floor(minutes / 1440)} days`;
}

/** A short time, in its two largest units. @param {number} value */
export function seconds(value) {
  const total = Math.round(value);
  if (total < 60) return `${total}s`;
  if (total < 3600) return `${Math.floor(total / 60)}m ${total % 60}s`;
  if (total < 86400) return `${Math.floor(total / 3600)}h ${Math.floor(total / 60) % 60}m`;
  return `${Math.floor(total / 86400)}d ${Math.floor(total / 3600) % 24}h`;
}

/** The units of `span`, the largest first. @type {[name: string, seconds: number][]} */
export const SPAN_UNITS = [
  ['day', 86400],
  ['hour', 3600],
  ['minute', 60],
  ['second', 1],
];

/** A time in the largest unit that divides it. @param {number} total In seconds. */
export function span(total) {
  const [name, size] = SPAN_UNITS.find(([, each]) => total % each === 0) ?? ['second', 1];
  return count(total / size, name);
}

/** Control characters stay encoded. @param {string} path */
export function decodedPath(path) {
  try {
    return decodeURI(path).replace(/\p{C}/gu, encodeURIComponent);
  } catch {
    return path;
  }
}

const LETTER = String.raw`[\p{L}\p{M}\p{N}]`;
/** The tail is the last few characters, or else begins with the last long word. */
const HEAD_AND_TAIL = new RegExp(
  String.raw`^(.{7,}?)(?!(?<=${LETTER})${LETTER}|\p{M})(.{6,16}|${LETTER}{6,}.{0,5})$`,
  'su',
);

/**
 * One line that loses its middle if it is too long for its box, since paths often differ only at their end.
 * It is split only between words, because assistive technology reads each box as separate words.
 * @param {string} text
 */
export function shortened(text) {
  // Two boxes would reverse a text that runs from right to left.
  const isSplit = !/[\p{sc=Arabic}\p{sc=Hebrew}]/u.test(text);
  const [, head = text, tail] = (isSplit && HEAD_AND_TAIL.exec(text)) || [];
  return h('span', { class: 'shortened' }, h('span', {}, head), tail && h('span', {}, tail));
}

/** Reads RFC 3339, or ClickHouse's form, which is in UTC. @param {string} text */
export const parseTime = (text) => Date.parse(text.replace(/ (.*)/, 'T$1Z'));

/** @param {string} text */
export function relative(text) {
  const age = Date.now() - parseTime(text);
  if (Math.abs(age) < 2000) return 'just now';
  return age < 0 ? `in ${duration(-age)}` : `${duration(age)} ago`;
}

/** @param {string} text */
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {unknown} value */
export const asText = (value) => (typeof value === 'string' ? value : JSON.stringify(value));

/** @param {unknown} error */
export const errorText = (error) => (error instanceof Error ? error.message : String(error));

/** The number that `percent` shows. Under 1, it has two significant digits. @param {number} part @param {number} whole */
export function percentOf(part, whole) {
  const exact = whole ? (100 * part) / whole : 0;
  return Number(Math.abs(exact) < 1 ? exact.toPrecision(2) : exact.toFixed(1));
}

/** @param {number} part @param {number} whole */
export const percent = (part, whole) => `${percentOf(part, whole)}%`;

/** A point in time, in the browser's time zone. @param {string} text */
export const localTime = (text) =>
  new Date(parseTime(text)).toLocaleString('en', {
    dateStyle: 'medium',
    timeStyle: 'medium',
    hourCycle: 'h23',
  });

/**
 * Names an interval by its start, which is already in the analysis's time zone.
 * @param {string} start @param {string} interval @param {boolean} [short]
 */
export function intervalLabel(start, interval, short) {
  /** @param {Intl.DateTimeFormatOptions} parts */
  const date = (parts) =>
    new Date(start.slice(0, 10)).toLocaleDateString('en', {
      timeZone: 'UTC',
      month: 'short',
      ...parts,
    });
  const day = date({ day: 'numeric' });
  const hour = start.slice(11, 16);
  if (interval === 'month') return date({ year: 'numeric' });
  if (interval === 'hour')
    return short && hour !== '00:00' ? hour : short ? day : `${day}, ${hour}`;
  if (short) return day;
  return interval === 'week' ? `Week of ${day}` : date({ day: 'numeric', weekday: 'short' });
}

/** @param {number} days Those that the period has of a week or month that it cuts. */
export const partialText = (days) => `Partial: ${count(days, 'day')}`;

/**
 * An interval's name, which says so if the period cuts it.
 * @param {import('./api.js').Json} point @param {string} interval
 */
export const markedInterval = ({ start, partial_days: days }, interval) =>
  intervalLabel(start, interval) + (days ? ` (${partialText(days).toLowerCase()})` : '');
