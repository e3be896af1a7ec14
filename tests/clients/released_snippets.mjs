// The HTML snippets that earlier releases printed, and that sites still have.

// Up to 0.5.0. It blocks the page until the script loads or fails.
export const loaderSnippet = (url, token) => `<script src="${url}/static/loader.js"
  data-project-token="${token}" data-api-host="${url}" data-defaults="2025-05-24"></script>`

// 0.6.0
export const healthCheckSnippet = (url, token) => `<script>
  ((token, options) => {
    if (window.posthog?.init) return;
    // Record calls until posthog-js has loaded, which then replays them.
    const isMethod = (name) => !/^(_|Symbol|then$|posthog$)/.test(String(name));
    const recorder = (fields) => new Proxy(Object.assign([], fields), {
      get: (calls, name) => name in calls || !isMethod(name)
        ? calls[name] : (...args) => { calls.push([name, ...args]); },
    });
    window.posthog = recorder({ _i: [[token, options, 'posthog']], people: recorder() });
    // A pending script would delay the page's load event, so wait for the server first.
    const script = document.createElement('script');
    script.src = options.api_host + '/static/array.js';
    const load = () => document.head.append(script);
    fetch(options.api_host + '/healthz', { mode: 'no-cors' }).then(load, load);
  })('${token}', { api_host: '${url}', defaults: '2025-05-24' });
</script>`
