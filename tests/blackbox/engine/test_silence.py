"""An engine or a ClickHouse that stops responding is a problem within 30 seconds. One that is only busy is none."""
import concurrent.futures
import contextlib
import os
import signal
import subprocess
import time

import pytest
from both_engines import serving
from capture_world import children, program
from mutation_client import Client
from waiting import wait_for

pytestmark = pytest.mark.costly
SLOW = pytest.mark.slow
EXTERNAL = ("external", "shards", "replicas")
NOT_RESPONDING = ("the analytics engine is not responding", "shard 2 is not available")


def problems(server, path="/api/v1/status"):
    return [p for p in server.get(path, unix=True).json["problems"] if p["code"] != "disk_low"]


def engine_of(server):
    return next(pid for pid in children(server.process.pid) if program(pid) == "tallyman-engine")


def processes(server, kind):
    if kind == "embedded":
        return [engine_of(server)]
    if kind == "external":
        return [server.clickhouse.process.pid]
    return [member.process.pid for member in (server.clickhouse[1:] if kind == "shards" else server.clickhouse)]


@contextlib.contextmanager
def frozen(pids):
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


def shop_with_events(server):
    shop = Client(server)
    shop.capture_all([{"event": "$pageview", "distinct_id": f"u{n}"} for n in range(20)])
    server.settle()
    server.allow_queries()
    wait_for(lambda: shop.request("POST", "traffic", {}).status == 200)
    assert problems(server) == []
    return shop


@pytest.mark.parametrize("kind", ["embedded", *(pytest.param(k, marks=SLOW) for k in EXTERNAL)])
def test_a_frozen_engine_is_a_problem_while_idle_and_reports_name_it(kind):
    with serving(kind, "--query-time-ms", "10s") as server, concurrent.futures.ThreadPoolExecutor() as pool:
        shop = shop_with_events(server)
        with frozen(processes(server, kind)):
            early = pool.submit(shop.request, "POST", "traffic", {})
            [problem] = wait_for(lambda: problems(server), seconds=35)
            assert problem["code"] == "event_delivery_failing" and problem["title"].endswith("does not respond")
            assert ("shard 2" in problem["detail"]) == (kind == "shards") and "stay queued" in problem["remedy"]
            wait_for(lambda: server.metric('tallyman_problem{code="event_delivery_failing",critical="false"}') == 1)
            assert server.metric("tallyman_engine_down") == (kind == "embedded")
            assert problem["title"] in server.cli("status", check=0).stderr
            for response in (shop.request("POST", "query", {"sql": "SELECT 1"}), early.result()):
                assert response.status == 503 and response.json["message"].startswith(NOT_RESPONDING), response.body
            shop.capture()
            assert [p["code"] for p in problems(server, f"/api/v1/projects/{shop.name}/status")] == ["events_waiting"]
            if kind == "embedded":  # the remedy
                os.kill(engine_of(server), signal.SIGKILL)
        wait_for(lambda: problems(server) == [], lambda: problems(server))
        shop.settle()
        assert shop.request("POST", "query", {"sql": "SELECT count() AS n FROM events"}).json["data"] == [{"n": 21}]


@SLOW
def test_a_long_merge_and_a_long_query_on_one_busy_core_are_no_problem():
    with serving("embedded", "--query-time-ms", "1h") as server, contextlib.ExitStack() as stack:
        shop, core = shop_with_events(server), {min(os.sched_getaffinity(0))}
        # The merge compresses the rows again, at the slowest level.
        server.sql("CREATE TABLE tallyman.slow (n UInt64, s String CODEC(NONE)) ENGINE = MergeTree ORDER BY n")
        server.sql("INSERT INTO tallyman.slow SELECT number, toString(cityHash64(number)) FROM numbers(5000000)")
        server.sql("ALTER TABLE tallyman.slow MODIFY COLUMN s CODEC(ZSTD(22))")
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        engine = engine_of(server)
        stack.callback(os.kill, engine, signal.SIGKILL)
        work = [pool.submit(server.sql, "OPTIMIZE TABLE tallyman.slow FINAL"),
                pool.submit(shop.request, "POST", "query", {"sql": "SELECT sum(number) FROM numbers(100000000000000)"})]
        wait_for(lambda: int(server.sql("SELECT count() FROM system.merges WHERE table = 'slow'")))
        for thread in os.listdir(f"/proc/{engine}/task"):
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread), core)
        for _ in range(4):
            rival = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            stack.callback(rival.kill)
            os.sched_setaffinity(rival.pid, core)
        end = time.monotonic() + 45  # The absence of a problem has no state to wait for.
        while time.monotonic() < end:
            assert problems(server) == []
            time.sleep(1)
        assert not any(task.done() for task in work), [task.exception() for task in work if task.done()]
        assert "no response" not in server.log
