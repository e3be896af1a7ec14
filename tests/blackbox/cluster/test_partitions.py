"""Network partitions among the PostgreSQL servers and etcd, with examples/patroni.yml and the default timeouts.

Clients append, capture and read on both nodes throughout. Nothing acknowledged may be lost or doubled, and no read may
lack what was acknowledged before it began, or show what is lost later.
"""
import concurrent.futures
import contextlib
import functools
import itertools
import os
import shutil
import signal
import threading
import time

import pytest
from capture_cluster import CaptureInstance
from conftest import replay_all
from namespaces import Network
from partitioned_patroni import DATABASES, ETCD, HOSTS, NODES, PartitionedPatroni
from person_client import identify
from waiting import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.privileged, pytest.mark.no_asan]
directions = pytest.mark.parametrize("direction", ["both", "outgoing", "incoming"])
CLIENT_TIMEOUT_SECONDS = 2  # a capture request that is being committed waits for as long as the outage lasts


@contextlib.contextmanager
def started_servers():
    # No power is cut, and rewinding a server's thousands of files on a disk would take most of the time.
    in_memory = os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free > 4 << 30
    with (Network(HOSTS) as network,
          PartitionedPatroni(network, parent="/dev/shm" if in_memory else "/var/tmp") as postgres):
        yield postgres


@pytest.fixture(scope="module")
def postgres():
    with started_servers() as started:
        yield started


class Site(CaptureInstance):
    """Two nodes on their own hosts, a supervisor, and clients that remember what they were told."""

    def __init__(self, postgres, workdir, clickhouse):
        super().__init__(postgres, workdir, clickhouse)
        self.network, self.lock = postgres.network, threading.Lock()
        self.users = []  # whose identify call was acknowledged
        self.heads = set()  # every position that a read has shown
        self.reads = dict.fromkeys(NODES, 0)  # that have ended, with or without a response
        self.clients = []

    def start(self):
        with self.network.inside("a"):
            self.first(takeover="10s")
        with self.network.inside("b"):
            self.node("b", takeover="10s")
        self.project = self.client()
        self.append()
        self.identify()

    def running(self):
        """Restarts the nodes that have exited, and ends the clients' retries once one of them has failed."""
        for client in self.clients:
            if client.done():
                client.result()
        with self.lock:
            for node in super().running():
                if node.process.poll() is not None:
                    # A node also exits if it starts while there is no primary.
                    reason = node.log.splitlines()[-1]
                    assert "has taken over" in reason or "PostgreSQL: " in reason, reason
                    with self.network.inside(node.data.name):
                        node.start(wait=False)
            return super().running()

    def identify(self):
        user = f"user-{next(self.numbers)}"
        self.capture(self.project, identify(user, f"{user}-phone"))
        self.users.append(user)

    def person_path(self, user):
        return f"/api/v1/projects/{self.project.name}/persons?distinct_id={user}"

    def read(self, node):
        last_id = max(receipt["last_event_id"] for _, receipt in list(self.receipts.values()))
        if response := node.try_request("GET", "/v1/head"):
            head = response.json
            assert head["frontier_event_id"] >= last_id, f"a stale read of the history on {node.data.name}"
            self.heads.add((head["frontier_event_count"], head["frontier_event_id"]))
        if response := node.try_request("GET", self.person_path(self.users[-1])):
            assert response.status == 200, f"a stale read of a person on {node.data.name}: {response.body}"
        self.reads[node.data.name] += 1

    @contextlib.contextmanager
    def load(self):
        """Writers try both nodes in turn. Each node has its own reader."""
        def repeat(step):
            while not done.wait(0.1):
                step()

        done = threading.Event()
        for node in self.nodes:
            node.request = functools.partial(node.request, timeout=CLIENT_TIMEOUT_SECONDS)
        steps = [self.append, self.append, self.identify, self.identify,
                 *(functools.partial(self.read, node) for node in self.nodes)]
        with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
            self.clients = [pool.submit(repeat, step) for step in steps]
            try:
                self.wait_for_service()
                yield
            finally:
                done.set()
                self.network.heal()
        for client in self.clients:
            client.result()
        for node in self.nodes:
            del node.request

    def wait_for(self, condition, what):
        started = time.monotonic()
        result = wait_for(lambda: self.running() and condition(), what)
        print(f"{time.strftime('%T')} waited {time.monotonic() - started:.1f} s for {what}")
        return result

    def wait_for_service(self):
        """Until both kinds of writes are acknowledged, and each node has then been asked for them."""
        receipts, users = len(self.receipts), len(self.users)
        self.wait_for(lambda: len(self.receipts) > receipts + 5 and len(self.users) > users + 5, "acknowledgements")
        reads = dict(self.reads)
        self.wait_for(lambda: all(self.reads[name] > reads[name] + 1 for name in NODES), "reads")

    def wait_for_patroni(self, text, times):
        """Until the primary's Patroni has logged the text that often again."""
        count = functools.partial(self.postgres.count_in_log, self.postgres.primary, text)
        before = count()
        self.wait_for(lambda: count() >= before + times, f"Patroni to log '{text}'")

    def wait_for_service_without_etcd(self):
        self.wait_for_patroni("continue to run as a leader", 1)
        self.wait_for_service()

    def wait_for_failover(self):
        old = self.postgres.primary
        self.wait_for(lambda: self.postgres.roles()[0] not in (None, old), "a new primary")
        self.wait_for_service()

    def wait_for_candidates(self, *servers):
        self.wait_for(lambda: self.postgres.roles()[1] == set(servers), f"the synchronous replicas to be {servers}")

    def cut(self, hosts, direction="both", others=HOSTS):
        """Replaces any earlier cut. `outgoing` drops what the hosts send to the others, and `incoming` the opposite."""
        others = [host for host in others if host not in hosts]
        self.postgres.witness = next((member for member in ETCD if member not in hosts), ETCD[0])
        cuts = {"outgoing": (hosts, others), "incoming": (others, hosts)}
        self.network.drop(*(cut for name, cut in cuts.items() if direction in (name, "both")))
        print(f"{time.strftime('%T')} cut {hosts} from {others}: {direction}")

    def recover(self):
        self.network.heal()
        self.wait_for_service()
        self.postgres.wait_until_healthy()
        self.wait_for_service()

    def check_all(self):
        self.wait_for(lambda: all(node.try_request("GET", "/healthz") for node in self.running()), "both nodes")
        history = replay_all(self.active())
        assert self.heads <= {(count, event["event_id"]) for count, event in enumerate(history, 1)}
        for user in self.users:
            assert self.request("GET", self.person_path(user)).status == 200
        self.check_events(self.project)
        for node in self.nodes:
            with self.network.inside(node.data.name):
                node.start()
        self.check()
        print(f"{len(self.receipts)} batches, {len(self.users)} captured events, {len(self.heads)} positions read")


@contextlib.contextmanager
def started_site(postgres, workdir, clickhouse):
    site = Site(postgres, workdir, clickhouse)
    with contextlib.ExitStack() as stack:
        for host in NODES:
            stack.enter_context(postgres.network.sharing(clickhouse.port, host))
        try:
            postgres.wait_until_healthy()
            site.start()
            yield site
        finally:
            for node in site.nodes:
                if node.process is not None:
                    node.kill()
                print(f"--- node {node.data.name}\n{node.log[-6000:]}")
            print(postgres.logs())


@pytest.fixture
def site(postgres, workdir, clickhouse):
    with started_site(postgres, workdir, clickhouse) as started:
        yield started


@contextlib.contextmanager
def checked(site):
    """The body cuts the network under load. Afterwards, everything must recover without an operator."""
    with site.load():
        yield site.postgres.primary
        site.recover()
    site.check_all()


@directions
def test_a_primary_that_only_the_nodes_reach_is_replaced(site, direction):
    with checked(site) as primary:
        site.cut([DATABASES[primary]], direction, DATABASES + ETCD)
        site.wait_for_failover()


@directions
def test_a_machine_with_the_primary_the_active_node_and_etcds_leader_is_replaced(site, direction):
    with checked(site) as primary:
        site.cut([DATABASES[primary], site.active().data.name, site.postgres.etcd_leader()], direction)
        site.wait_for_failover()


def test_a_primary_that_nobody_demotes_serves_nothing(site):
    """Its Patroni hangs, so there are two primaries, each with a node."""
    patroni = site.postgres.processes[site.postgres.primary]
    with checked(site) as primary:
        site.cut([DATABASES[primary], site.active().data.name])
        patroni.send_signal(signal.SIGSTOP)
        try:
            site.wait_for_failover()
            assert site.postgres.sql("SELECT pg_is_in_recovery()", primary) == "f"
        finally:
            patroni.send_signal(signal.SIGCONT)


@directions
def test_a_primary_without_etcd_serves_until_it_loses_its_replicas(site, direction):
    with checked(site) as primary:
        site.cut([DATABASES[primary]], direction, ETCD)
        site.wait_for(lambda: site.postgres.roles()[0] != primary, "the leader's key to expire")
        site.wait_for_service_without_etcd()
        assert site.postgres.roles()[0] is None
        site.cut([DATABASES[primary]], direction, DATABASES + ETCD)
        site.wait_for_failover()


@directions
def test_a_primary_without_replicas_acknowledges_nothing(site, direction):
    with checked(site) as primary:
        site.cut([DATABASES[primary]], direction, DATABASES)
        site.wait_for_candidates()
        site.wait_for(lambda: not any(node.ready() for node in site.running()), "both nodes to refuse requests")
        acknowledged, reads = (len(site.receipts), len(site.users)), sum(site.reads.values())
        site.wait_for(lambda: sum(site.reads.values()) > reads + 40, "more requests")
        assert (len(site.receipts), len(site.users)) == acknowledged


@directions
def test_service_continues_without_each_replica(site, direction):
    with checked(site):
        for replica, other in itertools.permutations(site.postgres.replicas):
            site.cut([DATABASES[replica]], direction)
            site.wait_for_candidates(other)
            site.wait_for_service()
            site.recover()


@directions
def test_the_replica_that_keeps_etcd_has_everything(site, direction):
    """The other replica stays with the primary, and could go on confirming its writes."""
    with checked(site) as primary:
        stays, left = site.postgres.replicas
        site.cut([DATABASES[primary], DATABASES[stays]], direction, DATABASES + ETCD)
        site.wait_for(lambda: site.postgres.roles()[0] not in (None, primary), "a new primary")
        assert site.postgres.roles()[0] == left


def leave_only_a_stale_replica(site):
    """Returns the leader once that replica has decided whether to take over."""
    postgres = site.postgres
    current, stale = postgres.replicas
    site.cut([DATABASES[stale]], others=DATABASES)
    site.wait_for_service()
    refusals = postgres.count_in_log(stale, "not the healthiest node")
    site.cut([DATABASES[postgres.primary], DATABASES[current]], others=DATABASES + ETCD)
    site.wait_for(lambda: postgres.count_in_log(stale, "not the healthiest node") >= refusals + 3 or
                  postgres.roles()[0] == stale, "an election")
    return postgres.roles()[0]


def test_a_replica_that_was_cut_off_is_not_promoted(site):
    with checked(site):
        assert leave_only_a_stale_replica(site) is None


def test_the_same_cuts_lose_data_without_synchronous_mode(workdir, clickhouse):
    """Shows that these tests can fail. Any one replica confirms a commit here, and Patroni may promote the other."""
    with started_servers() as postgres, started_site(postgres, workdir, clickhouse) as site:
        postgres.patronictl("edit-config", "--force", "--quiet", "--set", "synchronous_mode=false",
                            "--pg", "synchronous_standby_names=ANY 1 (db0, db1, db2)")
        wait_for(lambda: postgres.sql("SHOW synchronous_standby_names").startswith("ANY 1"), "the new settings")
        with pytest.raises(AssertionError, match="is halted: PostgreSQL's log does not match"), checked(site):
            leave_only_a_stale_replica(site)


@contextlib.contextmanager
def keeping_the_primary(site):
    """Also while etcd recovers. A member that returns can force an election."""
    timeline = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"
    with checked(site):
        before = site.postgres.sql(timeline)
        yield
        site.network.heal()
        site.wait_for_patroni("the leader with the lock", 8)
        assert site.postgres.sql(timeline) == before


@directions
def test_service_continues_without_etcds_leader(site, direction):
    with keeping_the_primary(site):
        old = site.postgres.etcd_leader()
        site.cut([old], direction)
        site.wait_for_patroni("the leader with the lock", 5)
        site.wait_for_service()


@directions
def test_service_continues_without_etcd(site, direction):
    with keeping_the_primary(site):
        site.cut(ETCD, direction)
        site.wait_for(lambda: site.postgres.roles()[0] is None, "the leader's key to expire")
        site.wait_for_service_without_etcd()


def test_service_continues_while_etcd_has_no_quorum(site):
    with keeping_the_primary(site):
        site.network.drop((ETCD, ETCD))
        site.wait_for_service_without_etcd()
