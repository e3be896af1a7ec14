// A client for Tallyman's history API. See docs/reference/history-clients.md in the repository.
export { Client } from './client.js';
export * from './errors.js';
export type * from './models.js';
export type { Reader } from './reader.js';
