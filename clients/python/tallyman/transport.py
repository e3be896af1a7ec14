"""HTTP connections, timeouts and retries."""
import contextlib
import http.client
import json
import logging
import os
import random
import re
import socket
import ssl
import threading
import time
import urllib.parse
from collections.abc import Generator, Iterator
from datetime import date, datetime, timezone
from typing import Any

from .errors import RolledBack, TallymanError, Unavailable, api_error

RETRY_STATUSES = {408, 429, 502, 503, 504}
CHUNK_BYTES = 1 << 18
LINE_BYTES_MAX = 256 << 20  # A 32 MiB event can be over five times as long in canonical form.
Query = dict[str, Any]


class Transient(Exception):
    """A failure that a later attempt may not have."""

    def __init__(self, cause: Exception, retry_after: float = 0) -> None:
        self.cause, self.retry_after = cause, retry_after


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str) -> None:
        super().__init__("localhost")
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)


def is_reusable(connection: http.client.HTTPConnection) -> bool:
    """An idle connection becomes readable only when the server closes it."""
    try:
        connection.sock.setblocking(False)
        connection.sock.recv(1)
    except OSError as error:
        return isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
    return False


def parse(content: bytes | bytearray) -> Any:
    try:
        return json.loads(content)
    except ValueError:
        raise TallymanError("the response is not JSON; check that the URL is a Tallyman server's") from None


def format_time(value: object) -> str:
    """The format must never change: a batch that is sent again needs the same digest."""
    if not isinstance(value, date):
        raise TypeError(f"JSON cannot hold a {type(value).__name__}; convert it first")
    if not isinstance(value, datetime):
        return value.isoformat()
    if value.utcoffset() is None:
        raise ValueError("a datetime needs a time zone, as in datetime.now(timezone.utc)")
    return value.astimezone(timezone.utc).isoformat(timespec="microseconds").replace("+00:00", "Z")


class Endpoint:
    """A server's address and its idle connections. Threads may share it."""

    def __init__(self, url: str, token: str | None, timeout: float) -> None:
        self.url, self.timeout = urllib.parse.urlsplit(url), timeout
        self.socket_path = self.url.path if self.url.scheme == "unix" else None
        if not self.socket_path and not re.fullmatch(r"https?://[^\s@/?#]+(/[^\s?#]*)?", url):
            raise ValueError("the URL must be http://HOST, https://HOST or unix:PATH, without credentials or a query")
        if token and not re.fullmatch(r"[!-~]+", token):
            raise ValueError("the token must consist of visible ASCII characters")
        if not self.socket_path and self.url.port == 0:  # Reading the port raises ValueError if it is malformed.
            raise ValueError("the URL's port must not be 0")
        self.prefix = "" if self.socket_path else self.url.path.rstrip("/")
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}
        self.idle: list[tuple[int, http.client.HTTPConnection]] = []

    def acquire(self) -> http.client.HTTPConnection:
        with contextlib.suppress(IndexError):
            while True:
                owner, connection = self.idle.pop()
                if owner == os.getpid() and is_reusable(connection):  # A forked child needs its own.
                    return connection
                connection.close()
        if self.socket_path:
            return UnixConnection(self.socket_path)
        if self.url.scheme == "https":
            return http.client.HTTPSConnection(self.url.netloc)
        return http.client.HTTPConnection(self.url.netloc)

    def close(self) -> None:
        while self.idle:
            self.idle.pop()[1].close()


class Operation:
    """The attempts of one call, which share a deadline. Another thread may cancel it."""

    def __init__(self, endpoint: Endpoint, deadline: float) -> None:
        self.endpoint, self.deadline = endpoint, deadline
        self.cancelled = threading.Event()
        self.socket: socket.socket | None = None
        self.reset()

    def reset(self) -> None:
        """Records progress. The deadline starts again at the next request or failure."""
        self.started: float | None = None
        self.pause = 0.05

    def seconds_left(self) -> float:
        if self.started is None:
            self.started = time.monotonic()
        return self.started + self.deadline - time.monotonic()

    def back_off(self, at_least: float = 0) -> bool:
        """Waits before the next attempt. Returns False if that would pass the deadline."""
        seconds = at_least + self.pause * random.uniform(0.5, 1)
        self.pause = min(self.pause * 2, 5)
        if seconds >= self.seconds_left():
            return False
        self.cancelled.wait(seconds)
        return True

    @contextlib.contextmanager
    def attempt(self) -> Iterator[None]:
        """Suppresses a transient failure and backs off, so that the caller's loop retries."""
        try:
            yield
        except Transient as failure:
            if self.cancelled.is_set():
                return
            problem = f"{self.endpoint.url.geturl()}: {failure.cause}"
            if not self.back_off(failure.retry_after):
                raise Unavailable(f"no success within {self.deadline} seconds at {problem}") from failure.cause
            logging.getLogger("tallyman").warning("retrying a request to Tallyman at %s", problem)

    def cancel(self) -> None:
        self.cancelled.set()
        if active := self.socket:
            with contextlib.suppress(OSError):
                active.shutdown(socket.SHUT_RDWR)

    def send(self, connection: http.client.HTTPConnection, target: str, body: bytes,
             accept: str) -> http.client.HTTPResponse:
        connection.timeout = max(0.001, min(self.endpoint.timeout, self.seconds_left()))
        if connection.sock is None:
            connection.connect()
        self.socket = active = connection.sock
        assert active is not None
        if self.cancelled.is_set():
            raise ConnectionAbortedError()
        active.settimeout(connection.timeout)
        headers = {**self.endpoint.headers, "Accept": accept}
        if body:
            headers["Content-Type"] = "application/json"
        with contextlib.suppress(ConnectionError):  # The server may refuse a request before it has read the body.
            connection.request("POST" if body else "GET", self.endpoint.prefix + target, body or None, headers)
        response = connection.getresponse()
        active.settimeout(self.endpoint.timeout)
        return response

    def chunks(self, path: str, query: Query, body: bytes, accept: str) -> Generator[bytes, None, None]:
        """Makes one request, and yields the body of a successful response."""
        encoded = urllib.parse.urlencode({name: value for name, value in query.items() if value is not None}, True)
        connection, reusable = self.endpoint.acquire(), False
        try:
            with self.send(connection, f"{path}?{encoded}" if encoded else path, body, accept) as response:
                check(response, query)
                while chunk := response.read1(CHUNK_BYTES):
                    yield chunk
                if response.length:
                    raise ConnectionError("the response was truncated")
                reusable = connection.sock is not None
        except ssl.SSLCertVerificationError:
            raise
        except (OSError, http.client.HTTPException) as error:
            raise Transient(error) from error
        finally:
            self.socket = None
            if reusable:
                self.endpoint.idle.append((os.getpid(), connection))
            else:
                connection.close()

    def call(self, path: str, query: Query, body: object = None) -> Any:
        """Sends the same bytes until the server decides, and returns its JSON response."""
        content = b"" if body is None else json.dumps(
            body, default=format_time, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
        while True:
            with self.attempt():
                return parse(b"".join(self.chunks(path, query, content, "application/json")))

    def records(self, query: Query) -> Iterator[list[Any]]:
        """Reads events as NDJSON, and yields the complete lines of each chunk."""
        partial = bytearray()
        for chunk in self.chunks("/v1/events", query, b"", "application/x-ndjson"):
            complete, newline, rest = chunk.rpartition(b"\n")
            if newline:
                partial += complete
                records = [parse(line) for line in partial.split(b"\n")]
                partial.clear()
                self.reset()
                yield records
            partial += rest
            if len(partial) > LINE_BYTES_MAX:
                raise TallymanError("a response line exceeds 256 MiB")


def check(response: http.client.HTTPResponse, query: Query) -> None:
    if response.status not in (200, 202):
        error = api_error(response.status, response.read(1 << 20))
        if response.status not in RETRY_STATUSES:
            raise error
        retry_after = response.getheader("Retry-After", "")
        raise Transient(error, int(retry_after) if retry_after.isdecimal() else 0)
    if response.getheader("Tallyman-Cursor") == "unknown":
        raise RolledBack(f"the history has no event {query['after']}. "
                         "If it was restored or rolled back, rebuild what you derived from it")
