// When an error of a trend was first and last seen, and the way to its latest event.
import { can } from './api.js';
import { button, facts } from './components.js';
import { showDetails } from './dialog.js';
import { div, h } from './dom.js';
import { showEvent } from './events.js';
import { localTime, relative } from './format.js';

/** @typedef {import('./api.js').Json} Json */

/** @param {string} text */
const moment = (text) => [
  h('time', { title: text }, localTime(text)),
  div('muted', relative(text)),
];

/** @param {string} project @param {Json} error */
const showOccurrences = (project, error) =>
  showDetails(
    'Error',
    [
      h('p', {}, error.value),
      facts({ 'First seen': moment(error.first_seen), 'Last seen': moment(error.last_seen) }),
      h('p', { class: 'muted' }, 'Among the events that this report counts.'),
    ],
    can('events:read') &&
      button('Show the latest event', () => showEvent(project, error.last_uuid), 'primary'),
  );

/** @param {string} project @param {Json} error A row of the trend's totals. */
export const errorButton = (project, error) =>
  button(error.value, () => showOccurrences(project, error), 'link');
