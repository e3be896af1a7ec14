// The parameters in the URL's fragment, as in #/projects/shop/traffic?range=7d. They make every view a link.

export const routePath = () => location.hash.split('?')[0] || '#/';

let startPath = '#/';

/** Which page an address without a path shows depends on the key, so parameters get that page's path. @param {string} name */
export function setStartPage(name) {
  startPath = `#/${name}`;
}

export const routeParams = () => new URLSearchParams(location.hash.slice(routePath().length));

/** Leaves out empty values. @param {string} path @param {Record<string, string | undefined> | URLSearchParams} params */
export function withParams(path, params) {
  const pairs = params instanceof URLSearchParams ? [...params] : Object.entries(params);
  const query = new URLSearchParams(
    pairs.flatMap(([name, value]) => (value ? [[name, value]] : [])),
  ).toString();
  return query ? `${path}?${query}` : path;
}

/** Corrects the address, without a history entry and without loading the view again. @param {URLSearchParams} params */
export function replaceParams(params) {
  history.replaceState(null, '', withParams(routePath(), params));
  dispatchEvent(new Event('paramschange'));
}

/**
 * Adds a history entry without loading the view again. An empty value removes its parameter.
 * @param {Record<string, string | string[]>} changes
 */
export function setParams(changes) {
  const params = routeParams();
  for (const [name, values] of Object.entries(changes)) {
    params.delete(name);
    for (const value of [values].flat()) params.append(name, value);
  }
  const hash = withParams(routePath() === '#/' ? startPath : routePath(), params);
  if (hash !== location.hash) history.pushState(null, '', hash);
  dispatchEvent(new Event('paramschange'));
}
