"""Replaying and following. Both resume after the last complete line, so no event is skipped or repeated."""
import collections
import concurrent.futures
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterator
from datetime import datetime
from typing import TypeVar

from .errors import ReadFailed
from .models import Event, Page
from .transport import Operation, Query, Transient

Pages = Generator[Page, None, None]


def replay_pages(operation: Operation, query: Query, bounds: Query) -> Pages:
    """Keeps its progress in `query` and `bounds`, so that a new generator can continue after a failure."""
    end = bounds.get("end")  # of the first complete response's snapshot, so that a replay ends while others append
    left = bounds.get("left", query["last"])
    # The server reports the snapshot's end even then, but the events beyond the bound are unread.
    stops_early = query.get("before") is not None or query.get("until") is not None
    while not operation.cancelled.is_set():
        with operation.attempt():
            trailer = None
            for records in operation.records(query):
                if "type" in records[-1]:
                    trailer = records.pop()
                if events := [event for event in records if end is None or event["event_id"] <= end][:left]:
                    bounds["left"] = left = left and left - len(events)
                    query.update(after=events[-1]["event_id"], last=None)
                    yield Page(events, query["after"], False)
            if trailer is None:
                raise Transient(ConnectionError("the response was truncated"))
            if trailer["type"] == "error":
                raise ReadFailed(trailer["message"])
            bounds["end"] = end = end or trailer["snapshot_through_event_id"]
            if left == 0 or end is None or trailer["next_after"] >= end:
                keeps_cursor = stops_early or left == 0 or (query["after"] or "") > (end or "")
                yield Page([], query["after"] if keeps_cursor else end, True)
                return
            query.update(after=trailer["next_after"], last=None)


def follow_pages(operation: Operation, query: Query) -> Pages:
    while not operation.cancelled.is_set():
        with operation.attempt():
            for records in operation.records(query):
                for record in records:
                    if record["type"] in ("events", "caught_up"):
                        query["after"] = record["next_after"]
                        yield Page(record.get("events", []), query["after"], record.get("phase") != "snapshot")
                    elif record["type"] == "end":
                        if record["reason"] == "replay_failed":
                            raise ReadFailed(f"{record.get('detail')}; run `tallyman verify` on the server")
                        raise Transient(ConnectionError(f"the server ended the stream: {record['reason']}"), 1)
            raise Transient(ConnectionError("the response was truncated"))


def lag_seconds(new_operation: Callable[[], Operation], query: Query, last: int | None, cursor: str | None) -> float:
    """Asks the server, because what a slow reader has buffered is as old as the reader's lag."""
    start: Query = {"last": last} if last and cursor is None else {"after": cursor, "limit": 1}
    unread = new_operation().call("/v1/events", {**query, **start})["events"]
    if not unread:
        return 0.0
    observed = datetime.fromisoformat(unread[0]["observed_at"].replace("Z", "+00:00"))
    return max(time.time() - observed.timestamp(), 0.001)  # Only 0 means caught up, also if the clocks differ.


T = TypeVar("T")


class Resumable(Iterator[T]):
    """Calls `take` until it returns None. Unlike a generator, it continues after an error."""

    def __init__(self, take: Callable[[], T | None]) -> None:
        self._items: Iterator[T] = iter(take, None)

    def __next__(self) -> T:
        return next(self._items)

    def close(self) -> None:
        self._items = iter(())


class AsyncPages(AsyncIterator[Page]):
    """Unlike a generator, it continues after an error or a cancelled wait."""

    def __init__(self, fill: Callable[[], Awaitable[bool]], take: Callable[[], Page]) -> None:
        self._fill, self._take, self._open = fill, take, True

    async def aclose(self) -> None:
        self._open = False

    async def __anext__(self) -> Page:
        if self._open and await self._fill():
            return self._take()
        raise StopAsyncIteration


class Reader:
    """Iterates over events with `for` or `async for`. After an error, iterating again continues at the cursor.

    `cursor` covers the events returned so far: store it, and pass it as `after` to resume. `caught_up` is true once
    the events that existed when the connection was made have been returned.
    """

    def __init__(self, operation: Operation, start: Callable[[], Pages], after: str | None,
                 lag_at: Callable[[str | None], float], on_caught_up: Callable[[], object] | None = None) -> None:
        self.cursor, self.caught_up, self._lag_at = after, False, lag_at
        self._operation, self._start, self._pages, self._on_caught_up = operation, start, start(), on_caught_up
        self._events: collections.deque[Event] = collections.deque()
        self._page_cursor = after
        self._pending: concurrent.futures.Future[Page | None] | None = None

    def lag(self) -> float:
        """The age in seconds of the first matching event after the cursor, or 0 if there is none.

        It makes one request. Any thread may call it.
        """
        return self._lag_at(self.cursor)

    def close(self) -> None:
        """Ends the iteration and closes the connection. Any thread may call it."""
        self._operation.cancel()
        with contextlib.suppress(ValueError):  # A thread that is reading ends the generator itself.
            self._pages.close()

    def __enter__(self) -> "Reader":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> "Reader":
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> "Reader":
        return self

    def __aiter__(self) -> "Reader":
        return self

    def __next__(self) -> Event:
        while self._fill():
            if self._events:
                return self._take_event()
        raise StopIteration

    async def __anext__(self) -> Event:
        while await self._fill_async():
            if self._events:
                return self._take_event()
        raise StopAsyncIteration

    def pages(self) -> Iterator[Page]:
        """Iterates over groups of events, for consumers that commit each group with its cursor."""
        return Resumable(lambda: self._take_page() if self._fill() else None)

    def apages(self) -> AsyncIterator[Page]:
        """The same as pages(), for `async for`."""
        return AsyncPages(self._fill_async, self._take_page)

    def _take_event(self) -> Event:
        event = self._events.popleft()
        self.cursor = event["event_id"] if self._events else self._page_cursor
        return event

    def _take_page(self) -> Page:
        events, self.cursor = list(self._events), self._page_cursor
        self._events.clear()
        return Page(events, self.cursor, self.caught_up)

    def _accept(self, page: Page | None) -> object:
        """Returns the result of on_caught_up, if it was called."""
        if page is None:
            return None
        self._events.extend(page.events)
        self._page_cursor = page.cursor
        if not page.events:
            self.cursor = page.cursor
        was_behind, self.caught_up = not self.caught_up, page.caught_up
        return self._on_caught_up() if was_behind and self.caught_up and self._on_caught_up else None

    def _read(self) -> Page | None:
        try:
            return next(self._pages, None)
        except BaseException:
            self._operation.reset()
            self._pages = self._start()  # The failed generator would appear finished.
            raise

    def _next_page(self) -> Page | None:
        if (pending := self._pending) is None:
            return self._read()
        concurrent.futures.wait([pending])
        self._pending = None
        return pending.result()

    def _fill(self) -> bool:
        """Reads a page unless events are waiting. Returns False at the end."""
        if self._operation.cancelled.is_set():
            return False
        if self._events:
            return True
        page = self._next_page()
        if isinstance(result := self._accept(page), Coroutine):
            result.close()
            raise TypeError("an asynchronous on_caught_up needs `async for`")
        return page is not None

    async def _fill_async(self) -> bool:
        """Reads in a thread. If the task is cancelled, the next call gets that thread's page."""
        if self._events or self._operation.cancelled.is_set():
            return self._fill()
        import asyncio  # slow to import, and most programs do not need it
        if self._pending is None:
            self._pending = concurrent.futures.Future()
            self._pending.set_running_or_notify_cancel()
            # An executor's thread would keep the process from exiting while the stream is idle.
            threading.Thread(target=self._read_into, args=[self._pending], daemon=True).start()
        with contextlib.suppress(Exception):  # _next_page raises it.
            await asyncio.wrap_future(self._pending)
        page = self._next_page()
        if isinstance(result := self._accept(page), Coroutine):
            await result
        return page is not None

    def _read_into(self, future: concurrent.futures.Future[Page | None]) -> None:
        try:
            future.set_result(self._read())
        except Exception as error:
            future.set_exception(error)
