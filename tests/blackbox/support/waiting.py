"""The one polling loop of the black-box tests. To wait for delivery and background jobs, use `Server.settle`."""
import os
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
# The limit of every wait, request and command. It only ends a test that hangs, so no slow machine should reach it.
HANG_SECONDS = int(os.environ.get("HANG_SECONDS", "600"))
QUERY_SECONDS = min(HANG_SECONDS, 3600)  # query_time_ms allows an hour at most
QUERY_TIME = f"{QUERY_SECONDS}s"


def wait_for(condition: Callable[[], T], what: object = None, seconds: float = HANG_SECONDS) -> T:
    """Calls `condition` until its result is true, and returns that result. `what` is a text, or a function that
    gives one at the timeout."""
    deadline, pause = time.monotonic() + seconds, 0.005
    while not (result := condition()):
        if time.monotonic() > deadline:
            code = getattr(condition, "__code__", None)
            place = f"{os.path.basename(code.co_filename)}:{code.co_firstlineno}" if code else repr(condition)
            raise AssertionError(f"timed out waiting for {(what() if callable(what) else what) or place}")
        time.sleep(pause)
        pause = min(pause * 1.5, 0.1)
    return result
