"""The operations of the history API."""
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import date
from enum import Enum
from functools import partial
from typing import Any, cast

from .errors import FrontierConflict, Unavailable
from .models import Erasure, Event, NewEvent, Precondition, Receipt, Retirement, Stream
from .reader import Reader, Resumable, follow_pages, lag_seconds, replay_pages
from .transport import Endpoint, Operation, Query, format_time

AnyOf = str | Sequence[str]
Time = str | date | None
UNFILTERED: Any = object()  # not None, which is more likely a missing ID
ERASURE_IDS_MAX = 1000  # in one request


def filter_text(name: str, value: object) -> str:
    """Returns the text that an append would store. For an enum, str() would return the member's name."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, bytes):
        return value.decode()
    if isinstance(value, date):
        return format_time(value)
    has_own_text = type(value).__str__ is not object.__str__  # such as a UUID or a database's ID
    if type(value) is int or (has_own_text and not isinstance(value, Enum)):
        return str(value)
    raise TypeError(f"the filter {name} takes strings, not {type(value).__name__}")


def filters(**query: Any) -> Query:
    for name, value in query.items():
        if value is None and name in ("stream", "record_key"):
            raise TypeError(f"the filter {name} is None; omit it to match every event")
        if value is UNFILTERED:
            query[name] = None
        elif isinstance(value, Collection) and not isinstance(value, (str, bytes)):
            query[name] = [filter_text(name, one) for one in value]
        elif value is not None:
            query[name] = filter_text(name, value)
        if query[name] == [] or (query[name] == "" and name in ("source", "stream", "kind")):
            raise ValueError(f"the filter {name} is empty; omit it to match every event")
    return query


def event_list(events: Iterable[NewEvent]) -> list[NewEvent]:
    if isinstance(events, (Mapping, str)) or not isinstance(events, Iterable):
        raise TypeError(f"expected a list of events, got {type(events).__name__}")
    return list(events)


def as_submitted(event: Event) -> NewEvent:
    return cast(NewEvent, {name: value for name, value in event.items() if name in NewEvent.__annotations__})


class Client:
    """A client for http://HOST, https://HOST or unix:PATH. Threads may share it.

    A connection that is silent for `timeout` seconds counts as lost. Requests are retried for `deadline` seconds.
    """

    def __init__(self, url: str, *, token: str | None = None, timeout: float = 40, deadline: float = 120) -> None:
        if not (timeout > 0 and deadline > 0):
            raise ValueError("timeout and deadline must be positive")
        self._endpoint, self._deadline = Endpoint(url, token, timeout), deadline

    def close(self) -> None:
        """Closes the idle connections."""
        self._endpoint.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _operation(self) -> Operation:
        return Operation(self._endpoint, self._deadline)

    def append(self, source: str, events: Iterable[NewEvent], *, batch_id: str,
               precondition: Precondition | None = None) -> Receipt:
        """Stores the events atomically, once for each `batch_id`. Choose an ID that you can reproduce after a crash."""
        batch: dict[str, object] = {"source": source, "batch_id": batch_id, "events": event_list(events)}
        if precondition is not None:
            batch["stream_precondition"] = precondition
        return cast(Receipt, self._operation().call("/v1/events", {}, batch))

    def replay(self, *, source: AnyOf | None = None, stream: AnyOf = UNFILTERED, kind: AnyOf | None = None,
               record_key: str = UNFILTERED, since: Time = None, after: str | None = None, last: int | None = None,
               before: str | None = None, until: Time = None, contains: str | None = None,
               occurred_since: Time = None, occurred_until: Time = None) -> Reader:
        """Iterates over the stored events that match."""
        if contains is not None:  # filters() would take a dict as a list of its keys
            contains = filter_text("contains", contains)
        query = filters(source=source, stream=stream, kind=kind, record_key=record_key, since=since, after=after,
                        before=before, until=until, contains=contains, occurred_since=occurred_since,
                        occurred_until=occurred_until)
        operation = self._operation()
        return Reader(operation, partial(replay_pages, operation, {**query, "last": last}, {}), after,
                      partial(lag_seconds, self._operation, query, last))

    def follow(self, *, source: AnyOf | None = None, stream: AnyOf = UNFILTERED, kind: AnyOf | None = None,
               record_key: str = UNFILTERED, since: Time = None, after: str | None = None, deadline: float = math.inf,
               on_caught_up: Callable[[], object] | None = None) -> Reader:
        """Iterates over the stored events that match, then over new ones. Reconnects for `deadline` seconds."""
        query = filters(source=source, stream=stream, kind=kind, record_key=record_key, since=since, after=after)
        operation = Operation(self._endpoint, deadline)
        return Reader(operation, partial(follow_pages, operation, {**query, "follow": "true"}), after,
                      partial(lag_seconds, self._operation, query, None), on_caught_up)

    def streams(self, *, source: str | None = None) -> Iterator[Stream]:
        """Iterates over the streams as they were at the first request."""
        query = filters(source=source, limit=1000)
        waiting: list[Stream] = []
        more = True

        def take() -> Stream | None:
            nonlocal more
            while more and not waiting:
                page = self._operation().call("/v1/streams", query)
                waiting.extend(reversed(page["streams"]))
                query.update(after=page["next_after"], through=page["snapshot_through_event_id"])
                more = page["next_after"] is not None
            return waiting.pop() if waiting else None

        return Resumable(take)

    def retire(self, source: str) -> Retirement:
        """Closes a source permanently."""
        return cast(Retirement, self._operation().call("/v1/sources/retire", {}, {"source": source}))

    def erase(self, source: str, stream: str, record_key: str, *, wait: bool = True) -> Erasure:
        """Permanently erases the payloads of one record's events. Needs history:read and history:erase."""
        if not (isinstance(source, str) and isinstance(stream, str)):
            raise TypeError("erase needs one source and one stream, as strings")
        with self.replay(source=source, stream=stream, record_key=filter_text("record_key", record_key)) as events:
            return self.erase_events([event["event_id"] for event in events], wait=wait)

    def erase_events(self, event_ids: Iterable[str], *, wait: bool = True) -> Erasure:
        """Permanently erases the payloads of these events, and by default waits until they are gone."""
        if isinstance(event_ids, (Mapping, str, bytes)):
            raise TypeError(f"expected a list of event IDs, got {type(event_ids).__name__}")
        ids = sorted({filter_text("event_ids", one) for one in event_ids})
        requests = ({"event_ids": ids[at:at + ERASURE_IDS_MAX]} for at in range(0, len(ids), ERASURE_IDS_MAX))
        recorded = [self._operation().call("/api/v1/erasures", {}, body)["erasure_event_id"] for body in requests]
        polls = self._operation()
        # Erasures finish in order, but a repeated request returns its earlier event.
        while recorded and (status := polls.call(f"/api/v1/erasures/{max(recorded)}", {}))["state"] != "erased":
            if not wait:
                return Erasure(state="pending", events=len(ids), erasure_event_ids=recorded)
            if not polls.back_off():
                cause = f": {status['error']}" if status["error"] else ""
                raise Unavailable(f"the erasure is recorded but still pending, and the server will continue{cause}")
        return Erasure(state="erased", events=len(ids), erasure_event_ids=recorded)

    def update(self, source: str, stream: str, decide: Callable[[list[Event]], Iterable[NewEvent]], *,
               batch_id: str, record_key: str = UNFILTERED) -> Receipt | None:
        """Loads a stream and appends what `decide` returns. Repeats both if the stream has changed meanwhile.

        With `record_key`, only that record is loaded, and only its changes count.
        Returns None if `decide` returns no events, and the original receipt if the stream already has the batch.
        """
        if not (isinstance(source, str) and isinstance(stream, str)):
            raise TypeError("update needs one source and one stream, as strings")
        key = None if record_key is UNFILTERED else filter_text("record_key", record_key)
        read = partial(self.replay, source=source, stream=stream)
        conflicts = self._operation()
        while True:
            # The frontier is read first, so that it covers no change that `decide` has not seen.
            newest = [] if key is None else list(read(last=1))
            stored = list(reader := read(record_key=record_key))
            if earlier := [as_submitted(event) for event in stored if event["batch_id"] == batch_id]:
                return self.append(source, earlier, batch_id=batch_id)
            frontier = max((event["event_id"] for event in newest + stored[-1:]), default=None)
            if not (events := event_list(decide(stored))):
                return None
            if key is not None and any(event.get("record_key") != key for event in events):
                raise ValueError(f"decide must return only events with the record key {key!r}")
            while True:
                try:
                    return self.append(source, events, batch_id=batch_id,
                                       precondition=Precondition(stream=stream, expected_frontier=frontier))
                except FrontierConflict as conflict:
                    may_resend = key is not None and conflicts.seconds_left() > 0
                    if may_resend and not list(reader := read(record_key=record_key, after=reader.cursor)):
                        frontier = conflict.actual_frontier
                    elif conflicts.back_off():
                        break
                    else:
                        raise
