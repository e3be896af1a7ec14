// node client.mjs OPTIONS: connects an official MCP client, prints its tools, then runs one tool call per input line.
// OPTIONS is JSON: {sdk: 1 or 2} with {command, args}, {url, key}, or {url} alone to sign in with OAuth.
import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';

const { sdk, command, args, url, key } = JSON.parse(process.argv[2]);
const modules = sdk === 1 ? ['index', 'stdio', 'streamableHttp', 'auth'].map((name) => `sdk/client/${name}.js`)
  : ['client', 'client/stdio'];
const { Client, StdioClientTransport, StreamableHTTPClientTransport, UnauthorizedError } =
  Object.assign({}, ...await Promise.all(modules.map((name) => import(`@modelcontextprotocol/${name}`))));

const redirectUrl = 'http://127.0.0.1/callback'; // never requested
const saved = {};
const authProvider = {
  redirectUrl,
  clientMetadata: { redirect_uris: [redirectUrl], token_endpoint_auth_method: 'none',
    grant_types: ['authorization_code'] },
  clientInformation: () => saved.client,
  saveClientInformation: (value) => { saved.client = value; },
  tokens: () => saved.tokens,
  saveTokens: (value) => { saved.tokens = value; },
  codeVerifier: () => saved.verifier,
  saveCodeVerifier: (value) => { saved.verifier = value; },
  discoveryState: () => saved.discovery,
  saveDiscoveryState: (value) => { saved.discovery = value; },
  // Follows the issuer's redirects, as a browser would.
  async redirectToAuthorization(location) {
    assert.equal(location.searchParams.get('code_challenge_method'), 'S256');
    const cookies = [];
    while (!location.href.startsWith(redirectUrl)) {
      const response = await fetch(location, { redirect: 'manual', headers: { cookie: cookies.join('; ') } });
      assert.ok(response.status === 303 && cookies.length < 50, await response.text());
      cookies.unshift(...response.headers.getSetCookie().map((cookie) => cookie.split(';')[0]));
      location = new URL(response.headers.get('location'), location);
    }
    assert.ok(location.searchParams.has('code'), location.href);
    saved.callback = location.searchParams;
  },
};

let client, transport;

async function connect() {
  client = new Client({ name: 'test', version: '1' }, sdk === 1 ? {} : { versionNegotiation: { mode: 'auto' } });
  transport = command ? new StdioClientTransport({ command, args }) : new StreamableHTTPClientTransport(new URL(url),
    key ? { requestInit: { headers: { Authorization: `Bearer ${key}` } } } : { authProvider });
  await client.connect(transport);
}

async function withSignIn(action) {
  try {
    return await action();
  } catch (error) {
    if (!(error instanceof UnauthorizedError)) throw error;
    await transport.finishAuth(sdk === 1 ? saved.callback.get('code') : saved.callback);
    return action();
  }
}

await withSignIn(connect);
const { tools } = await client.listTools();
console.log(JSON.stringify({ tools, version: client.getNegotiatedProtocolVersion?.(), scope: saved.tokens?.scope }));
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await withSignIn(() => client.callTool(JSON.parse(line)))));
}
await client.close();
