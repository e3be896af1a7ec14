// The operations of the history API.
import { FrontierConflict, Unavailable } from './errors.js';
import type {
  Abortable, AppendOptions, ClientOptions, EraseOptions, Erasure, Event, FollowOptions, NewEvent, Receipt,
  ReplayOptions, Retirement, Stream, UpdateOptions,
} from './models.js';
import { followPages, keepFailure, lagMs, Reader, replayPages } from './reader.js';
import { type Endpoint, filterText, Operation, type Query } from './transport.js';

const ERASURE_IDS_MAX = 1000; // in one request

interface ErasureStatus {
  erasure_event_id: string;
  state: Erasure['state'];
  error: string | null;
}

interface StreamPage {
  streams: Stream[];
  next_after: string | null;
  snapshot_through_event_id: string | null;
}

function warn(cause: Error): void {
  console.warn(`retrying a request to Tallyman: ${cause}`);
}

/** Ignoring a misspelled option could drop a precondition, a filter or the token. */
function checkOptions(method: string, options: object, names: string[]): void {
  const usage = `${method} takes the options { ${names.join(', ')} }`;
  if (typeof options !== 'object' || options === null) throw new TypeError(usage);
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown) throw new TypeError(`${usage}, not ${unknown}`);
}

/** A missing ID must not widen a read to everybody's events. */
function checkIds(options: object): void {
  for (const name of ['stream', 'recordKey', 'record_key']) {
    const value = (options as Record<string, unknown>)[name];
    if (name in options && (value === undefined || value === null)) {
      throw new TypeError(`the filter ${name} is ${value}; omit it to match every event`);
    }
  }
}

function eventList(events: Iterable<NewEvent>): NewEvent[] {
  if (typeof events !== 'object' || !events?.[Symbol.iterator]) throw new TypeError('expected an array of events');
  return [...events];
}

function asSubmitted({ stream, record_key, kind, payload, occurred_at }: Event): NewEvent {
  return { stream, record_key, kind, payload, occurred_at };
}

async function collect<P>(reader: Reader<P>): Promise<Event<P>[]> {
  const events: Event<P>[] = [];
  for await (const event of reader) events.push(event);
  return events;
}

/** A client for http://HOST, https://HOST or, in Node.js, unix:PATH. */
export class Client {
  readonly #endpoint: Endpoint;
  readonly #deadlineMs: number;

  constructor(address: string | URL, options: ClientOptions = {}) {
    checkOptions('Client', options, ['token', 'timeoutMs', 'deadlineMs', 'onRetry']);
    const { token, timeoutMs = 40_000, deadlineMs = 120_000, onRetry = warn } = options;
    const url = String(address);
    if (!/^(unix:.+|https?:\/\/[^\s@/?#]+(\/[^\s?#]*)?)$/.test(url)) {
      throw new TypeError('the URL must be http://HOST, https://HOST or unix:PATH, without credentials or a query');
    }
    if (token && !/^[!-~]+$/.test(token)) throw new TypeError('the token must consist of visible ASCII characters');
    if (!(timeoutMs > 0 && deadlineMs > 0)) throw new TypeError('timeoutMs and deadlineMs must be positive');
    const base = url.startsWith('unix:') ? url : new URL(url).href.replace(/\/$/, '');
    this.#endpoint = { url: base, token, timeoutMs, onRetry };
    this.#deadlineMs = deadlineMs;
  }

  #operation(signal?: AbortSignal, deadlineMs = this.#deadlineMs): Operation {
    return new Operation(this.#endpoint, deadlineMs, signal);
  }

  /** Stores the events atomically, once for each `batchId`. */
  async append(source: string, events: Iterable<NewEvent>, options: AppendOptions): Promise<Receipt> {
    checkOptions('append', options, ['batchId', 'precondition', 'signal']);
    const { batchId, precondition, signal } = options;
    const batch = { source, batch_id: batchId, events: eventList(events), stream_precondition: precondition };
    return this.#operation(signal).call('/v1/events', {}, batch);
  }

  /** Iterates over the stored events that match. */
  replay<P = unknown>(options: ReplayOptions = {}): Reader<P> {
    checkIds(options);
    const { after = null, last, occurredSince, occurredUntil, recordKey, signal, ...filters } = options;
    const query = { record_key: recordKey, occurred_since: occurredSince, occurred_until: occurredUntil, ...filters };
    const operation = this.#operation(signal);
    const lagAt = (cursor: string | null) => lagMs(this.#operation(signal), query, cursor, last);
    return new Reader(operation, replayPages<P>(operation, query, after, last), after, lagAt);
  }

  /** Iterates over the stored events that match, then over new ones. */
  follow<P = unknown>(options: FollowOptions = {}): Reader<P> {
    checkIds(options);
    const { after = null, deadlineMs = Infinity, onCaughtUp, recordKey, signal, ...filters } = options;
    const operation = this.#operation(signal, deadlineMs);
    const query = { record_key: recordKey, ...filters };
    const lagAt = (cursor: string | null) => lagMs(this.#operation(signal), query, cursor);
    return new Reader(operation, followPages<P>(operation, query, after), after, lagAt, onCaughtUp);
  }

  /** Iterates over the streams as they were at the first request. */
  streams(options: { source?: string } & Abortable = {}): AsyncGenerator<Stream> {
    return keepFailure(this.#streams(options));
  }

  async *#streams(options: { source?: string } & Abortable): AsyncGenerator<Stream> {
    checkOptions('streams', options, ['source', 'signal']);
    const { source, signal } = options;
    const query: Query = { source, limit: 1000 };
    do {
      const page = await this.#operation(signal).call<StreamPage>('/v1/streams', query);
      yield* page.streams;
      query.after = page.next_after;
      query.through = page.snapshot_through_event_id;
    } while (query.after !== null);
  }

  /** Closes a source permanently. */
  retire(source: string, { signal }: Abortable = {}): Promise<Retirement> {
    return this.#operation(signal).call('/v1/sources/retire', {}, { source });
  }

  /** Permanently erases the payloads of one record's events. Needs history:read and history:erase. */
  async erase(source: string, stream: string, recordKey: string, options: EraseOptions = {}): Promise<Erasure> {
    checkOptions('erase', options, ['wait', 'signal']);
    if ([source, stream].some((name) => !name || typeof name !== 'string')) {
      throw new TypeError('erase needs one source and one stream, as strings');
    }
    const record = { source, stream, recordKey: filterText('recordKey', recordKey) };
    const ids: string[] = [];
    for await (const event of this.replay({ ...record, signal: options.signal })) ids.push(event.event_id);
    return this.eraseEvents(ids, options);
  }

  /** Permanently erases the payloads of these events, and by default waits until they are gone. */
  async eraseEvents(eventIds: Iterable<string>, options: EraseOptions = {}): Promise<Erasure> {
    checkOptions('eraseEvents', options, ['wait', 'signal']);
    if (typeof eventIds !== 'object' || !eventIds?.[Symbol.iterator]) throw new TypeError('expected an array of event IDs');
    const { wait = true, signal } = options;
    const ids = [...new Set([...eventIds].map((id) => filterText('eventIds', id)))].sort();
    const erasure: Erasure = { state: 'erased', events: ids.length, erasure_event_ids: [] };
    for (let at = 0; at < ids.length; at += ERASURE_IDS_MAX) {
      const body = { event_ids: ids.slice(at, at + ERASURE_IDS_MAX) };
      const recorded = await this.#operation(signal).call<ErasureStatus>('/api/v1/erasures', {}, body);
      erasure.erasure_event_ids.push(recorded.erasure_event_id);
    }
    // Erasures finish in order, but a repeated request returns its earlier event.
    const latest = [...erasure.erasure_event_ids].sort().at(-1);
    if (latest === undefined) return erasure;
    const polls = this.#operation(signal);
    for (;;) {
      const { state, error } = await polls.call<ErasureStatus>(`/api/v1/erasures/${latest}`, {});
      if (state === 'erased' || !wait) return { ...erasure, state };
      if (!await polls.backOff()) {
        const cause = error ? `: ${error}` : '';
        throw new Unavailable(`the erasure is recorded but still pending, and the server will continue${cause}`);
      }
    }
  }

  /**
   * Loads a stream and appends what `decide` returns. Repeats both if the stream has changed meanwhile.
   * Returns null if `decide` returns no events, and the original receipt if the stream already has the batch.
   */
  async update<P = unknown>(
    source: string,
    stream: string,
    decide: (events: Event<P>[]) => NewEvent<P>[] | Promise<NewEvent<P>[]>,
    options: UpdateOptions,
  ): Promise<Receipt | null> {
    checkOptions('update', options, ['batchId', 'recordKey', 'signal']);
    if ([source, stream].some((name) => !name || Array.isArray(name))) {
      throw new TypeError('update needs one source and one stream, as strings');
    }
    const { batchId, signal } = options;
    // An undefined key is refused, because it is more likely a missing ID than a wish for the whole stream.
    const recordKey = 'recordKey' in options ? filterText('recordKey', options.recordKey) : undefined;
    const record = recordKey === undefined ? {} : { recordKey };
    const read = (range: ReplayOptions) => this.replay<P>({ source, stream, signal, ...range });
    const conflicts = this.#operation(signal);
    for (;;) {
      // The frontier is read first, so that it covers no change that `decide` has not seen.
      const newest = recordKey ? await collect(read({ last: 1 })) : undefined;
      let reader = read(record);
      const stored = await collect(reader);
      const earlier = stored.filter((event) => event.batch_id === batchId);
      if (earlier.length > 0) return this.append(source, earlier.map(asSubmitted), { batchId, signal });
      const precondition = { stream, expected_frontier: (newest ?? stored).at(-1)?.event_id ?? null };
      const events = eventList(await decide(stored));
      if (events.length === 0) return null;
      if (recordKey && events.some((event) => filterText('record_key', event.record_key) !== recordKey)) {
        throw new TypeError(`decide must return only events with the record key ${recordKey}`);
      }
      for (;;) {
        try {
          return await this.append(source, events, { batchId, precondition, signal });
        } catch (error) {
          if (!(error instanceof FrontierConflict)) throw error;
          reader = read({ ...record, after: reader.cursor });
          if (recordKey && conflicts.msLeft() > 0 && (await collect(reader)).length === 0) {
            precondition.expected_frontier = error.actual_frontier;
          } else if (await conflicts.backOff()) {
            break;
          } else {
            throw error;
          }
        }
      }
    }
  }
}
