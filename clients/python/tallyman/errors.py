"""The errors that the client raises."""
import json
from typing import Any


class TallymanError(Exception):
    """The base of the client's errors."""


class Unavailable(TallymanError):
    """Retries reached the deadline. A batch may have been stored: send it again with the same ID."""


class RolledBack(TallymanError):
    """The history lacks the cursor's event. Rebuild what was derived from it."""


class ReadFailed(TallymanError):
    """The server cannot read its history beyond the last event returned."""


class ApiError(TallymanError):
    """The server refused the request. `body` has all fields of the response."""

    def __init__(self, status: int, body: dict[str, Any]) -> None:
        super().__init__(status, body)
        vars(self).update(body)
        self.status, self.body = status, body
        self.code: str = body["error"]

    def __str__(self) -> str:
        return f"{self.status} {self.code}: {self.body.get('message')}"


class InvalidEvents(ApiError):
    errors: list[dict[str, Any]]

    def __str__(self) -> str:
        # The server's message already describes the first one.
        return super().__str__() + "".join(f"; event {e['index']}: {e['message']}" for e in self.errors[1:3])


class Conflict(ApiError):
    source: str


class FrontierConflict(Conflict):
    stream: str
    expected_frontier: str | None
    actual_frontier: str | None


class BatchIdConflict(Conflict):
    batch_id: str
    batch_digest: str
    events: int


class SourceRetired(Conflict):
    final_frontier: str
    retirement_event_id: str


TYPES: dict[str, type[ApiError]] = {
    "invalid_events": InvalidEvents, "stream_frontier_conflict": FrontierConflict, "batch_id_conflict": BatchIdConflict,
    "source_retired": SourceRetired, "source_lineage_conflict": Conflict}


def api_error(status: int, content: bytes) -> ApiError:
    try:
        body = json.loads(content)
        return TYPES.get(body["error"], ApiError)(status, body)
    except (ValueError, LookupError, TypeError):  # for example a proxy's error page
        return ApiError(status, {"error": "http_error", "message": repr(content[:200].decode(errors="replace"))})
