// The API's objects, which keep the API's field names, and the client's options.
export interface NewEvent<Payload = unknown> {
  stream: string;
  record_key: string;
  kind: string;
  payload: Payload;
  occurred_at?: string | Date;
}

export interface Event<Payload = unknown> extends NewEvent<Payload> {
  event_id: string;
  source: string;
  batch_id: string;
  occurred_at?: string;
  observed_at: string;
  content_hash: string;
  event_hash: string;
}

export interface Precondition {
  stream: string;
  expected_frontier: string | null;
}

export interface Receipt {
  status: 'committed' | 'duplicate';
  batch_digest: string;
  events: number;
  first_event_id: string;
  last_event_id: string;
}

export interface Stream {
  source: string;
  stream: string;
  frontier_event_id: string;
  event_count: number;
}

export interface Retirement {
  status: 'retired' | 'already_retired';
  source: string;
  final_frontier: string;
  retirement_event_id: string;
}

export interface Erasure {
  state: 'pending' | 'erased';
  /** The number of events that were named. */
  events: number;
  /** The events that record the request. */
  erasure_event_ids: string[];
}

/** Events that arrived together, possibly none, and the cursor to store once they are processed. */
export interface Page<Payload = unknown> {
  events: Event<Payload>[];
  cursor: string | null;
  caughtUp: boolean;
}

export interface ClientOptions {
  token?: string;
  /** A connection that is silent for this long counts as lost. The default is 40 seconds. */
  timeoutMs?: number;
  /** How long requests are retried. The default is 120 seconds. */
  deadlineMs?: number;
  /** Called before each retry. The default writes a warning to the console. */
  onRetry?: (cause: Error) => void;
}

export interface Abortable {
  signal?: AbortSignal;
}

export interface AppendOptions extends Abortable {
  /** Choose an ID that you can reproduce after a crash. */
  batchId: string;
  precondition?: Precondition;
}

export interface UpdateOptions extends Omit<AppendOptions, 'precondition'> {
  /** Loads only this record, and ignores changes to others. */
  recordKey?: string;
}

export interface EraseOptions extends Abortable {
  /** With false, return once the erasure is recorded. The default is to wait until the payloads are gone. */
  wait?: boolean;
}

export interface Filters {
  source?: string | string[];
  stream?: string | string[];
  kind?: string | string[];
  recordKey?: string;
  since?: string | Date;
  after?: string | null;
}

export interface ReplayOptions extends Filters, Abortable {
  last?: number;
  before?: string | null;
  until?: string | Date;
  /** The earliest `occurred_at`. An event without one counts by its `observed_at`. */
  occurredSince?: string | Date;
  /** Only events that occurred before this time. */
  occurredUntil?: string | Date;
  /** Text in the payload's compact JSON, such as `"actor":"u7"`. */
  contains?: string;
}

export interface FollowOptions extends Filters, Abortable {
  /** How long to try to reconnect. By default there is no limit. */
  deadlineMs?: number;
  onCaughtUp?: () => unknown;
}
