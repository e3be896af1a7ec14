// node key_proxy.mjs PORT SERVER_PORT: adds the key in KEY to each request, which the conformance suite cannot do.
import { createServer, request } from 'node:http';

createServer((incoming, response) => {
  const headers = { ...incoming.headers, authorization: `Bearer ${process.env.KEY}` };
  const options = { host: '127.0.0.1', port: process.argv[3], method: incoming.method, path: incoming.url, headers };
  incoming.pipe(request(options, (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.headers))));
}).listen(Number(process.argv[2]), '127.0.0.1', () => console.log('ready'));
process.stdin.on('end', () => process.exit()).resume();
