"""The history on PostgreSQL against row inserts into the same three servers, and the time that recovery takes.

    python3 -m bench.workloads.cluster BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

from bench.peers.cluster_node import Node
from tests.blackbox.support.real_postgres import Postgres, wait_for

BUILD = pathlib.Path(sys.argv[1])
PROGRAM = os.environ.get("TALLYMAN", str(BUILD / "tallyman"))
SMOKE = os.environ.get("SMOKE", "0") != "0"
SECONDS = os.environ.get("SECONDS", "1" if SMOKE else "4")
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
DATA = os.environ.get("DATA", "/var/tmp")


def load(postgres: Postgres, tool: str, *args: str) -> float:
    """Events a second, starting from replicas that have replayed everything."""
    position = postgres.sql("SELECT pg_current_wal_flush_lsn()")
    wait_for(lambda: postgres.sql(f"SELECT min(replay_lsn) >= '{position}' FROM pg_stat_replication") == "t", "replay")
    output = subprocess.check_output(
        [BUILD / "bench" / tool, "--conns", "16", "--batch", "100", "--seconds", SECONDS, "--warmup", "0.5", *args],
        env={**os.environ, "PGPASSWORD": postgres.password_file.read_text()}, text=True)
    result = dict(pair.split("=") for pair in output.split())
    if result["errors"] != "0":
        sys.exit(f"{tool}: {output}")
    return float(result["events_per_s"])


def recovery(postgres: Postgres, active: Node, process: subprocess.Popen[bytes], standby: Node) -> None:
    standby.catch_up_with(active)
    before = active.request("/v1/head")[1]
    process.kill()
    start = time.monotonic()
    standby.wait_until_active()
    print(f"takeover_s={time.monotonic() - start:.1f}")
    if standby.request("/v1/head")[1]["chain_head"] != before["chain_head"]:
        sys.exit("the standby has another history")
    empty = standby.standby("empty")
    start = time.monotonic()
    with empty.running():
        empty.catch_up_with(standby)
        print(f"rebuild_events_per_s={before['frontier_event_count'] / (time.monotonic() - start):.0f}")
    postgres.stop(*postgres.replicas)
    latencies = []
    for _ in range(100):
        time.sleep(0.03)
        start = time.monotonic()
        standby.request("/healthz")
        latencies.append(time.monotonic() - start)
    print(f"healthz_without_replicas_max_ms={max(latencies) * 1000:.1f}")


def run_round(postgres: Postgres, number: int) -> float:
    rows = load(postgres, "pg_load", "--conninfo", postgres.url(postgres.ports[postgres.primary]))
    postgres.sql("DROP TABLE IF EXISTS events, batches, tm_head, tm_entry")
    postgres.sql("CHECKPOINT")
    with contextlib.ExitStack() as stack:
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=DATA)))
        active = Node(PROGRAM, directory / "active", postgres.flags("bench"))
        active.adopt()
        process = stack.enter_context(active.running())
        active.wait_until_active()
        standby = active.standby("standby")
        stack.enter_context(standby.running())
        target = ["--port", str(active.port), "--acks", str(directory / "acks")]
        ours = load(postgres, "load", *target)
        subprocess.check_output([BUILD / "bench/verify", *target])
        size = postgres.sql("SELECT pg_total_relation_size('tm_entry') / events FROM tm_head")
        print(f"round={number} tallyman_events_per_s={ours:.0f} rows_per_s={rows:.0f} ratio={ours / rows:.2f} "
              f"postgres_bytes_per_event={size}", flush=True)
        if number == ROUNDS:
            recovery(postgres, active, process, standby)
    return ours / rows


if __name__ == "__main__":
    with Postgres("shared_buffers = 256MB\nmax_wal_size = 4GB", wal_mib=16, parent=DATA) as servers:
        servers.sql("GRANT pg_checkpoint TO tallyman")  # pg_load starts from a checkpoint
        print(f"median_ratio={statistics.median(run_round(servers, n + 1) for n in range(ROUNDS)):.2f}")
