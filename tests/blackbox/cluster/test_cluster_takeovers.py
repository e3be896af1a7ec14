"""Repeated losses of the active node and of the PostgreSQL primary under capture load, with Patroni and ClickHouse."""
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import random
import shutil
import signal
import subprocess
import threading
import time

import pytest
from conftest import BINARY, verify
from patroni_kit import Patroni
from person_client import event, identify
from real_clickhouse import TABLE
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]
TRAFFIC = pathlib.Path(BINARY).parent / "bench/traffic"
API = "/api/v1/projects/shop"
BATCH = 10


@pytest.fixture
def postgres():
    # No power is cut, and rebuilding a server's thousands of files on a disk would take most of the time.
    in_memory = os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 4 << 30
    with Patroni(parent="/dev/shm" if in_memory else "/var/tmp") as started:
        yield started
        print(started.logs())


class Cluster:
    """Two nodes, a supervisor that restarts a deposed one, and a client that retries on either."""

    def __init__(self, postgres, clickhouse, make_server):
        self.postgres, self.nodes, self.lock = postgres, [], threading.Lock()
        first = make_server("--clickhouse-url", clickhouse.url, name="a")
        self.token = first.request("POST", "/api/v1/projects", '{"id":"shop"}', unix=True).json["capture_token"]
        wait_for(lambda: clickhouse.sql(f"EXISTS {TABLE}") == "1", "the events table")
        assert first.stop() == 0
        flags = [*postgres.flags("main"), "--clickhouse-url", clickhouse.url]
        first.cli("cluster", "adopt", "--capture", *flags, check=0)
        self.key = (first.data / "head.key").read_bytes()
        self.start(*(make_server(*flags, "--takeover-ms", "2s", name=name, start=False) for name in "ab"))

    def start(self, *nodes):
        for node in nodes:
            if not node.data.exists():
                node.data.mkdir(0o700)
                (node.data / "head.key").touch(0o600)
                (node.data / "head.key").write_bytes(self.key)
            node.start()
            with self.lock:
                self.nodes.append(node)

    def remove(self, node):
        with self.lock:
            self.nodes.remove(node)

    def destroy(self, node):
        self.remove(node)
        node.kill()
        shutil.rmtree(node.data)

    def running(self):
        with self.lock:
            for node in self.nodes:
                if node.process.poll() is not None:
                    # A node also exits if it starts while there is no primary.
                    reason = node.log.splitlines()[-1]
                    assert node.process.returncode == 1 and ("has taken over" in reason or "PostgreSQL:" in reason)
                    node.start(wait=False)
            return list(self.nodes)

    def try_request(self, node, method, target, body=None, key=None):
        """None if the client should retry."""
        headers = {"Content-Type": "application/json", **({"Authorization": f"Bearer {key}"} if key else {})}
        with contextlib.suppress(OSError, http.client.HTTPException):
            response = node.request(method, target, None if body is None else json.dumps(body), headers,
                                    unix=target.startswith("/api") and not key)
            return response if response.status != 503 else None

    def request(self, method, target, body=None, key=None, status=200):
        def attempt():
            responses = (self.try_request(node, method, target, body, key) for node in self.running())
            return next(filter(None, responses), None)

        response = wait_for(attempt, f"a response to {method} {target}")
        assert response.status == status, (method, target, response.body)
        return response.json if response.body.startswith(b"{") else None

    def capture(self, events, token=None, status=200):
        return self.request("POST", "/batch", {"api_key": token or self.token, "batch": events}, status=status)

    def active(self):
        return wait_for(lambda: [node for node in self.running() if self.try_request(node, "GET", "/readyz")],
                        "an active node")[0]


class Shop:
    """Sends traffic, revokes keys and erases users, and remembers everything that was acknowledged."""

    def __init__(self, cluster, clickhouse):
        self.cluster, self.clickhouse = cluster, clickhouse
        self.batches, self.revoked, self.users = [], [], []
        self.rush = threading.Event()
        # Merges would hide a second event id for one UUID.
        clickhouse.sql("CREATE DATABASE audit")
        clickhouse.sql("CREATE MATERIALIZED VIEW audit.inserts ENGINE = Memory AS "
                       f"SELECT uuid, event_id FROM {TABLE}")

    def send(self, events):
        assert not self.cluster.capture(events).get("rejected")
        self.batches.append(events)

    @contextlib.contextmanager
    def load(self):
        """Three senders. They pause between batches, except around a failure, so that the log stays small."""
        def write():
            while not done.is_set():
                with lock:
                    events = [json.loads(generator.stdout.readline()) for _ in range(BATCH)]
                self.send(events)
                self.rush.wait(0.5)

        done, lock = threading.Event(), threading.Lock()
        with (subprocess.Popen([TRAFFIC, "--events=1000000", "--visitors=20000", "--days=1", "--identify=5"],
                               stdout=subprocess.PIPE) as generator,
              concurrent.futures.ThreadPoolExecutor() as pool):
            self.senders = [pool.submit(write) for _ in range(3)]
            try:
                yield
            finally:
                done.set()
            for sender in self.senders:
                sender.result()

    @contextlib.contextmanager
    def in_a_rush(self):
        target = len(self.batches) + 6
        self.rush.set()
        wait_for(lambda: len(self.batches) >= target or any(s.done() and s.result() for s in self.senders), "load")
        yield
        self.rush.clear()

    def new_keys(self):
        keys = [self.cluster.request("POST", f"{API}/keys", body, status=201)
                for body in ({"kind": "capture"}, {"kind": "service", "name": "bi", "scopes": ["events:read"]})]
        self.use(keys, 200)
        return keys

    def use(self, keys, status):
        for key in keys:
            if key["kind"] == "capture":
                self.cluster.capture([] if status == 200 else [event("revoked")], key["token"], status)
            else:
                self.cluster.request("GET", f"{API}/status", key=key["token"], status=status)

    def revoke(self, keys):
        for key in keys:
            self.cluster.request("DELETE", f"{API}/keys/{key['id']}", status=204)
            self.revoked.append(key)

    def sign_in(self, user):
        events = [event(f"{user}-phone"), identify(user, f"{user}-phone", set={"email": f"{user}@example.com"})]
        self.send(events)
        return events

    def person(self, user, status=200):
        return self.cluster.request("GET", f"{API}/persons?distinct_id={user}", status=status)

    def repeat(self, events):
        assert self.cluster.capture(events).get("duplicates") == len(events)

    def survive(self, failure, n):
        """The failure follows a revocation, an identify call and the start of an erasure as closely as possible."""
        keys, erased = self.new_keys(), self.sign_in(f"erased-{n}")
        self.person(f"erased-{n}")
        with self.in_a_rush():
            # This lookup must wait for the open transaction, like that of a person.
            self.cluster.request("DELETE", f"{API}/events/{event('nobody')['uuid']}?expected_revision=0", status=404)
            steps = [lambda: self.revoke(keys), lambda: self.sign_in(f"kept-{n}"), lambda: self.users.append(
                self.cluster.request("POST", f"{API}/user-erasures", {"user": f"erased-{n}", "physical": False},
                                     status=202))]
            for step in random.Random(n).sample(steps, 3):
                step()
            latest = self.batches[-10:]
            recover = failure(self)
        for events in [*latest, erased]:
            self.repeat(events)
        recover()
        self.use(self.revoked[-8:], 401)
        self.check_users(n)

    def check_users(self, n):
        erasure = f"{API}/user-erasures/{self.users[n]['erasure_id']}"
        wait_for(lambda: self.cluster.request("GET", erasure)["state"] == "done", "the erasure")
        for user in f"erased-{n}", f"erased-{n}-phone":
            self.person(user, 404)
        assert self.person(f"kept-{n}")["person_id"] == self.person(f"kept-{n}-phone")["person_id"]

    def check(self):
        def delivered():
            return not (self.cluster.request("GET", f"{API}/status")["delivery"]["pending"] or
                        self.cluster.request("GET", f"{API}/persons/status")["pending"])

        def column(query):
            return sorted(self.clickhouse.sql(query).split())

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(self.repeat, self.batches))
        self.use(self.revoked, 401)
        for n in range(len(self.users)):
            self.check_users(n)
        wait_for(delivered, "delivery")
        events = list(itertools.chain(*self.batches))
        kept = [sent["uuid"] for sent in events if not sent.get("distinct_id", "").startswith("erased-")]
        assert column(f"SELECT uuid FROM {TABLE} FINAL WHERE NOT is_deleted") == sorted(kept)
        uuids, ids, pairs = map(int, column("SELECT uniqExact(uuid), uniqExact(event_id), uniqExact(uuid, event_id) "
                                            "FROM audit.inserts"))
        assert uuids == ids == pairs >= len(kept)
        names = [f"kept-{n}" for n in range(len(self.users))]
        assert column("SELECT distinct_id FROM tallyman.person_ids_v1 FINAL WHERE NOT is_deleted AND "
                      "match(distinct_id, '^(kept|erased)-')") == sorted(names + [f"{name}-phone" for name in names])
        assert column("SELECT extract(properties, '((?:kept|erased)-[0-9]+)@') FROM tallyman.persons_v1 FINAL "
                      "WHERE NOT is_deleted") == sorted(names)
        print(f"{len(self.users)} failures, {len(events)} events, {len(self.revoked)} revoked keys")


# Each failure returns a function that restores the full cluster.

def lose_the_node(shop):
    node = shop.cluster.active()
    shop.cluster.destroy(node)
    shop.rush.clear()
    shop.cluster.active()
    return lambda: shop.cluster.start(node)


def suspend_the_node(shop):
    """The node misses a revocation, and finds requests with those keys waiting when it resumes."""
    def resume():
        shop.revoke(keys)
        requests = [("POST", "/batch", json.dumps({"api_key": keys[0]["token"], "batch": [event("revoked")]}), {}),
                    ("GET", f"{API}/status", None, {"Authorization": f"Bearer {keys[1]['token']}"})]
        connections = [node.connection() for _ in requests]
        for connection, request in zip(connections, requests):
            connection.request(*request)
        node.process.send_signal(signal.SIGCONT)
        for connection in connections:
            with contextlib.closing(connection), contextlib.suppress(ConnectionError):
                assert connection.getresponse().status == 503
        assert node.process.wait(HANG_SECONDS) == 1 and "has taken over" in node.log.splitlines()[-1]
        shop.cluster.start(node)

    keys, node = shop.new_keys(), shop.cluster.active()
    shop.cluster.remove(node)
    node.process.send_signal(signal.SIGSTOP)
    shop.rush.clear()
    shop.cluster.active()
    return resume


def lose_the_primary(shop, and_the_node=False):
    postgres, node = shop.cluster.postgres, shop.cluster.active()
    lost = postgres.primary
    postgres.destroy(lost)
    if and_the_node:
        shop.cluster.destroy(node)
    shop.rush.clear()
    postgres.expire_lease(lost)
    shop.cluster.active()

    def rebuild():
        postgres.start(lost)
        if and_the_node:
            shop.cluster.start(node)

    return rebuild


def lose_both(shop):
    """As when the node and the primary share a machine."""
    return lose_the_primary(shop, and_the_node=True)


@pytest.mark.parametrize("failures", [
    pytest.param([lose_the_primary, suspend_the_node, lose_the_node], id="3"),
    pytest.param(random.Random(1).sample([lose_the_node, suspend_the_node, lose_the_primary, lose_both], 100,
                                         counts=[40, 30, 15, 15]),
                 id="100", marks=[pytest.mark.slow, pytest.mark.no_asan])])
def test_takeovers_keep_events_revocations_and_erasures(failures, postgres, clickhouse, make_server):
    cluster = Cluster(postgres, clickhouse, make_server)
    shop = Shop(cluster, clickhouse)
    with shop.load():
        for n, failure in enumerate(failures):
            print(time.strftime("%T"), n, failure.__name__)
            if failure in (lose_the_primary, lose_both):
                postgres.wait_until_healthy()
            shop.survive(failure, n)
    shop.check()
    for node in cluster.running():
        wait_for(lambda: cluster.try_request(node, "GET", "/healthz"), "the node to start")
        assert node.stop() == 0
        assert verify(node.data)["ok"]
