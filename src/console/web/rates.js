// How certain a conversion rate is, and whether two differ by more than chance.
import { percent } from './format.js';

/**
 * The counts are those that were read, so a sample's are not scaled up.
 * `moved` is the difference between the first step's moved_in and moved_out, without its sign.
 * `daily` is the first step's daily_ids.
 * @typedef {{ converted: number, entered: number, moved?: number, daily?: number }} Rate
 */
/** @typedef {'better' | 'worse' | 'unclear' | 'few' | 'moved' | 'daily'} Verdict */

const Z_95 = 1.96;
/** With fewer expected conversions, or fewer expected others, the normal approximation fails. */
const EXPECTED_MIN = 5;

/** @param {number} converted @param {number} entered @param {number} share The report's sample_share. @returns {Rate} */
export const rateOf = (converted, entered, share) => ({
  converted: Math.round(converted * share),
  entered: Math.round(entered * share),
});

/** Wilson's 95% interval. @param {Rate} rate */
function interval({ converted, entered }) {
  const middle = converted + Z_95 ** 2 / 2;
  const margin = Z_95 * Math.sqrt((converted * (entered - converted)) / entered + Z_95 ** 2 / 4);
  const ends = [converted ? middle - margin : 0, middle + margin];
  return ends.map((end) => Math.min(1, end / (entered + Z_95 ** 2)));
}

/** @param {Rate} rate */
export const intervalText = (rate) =>
  interval(rate)
    .map((end) => percent(end, 1))
    .join(' to ');

/** The binomial chance of at least `least` successes. @param {number} least @param {number} trials @param {number} chance */
function upperTail(least, trials, chance) {
  if (chance >= 1) return 1;
  let logTerm = trials * Math.log1p(-chance);
  let below = 0;
  for (let k = 0; k < least; k++) {
    below += Math.exp(logTerm);
    logTerm += Math.log(((trials - k) * chance) / ((k + 1) * (1 - chance)));
  }
  return 1 - below;
}

/**
 * For small counts: the two-sided chance of the smaller group's result, if its true rate were the
 * nearer end of the larger group's interval.
 * @param {Rate} one @param {Rate} other
 */
function exactChance(one, other) {
  const [{ converted, entered }, larger] =
    one.entered < other.entered ? [one, other] : [other, one];
  const [low, high] = interval(larger);
  return (
    2 *
    Math.min(upperTail(converted, entered, high), upperTail(entered - converted, entered, 1 - low))
  );
}

/**
 * A two-sided z-test, or an exact one for small counts. The 5% risk of a false finding is divided
 * among the comparisons (Bonferroni).
 * @param {Rate} rate @param {Rate} baseline @param {number} comparisons
 * @returns {'better' | 'worse' | 'unclear' | 'few'}
 */
function testDifference(rate, baseline, comparisons) {
  const pooled = (rate.converted + baseline.converted) / (rate.entered + baseline.entered);
  const isFew =
    Math.min(rate.entered, baseline.entered) * Math.min(pooled, 1 - pooled) < EXPECTED_MIN;
  const difference = rate.converted / rate.entered - baseline.converted / baseline.entered;
  const variance = pooled * (1 - pooled) * (1 / rate.entered + 1 / baseline.entered);
  const z = Math.abs(difference) / Math.sqrt(variance);
  // The second is Lin's approximation of both normal tails.
  const chance = isFew ? exactChance(rate, baseline) : Math.exp(-0.717 * z - 0.416 * z ** 2);
  if (chance * comparisons < 0.05) return difference > 0 ? 'better' : 'worse';
  return isFew ? 'few' : 'unclear';
}

/**
 * Persons who moved from one value to another can lower a rate, and so can visitors who count once a day.
 * So a difference must also hold without them.
 * @param {Rate} rate @param {Rate} baseline @param {number} comparisons
 * @returns {Verdict}
 */
export function compareRates(rate, baseline, comparisons) {
  const verdict = testDifference(rate, baseline, comparisons);
  if (verdict !== 'better' && verdict !== 'worse') return verdict;
  const [higher, lower] = verdict === 'better' ? [rate, baseline] : [baseline, rate];
  /** @param {number} persons */
  function holdsWithout(persons) {
    const entered = Math.max(lower.entered - persons, lower.converted);
    return testDifference(higher, { ...lower, entered }, comparisons) === 'better';
  }
  const { moved = 0, daily = 0 } = lower;
  if (!holdsWithout(moved)) return 'moved';
  return holdsWithout(moved + daily) ? verdict : 'daily';
}

/**
 * Compares each value of a funnel's breakdown with `control` in any letter case, or else with the largest.
 * @param {[value: string | null, steps: import('./api.js').Json[]][]} funnels Two or more, the largest first.
 * @param {number} share The report's sample_share.
 */
export function compareFunnels(funnels, share) {
  // Those without a value took no part in a test.
  const valued = funnels.filter(([value]) => value !== '');
  const rates = (valued.length > 1 ? valued : funnels).map(([value, steps]) => ({
    value,
    ...rateOf(steps[steps.length - 1].persons, steps[0].persons, share),
    moved: Math.round(share * Math.abs(steps[0].moved_in - steps[0].moved_out)),
    daily: Math.round(share * (steps[0].daily_ids ?? 0)),
  }));
  const baseline = rates.find(({ value }) => value?.toLowerCase() === 'control') ?? rates[0];
  const others = rates.filter((rate) => rate !== baseline);
  return {
    baseline: baseline.value,
    others: others.map((rate) => ({
      value: rate.value,
      verdict: compareRates(rate, baseline, others.length),
    })),
  };
}
