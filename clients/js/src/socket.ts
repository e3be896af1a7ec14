// Requests over a Unix socket, which fetch cannot make. Only Node.js loads this module.
import http from 'node:http';
import type { HttpRequest, HttpResponse } from './transport.js';

export function send(socketPath: string, path: string, request: HttpRequest): Promise<HttpResponse> {
  const { method, headers, body, signal } = request;
  return new Promise((resolve, reject) => {
    const outgoing = http.request({ socketPath, path, method, headers }, (response) => {
      const chunks = response[Symbol.asyncIterator]();
      resolve({
        status: response.statusCode ?? 0,
        header: (name) => response.headers[name]?.toString(),
        read: async () => (await chunks.next()).value,
      });
    });
    signal.addEventListener('abort', () => outgoing.destroy());
    outgoing.on('error', reject).end(body);
    if (signal.aborted) outgoing.destroy();
  });
}
