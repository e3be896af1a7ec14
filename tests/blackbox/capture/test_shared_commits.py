"""Browsers' requests share commits, and appends share syncs. Whatever is acknowledged meanwhile is stored once."""
import contextlib
import gzip
import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import batch, replay_all
from test_busy_capture import connection, enriched, exchange, read_response, request, rows, view
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine

ORIGIN = "Origin: https://shop.example\r\n"


def page_view(site, n):
    return request("/e/", gzip.compress(view(site.token, n), 1), ORIGIN)


def append(n):
    return request("/v1/events", json.dumps(batch(str(n))).encode(), "Content-Type: application/json\r\n")


def commits(server):
    return int(server.get("/metrics", unix=True).body.split(b"\ntallyman_store_commits_total ")[1].split()[0])


@pytest.mark.costly
def test_steady_requests_from_browsers_share_commits(server):
    """They come further apart than a commit takes. A starved test process needs several attempts."""
    site, numbers = enriched(server), itertools.count()

    def few_commits():
        before = commits(server)
        with contextlib.ExitStack() as stack:
            streams = [stack.enter_context(connection(server)) for _ in range(100)]
            texts = [page_view(site, next(numbers)) for _ in streams]
            for n, (stream, text) in enumerate(zip(streams, texts)):
                stream.write(text)
                stream.flush()
                time.sleep(0.002 if n > 8 else 0)
            assert {read_response(stream)[0] for stream in streams} == {200}
        return commits(server) - before < len(streams) / 2

    wait_for(few_commits)
    assert len(rows(site, "id")) == next(numbers)


@pytest.mark.costly
@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_acknowledged_events_and_appends_are_stored_once(server, ending):
    site, numbers, lock = enriched(server), itertools.count(), threading.Lock()
    events, appends = [], []

    def send(make, acknowledged):
        with contextlib.suppress(OSError, IndexError, ValueError), connection(server) as stream:
            while True:
                with lock:
                    n = next(numbers)
                if exchange(stream, make(n))[0] != 200:
                    return
                acknowledged.append(n)

    with ThreadPoolExecutor(12) as pool:
        try:
            senders = [pool.submit(send, lambda n: page_view(site, n), events) for _ in range(6)]
            senders += [pool.submit(send, append, appends) for _ in range(6)]
            wait_for(lambda: min(len(events), len(appends)) > 300 or any(sender.done() for sender in senders))
            assert not any(sender.done() for sender in senders)
        finally:
            assert getattr(server, ending)() in (0, None)
        for sender in senders:
            sender.result(HANG_SECONDS)

    stored = [int.from_bytes(row[0]) // 1000 for row in rows(site, "uuid")]
    server.start()
    appended = [int(item["batch_id"]) for item in replay_all(server)]
    for found, acknowledged in (stored, events), (appended, appends):
        assert len(found) == len(set(found)) and set(acknowledged) <= set(found)
        assert len(found) - len(acknowledged) <= (6 if ending == "kill" else 0)
