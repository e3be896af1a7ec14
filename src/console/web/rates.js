// How certain a conversion rate is, and whether two differ by more than chance.
import { percent } from './format.js';

/**
 * The counts are those that were read, so a sample's are not scaled up.
 * @typedef {{ converted: number, entered: number }} Rate
 */

const Z_95 = 1.96;
/** With fewer expected conversions, or fewer expected others, the normal approximation fails. */
const EXPECTED_MIN = 5;

/** @param {number} converted @param {number} entered @param {number} share The report's sample_share. @returns {Rate} */
export const rateOf = (converted, entered, share) => ({
  converted: Math.round(converted * share),
  entered: Math.round(entered * share),
});

/** Wilson's 95% interval, as text. @param {Rate} rate */
export function intervalText({ converted, entered }) {
  const middle = converted + Z_95 ** 2 / 2;
  const margin = Z_95 * Math.sqrt((converted * (entered - converted)) / entered + Z_95 ** 2 / 4);
  return [Math.max(0, middle - margin), middle + margin]
    .map((end) => percent(end, entered + Z_95 ** 2))
    .join(' to ');
}

/**
 * A two-sided z-test. The 5% risk of a false finding is divided among the comparisons (Bonferroni).
 * @param {Rate} rate @param {Rate} baseline @param {number} comparisons
 * @returns {'better' | 'worse' | 'unclear' | 'few'}
 */
export function compareRates(rate, baseline, comparisons) {
  const pooled = (rate.converted + baseline.converted) / (rate.entered + baseline.entered);
  if (Math.min(rate.entered, baseline.entered) * Math.min(pooled, 1 - pooled) < EXPECTED_MIN)
    return 'few';
  const difference = rate.converted / rate.entered - baseline.converted / baseline.entered;
  const variance = pooled * (1 - pooled) * (1 / rate.entered + 1 / baseline.entered);
  const z = Math.abs(difference) / Math.sqrt(variance);
  const chance = Math.exp(-0.717 * z - 0.416 * z ** 2); // Lin's approximation of both normal tails
  if (chance * comparisons >= 0.05) return 'unclear';
  return difference > 0 ? 'better' : 'worse';
}
