"""An idle server returns the memory that a burst has freed."""
import contextlib
import json
import pathlib
import re

import pytest
from mutation_client import Client
from waiting import wait_for

pytestmark = [pytest.mark.no_engine, pytest.mark.no_asan]


def own_mib(server):
    status = pathlib.Path(f"/proc/{server.process.pid}/status").read_text()
    return int(re.search(r"RssAnon:\s*(\d+)", status)[1]) / 1024


def test_memory_falls_after_many_requests_at_once(server):
    shop = Client(server)
    before = own_mib(server)
    # Spaces are not stored, so SQLite's cache stays small.
    body = json.dumps({"api_key": shop.token, "batch": [{"event": "e", "distinct_id": "u"}]}).encode().ljust(60_000)
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(contextlib.closing(server.connection(unix=True))) for _ in range(500)]
        for connection in connections:
            connection.request("POST", "/batch", body[:-1], {"Content-Length": len(body)})
        wait_for(lambda: own_mib(server) > before + 25)
        for connection in connections:
            connection.send(body[-1:])
        assert {connection.getresponse().status for connection in connections} == {200}
    wait_for(lambda: own_mib(server) < before + 10)
