"""Three PostgreSQL servers under Patroni, three etcd members and two hosts for Tallyman, each in its own namespace."""
from tests.blackbox.support.patroni_kit import SERVERS, Patroni, call
from tests.blackbox.support.waiting import wait_for

DATABASES = [f"db{n}" for n in SERVERS]
ETCD = [f"etcd{n}" for n in SERVERS]
NODES = ["a", "b"]
HOSTS = [*DATABASES, *ETCD, *NODES]


class PartitionedPatroni(Patroni):
    """The test reaches each server from that server's own host, so no cut comes between them."""

    def __init__(self, network, **options):
        super().__init__(**options)
        self.network = network
        self.witness = ETCD[0]  # the member that the test asks

    def host(self, n):
        return self.network.addresses[DATABASES[n]]

    def url(self):
        hosts = ",".join(f"{self.host(n)}:{self.ports[n]}" for n in SERVERS)
        return f"postgres://tallyman@{hosts}/postgres?{self.options}"

    def start_etcd(self):
        for member in ETCD:
            with self.network.inside(member):
                self.start_etcd_member(self.network.addresses[member], [self.network.addresses[name] for name in ETCD])
        wait_for(self.etcd_is_healthy, "etcd")

    def call_etcd(self, path, body=None, member=None):
        member = member or self.witness
        with self.network.inside(member):
            return call(self.network.addresses[member], self.etcd_port, path, body)

    def etcd_leader(self):
        def leads(member):
            status = self.call_etcd("/v3/maintenance/status", {"unused": True}, member)
            return status.get("leader") == status["header"]["member_id"]

        return wait_for(lambda: next(filter(leads, ETCD), None), "etcd to elect a leader")

    def environment(self, n):
        members = ",".join(f"{self.network.addresses[member]}:{self.etcd_port}" for member in ETCD)
        return {**super().environment(n), "PATRONI_ETCD3_HOSTS": members}

    def start(self, n):
        with self.network.inside(DATABASES[n]):
            super().start(n)

    def sql(self, statement, n=None):
        with self.network.inside(DATABASES[self.primary if n is None else n]):
            return super().sql(statement, n)

    def patronictl(self, *args):
        with self.network.inside(DATABASES[0]):
            return super().patronictl(*args)

    def count_in_log(self, n, text):
        return (self.root / f"{n}.log").read_text().count(text)
