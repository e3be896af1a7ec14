// The switch for enrichment on the Setup tab, and what Traffic says about the source of countries.
import { api, projectPath } from './api.js';
import { button, card, empty, failure, notice } from './components.js';
import { div, replace } from './dom.js';

/** @typedef {import('./api.js').Json} Json */
/** @typedef {import('./dom.js').Child} Child */

const SOURCES = new Map([
  ['address', 'IP address'],
  ['timezone', 'time zone'],
]);

/** The note under the rows of the Countries card. A viewer does not know the source. @param {Json} project */
export const countriesNote = ({ country_source: source }) =>
  SOURCES.has(source)
    ? `Approximate, from the visitor’s ${SOURCES.get(source)}.`
    : 'Countries are approximate.';

/** The content of the Countries card while it has no rows. @param {Json} project @param {string} title */
export const noCountries = ({ country_source: source }, title) =>
  empty(
    title,
    source === 'none'
      ? 'The server needs the package `tzdata` to find countries.'
      : 'A view has a country if it has a time zone, as those of browsers do, or the property `$geoip_country_code`.',
  );

/** The project is updated in place. @param {Json} project */
export function enrichmentCard(project) {
  const body = div('');
  async function toggle() {
    const enrich = !project.enrich;
    try {
      const saved = await api(projectPath(project.id), { method: 'PATCH', body: { enrich } });
      Object.assign(project, { enrich });
      show(saved.warning && notice(`Saved: ${saved.warning}.`));
    } catch (error) {
      show(failure(error));
    }
    body.querySelector('button')?.focus();
  }
  /** @param {Child} [problem] */
  function show(problem) {
    const [state, other] = project.enrich ? ['on', 'off'] : ['off', 'on'];
    replace(
      body,
      card(
        { title: `Enrichment is ${state}`, actions: button(`Turn ${other} enrichment`, toggle) },
        div(
          'padded muted',
          'Enrichment fills profiles with the country, browser, page, referrer and campaign of new events from the site script or PostHog’s SDKs. Reports do not need it.',
        ),
        problem && div('padded', problem),
      ),
    );
  }
  show();
  return body;
}
