"""The API's objects. All but Page are plain dictionaries with the API's field names."""
from datetime import datetime
from typing import Any, Literal, NamedTuple, TypedDict


class _RequiredFields(TypedDict):
    stream: str
    record_key: str
    kind: str
    payload: Any


class NewEvent(_RequiredFields, total=False):
    occurred_at: str | datetime


class _SubmittedFields(_RequiredFields, total=False):
    occurred_at: str


class Event(_SubmittedFields):
    event_id: str
    source: str
    batch_id: str
    observed_at: str
    content_hash: str
    event_hash: str


class Precondition(TypedDict):
    stream: str
    expected_frontier: str | None


class Receipt(TypedDict):
    status: Literal["committed", "duplicate"]
    batch_digest: str
    events: int
    first_event_id: str
    last_event_id: str


class Stream(TypedDict):
    source: str
    stream: str
    frontier_event_id: str
    event_count: int


class Retirement(TypedDict):
    status: Literal["retired", "already_retired"]
    source: str
    final_frontier: str
    retirement_event_id: str


class Erasure(TypedDict):
    """`events` counts the events that were named, and `erasure_event_ids` are the events that record the request."""

    state: Literal["pending", "erased"]
    events: int
    erasure_event_ids: list[str]


class Page(NamedTuple):
    """Events that arrived together, possibly none, and the cursor to store once they are processed."""

    events: list[Event]
    cursor: str | None
    caught_up: bool
