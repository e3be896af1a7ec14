// HTTP requests, timeouts and retries.
import {
  ApiError, BatchIdConflict, Conflict, FrontierConflict, InvalidEvents, RolledBack, SourceRetired, TallymanError,
  Unavailable,
} from './errors.js';

const RETRY_STATUSES = [408, 429, 502, 503, 504];
const LINE_LENGTH_MAX = 256 << 20; // A 32 MiB event can be over five times as long in canonical form.
const ERROR_LENGTH_MAX = 1 << 20;
const TIMER_MS_MAX = 2 ** 31 - 1;
const ERROR_TYPES = new Map<string, typeof ApiError>([
  ['invalid_events', InvalidEvents],
  ['stream_frontier_conflict', FrontierConflict],
  ['batch_id_conflict', BatchIdConflict],
  ['source_retired', SourceRetired],
  ['source_lineage_conflict', Conflict],
]);

export type Query = Record<string, string | string[] | number | Date | null | undefined>;

export interface Endpoint {
  url: string;
  token?: string;
  timeoutMs: number;
  onRetry: (cause: Error) => void;
}

export interface HttpRequest {
  method: string;
  headers: Record<string, string>;
  body?: string;
  signal: AbortSignal;
}

export interface HttpResponse {
  status: number;
  header(name: string): string | null | undefined;
  read(): Promise<Uint8Array | undefined>;
}

/** A failure that a later attempt may not have. */
export class Transient extends Error {
  constructor(override readonly cause: Error, readonly retryAfterMs = 0) {
    super(cause.message);
  }
}

async function send(url: string, target: string, request: HttpRequest): Promise<HttpResponse> {
  if (url.startsWith('unix:')) return (await import('./socket.js')).send(url.slice('unix:'.length), target, request);
  const response = await fetch(url + target, { ...request, redirect: 'manual', cache: 'no-store' });
  const reader = response.body?.getReader();
  return {
    status: response.status,
    header: (name) => response.headers.get(name),
    read: async () => (await reader?.read())?.value,
  };
}

function typeName(value: unknown): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}

/** Returns the text that an append would store. String() would accept anything, and match nothing. */
export function filterText(name: string, value: unknown): string {
  const json = (value as { toJSON?: () => unknown } | null)?.toJSON?.() ?? value;
  if (typeof json === 'string' || typeof json === 'bigint' || Number.isFinite(json)) return String(json);
  const hasOwnText = typeName(value) === 'Object' && String(value) !== '[object Object]'; // such as a database's ID
  if (hasOwnText) return String(value);
  throw new TypeError(`the filter ${name} takes strings, not this ${typeName(value)}`);
}

function encode(query: Query): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => {
    if (value === undefined || value === null) return [];
    const values = Array.isArray(value) ? [...value] : [value];
    if (values.length === 0) throw new TypeError(`the filter ${name} is empty; omit it to match every event`);
    return values.map((one) => [name, filterText(name, one)]);
  });
  return pairs.length > 0 ? `?${new URLSearchParams(pairs)}` : '';
}

/** True if an object keeps its content elsewhere than in enumerable properties, as most built-in types do. */
function isOpaque(value: object): boolean {
  if (Array.isArray(value) || 'BYTES_PER_ELEMENT' in value) return false;
  const type = typeName(value);
  if (type !== 'Object' && type in globalThis) return !['String', 'Number', 'Boolean'].includes(type);
  const prototype = Object.getPrototypeOf(value); // It may be another frame's Object.prototype.
  return prototype !== null && Object.getPrototypeOf(prototype) !== null && Object.keys(value).length === 0;
}

/** JSON.stringify would silently write null or {} instead. */
function rejectLossy(this: Record<string, unknown>, name: string, value: unknown): unknown {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new TypeError(`${name}: JSON cannot hold ${value}`);
  if (typeof value === 'bigint') throw new TypeError(`${name}: JSON cannot hold a BigInt; send it as a string`);
  if (value === null && this[name] instanceof Date) throw new TypeError(`${name}: the Date is invalid`);
  if (typeof value === 'symbol' || (typeof value === 'function' && Array.isArray(this))
      || (typeof value === 'object' && value !== null && isOpaque(value))) {
    throw new TypeError(`${name}: JSON cannot hold this ${typeName(value)}; convert it first`);
  }
  return value;
}

function parse<T>(text: string): T {
  try {
    return JSON.parse(text);
  } catch {
    throw new TallymanError("the response is not JSON; check that the URL is a Tallyman server's");
  }
}

function refusal({ status, header }: HttpResponse, text: string): Error {
  let body = { error: 'http_error', message: JSON.stringify(text.slice(0, 200)) };
  try {
    const parsed = JSON.parse(text);
    if (typeof parsed.error === 'string') body = parsed;
  } catch {
    // A proxy's error page is reported as text.
  }
  const error = new (ERROR_TYPES.get(body.error) ?? ApiError)(status, body);
  return RETRY_STATUSES.includes(status) ? new Transient(error, 1000 * Number(header('retry-after')) || 0) : error;
}

/** The attempts of one call, which share a deadline. */
export class Operation {
  closed = false;
  private started?: number;
  private failures = 0;
  private interrupt?: () => void;

  constructor(private endpoint: Endpoint, private deadlineMs: number, readonly signal?: AbortSignal) {}

  close(): void {
    this.closed = true;
    this.interrupt?.();
  }

  msLeft(): number {
    this.started ??= performance.now();
    return this.started + this.deadlineMs - performance.now();
  }

  /** Calls `interrupt` after `ms`, on close() or on the signal. Returns a function that cancels this. */
  private watch(ms: number, interrupt: () => void): () => void {
    const timer = setTimeout(interrupt, this.closed || this.signal?.aborted ? 0 : Math.min(ms, TIMER_MS_MAX));
    this.interrupt = interrupt;
    this.signal?.addEventListener('abort', interrupt);
    return () => {
      clearTimeout(timer);
      this.signal?.removeEventListener('abort', interrupt);
    };
  }

  /** Waits before the next attempt. Returns false if that would pass the deadline. */
  async backOff(atLeastMs = 0): Promise<boolean> {
    const ms = atLeastMs + Math.min(50 * 2 ** this.failures++, 5000) * (1 - Math.random() / 2);
    if (ms >= this.msLeft()) return false;
    await new Promise<void>((resolve) => {
      const unwatch = this.watch(ms, () => {
        unwatch();
        resolve();
      });
    });
    this.signal?.throwIfAborted();
    return true;
  }

  /** Backs off after a transient failure, and throws any other. */
  async recover(failure: unknown): Promise<void> {
    this.signal?.throwIfAborted();
    if (!(failure instanceof Transient)) throw failure;
    if (this.closed) return;
    if (!await this.backOff(failure.retryAfterMs)) {
      throw new Unavailable(`no success within ${this.deadlineMs} ms at ${this.endpoint.url}: ${failure.message}`,
        { cause: failure.cause });
    }
    if (!this.closed) this.endpoint.onRetry(failure.cause);
  }

  /** Only time spent waiting for the network counts, so a slow consumer causes no timeout. */
  private async receive<T>(pending: Promise<T>, ms: number, connection: AbortController): Promise<T> {
    const unwatch = this.watch(Math.max(ms, 0), () => connection.abort(new Error('timed out')));
    try {
      return await pending;
    } catch (error) {
      throw new Transient(connection.signal.reason ?? (error as Error).cause ?? error);
    } finally {
      unwatch();
    }
  }

  /** Makes one request, and yields the body of a successful response. */
  private async *chunks(path: string, query: Query, accept: string, body?: string): AsyncGenerator<string> {
    this.signal?.throwIfAborted();
    const { url, token, timeoutMs } = this.endpoint;
    const connection = new AbortController();
    const request: HttpRequest = { method: body ? 'POST' : 'GET', headers: { accept }, body, signal: connection.signal };
    if (token) request.headers.authorization = `Bearer ${token}`;
    if (body) request.headers['content-type'] = 'application/json';
    let complete = false;
    try {
      const sent = send(url, path + encode(query), request);
      const response = await this.receive(sent, Math.min(timeoutMs, this.msLeft()), connection);
      if (response.header('tallyman-cursor') === 'unknown') {
        throw new RolledBack(`the history has no event ${query.after}. `
          + 'If it was restored or rolled back, rebuild what you derived from it');
      }
      const succeeded = response.status === 200 || response.status === 202;
      const decoder = new TextDecoder();
      let errorText = '';
      while (!complete && errorText.length < ERROR_LENGTH_MAX) {
        const chunk = await this.receive(response.read(), timeoutMs, connection);
        complete = chunk === undefined;
        const text = decoder.decode(chunk, { stream: !complete });
        if (succeeded) yield text;
        else errorText += text;
      }
      if (!succeeded) throw refusal(response, errorText);
    } finally {
      if (!complete) connection.abort();
    }
  }

  /** Sends the same bytes until the server decides, and returns its JSON response. */
  async call<T>(path: string, query: Query, body?: object): Promise<T> {
    const content = body && JSON.stringify(body, rejectLossy);
    for (;;) {
      try {
        let text = '';
        for await (const chunk of this.chunks(path, query, 'application/json', content)) text += chunk;
        return parse(text);
      } catch (failure) {
        await this.recover(failure);
      }
    }
  }

  /** Reads events as NDJSON, and yields the complete lines of each chunk. Each line restarts the deadline. */
  async *records<T>(query: Query): AsyncGenerator<T[]> {
    let partial = '';
    for await (const chunk of this.chunks('/v1/events', query, 'application/x-ndjson')) {
      const lines = chunk.split('\n');
      lines[0] = partial + lines[0];
      partial = lines.pop() ?? '';
      if (partial.length > LINE_LENGTH_MAX) throw new TallymanError('a response line exceeds 256 MiB');
      if (lines.length === 0) continue;
      this.started = undefined;
      this.failures = 0;
      yield lines.map(parse<T>);
    }
  }
}
