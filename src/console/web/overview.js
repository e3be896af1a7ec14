// Overview: is data arriving, and if not, what needs doing?
import { api } from './api.js';
import { lineChart } from './chart.js';
import { badge, card, empty, link, notice, pageHeader, prose, stats } from './components.js';
import { div, h } from './dom.js';
import { bytes, compact, count, duration, number, parseTime } from './format.js';
import { live } from './live.js';
import { problemList } from './problems.js';

/** @typedef {import('./api.js').Json} Json */

/** Per second, between two samples. @param {Json} from @param {Json} to @param {string} counter */
const rate = (from, to, counter) =>
  Math.max(
    0,
    (1000 * (to[counter] - from[counter])) / Math.max(1000, to.uptime_ms - from.uptime_ms),
  );

/** @param {Json[]} samples */
function charts(samples) {
  // The last sample is of this instant, and its interval is too short for a steady rate.
  const points = samples.slice(1, -1);
  const now = samples[samples.length - 1];
  const times = points.map(({ uptime_ms }) => parseTime(now.at) - now.uptime_ms + uptime_ms);
  /** @param {string} name @param {string} counter */
  const rates = (name, counter) => ({
    name,
    values: points.map((to, index) => rate(samples[index], to, counter)),
  });
  /** @param {string} title @param {string} note @param {import('./chart.js').Series[]} series */
  const chart = (title, note, ...series) =>
    card(
      { title, note },
      times.length > 1
        ? lineChart({ times, series })
        : empty('Collecting data', 'The chart appears in a few seconds.'),
    );
  return [
    chart(
      'Events',
      'Per second',
      rates('Accepted', 'events_accepted'),
      rates('Delivered', 'events_delivered'),
    ),
    div(
      'columns',
      chart('Backlog', 'Events waiting', {
        name: 'Waiting',
        values: points.map((point) => point.events_pending),
      }),
      chart('History', 'Batches per second', rates('Appended', 'history_batches')),
      chart('Uploads', 'Bytes per second', rates('Received', 'upload_bytes')),
    ),
  ];
}

/** @param {Json} status @param {Json} activity */
function figures(status, activity) {
  /** @type {Record<string, Json[]>} */
  const { samples, projects } = activity;
  const now = samples[samples.length - 1];
  const earlier = samples.find(({ uptime_ms }) => uptime_ms >= now.uptime_ms - 60000) ?? now;
  const [oldest] = projects
    .flatMap(({ delivery }) => delivery.oldest_pending_received_at ?? [])
    .sort();
  /** @param {string} counter */
  const perSecond = (counter) => [
    compact(Number(rate(earlier, now, counter).toFixed(2))),
    h('small', {}, ' events/s'),
  ];
  return stats(
    ['Intake', perSecond('events_accepted'), `${number(now.events_accepted)} since startup`],
    ['Delivery', perSecond('events_delivered'), `${number(now.events_delivered)} since startup`],
    [
      'Backlog',
      number(status.queue?.pending),
      oldest
        ? `Oldest is ${duration(parseTime(now.at) - parseTime(oldest))} old`
        : 'Nothing is waiting',
    ],
    [
      'Free disk space',
      'disk_free_bytes' in activity ? bytes(activity.disk_free_bytes) : 'Unknown',
      `History uses ${bytes(status.journal.stored_bytes)}`,
    ],
  );
}

/** Any client can send a wrong key, so this is not one of the status's problems. @param {Json[]} samples */
function unknownKeys(samples) {
  const total = samples[samples.length - 1].unknown_keys;
  const recent = total - samples[0].unknown_keys;
  const summary = `${count(total, 'request')} with an unknown or revoked key since startup`;
  if (recent === 0) return total > 0 && div('muted', `${summary}, none in the last 15 minutes.`);
  return notice(
    h('strong', {}, summary),
    div(
      'muted',
      prose(
        'Their events were refused. Check the key in your SDK, or adopt a key from PostHog or Segment with `tallyman key create PROJECT --kind capture --token KEY` (for Segment, `--kind segment`).',
      ),
    ),
  );
}

/** @type {import('./main.js').View} */
export async function overviewView(signal) {
  const version = div('', '\u00a0');
  const health = div('');
  const body = live(signal, async (current) => {
    const [status, activity] = await Promise.all(
      ['status', 'activity'].map((name) => api(`/api/v1/${name}`, { signal: current })),
    ).catch((error) => {
      if (!current.aborted) health.replaceChildren(badge('Status unknown', 'bad'));
      throw error;
    });
    const { problems, backup } = status;
    version.textContent =
      `Version ${status.version} · running for ${duration(status.uptime_ms)} · ` +
      (backup.age_seconds === null
        ? 'no backup yet'
        : `backed up ${duration(1000 * backup.age_seconds)} ago`);
    health.replaceChildren(
      problems.length === 0
        ? badge('Healthy', 'good')
        : badge(count(problems.length, 'problem'), problems[0].critical ? 'bad' : 'warn'),
    );
    return [
      problemList(problems),
      unknownKeys(activity.samples),
      activity.projects.length === 0 &&
        problems.length === 0 &&
        div(
          'card',
          empty(
            'Start with a project',
            'A project gives you a token for your SDKs.',
            link('Go to projects', 'projects', 'button primary'),
          ),
        ),
      figures(status, activity),
      ...charts(activity.samples),
    ];
  });
  return [pageHeader('Overview', version, health), body];
}
