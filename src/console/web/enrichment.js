// The switch for enrichment, on the Setup tab and on Traffic's empty Countries card.
import { api, can, projectPath } from './api.js';
import { button, card, empty, failure, notice } from './components.js';
import { div, replace } from './dom.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Child} Child */

const OTHER_EVENTS = 'Segment and other events must send the property `$geoip_country_code`.';

/** False also for a project that must turn enrichment on again after an upgrade. @param {Json} project */
const hasCountries = ({ enrich, country_source: source }) => enrich && source !== 'none';

/** @param {Json} project */
const sourceOf = ({ country_source: source }) =>
  `the visitor’s ${source === 'address' ? 'IP address' : 'time zone'}`;

/** The note under the rows of the Countries card. A viewer does not know the source. @param {Json} project */
export const countriesNote = (project) =>
  hasCountries(project) ? `Approximate, from ${sourceOf(project)}.` : 'Countries are approximate.';

/** @param {Json} project */
function describe(project) {
  const country = hasCountries(project)
    ? `Enrichment gives new visits through the site script or PostHog’s SDKs an approximate country, from ${sourceOf(project)}. A visit that has already begun gets none.`
    : 'Enrichment can give new visits through the site script or PostHog’s SDKs an approximate country.';
  return `${country} It also fills profiles with the country, browser, page, referrer and campaign.`;
}

/**
 * Shows what `render` returns for the project, and again after each change. The project is updated
 * in place, because Traffic renders its cards anew without loading it again.
 * @param {Json} project
 * @param {(turnOn: Child, turnOff: Child, problem: Child) => Child | Child[]} render
 */
function withSwitch(project, render) {
  const body = div('');
  /** @param {boolean} enrich */
  async function save(enrich) {
    try {
      const saved = await api(projectPath(project.id), { method: 'PATCH', body: { enrich } });
      Object.assign(project, { enrich, country_source: saved.country_source });
      show(saved.warning && notice(`Saved: ${saved.warning}.`));
    } catch (error) {
      show(failure(error));
    }
    body.querySelector('button')?.focus();
  }
  /** @param {Child} [problem] */
  function show(problem) {
    const turnOn = !hasCountries(project) && button('Turn on countries', () => save(true));
    const turnOff = project.enrich && button('Turn off enrichment', () => save(false));
    replace(body, render(turnOn, turnOff, problem && div('padded', problem)));
  }
  show();
  return body;
}

/** @param {Json} project */
export const enrichmentCard = (project) =>
  withSwitch(project, (turnOn, turnOff, problem) =>
    card(
      { title: `Enrichment is ${project.enrich ? 'on' : 'off'}`, actions: [turnOn, turnOff] },
      div('padded muted', describe(project)),
      problem,
    ),
  );

/** The content of the Countries card while it has no rows. @param {Json} project @param {string} title */
export const noCountries = (project, title) =>
  withSwitch(project, (turnOn, _, problem) => [
    empty(
      title,
      `${describe(project)} ${OTHER_EVENTS}`,
      can('project:manage') ? turnOn : turnOn && div('muted', 'A project manager can turn it on.'),
    ),
    problem,
  ]);
