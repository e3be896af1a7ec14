"""The server's CPU time for an append and for reading a stream of four events, against Message DB on PostgreSQL.

    python3 -m bench.workloads.message_db BUILD

Settings: STREAMS=25000 SECONDS=4 ROUNDS=3. Both servers sync each commit, and the clients' CPU time is left out.
"""

import contextlib
import http.client
import json
import os
import pathlib
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

from bench.peers import peers
from bench.workloads.history import Server
from bench.workloads.run import ROOT, spread

BUILD = pathlib.Path(sys.argv[1]).resolve()
SMOKE = os.environ.get("SMOKE", "0") != "0"
STREAMS = int(os.environ.get("STREAMS", 1000 if SMOKE else 25_000))
SECONDS = int(os.environ.get("SECONDS", 1 if SMOKE else 4))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
STREAM_EVENTS = 4
PAYLOAD = {"customer": "customer-48213", "total": 129.5, "currency": "EUR", "items": ["sku-1042", "sku-77"]}
WRITE = f"SELECT write_message(gen_random_uuid()::varchar, %s, 'placed', '{json.dumps(PAYLOAD)}')"
untyped: Any = peers
make_server: Any = Server


class MessageDb:
    def __init__(self, postgres: Any) -> None:
        self.postgres = postgres
        self.environment = {**os.environ, "PATH": f"{postgres.bin}:{os.environ['PATH']}", "PGHOST": str(postgres.dir),
                            "PGUSER": "bench", "PGDATABASE": "message_store"}
        package = BUILD / "bench/message-db"
        subprocess.run([ROOT / "scripts/npm-install", package, "bench/peers/message-db"], check=True)
        self.run("bash", str(package / "node_modules/@eventide/message-db/database/install.sh"))
        self.environment["PGUSER"] = "message_store"
        write = WRITE % f"'order-' || n % {STREAMS}"
        for first in range(0, STREAMS * STREAM_EVENTS, 1000):
            self.run("psql", "-c", f"{write} FROM generate_series({first}, {first + 999}) n")
        self.run("psql", "-U", "bench", "-c", "VACUUM ANALYZE", "-c", "CHECKPOINT")

    def run(self, *command: str, script: str = "") -> str:
        return subprocess.check_output(command, input=script, env=self.environment, text=True, stderr=subprocess.STDOUT)

    def cpu_us(self, statement: str, connections: int) -> float:
        """A session's CPU time is counted once its process has ended."""
        children = pathlib.Path(f"/proc/{self.postgres.process.pid}/task/{self.postgres.process.pid}/children")
        helpers = children.read_text().split()

        def used() -> float:
            return float(sum(untyped.cpu_seconds(pid) for pid in [self.postgres.process.pid, *helpers]))

        before = used()
        report = self.run("pgbench", "-n", "-M", "prepared", "-f", "-", "-c", str(connections), "-T", str(SECONDS),
                          script=f"\\set n random(0, {STREAMS - 1})\n{statement};\n")
        while set(children.read_text().split()) - set(helpers):
            time.sleep(0.01)
        return (used() - before) * 1e6 / int(re.findall(r"actually processed: (\d+)", report)[0])


def fill(server: Any) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection:
        for first in range(0, STREAMS * STREAM_EVENTS, 1000):
            events = [{"stream": f"order-{n % STREAMS}", "record_key": f"order-{n % STREAMS}", "kind": "placed",
                       "payload": PAYLOAD} for n in range(first, first + 1000)]
            connection.request("POST", "/v1/events",
                               json.dumps({"source": "orders", "batch_id": str(first), "events": events}))
            if b"committed" not in (receipt := connection.getresponse().read()):
                sys.exit(f"an append failed: {receipt!r}")
    server.settle()


def read_streams(server: Any) -> float:
    chance, reads, before = random.Random(1), 0, untyped.cpu_seconds(server.process.pid)
    end = time.monotonic() + SECONDS
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection:
        while time.monotonic() < end:
            connection.request("GET", f"/v1/events?source=orders&stream=order-{chance.randrange(STREAMS)}")
            if connection.getresponse().read().count(b'"event_hash"') != STREAM_EVENTS:
                sys.exit("a stream is incomplete")
            reads += 1
    return float(untyped.cpu_seconds(server.process.pid) - before) * 1e6 / reads


def compare(name: str, ours: Callable[[], float], theirs: Callable[[], float]) -> None:
    rounds = [(ours(), theirs()) for _ in range(ROUNDS)]
    show: Any = spread
    print(f"message_db {name} streams={STREAMS} cpu_us={min(one for one, _ in rounds):.0f} "
          f"peer_cpu_us={min(other for _, other in rounds):.0f} ratio={show([a / b for a, b in rounds])}", flush=True)


def main() -> None:
    parent = pathlib.Path(os.environ.get("DATA", BUILD / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as directory, contextlib.ExitStack() as stack:
        os.chmod(directory, 0o755)
        settings = untyped.Settings(BUILD, directory, None, None)
        server, postgres = make_server(settings), untyped.Postgres(settings)
        for peer in server, postgres:
            stack.callback(peer.stop)
            peer.start()
        fill(server)
        store = MessageDb(postgres)
        compare("read", lambda: read_streams(server),
                lambda: store.cpu_us("SELECT * FROM get_stream_messages('order-' || :n)", 1))
        for width in 1, 16:
            compare(f"append conns={width}", lambda: float(server.load(width, SECONDS, 0)["cpu_us_per_event"]),
                    lambda: store.cpu_us(WRITE % "'type' || :n % 16 || '-' || :n", width))


if __name__ == "__main__":
    main()
