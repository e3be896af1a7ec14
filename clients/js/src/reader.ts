// Replaying and following. Both resume after the last complete line, so no event is skipped or repeated.
import { ReadFailed } from './errors.js';
import type { Event, Page } from './models.js';
import { type Operation, type Query, Transient } from './transport.js';

type Cursor = string | null;
type Trailer =
  | { type: 'page'; next_after: Cursor; snapshot_through_event_id: Cursor }
  | { type: 'error'; message: string };
type FollowRecord<P> =
  | { type: 'events' | 'caught_up'; phase?: string; events?: Event<P>[]; next_after: Cursor }
  | { type: 'end'; reason: string; detail?: string };

export async function* replayPages<P>(
  operation: Operation, query: Query, after: Cursor, last?: number,
): AsyncGenerator<Page<P>> {
  let end: Cursor = null; // of the first complete response's snapshot, so that a replay ends while others append
  let left = last ?? Infinity;
  // The server reports the snapshot's end even then, but the events beyond the bound are unread.
  const stopsEarly = (query.before ?? query.until ?? null) !== null;
  while (!operation.closed) {
    try {
      let trailer: Trailer | undefined;
      for await (const records of operation.records<Event<P> | Trailer>({ ...query, after, last })) {
        const events: Event<P>[] = [];
        for (const record of records) {
          if ('type' in record) {
            trailer = record;
          } else if (left > 0 && (end === null || record.event_id <= end)) {
            events.push(record);
            after = record.event_id;
            left--;
          }
        }
        last = undefined;
        if (events.length > 0) yield { events, cursor: after, caughtUp: false };
      }
      if (!trailer) throw new Transient(new Error('the response was truncated'));
      if (trailer.type === 'error') throw new ReadFailed(trailer.message);
      end ??= trailer.snapshot_through_event_id;
      if (left === 0 || (trailer.next_after ?? '') >= (end ?? '')) {
        const keepsCursor = stopsEarly || left === 0 || (after ?? '') > (end ?? '');
        yield { events: [], cursor: keepsCursor ? after : end, caughtUp: true };
        return;
      }
      after = trailer.next_after;
    } catch (failure) {
      await operation.recover(failure);
    }
  }
}

export async function* followPages<P>(operation: Operation, query: Query, after: Cursor): AsyncGenerator<Page<P>> {
  while (!operation.closed) {
    try {
      for await (const records of operation.records<FollowRecord<P>>({ ...query, after, follow: 'true' })) {
        for (const record of records) {
          if (record.type === 'events' || record.type === 'caught_up') {
            after = record.next_after;
            yield { events: record.events ?? [], cursor: after, caughtUp: record.phase !== 'snapshot' };
          } else if (record.type === 'end') {
            if (record.reason === 'replay_failed') {
              throw new ReadFailed(`${record.detail}; run \`tallyman verify\` on the server`);
            }
            throw new Transient(new Error(`the server ended the stream: ${record.reason}`), 1000);
          }
        }
      }
      throw new Transient(new Error('the response was truncated'));
    } catch (failure) {
      await operation.recover(failure);
    }
  }
}

/** Asks the server, because what a slow reader has buffered is as old as the reader's lag. */
export async function lagMs(operation: Operation, query: Query, cursor: Cursor, last?: number): Promise<number> {
  const start = last && cursor === null ? { last, limit: null } : { after: cursor, limit: 1 };
  const { events: [unread] } = await operation.call<{ events: Event[] }>('/v1/events', { ...query, ...start });
  // Only 0 means caught up, also if the clocks differ.
  return unread ? Math.max(Date.now() - Date.parse(unread.observed_at), 1) : 0;
}

/** A generator that has thrown would appear finished to a second loop. */
export function keepFailure<T>(generator: AsyncGenerator<T>): AsyncGenerator<T> {
  const next = generator.next.bind(generator);
  generator.next = () => next().catch((cause) => {
    generator.next = () => Promise.reject(new TypeError('this iterator has failed; create a new one', { cause }));
    throw cause;
  });
  return generator;
}

/** Iterates over events once, with `for await`. Leaving the loop closes the connection. */
export class Reader<P = unknown> implements AsyncIterable<Event<P>> {
  /** True once the events that existed when the connection was made have been returned. */
  caughtUp = false;
  private started = false;

  constructor(
    private operation: Operation,
    private source: AsyncIterable<Page<P>>,
    /** Covers the events returned so far: store it, and pass it as `after` to resume. */
    public cursor: Cursor,
    private lagAt: (cursor: Cursor) => Promise<number>,
    private onCaughtUp?: () => unknown,
  ) {}

  /** The age of the first matching event after the cursor, or 0 if there is none. It makes one request. */
  lagMs(): Promise<number> {
    return this.lagAt(this.cursor);
  }

  /** Ends the iteration without an error, even while it waits. */
  close(): void {
    this.operation.close();
  }

  private stopped(): boolean {
    this.operation.signal?.throwIfAborted();
    return this.operation.closed;
  }

  private async *read(): AsyncGenerator<Page<P>> {
    if (this.started) throw new TypeError('a reader can be iterated once; pass its cursor as `after` to a new one');
    this.started = true;
    for await (const page of this.source) {
      if (this.stopped()) return;
      if (page.events.length === 0) this.cursor = page.cursor;
      const wasBehind = !this.caughtUp;
      this.caughtUp = page.caughtUp;
      if (wasBehind && page.caughtUp) await this.onCaughtUp?.();
      yield page;
      if (this.stopped()) return;
    }
  }

  /** Iterates over groups of events, for consumers that commit each group with its cursor. */
  pages(): AsyncGenerator<Page<P>> {
    return keepFailure(this.readPages());
  }

  private async *readPages(): AsyncGenerator<Page<P>> {
    for await (const page of this.read()) {
      this.cursor = page.cursor;
      yield page;
    }
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Event<P>> {
    for await (const page of this.read()) {
      for (const event of page.events) {
        if (this.stopped()) return;
        this.cursor = event.event_id;
        yield event;
      }
      this.cursor = page.cursor;
    }
  }
}
