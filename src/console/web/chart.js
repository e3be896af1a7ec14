// Line and bar charts. The plots stretch with the page; labels are HTML, so they keep their size.
import { badge } from './components.js';
import { div, h, svg } from './dom.js';
import {
  compact,
  intervalLabel,
  markedInterval,
  number,
  partialText,
  shortened,
} from './format.js';

/** @typedef {import('./api.js').Json} Json */
/**
 * @typedef {object} Series
 * @property {string} name
 * @property {number[]} values NaN leaves a gap.
 * @property {string[]} [labels] Its own dates, which make it the dashed line of an earlier period.
 * @property {number} [colour] Below SERIES_MAX. The default is its position.
 * @property {(at: number) => unknown} [select] Called with the index of a clicked point.
 */

export const SERIES_MAX = 8;

/** Splits rows into series, in the order of their first rows. @template R, K @param {R[]} rows @param {(row: R) => K} keyOf */
export function groupBy(rows, keyOf) {
  /** @type {Map<K, R[]>} */
  const groups = new Map(rows.map((row) => [keyOf(row), []]));
  for (const row of rows) groups.get(keyOf(row))?.push(row);
  return [...groups];
}

/** The next round number whose half is round too. @param {number} value */
function roundUp(value) {
  if (value <= 0) return 0;
  const unit = 10 ** Math.floor(Math.log10(value));
  return (
    unit *
    ([1, 1.2, 1.6, 2, 3, 4, 6, 8].find(
      (step) => step * unit >= value && (unit > 1 || (step % 1 === 0 && step !== 3)),
    ) ?? 10)
  );
}

/**
 * The three labels of the vertical axis, from the top. With both signs, the middle one is zero.
 * @param {number[]} values @param {number} least @param {number} whenEmpty
 */
function scaleOf(values, least, whenEmpty) {
  const [below, above] = [-Math.min(0, ...values), Math.max(0, ...values)];
  if (below && above) {
    const labelHeight = roundUp(Math.max(below, above)) / 8;
    return [roundUp(Math.max(above, labelHeight)), 0, -roundUp(Math.max(below, labelHeight))];
  }
  if (below) return [0, -roundUp(below) / 2, -roundUp(below)];
  const high = Math.max(least, roundUp(above)) || whenEmpty;
  return [high, high / 2, 0];
}

/**
 * @param {object} chart
 * @param {number[]} chart.xs Ascending, from 0 to 100.
 * @param {string[]} chart.labels One for each x.
 * @param {Series[]} chart.series
 * @param {import('./dom.js').Content} chart.axis
 * @param {number} [chart.least] The least height of the scale.
 * @param {boolean[]} [chart.incomplete] For each x, whether its figures lack a part. The lines to such a point are dotted.
 * @param {(value: number) => string} [chart.format] For values that are not counts.
 */
function plot({ xs, labels, series, axis, least = 0, incomplete = [], format }) {
  const all = series.flatMap(({ values }) => values).filter(Number.isFinite);
  const [high, middle, low] = scaleOf(all, least, format ? 1 : 2);
  const y = (/** @type {number} */ value) => (100 * (high - value)) / (high - low);
  const style = (/** @type {number} */ index) =>
    series[index].labels ? 'earlier' : `series-${series[index].colour ?? index}`;

  /** @param {number[]} values */
  const trace = (values) =>
    values
      .map((value, at) =>
        Number.isFinite(value)
          ? `${Number.isFinite(values[at - 1]) ? 'L' : 'M'}${xs[at]} ${y(value)}h0`
          : '',
      )
      .join('');

  const lines = series.map(({ values, labels: earlier }, index) => {
    const isDotted = (/** @type {number} */ at) => !earlier && incomplete[at];
    const whole = values.map((value, at) => (isDotted(at) ? NaN : value));
    const [first, last] = [whole.findIndex(Number.isFinite), whole.findLastIndex(Number.isFinite)];
    const filled =
      index === 0 &&
      series.length <= 2 &&
      first >= 0 &&
      whole.slice(first, last).every(Number.isFinite);
    const dotted = values.map((value, at) => ([at - 1, at, at + 1].some(isDotted) ? value : NaN));
    /** A point between two gaps has no line that would show it. @param {boolean} isFaint */
    function dots(isFaint) {
      const alone = values.map((value, at) =>
        [at - 1, at + 1].some((near) => Number.isFinite(values[near])) ||
        Boolean(isDotted(at)) !== isFaint
          ? NaN
          : value,
      );
      const d = trace(alone);
      return d !== '' && svg('path', { class: isFaint ? 'dot faint' : 'dot', d });
    }
    return svg(
      'g',
      { class: style(index) },
      filled && svg('path', { class: 'area', d: `${trace(whole)}V${y(0)}H${xs[first]}Z` }),
      first >= 0 && svg('path', { class: 'line', d: trace(whole) }),
      dotted.some(Number.isFinite) && svg('path', { class: 'line unfinished', d: trace(dotted) }),
      dots(false),
      dots(true),
    );
  });
  /** Selects the line that is nearest to a click in a column. @param {number} at @param {MouseEvent} event */
  function selectPoint(at, { currentTarget, clientY }) {
    const { top, height } = /** @type {Element} */ (currentTarget).getBoundingClientRect();
    /** @param {Series} line */
    const distance = ({ values }) => Math.abs(y(values[at]) - (100 * (clientY - top)) / height);
    const drawn = series.filter(({ values }) => Number.isFinite(values[at]));
    document.querySelector('.tooltip')?.remove();
    drawn.sort((a, b) => distance(a) - distance(b))[0]?.select?.(at);
  }
  const columns = xs.map((x, at) => {
    const left = at ? (xs[at - 1] + x) / 2 : 0;
    const right = at + 1 < xs.length ? (xs[at + 1] + x) / 2 : 100;
    const rows = series.flatMap((each, index) =>
      Number.isFinite(each.values[at])
        ? [[style(index), each.labels?.[at] ?? each.name, (format ?? number)(each.values[at])]]
        : [],
    );
    return svg('rect', {
      x: left,
      width: right - left,
      height: 100,
      class: rows.length > 0 && series[0].select && 'selectable',
      onclick: series[0].select && ((event) => selectPoint(at, event)),
      'data-tip': JSON.stringify([labels[at], rows]),
    });
  });
  const summary = series
    .map(
      ({ name, values }) =>
        `${name}: peak ${(format ?? compact)(Math.max(low, ...values.filter(Number.isFinite)))}`,
    )
    .join('; ');
  const yAxis = div(
    'y-axis',
    [high, middle, low].map((value) => h('span', {}, (format ?? compact)(value))),
  );
  yAxis.style.gridTemplateRows = `minmax(0, ${y(middle)}fr) minmax(0, ${100 - y(middle)}fr) auto`;

  return div(
    'chart',
    yAxis,
    svg(
      'svg',
      { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': summary },
      svg('path', { class: 'rules', d: `M0 0H100M0 ${y(middle)}H100M0 100H100` }),
      lines.reverse(),
      columns,
    ),
    axis,
    series.length > 1 &&
      div(
        'legend',
        series.map(({ name }, index) =>
          h('span', { class: style(index), title: name }, shortened(name)),
        ),
      ),
  );
}

/** @param {{ times: number[], series: Series[] }} chart The times are ascending, in milliseconds. */
export function lineChart({ times, series }) {
  const span = times[times.length - 1] - times[0];
  const [from, to] =
    span > 4 * 864e5 ? [0, 10] : span >= 864e5 ? [5, 16] : [11, span > 6e5 ? 16 : 19];
  const labels = times.map((time) =>
    new Date(time).toISOString().slice(from, to).replace('T', ' '),
  );
  const axis = div('x-axis', h('span', {}, labels[0]), h('span', {}, `${labels.at(-1)} UTC`));
  return plot({
    xs: times.map((time) => (span ? (100 * (time - times[0])) / span : 50)),
    labels,
    series,
    axis,
  });
}

/**
 * Counts for each interval of an analysis.
 * @param {Json[]} points @param {string} interval @param {Series[]} counts
 * @param {number} unfinished The index of the current interval, or -1. Later intervals without events are left blank.
 * @param {(value: number) => string} [format] For values that are not counts.
 */
export function intervalChart(points, interval, counts, unfinished, format) {
  const starts = points.map(({ start }) => start);
  const series = counts.map((each) =>
    unfinished < 0
      ? each
      : {
          ...each,
          values: each.values.map((value, at) => (at > unfinished ? value || NaN : value)),
        },
  );
  const last = starts.length - 1;
  const xs = starts.map((_, at) => (last ? (100 * at) / last : 50));
  const every = Math.ceil(starts.length / 8);
  const ticks = starts.flatMap((start, at) =>
    at % every || (xs[at] > 95 && at < last)
      ? []
      : [
          svg(
            'text',
            {
              x: `${xs[at]}%`,
              y: 13,
              'text-anchor': xs[at] === 0 ? 'start' : xs[at] === 100 ? 'end' : 'middle',
            },
            intervalLabel(start, interval, true),
          ),
        ],
  );
  const labels = points.map(
    (point, at) =>
      `${markedInterval(point, interval)}${at === unfinished && !point.partial_days ? ' (so far)' : ''}`,
  );
  const incomplete = points.map(
    (point, at) => Boolean(point.partial_days) || (unfinished >= 0 && at >= unfinished),
  );
  const cut = points.flatMap((point) =>
    point.partial_days ? markedInterval(point, interval) : [],
  );
  const axis = svg('svg', { class: 'ticks', 'aria-hidden': 'true' }, ticks);
  return div(
    'tall',
    plot({ xs, labels, series, least: format ? 0 : 2, incomplete, axis, format }),
    cut.length > 0 && div('muted cut-intervals', `Cut by the period: ${cut.join(' and ')}.`),
  );
}

/** An interval's name in a table, with a badge if the period cuts it. @param {Json} row @param {string} interval */
export const intervalCell = ({ start, partial_days: days }, interval) => [
  intervalLabel(start, interval),
  ...(days ? [' ', badge(partialText(days))] : []),
];

/** A small line without axes, whose last value is still growing. @param {string} name @param {number[]} values */
export function sparkline(name, values) {
  const [last, most] = [values.length - 1, Math.max(1, ...values)];
  const points = values.map((value, at) => `${(100 * at) / last} ${100 - (100 * value) / most}`);
  const finished = `M${points.slice(0, -1).join('L')}`;
  return svg(
    'svg',
    {
      class: 'sparkline series-0',
      viewBox: '0 0 100 100',
      preserveAspectRatio: 'none',
      role: 'img',
      'aria-label': `${name}: ${values.join(', ')}`,
    },
    svg('path', { class: 'area', d: `${finished}V100H0Z` }),
    svg('path', { class: 'line', d: finished }),
    svg('path', { class: 'line unfinished', d: `M${points.slice(-2).join('L')}` }),
  );
}

/** A bar that fills part of its box. @param {number} share From 0 to 1. @param {number} [start] */
export const bar = (share, start = 0) =>
  svg(
    'svg',
    { class: 'bar', 'aria-hidden': 'true' },
    svg('rect', { x: `${100 * start}%`, width: `${100 * share}%`, height: '100%', rx: 4 }),
  );

/** @param {string[]} labels @param {Series} series */
export function barChart(labels, { name, values }) {
  const sizes = values.map((value) => value || 0);
  const low = Math.min(0, ...sizes);
  const range = Math.max(0, ...sizes) - low || 1;
  return h(
    'div',
    { class: 'bars', role: 'img', 'aria-label': `Bar chart of ${name}` },
    sizes.flatMap((size, at) => [
      shortened(labels[at]),
      bar(Math.abs(size) / range, (Math.min(0, size) - low) / range),
      h('span', {}, Number.isFinite(values[at]) ? compact(size) : '–'),
    ]),
  );
}

/** One tooltip serves all charts, so that it survives their refreshing. @param {PointerEvent} event */
function moveTooltip({ target, clientX, clientY }) {
  document.querySelector('.tooltip')?.remove();
  const text = target instanceof Element && target.getAttribute('data-tip');
  if (!text) return;
  /** @type {[string, string[][]]} */
  const [title, rows] = JSON.parse(text);
  const tip = h(
    'div',
    { class: 'tooltip', 'aria-hidden': 'true' },
    h('strong', {}, title),
    rows.map(([style, name, value]) => div(style, shortened(name), h('strong', {}, value))),
  );
  document.body.append(tip);
  tip.style.left = `${Math.max(4, clientX > innerWidth / 2 ? clientX - tip.offsetWidth - 16 : clientX + 16)}px`;
  tip.style.top = `${Math.max(4, clientY - tip.offsetHeight - 8)}px`;
}

addEventListener('pointermove', moveTooltip);
addEventListener('pointerdown', moveTooltip);
for (const name of ['scroll', 'hashchange'])
  addEventListener(name, () => document.querySelector('.tooltip')?.remove());
