// Compiles only if the types generated from the OpenAPI document describe pages, conflicts and free-form objects.
import createClient from 'openapi-fetch';
import type { operations, paths } from './api.js';

declare const process: { argv: string[] };

const client = createClient<paths>({ baseUrl: process.argv[2] });
const occurred_at = new Date('2026-01-01').toISOString();
const append = (batch_id: string) => client.POST('/v1/events', {
  body: {
    source: 'shop',
    batch_id,
    events: [{ stream: 'orders', record_key: 'o1', kind: 'placed', payload: { total: 5 }, occurred_at }],
    stream_precondition: { stream: 'orders', expected_frontier: null },
  },
});

const receipt = (await append('first')).data;
const conflict = (await append('second')).error;
const event = (await client.GET('/v1/events', { params: { query: { source: ['shop', 'other'] } } })).data?.events[0];
console.log(JSON.stringify([receipt?.last_event_id, conflict?.actual_frontier, event?.event_id, event?.occurred_at]));

export const freeForm: operations['get-openapi']['responses'][200]['content']['application/json'] = { any: 1 };
