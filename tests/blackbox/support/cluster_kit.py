"""Nodes of one instance, a client that retries and remembers its receipts, and a proxy that interrupts commits."""
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import re
import select
import shutil
import socket
import socketserver
import threading
import uuid

import pytest
from conftest import Server, batch, event, tallyman, verify
from erasure_kit import decompress
from real_postgres import Postgres
from waiting import HANG_SECONDS, wait_for

NEVER = "30min"  # a takeover timeout that no test reaches
SOON = "1s"
SMALL = ("--generation-bytes", "256KiB")


class Node(Server):
    """Reached through its Unix socket, so that restarts need no port."""

    def connection(self, unix=True, timeout=HANG_SECONDS):
        return super().connection(True, timeout)

    @property
    def status(self):
        return self.get("/api/v1/status").json

    @property
    def frontier(self):
        return self.status["frontier"]

    def try_request(self, *args):
        """None if the client should retry."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            response = self.request(*args)
            return response if response.status not in (429, 503) else None

    def over_tcp(self):
        """For requests with a key over TCP."""
        return Server(self.data, port=int(re.findall(r"\(port (\d+)\)", self.log)[-1]))

    def ready(self):
        return self.try_request("GET", "/readyz") is not None

    def fails_with(self, text):
        assert self.process.wait(HANG_SECONDS) == 1, self.log
        assert text in self.log.splitlines()[-1]
        self.process = None

    def wipe(self):
        key = (self.data / "head.key").read_bytes()
        shutil.rmtree(self.data)
        self.give_key(key)

    def give_key(self, key):
        self.data.mkdir(0o700)
        (self.data / "head.key").touch(0o600)
        (self.data / "head.key").write_bytes(key)


class Instance:
    def __init__(self, postgres, workdir):
        self.postgres, self.workdir = postgres, workdir
        self.name = uuid.uuid4().hex
        self.nodes, self.receipts = [], {}
        self.numbers = itertools.count()
        self.other_events = 0  # without a receipt

    def adopt(self, name="a", *ports):
        return tallyman("cluster", "adopt", "--data", str(self.workdir / name), *self.postgres.flags(self.name, *ports),
                        env={**os.environ, "TALLYMAN_GENERATION_BYTES": "256KiB"})

    def node(self, name, *flags, takeover=NEVER, via=(), wait=True):
        if takeover != NEVER:  # an owner that recorded NEVER becomes one of a version that records nothing
            self.postgres.sql("UPDATE tm_head SET owner = substr(owner, 1, 16)"
                              f" WHERE instance = '{self.name}' AND substr(owner, 17) = int8send(1800000)")
        node = Node(self.workdir / name, *self.postgres.flags(self.name, *via), "--takeover-ms", takeover,
                    *(flags or SMALL))
        node.port, node.log_path = 0, self.workdir / f"serve-{node.data.name}.log"
        if not node.data.exists():
            node.give_key((self.workdir / "a/head.key").read_bytes())
        self.nodes.append(node)
        return node.start(wait)

    def first(self, *flags, **options):
        result = self.adopt()
        assert result.returncode == 0, result.stderr
        node = self.node("a", *flags, **options)
        self.active()
        return node

    def running(self):
        return [node for node in self.nodes if node.process is not None]

    def active(self):
        return wait_for(lambda: next(filter(Node.ready, self.running()), None), "an active node")

    def request(self, method, target, body=None):
        def attempt():
            responses = (node.try_request(method, target, body and json.dumps(body)) for node in self.running())
            return next(filter(None, responses), None)

        return wait_for(attempt, f"a response to {method} {target}")

    def batch(self, events=2):
        return batch(f"b{next(self.numbers)}", *map(event, range(events)))

    def append(self, body=None):
        body = body or self.batch()
        response = self.request("POST", "/v1/events", body)
        assert response.status == 200, response.body
        self.receipts.setdefault(body["batch_id"], (body, response.json))
        return response.json

    @contextlib.contextmanager
    def load(self):
        def write():
            while not done.wait(0.02):
                self.append()

        done = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            writers = [pool.submit(write) for _ in range(3)]
            try:
                yield
            finally:
                done.set()
            for writer in writers:
                writer.result()

    def wait_for_appends(self):
        target = len(self.receipts) + 10
        wait_for(lambda: len(self.receipts) >= target, "more receipts")

    def head_row(self, columns):
        return self.postgres.sql(f"SELECT {columns} FROM tm_head WHERE instance = '{self.name}'")

    def check(self):
        """Each acknowledged batch is stored once, with its original ids, on every node. Stops the nodes."""
        def repeat(sent):
            assert self.append(sent[0]) == {**sent[1], "status": "duplicate"}

        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(repeat, list(self.receipts.values())))
        head = self.request("GET", "/v1/head").json
        acknowledged = sum(receipt["events"] for _, receipt in self.receipts.values())
        assert head["frontier_event_count"] == acknowledged + self.other_events
        assert self.head_row("events, encode(hash, 'hex')") == f"{head['frontier_event_count']}|{head['chain_head']}"
        for node in self.running():
            wait_for(lambda: node.frontier["event_id"] == head["frontier_event_id"], "the standby to catch up")
        for node in self.running():
            assert node.stop() == 0
            report = verify(node.data)
            assert report["ok"] and head["chain_head"] in json.dumps(report)


class Proxy(socketserver.ThreadingTCPServer):
    """Forwards to the primary. From an entry on, the messages of a connection are named as in STEPS."""

    STEPS = ("statement", "commit response", "confirmation request", "confirmation response")
    daemon_threads = True  # a node may outlive its proxy
    ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"

    def __init__(self, postgres):
        super().__init__(("127.0.0.1", 0), None)
        self.postgres, self.via, self.plan = postgres, [self.server_address[1]], []
        self.marker = None  # if set, only entries and chunks that contain these bytes count
        self.partitioned = False  # if set, all bytes are discarded, and connections stay open

    def at(self, step, action=lambda upstream, message: None, forward=False):
        """Runs the action once, in place of that message. Then forwards the message, or cuts the connection."""
        self.plan.append((step, action, forward))

    def read_entry(self, client, message):
        """Completes a statement that has a compressed parameter. Returns it, and whether it counts."""
        if self.marker is None:
            return message, True
        start = message.index(self.ZSTD_MAGIC)
        end = start + int.from_bytes(message[start - 4:start], "big")
        while not message[end:].endswith(b"S\0\0\0\4") and (more := client.recv(1 << 20)):  # Sync
            message += more
        return message, self.marker in decompress(message[start:end])

    def finish_request(self, client, _):
        address = ("127.0.0.1", self.postgres.ports[self.postgres.primary])
        with contextlib.suppress(OSError), socket.create_connection(address) as upstream:
            steps, previous, has_gap = iter(()), None, False
            while True:
                source = select.select([client, upstream], [], [])[0][0]
                if not (message := source.recv(1 << 20)):
                    return
                if has_gap := has_gap or self.partitioned:  # TCP delivers nothing after lost bytes
                    continue
                if source is client and self.ZSTD_MAGIC in message:
                    message, counts = self.read_entry(client, message)
                    steps = iter(self.STEPS if counts else ())
                step, previous = next(steps, None) if source is not previous else None, source
                if self.plan and self.plan[0][0] == step:
                    _, action, forward = self.plan.pop(0)
                    action(upstream, message)
                    if not forward:
                        return
                (upstream if source is client else client).sendall(message)


class LateStatement:
    def hold(self, upstream, message):
        self.upstream, self.message = upstream.dup(), message

    def deliver(self, *_):
        with self.upstream:
            self.upstream.settimeout(HANG_SECONDS)
            self.upstream.sendall(self.message)
            assert self.upstream.recv(1000)


@contextlib.contextmanager
def locked(postgres, statement):
    """Holds the locks of a statement. Yields a function that waits until so many others wait for them."""
    def wait_for_waiters(count=1):
        wait_for(lambda: int(postgres.sql("SELECT count(*) FROM pg_locks WHERE NOT granted")) >= count, "a waiter")

    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(postgres.sql, f"{statement}; SELECT pg_sleep(170)")
        sleeper = wait_for(lambda: postgres.sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"),
                           "the lock")
        try:
            yield wait_for_waiters
        finally:
            postgres.sql(f"SELECT pg_cancel_backend({sleeper})")


@pytest.fixture(scope="module")
def postgres():
    # No test cuts PostgreSQL's power, and copying and deleting its thousands of files on a disk takes most of the time.
    in_memory = os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 1 << 30
    settings = "shared_buffers = 16MB\nwal_level = logical"
    with Postgres(settings, parent="/dev/shm" if in_memory else "/var/tmp") as started:
        yield started


@pytest.fixture
def proxy(postgres):
    with Proxy(postgres) as server:
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        yield server
        server.shutdown()
