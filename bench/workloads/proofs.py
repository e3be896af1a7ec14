"""The size of proofs, their time at ten times the events, and the append rate while the tree follows.

    python3 -m bench.workloads.proofs BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import http.client
import json
import os
import pathlib
import random
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.error
from typing import Any, Iterator

from bench.peers import peers
from bench.workloads.history import Server

BUILD = pathlib.Path(sys.argv[1]).resolve()
SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 20_000 if SMOKE else 200_000))
SECONDS = float(os.environ.get("SECONDS", 1 if SMOKE else 3))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 6))
SAMPLES = 300
untyped: Any = Server


@contextlib.contextmanager
def running() -> Iterator[Any]:
    parent = pathlib.Path(os.environ.get("DATA", BUILD / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    settings: Any = peers.Settings
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        server = untyped(settings(BUILD, directory, None, None))
        server.start()
        try:
            yield server
        finally:
            server.stop()


def wait_for_tree(server: Any) -> float:
    """Seconds until the tree covers every event."""
    start = time.monotonic()
    while True:
        try:
            if int(server.get("/v1/checkpoint").split("\n")[1]) != server.events:
                sys.exit("the checkpoint does not cover the acknowledged events")
            return time.monotonic() - start
        except urllib.error.HTTPError as error:
            if error.code != 429:
                raise
            time.sleep(0.01)


def sample_ids(server: Any) -> list[str]:
    """Events from random moments of the history."""
    def first(query: str) -> str:
        return str(json.loads(server.get(f"/v1/events?{query}"))["events"][0]["event_id"])

    start, end = (int(first(query).replace("-", "")[:12], 16) for query in ("limit=1", "last=1"))
    moments = [f"{moment:012x}" for moment in random.Random(1).choices(range(start, end + 1), k=SAMPLES)]
    return [first(f"limit=1&after={moment[:8]}-{moment[8:]}-7000-8000-000000000000") for moment in moments]


def time_proof(connection: http.client.HTTPConnection, event_id: str) -> tuple[float, bytes]:
    start = time.monotonic()
    connection.request("GET", f"/v1/proofs/{event_id}", headers={"Accept": "application/json"})
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        sys.exit(f"a proof failed: {body!r}")
    return time.monotonic() - start, body


def compare_proofs(state: str, servers: list[Any]) -> None:
    connections = [http.client.HTTPConnection("127.0.0.1", server.port) for server in servers]
    results = [list(map(time_proof, connections, ids)) for ids in zip(*map(sample_ids, servers))]
    medians = []
    for server, samples in zip(servers, zip(*results)):
        vkey = subprocess.check_output([server.s.tallyman, "head", "--vkey", "--data", server.dir / "data"]).strip()
        for _, body in samples[::10]:
            subprocess.check_output([server.s.tallyman, "check", "-", "--vkey", vkey], input=body)
        medians.append(statistics.median(seconds for seconds, _ in samples) * 1000)
    print(f"proof_time {state} events={servers[0].events} ms={medians[0]:.2f} more_events={servers[1].events} "
          f"more_ms={medians[1]:.2f} ratio={medians[1] / medians[0]:.2f}", flush=True)


def proof_time() -> None:
    with running() as small, running() as large:
        while small.events < EVENTS:
            small.append(4, 100, 0.05)
        while large.events < 10 * small.events:
            large.append(4, 100, 0.3)
        wait_for_tree(small)
        print(f"tree_build events_per_s={large.events / wait_for_tree(large):.0f}")
        compare_proofs("plain", [small, large])
        for server in small, large:
            subprocess.run([server.s.tallyman, "seal", "--data", server.dir / "data"], check=True, capture_output=True)
        compare_proofs("sealed", [small, large])


def tree_cpu_share(server: Any) -> float:
    threads = [((task / "comm").read_text().strip(), int((task / "schedstat").read_text().split()[0]))
               for task in pathlib.Path(f"/proc/{server.process.pid}/task").iterdir()]
    return sum(ns for name, ns in threads if name == "tree") / sum(ns for _, ns in threads)


def append_rate(batch: int, tree: bool) -> float:
    with running() as server:
        if tree:
            wait_for_tree(server)
        rate = float(server.append(16, batch, SECONDS, 0.5)["events_per_s"])
        if tree:
            print(f"tree batch={batch} behind_s={wait_for_tree(server):.2f} cpu_share={tree_cpu_share(server):.2f}")
        return rate


def compare_appends(batch: int) -> None:
    rounds = [{tree: append_rate(batch, tree) for tree in (n % 2 == 0, n % 2 == 1)} for n in range(ROUNDS)]
    ratios = [rates[True] / rates[False] for rates in rounds]
    print(f"append batch={batch} events_per_s={statistics.median(rates[True] for rates in rounds):.0f} "
          f"ratio={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]", flush=True)


if __name__ == "__main__":
    print("proof_size", subprocess.check_output([BUILD / "bench/proof_size", "100000000"], text=True), end="")
    proof_time()
    compare_appends(1)
    compare_appends(100)
