#!/usr/bin/env python3
"""The time of the console's requests with a million rows behind each, against a thousand (bench/README.md).

  python3 -m bench.workloads.lists BUILD
"""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from bench.workloads.receipts import SMOKE, wait_for

SMALL = 1000
ROWS = int(os.environ.get("ROWS", 5000 if SMOKE else 1_000_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
PAGE = 25
RARE = 30  # the oldest rows, which alone match a rare filter
DEAD_LETTERS_MAX = 10_000  # a webhook pauses there
PROJECT = "/api/v1/projects/bench"
FILES = f"/api/v1/deliveries?limit={PAGE}&newest_first=true"
TAIL = f"/v1/events?last={PAGE}"

# Name, path, and the member that must hold a full page.
REQUESTS = [
    ("status", "/api/v1/status", None),
    ("activity", "/api/v1/activity", None),
    ("project", PROJECT, None),
    ("pipelines", f"{PROJECT}/pipelines", None),
    ("quarantine", f"{PROJECT}/quarantined-events?limit={PAGE}&after_event_id={{middle}}", "events"),
    ("rejected", f"{PROJECT}/rejected?limit={PAGE}&newest_first=true&after_id={{middle}}", "rejected"),
    ("dead_letters", f"{PROJECT}/pipelines/{{pipeline}}/dead-letters?limit={PAGE}", "dead_letters"),
    ("mutations", f"{PROJECT}/mutations?limit={PAGE}&after_revision={{middle}}", "mutations"),
    ("mutations_rejected", f"{PROJECT}/mutations?limit={PAGE}&state=rejected", "mutations"),
    ("files", FILES, "deliveries"),
    ("files_verified", f"{FILES}&state=verified", "deliveries"),
    ("files_parked", f"{FILES}&state=parked", "deliveries"),
    ("files_rare_project", f"{FILES}&project=rare", "deliveries"),
    ("files_project_parked", f"{FILES}&project=bench&state=parked", "deliveries"),
    ("streams", f"/v1/streams?limit={PAGE}", "streams"),
    ("streams_next_page", f"/v1/streams?limit={PAGE}&after=app/s2&through={{anchor}}", "streams"),
    ("head", "/v1/head", None),
    ("tail", TAIL, "events"),
    ("tail_rare_stream", f"{TAIL}&source=app&stream=rare", "events"),
    ("tail_rare_kind", f"{TAIL}&kind=rare", "events"),
    ("tail_rare_key", f"{TAIL}&record_key=rare", "events"),
]


class Server:
    def __init__(self, build: pathlib.Path, directory: pathlib.Path, rows: int) -> None:
        self.program = os.environ.get("TALLYMAN", str(build / "tallyman"))
        self.directory, self.data, self.rows = directory, directory / "data", rows
        self.values: dict[str, object] = {"middle": rows // 2}
        self.receiver = socket.create_server(("127.0.0.1", 0))
        self.receiver_port = self.receiver.getsockname()[1]
        (directory / "out").mkdir(parents=True)
        (directory / "key").touch(0o600)
        (directory / "key").write_text("ab" * 32)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        command = [self.program, "serve", "--data", str(self.data), "--listen", "127.0.0.1:0", "--engine", "off",
                   "--pipeline-key-file", str(self.directory / "key"),
                   "--pipeline-allow", f"127.0.0.1/32:{self.receiver_port}"]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                wait_for(lambda: not self.request("/api/v1/status")["journal"]["indexing"])
                yield
            finally:
                process.terminate()

    def request(self, path: str, body: object = None) -> Any:
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(os.path.relpath(self.data / "tallyman.sock"))
            if body is None:
                connection.request("GET", path)
            else:
                connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            if response.status >= 300:
                raise RuntimeError(f"{path}: {response.read()!r}")
            return json.load(response)

    def cli(self, *args: str) -> None:
        subprocess.run([self.program, *args, "--data", self.data], check=True, capture_output=True)

    @contextlib.contextmanager
    def database(self, name: str) -> Iterator[sqlite3.Connection]:
        with contextlib.closing(sqlite3.connect(self.data / name)) as db:
            db.executescript("PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF; PRAGMA cache_size=-100000")
            yield db
            db.executescript("PRAGMA journal_mode=WAL")


def insert(db: sqlite3.Connection, table: str, count: int, **expressions: str) -> None:
    """Adds rows for n = 1..count. Columns without an expression repeat the table's one row, which is replaced."""
    columns = [row[1] for row in db.execute(f"PRAGMA table_info({table})")]
    values = ", ".join(expressions.get(column, column) for column in columns)
    db.executescript(f"""CREATE TEMP TABLE example AS SELECT * FROM {table}; DELETE FROM {table};
        WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers LIMIT {count})
        INSERT INTO {table} SELECT {values} FROM numbers LEFT JOIN example; DROP TABLE example""")


def fill_through_api(server: Server) -> None:
    server.cli("project", "create", "bench", "--no-require-key", "--sink", "directory", "--directory",
               str(server.directory / "out"))
    server.cli("put", __file__, "--project", "bench")
    wait_for(lambda: server.request("/api/v1/status")["artifacts"]["delivery"].get("verified"))
    server.cli("sinks", "pause")
    token = server.request(PROJECT)["capture_token"]
    server.request("/batch", {"api_key": token, "batch": [{"event": "valid", "distinct_id": "u"}, {"event": "not"}]})
    webhook = {"url": f"http://127.0.0.1:{server.receiver_port}"}
    server.values["pipeline"] = server.request(f"{PROJECT}/pipelines", webhook)["id"]
    streams = int(os.environ.get("STREAMS", 100))
    for first in range(0, server.rows, 500):
        events = [{"stream": "rare", "record_key": "rare", "kind": "rare", "payload": n} if n < RARE else
                  {"stream": f"s{n % streams}", "record_key": f"k{n}", "kind": "upserted", "payload": n}
                  for n in range(first, first + 500)]
        receipt = server.request("/v1/events", {"source": "app", "batch_id": str(first), "events": events})
        if first + 500 < server.rows:
            server.values["anchor"] = receipt["last_event_id"]


def fill_queue(db: sqlite3.Connection, rows: int) -> None:
    uuid = "CAST(printf('%016x', n) AS BLOB)"
    insert(db, "events", rows, id="n", uuid=uuid)
    insert(db, "delivery_quarantine", rows, event_id="n", project="1", code="469", quarantined_ms="n")
    insert(db, "rejected", rows, id="n")
    insert(db, "dead_letters", min(rows, DEAD_LETTERS_MAX), id="n", pipeline="1", item="n", previous="n - 1",
           position="n", status="422", failed_ms="n", retry="0")
    insert(db, "mutation_audit", rows, revision="n", project="1", uuid=uuid, event_id="n", kind="'deletion'",
           actor="'bench'", reason="''", state=f"iif(n > {rows - RARE}, 'rejected', 'applied')", accepted_ms="n")
    insert(db, "mutation_outbox", RARE, revision=f"{rows - RARE} + n", project="1", payload="x''")
    db.executescript("DELETE FROM project_counters; DELETE FROM meta WHERE name = 'next_event_id'")  # rebuilt at start


def fill_files(db: sqlite3.Connection, rows: int) -> None:
    ids = {"package_id": "printf('%064x', n)", "object_id": "printf('%032x', n)",
           "project": f"iif(n <= {RARE}, 'rare', 'bench')"}
    state = f"iif(n <= {2 * RARE}, 'parked', iif(n % 2, 'verified', 'pending'))"
    insert(db, "artifacts", rows, **ids)
    insert(db, "package_members", rows, **ids)
    insert(db, "deliveries", rows, **ids, state=state, verified_no="NULL",
           sink=f"iif(n <= {2 * RARE}, 'internet_archive', sink)",  # others do not stay parked at a restart
           verified_at=f"iif({state} = 'verified', verified_at, NULL)")
    # Only rows that a request shows get a plan, which saves gigabytes.
    insert(db, "packages", rows, **ids, created_at=f"created_at - {rows} + n", purged_at="NULL",
           purge_ms="iif(n % 2, 4000000000000 + n, NULL)", plan=f"iif(n BETWEEN 200 AND {rows - 200}, '', plan)")


def measure(server: Server, path: str, member: str | None) -> float:
    started = time.perf_counter()
    body = server.request(path.format(**server.values))
    elapsed_ms = 1000 * (time.perf_counter() - started)
    if member and len(body[member]) != PAGE:
        raise RuntimeError(f"{path} gave {len(body[member])} rows")
    if "queue" in body:
        files = body["artifacts"]["delivery"]
        if body["queue"]["quarantined"] != server.rows or files["artifacts"] < server.rows or "totals_error" in files:
            raise RuntimeError(f"the status is incomplete: {body}")
    return elapsed_ms


def main() -> None:
    build = pathlib.Path(sys.argv[1]).resolve()
    parent = pathlib.Path(os.environ.get("DATA", build / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as directory, contextlib.ExitStack() as stack:
        servers = [Server(build, pathlib.Path(directory, name), rows) for name, rows in (("a", SMALL), ("b", ROWS))]
        for server in servers:
            with server.running():
                fill_through_api(server)
            for name, fill in (("tallyman.sqlite", fill_queue), ("delivery.sqlite", fill_files)):
                with server.database(name) as db:
                    fill(db, server.rows)
            stack.enter_context(server.running())
        for name, path, member in REQUESTS:
            rounds = [[measure(server, path, member) for server in servers] for _ in range(ROUNDS)]
            small, large = (statistics.median(times[side] for times in rounds) for side in (0, 1))
            print(f"lists {name:21} ms_at_{SMALL}={small:.1f} ms_at_{ROWS}={large:.1f} ratio={large / small:.1f}",
                  flush=True)


if __name__ == "__main__":
    main()
