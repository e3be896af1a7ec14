"""Gives a loaded site what a live one has: recent events that are not in the session table yet."""

import pathlib
from collections.abc import Callable, Sequence

from bench.peers.engine_server import Server
from bench.workloads import questions

BATCH = 4000  # the session table is extended at 10,000
DAYS = 7  # the period of the reports, out of 30 loaded days
Sql = Callable[[str], str]  # runs a statement on one ClickHouse server


def count_unstored(sql: Sql) -> int:
    stored = sql("EXISTS tallyman.sessions_v1") == "1" and sql("SELECT sum(part_size) FROM tallyman.sessions_v1")
    return int(sql("SELECT count() FROM tallyman.events_v2 FINAL")) - int(stored)


def add_unstored(build: pathlib.Path, servers: Sequence[Server], databases: Sequence[Sql]) -> None:
    """Every server gets the same events. A batch can cause an extension of the table, and then another follows."""
    for seed in range(2, 12):
        for server in servers:
            server.capture(build, f"--events={BATCH}", f"--seed={seed}", "--days=0.1", "--identify=0", "--conns=1",
                           f"--end={questions.END_SECONDS}")
            server.api("wait", {"timeout": 3600})
        counts = [count_unstored(sql) for sql in databases]
        if all(0 < count < 10_000 for count in counts):
            print(f"\na live site: the last {DAYS} days, with {', '.join(map(str, counts))} unstored events")
            return
    raise RuntimeError("no events stay outside the session table")
