// How a trend writes the numbers of a property, and rates web vitals.
import { badge } from './components.js';
import { number, seconds } from './format.js';

/** The measures that need a property. */
export const OF_PROPERTY = ['sum', 'mean', 'median', 'p75'];

/** @param {number | null} value @param {number} [decimals] The least number of them. */
const amount = (value, decimals = 0) =>
  value === null
    ? '–'
    : value.toLocaleString('en', {
        minimumFractionDigits: decimals,
        maximumFractionDigits: Math.abs(value) < 1 ? 4 : 2,
      });

/** @param {number} value */
const milliseconds = (value) => `${number(Math.round(value))} ms`;

/** The thresholds are those of the library web-vitals, for the 75th percentile: good up to the first, and poor above the second. */
export const VITALS = new Map(
  Object.entries({
    $web_vitals_LCP_value: {
      label: 'Largest contentful paint (LCP)',
      good: 2500,
      poor: 4000,
      format: milliseconds,
    },
    $web_vitals_INP_value: {
      label: 'Interaction to next paint (INP)',
      good: 200,
      poor: 500,
      format: milliseconds,
    },
    $web_vitals_CLS_value: {
      label: 'Cumulative layout shift (CLS)',
      good: 0.1,
      poor: 0.25,
      format: amount,
    },
    $web_vitals_FCP_value: {
      label: 'First contentful paint (FCP)',
      good: 1800,
      poor: 3000,
      format: milliseconds,
    },
  }),
);

/** How to write the properties of posthog-js that have a unit. @type {Map<string, (value: number) => string>} */
export const UNITS = new Map([
  ['$prev_pageview_max_scroll_percentage', (share) => `${Math.round(100 * share)}%`],
  ['$prev_pageview_duration', seconds],
]);
for (const [name, { format }] of VITALS) UNITS.set(name, format);

/** A figure in its property's unit. The row of a trend's other values has no percentiles. @param {number | null} [value] @param {string} [property] @param {number} [decimals] The least number of them, without a unit. */
export function withUnit(value = null, property = '', decimals = 0) {
  const format = UNITS.get(property);
  return format && value !== null ? format(value) : amount(value, decimals);
}

/** Null unless the property is a web vital. @param {string} [property] @param {number | null} [p75] */
export function rating(property = '', p75 = null) {
  const vital = VITALS.get(property);
  if (!vital || p75 === null) return null;
  if (p75 > vital.poor) return badge('Poor', 'bad');
  return p75 > vital.good ? badge('Needs improvement', 'warn') : badge('Good', 'good');
}
