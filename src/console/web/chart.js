// Line and bar charts. The plots stretch with the page; labels are HTML, so they keep their size.
import { div, h, svg } from './dom.js';
import { compact } from './format.js';

/** @typedef {{ name: string, values: number[] }} Series */

/** The next round number whose half is round too. @param {number} value */
function roundUp(value) {
  if (value <= 0) return 0;
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1, 2, 3, 4, 6, 8].find((step) => step * unit >= value) ?? 10);
}

/**
 * @param {object} chart
 * @param {number[]} chart.times Ascending, in milliseconds.
 * @param {Series[]} chart.series At most four. NaN leaves a gap.
 * @param {(value: number) => string} [chart.format]
 */
export function lineChart({ times, series, format = compact }) {
  const all = series.flatMap(({ values }) => values).filter(Number.isFinite);
  const low = 0 - roundUp(-Math.min(0, ...all));
  const high = roundUp(Math.max(0, ...all)) || 2;
  const span = times[times.length - 1] - times[0];
  const xs = times.map((time) => (span ? (100 * (time - times[0])) / span : 50));
  const y = (/** @type {number} */ value) => (100 * (high - value)) / (high - low);
  const [from, to] = span > 4 * 864e5 ? [0, 10] : span >= 864e5 ? [5, 16] : [11, span > 6e5 ? 16 : 19];
  const label = (/** @type {number} */ time) => new Date(time).toISOString().slice(from, to).replace('T', ' ');

  const lines = series.map(({ values }, index) => {
    const path = values.map((value, at) =>
      (Number.isFinite(value) ? `${Number.isFinite(values[at - 1]) ? 'L' : 'M'}${xs[at]} ${y(value)}h0` : '')).join('');
    return svg('g', { class: `series-${index}` },
      index === 0 && values.every(Number.isFinite) && svg('path', { class: 'area', d: `${path}V${y(0)}H${xs[0]}Z` }),
      svg('path', { class: 'line', d: path }));
  });
  const tooltips = xs.map((x, at) => {
    const left = ((xs[at - 1] ?? x) + x) / 2;
    const text = [label(times[at]), ...series.map(({ name, values }) => `${name}: ${format(values[at])}`)].join('\n');
    return svg('rect', { x: left, width: ((xs[at + 1] ?? x) + x) / 2 - left, height: 100 }, svg('title', {}, text));
  });
  const summary = series.map(({ name, values }) =>
    `${name}: peak ${format(Math.max(...values.filter(Number.isFinite)))}`).join('; ');

  return div('chart',
    div('y-axis', [high, (high + low) / 2, low].map((value) => h('span', {}, format(value)))),
    svg('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': summary },
      svg('path', { class: 'rules', d: 'M0 0H100M0 50H100M0 100H100' }), lines, tooltips),
    div('x-axis', h('span', {}, label(times[0])), h('span', {}, `${label(times[0] + span)} UTC`)),
    series.length > 1 && div('legend', series.map(({ name }, index) => h('span', { class: `series-${index}` }, name))));
}

/** @param {string[]} labels @param {Series} series */
export function barChart(labels, { name, values }) {
  const sizes = values.map((value) => value || 0);
  const low = Math.min(0, ...sizes);
  const range = Math.max(0, ...sizes) - low || 1;
  return h('div', { class: 'bars', role: 'img', 'aria-label': `Bar chart of ${name}` }, sizes.flatMap((size, at) => [
    h('span', {}, labels[at]),
    svg('svg', {}, svg('rect', {
      x: `${(100 * (Math.min(0, size) - low)) / range}%`, width: `${(100 * Math.abs(size)) / range}%`, height: 16, rx: 3,
    })),
    h('span', {}, Number.isFinite(values[at]) ? compact(size) : '–'),
  ]));
}
