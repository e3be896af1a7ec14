"""The replicated history against row inserts, replicated capture against a single server, and failover times.

    python3 -m bench.workloads.cluster BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import concurrent.futures
import contextlib
import http.client
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import NamedTuple

from bench.peers.cluster_node import Node
from tests.blackbox.support.patroni_kit import Patroni, children
from tests.blackbox.support.ports import free_port
from tests.blackbox.support.real_clickhouse import TABLE, RealClickHouse
from tests.blackbox.support.real_postgres import Postgres
from tests.blackbox.support.waiting import wait_for

BUILD = pathlib.Path(sys.argv[1])
PROGRAM = os.environ.get("TALLYMAN", str(BUILD / "tallyman"))
SMOKE = os.environ.get("SMOKE", "0") != "0"
SECONDS = os.environ.get("SECONDS", "1" if SMOKE else "4")
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
DATA = os.environ.get("DATA", "/var/tmp")
EVENTS = int(os.environ.get("EVENTS", 10_000 if SMOKE else 100_000))
STEPS = os.environ.get("STEPS", "history capture failover").split()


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


def history() -> None:
    with Postgres("shared_buffers = 256MB\nmax_wal_size = 4GB", wal_mib=16, parent=DATA) as servers:
        servers.sql("GRANT pg_checkpoint TO tallyman")  # pg_load starts from a checkpoint
        print(f"median_ratio={statistics.median(run_round(servers, n + 1) for n in range(ROUNDS)):.2f}")


class Member(NamedTuple):
    node: Node
    process: subprocess.Popen[bytes]


@contextlib.contextmanager
def capture_servers(postgres: Patroni | None, clickhouse: RealClickHouse) -> Iterator[tuple[str, list[Member]]]:
    """A capture token, with a single server or with an active node and its standby."""
    clickhouse.reset()
    with contextlib.ExitStack() as stack:
        data = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=DATA))) / "first"
        if not postgres:
            node = Node(PROGRAM, data, ["--clickhouse-url", clickhouse.url])
            process = stack.enter_context(node.running())
            yield node.create_project("bench"), [Member(node, process)]
            return
        postgres.sql("DROP TABLE IF EXISTS tm_head, tm_entry, tm_snapshot, tm_snapshot_chunk")
        postgres.sql("CHECKPOINT")
        node = Node(PROGRAM, data, postgres.flags("bench"))
        token = node.adopt_with_project("bench", "--clickhouse-url", clickhouse.url)
        node.flags += ["--takeover-settle-ms", "0"]  # which would delay the table's maintenance
        process = stack.enter_context(node.running())
        node.wait_until_active()
        standby = node.standby("standby")
        yield token, [Member(node, process), Member(standby, stack.enter_context(standby.running()))]


def cpu_seconds(pids: list[int]) -> float:
    """Includes their descendants, running or ended."""
    ticks, tree = 0, list(pids)
    for pid in tree:
        tree.extend(children(pid))
        with contextlib.suppress(OSError):
            ticks += sum(map(int, pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def wait_until_idle(pids: list[int]) -> None:
    def idle() -> bool:
        before = cpu_seconds(pids)
        time.sleep(1)
        return cpu_seconds(pids) - before < 0.1

    wait_for(idle, "the standby and ClickHouse to finish", seconds=600)


def capture_round(postgres: Patroni | None, clickhouse: RealClickHouse) -> dict[str, float]:
    with capture_servers(postgres, clickhouse) as (token, members):
        node = members[0].node
        node.cli("wait")
        groups = {name: [member.process.pid] for name, member in zip(("server", "standby"), members)}
        assert clickhouse.process
        groups["clickhouse"] = [clickhouse.process.pid]
        if postgres:
            groups["primary"] = postgres.postmaster(postgres.primary)
            groups["replicas"] = [pid for n in postgres.replicas for pid in postgres.postmaster(n)]
        before, start = {name: cpu_seconds(pids) for name, pids in groups.items()}, time.monotonic()
        subprocess.run([BUILD / "bench/traffic", f"--url=http://127.0.0.1:{node.port}/batch", f"--token={token}",
                        f"--events={EVENTS}", "--days=0.01", "--conns=64"], check=True, stdout=subprocess.DEVNULL)
        result = {"accepted_per_s": EVENTS / (time.monotonic() - start)}
        node.wait_until_delivered()
        result["delivered_per_s"] = EVENTS / (time.monotonic() - start)
        wait_until_idle([pid for pids in groups.values() for pid in pids])
        for name, pids in groups.items():
            result[f"{name}_cpu_us"] = (cpu_seconds(pids) - before[name]) * 1e6 / EVENTS
        result["events_per_cpu_s"] = 1e6 / sum(result[f"{name}_cpu_us"] for name in groups)
        if postgres:
            result["log_bytes_per_event"] = int(postgres.sql("SELECT pg_total_relation_size('tm_entry')")) / EVENTS
        if int(clickhouse.sql(f"SELECT count() FROM {TABLE} FINAL WHERE project = 'bench'")) != EVENTS:
            sys.exit(f"{TABLE} does not have exactly the acknowledged events")
        return result


def capture(postgres: Patroni, clickhouse: RealClickHouse) -> None:
    sides = [("single", None), ("replicated", postgres)]
    ratios: dict[str, list[float]] = {"accepted_per_s": [], "delivered_per_s": [], "events_per_cpu_s": []}
    for _ in range(ROUNDS):
        results = {}
        for name, store in sides:
            results[name] = capture_round(store, clickhouse)
            print(name, *(f"{key}={value:.0f}" for key, value in results[name].items()), flush=True)
        for key, values in ratios.items():
            values.append(results["replicated"][key] / results["single"][key])
        sides.reverse()
    for key, values in ratios.items():
        print(f"ratio_{key}={statistics.median(values):.2f} [{min(values):.2f}..{max(values):.2f}]", flush=True)


def outage(postgres: Patroni, clickhouse: RealClickHouse, lost: str) -> float:
    """Seconds from a failure until a new event is acknowledged."""
    def accepted(node: Node) -> bool:
        with contextlib.suppress(OSError, http.client.HTTPException):
            return node.request("/capture", {"api_key": token, "event": "probe", "distinct_id": "bench"})[0] == 200
        return False

    with capture_servers(postgres, clickhouse) as (token, members), concurrent.futures.ThreadPoolExecutor(256) as pool:
        subprocess.run([BUILD / "bench/traffic", f"--url=http://127.0.0.1:{members[0].node.port}/batch",
                        f"--token={token}", "--events=10000"], check=True, stdout=subprocess.DEVNULL)
        servers = {"primary": [postgres.primary], "replica": postgres.replicas[:1]}.get(lost.split("+")[-1], [])
        for n in servers:
            postgres.freeze(n)
        if "node" in lost:
            members[0].process.kill()
            members[0].process.wait()
            shutil.rmtree(members[0].node.data)
        start = time.monotonic()
        probes: list[concurrent.futures.Future[bool]] = []
        while not any(probe.done() and probe.result() for probe in probes):
            if time.monotonic() - start > 180:
                sys.exit(f"no service after losing the {lost}")
            probes += [pool.submit(accepted, member.node) for member in members]
            time.sleep(0.1)
        seconds = time.monotonic() - start
        postgres.destroy(*servers)
    for n in servers:
        postgres.expire_lease(n)
    postgres.start_replicas()
    return seconds


def failover(postgres: Patroni, clickhouse: RealClickHouse) -> None:
    if "TTL" in os.environ:
        postgres.patronictl("edit-config", "--force", "--quiet", "--set", f"ttl={os.environ['TTL']}")
    for lost in "node", "replica", "primary", "node+primary":
        times = [outage(postgres, clickhouse, lost) for _ in range(ROUNDS)]
        print(f"lost={lost} outage_s={statistics.median(times):.1f} [{min(times):.1f}..{max(times):.1f}]", flush=True)


if __name__ == "__main__":
    if "history" in STEPS:
        history()
    if steps := [step for step in (capture, failover) if step.__name__ in STEPS]:
        with (Patroni("256MB", wal_mib=16, parent=DATA) as patroni, tempfile.TemporaryDirectory(dir=DATA) as folder,
              RealClickHouse(folder, free_port(), hostile=False) as destination):
            for step in steps:
                step(patroni, destination)
