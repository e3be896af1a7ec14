"""The migration of a table in UUID order, and then a correction, a receipt lookup and an erasure on the sorted table.

    python3 -m bench.workloads.migration BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Iterator

from bench.peers.engine_server import Server, data_directory, launch, request, serve
from bench.workloads.large_reports import EVENTS, LOAD_STEP, insert_events

FLAGS = ("--listen", "", "--query-time-ms", "10min", "--receipts-max", "1", "--receipts-min-age-ms", "1s")
SORTED = os.environ.get("SORTED", "0") != "0"
LOOKUPS = 100
CAPTURED = LOOKUPS + 1  # the newest receipt may stay
END_S = int(time.time())
TRAFFIC = (f"--events={CAPTURED}", f"--end={END_S}", "--identify=0", f"--batch={LOOKUPS}", "--conns=1")


@contextlib.contextmanager
def step(server: Server, name: str) -> Iterator[None]:
    """Prints the elapsed time, and the CPU time of the server with its engine."""
    cpu, began = server.cpu_seconds(), time.monotonic()
    yield
    print(f"{name:40}{time.monotonic() - began:10.2f} s{server.cpu_seconds() - cpu:10.2f} CPU-s", flush=True)


def settle(server: Server) -> None:
    """The sessions can take longer than one request may wait."""
    while True:
        try:
            server.api("wait", {"timeout": 600})
            return
        except RuntimeError as error:
            if ": 409 " not in str(error):
                raise
            print(error, file=sys.stderr, flush=True)
            time.sleep(1)


def disk_bytes(data: pathlib.Path) -> int:
    """du reports an error for each part that is removed meanwhile, and still prints the total."""
    output = subprocess.run(["du", "-sB1", data / "engine/data"], capture_output=True, check=False).stdout
    return int(output.split()[0])


def fill(build: pathlib.Path, server: Server) -> None:
    """Captures a few events, has their receipts pruned and spreads them over the month. Generates the others."""
    server.api("projects", {"id": "bench"})
    server.capture(build, *TRAFFIC)
    server.wait_until_delivered()
    server.wait_until("the receipts are pruned", lambda: server.api("status")["queue"]["receipts"] <= 1)
    for statement in (
            "CREATE DATABASE bench",
            "CREATE TABLE bench.moved ENGINE = Memory AS SELECT * REPLACE "
            "(received_at - toIntervalDay(event_id % 28) AS received_at) FROM tallyman.events_v2",
            "ALTER TABLE tallyman.events_v2 DELETE WHERE true SETTINGS mutations_sync = 1",
            "INSERT INTO tallyman.events_v2 SELECT * FROM bench.moved",
            "DROP DATABASE bench SYNC"):
        server.sql(statement)
    for first in range(0, EVENTS, LOAD_STEP):
        insert_events(server, first, min(LOAD_STEP, EVENTS - first), END_S, in_uuid_order=not SORTED)
    server.wait_until_idle()


def migrate(server: Server) -> None:
    status = {"state": "starting"}
    peak = before = disk_bytes(server.data)
    with step(server, "migration"):
        while status["state"] != "ready":
            if "error" in status or server.process.poll() is not None:
                sys.exit(f"the migration has failed: {status}\n{server.data.with_suffix('.log').read_text()[-2000:]}")
            time.sleep(1)
            peak = max(peak, disk_bytes(server.data))
            with contextlib.suppress(OSError):
                status = server.api("query-table")
    print(f"disk space: {before / 1e9:.3f} GB before, {peak / 1e9:.3f} GB at the peak ({peak / before:.2f} times)",
          flush=True)
    with step(server, "sessions"):
        settle(server)
    server.wait_until_idle()
    print(f"disk space: {disk_bytes(server.data) / 1e9:.3f} GB with the sessions", flush=True)


def look_up(build: pathlib.Path, server: Server) -> None:
    with step(server, f"lookup of {LOOKUPS} pruned receipts"):
        server.capture(build, *TRAFFIC, f"--count={LOOKUPS}")
    metrics = request(server.data / "tallyman.sock", "GET", "/metrics", None)
    if "\ntallyman_receipt_lookups_total 0\n" in metrics or "\ntallyman_capture_events_total 0\n" not in metrics:
        sys.exit("the resent events were not looked up, or were accepted again")


def correct(server: Server) -> None:
    row = server.query("SELECT uuid, distinct_id FROM events WHERE event_id = 1")[0]
    with step(server, "correction"):
        server.api(f"projects/bench/events/{row['uuid']}",
                   {"expected_revision": "0", "reason": "benchmark",
                    "event": {"event": "corrected", "distinct_id": row["distinct_id"]}}, "PUT")
        server.wait_until("the correction is applied",
                          lambda: not server.api("projects/bench/mutations?state=pending")["mutations"], pause=0.01)


def erase(program: str, server: Server) -> None:
    user = server.query(f"SELECT distinct_id FROM events WHERE event_id = {10**12 + EVENTS // 2}")[0]["distinct_id"]
    command = [program, "person", "erase", "bench", user, "--physical", "--yes", "--data", str(server.data)]
    with step(server, "physical erasure"):
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    with step(server, "background work after it"):
        settle(server)


def main(build: pathlib.Path) -> None:
    program = os.environ.get("TALLYMAN", str(build / "tallyman"))
    with data_directory(build, "migration") as data:
        if data.exists():
            sys.exit(f"{data} is left from an earlier run; remove it")
        order = () if SORTED else ("--query-table", "off")
        with serve(build, data, *FLAGS, *order) as server, step(server, f"generating {EVENTS} events"):
            fill(build, server)
        with launch(program, data, *FLAGS) as server:
            migrate(server)
            server.check_count(EVENTS + CAPTURED)
            look_up(build, server)
            correct(server)
            settle(server)
            erase(program, server)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))
