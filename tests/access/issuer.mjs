// node issuer.mjs PORT: oidc-provider on loopback, until standard input closes. Every login is the account "alice".
// The machine clients RS256, PS256 and ES256 get tokens signed with that algorithm. POST /test/NAME runs a control.
import { generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import Provider from 'oidc-provider';

const url = `http://127.0.0.1:${process.argv[2]}`;
const algorithms = ['RS256', 'PS256', 'ES256'];
const scopes = ['events:read', 'events:write', 'events:edit', 'query:read', 'deliveries:read', 'project:manage',
  'history:read', 'instance:admin'];
let provider, rsa, down = false, keyFetches = 0;

function newKey(type, options) {
  return { ...generateKeyPairSync(type, options).privateKey.export({ format: 'jwk' }), kid: randomUUID() };
}

function rotate() {
  rsa = newKey('rsa', { modulusLength: 2048 });
  provider = new Provider(url, {
    jwks: { keys: [rsa, newKey('ec', { namedCurve: 'P-256' })] },
    scopes: ['openid', ...scopes],
    clients: algorithms.map((id) => ({
      client_id: id, client_secret: 'secret', token_endpoint_auth_method: 'client_secret_post',
      grant_types: ['client_credentials'], redirect_uris: [], response_types: [],
    })),
    // Lets a client ask for more scopes than it registered with.
    extraClientMetadata: { properties: ['unrestricted'], validator: (_context, _key, _value, client) => {
      delete client.scope;
    } },
    pkce: { required: () => true },
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      registration: { enabled: true },
      resourceIndicators: {
        getResourceServerInfo: (_context, audience, { clientId }) => ({
          audience, scope: scopes.join(' '), accessTokenFormat: 'jwt',
          jwt: { sign: { alg: algorithms.includes(clientId) ? clientId : 'RS256' } },
        }),
      },
    },
  });
}

async function approve(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: 'alice', clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  grant.addResourceScope(params.resource, params.scope);
  await provider.interactionFinished(request, response,
    { login: { accountId: 'alice' }, consent: { grantId: await grant.save() } });
}

const controls = {
  rotate,
  outage: (value) => { down = value; },
  fetches: () => keyFetches,
  // Signs what the provider would never issue. The claims arrive as text.
  sign({ header, claims }) {
    const input = [JSON.stringify({ alg: 'RS256', kid: rsa.kid, ...header }), claims]
      .map((part) => Buffer.from(part).toString('base64url')).join('.');
    return `${input}.${sign('sha256', Buffer.from(input), { key: rsa, format: 'jwk' }).toString('base64url')}`;
  },
};

rotate();
createServer(async (request, response) => {
  if (request.url.startsWith('/test/')) {
    response.end(JSON.stringify(controls[request.url.slice('/test/'.length)](await json(request)) ?? null));
  } else if (down) {
    request.socket.destroy();
  } else if (request.url.startsWith('/interaction/')) {
    await approve(request, response);
  } else {
    keyFetches += Number(request.url === '/jwks');
    provider.callback()(request, response);
  }
}).listen(Number(process.argv[2]), '127.0.0.1', () => console.log('ready'));
process.stdin.on('end', () => process.exit()).resume();
