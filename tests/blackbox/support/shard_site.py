"""One project of a server that delivers to real shards, with the requests that the shard tests make."""
import uuid

from contract import Contract
from export_client import Export
from mutation_client import TABLE
from person_client import Persons, event
from waiting import HANG_SECONDS


def retry_now(server):
    """Ends the backoff after an outage."""
    for action in ("pause", "resume"):
        server.cli("sinks", action, check=0)


def run_verify(server, check=None):
    """On busy shards, the comparison can outlast the command's default timeout."""
    return server.cli("query-table", "verify", "--timeout", str(HANG_SECONDS), check=check)


def remove_old_parts_soon(clickhouse):
    """A physical erasure waits for replaced parts, which a server keeps for eight minutes."""
    for table in clickhouse.sql("SELECT name FROM system.tables WHERE database = 'tallyman' "
                                "AND engine LIKE '%MergeTree'").split():
        clickhouse.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1")


def crowd(name="$pageview", **properties):
    """One event of each of enough users to reach each of three shards."""
    return [event(f"user{n}", name, **properties) for n in range(48)]


def uuids(*lists):
    return sorted(item["uuid"] for events in lists for item in events)


class Site(Export, Persons):
    def __init__(self, server, shards=None, name=None):
        self.server, self.shards, self.contract = server, shards, Contract(server)
        self.name = name or "p" + uuid.uuid4().hex[:8]
        self.token = self.request("POST", "/api/v1/projects", {"id": self.name}).json["capture_token"]

    def sql(self, statement):
        return self.shards.everywhere(statement)

    def deliver(self, events):
        self.send(*events)
        self.server.settle(self.name)
        return events

    def query(self, sql):
        return [tuple(row.values()) for row in self.call("query-events", "query", 200, {"sql": sql})["data"]]

    def view(self, name):
        return self.call("query-events", "query", 200, {"sql": f"SELECT * FROM {name}"})["data"]

    def stored(self, shard, table=TABLE):
        """The UUIDs of which a shard has any row."""
        return set(shard.sql(f"SELECT uuid FROM {table} WHERE project = '{self.name}'").split())

    def homes(self, without=()):
        """Maps each UUID to the number of the only shard that has rows of it."""
        found = [(key, number) for number, shard in enumerate(self.shards, 1)
                 for key in self.stored(shard) - set(uuids(without))]
        assert len(dict(found)) == len(found), "an event is on several shards"
        return dict(found)

    def check_events(self, expected):
        """`expected` is a list of events. Each view has exactly those."""
        rows = sorted((item["uuid"], item["event"], item["distinct_id"]) for item in expected)
        for view in ("events", "raw_events", "person_events"):
            assert sorted(self.query(f"SELECT uuid, event, distinct_id FROM {view}")) == rows, view

    def change(self, item, revision="0", **changes):
        """Corrects an event and its dictionary. Returns the new revision."""
        item.update(changes)
        return self.correct(item["uuid"], {key: item[key] for key in item.keys() - {"uuid"}}, revision)["revision"]

    def export(self, minio, **settings):
        self.bucket = minio.bucket()
        self.settings = {"kind": "s3", "endpoint": minio.url, "region": minio.region, "bucket": self.bucket.name,
                         "access_key_id": minio.access_key, "secret_access_key": minio.secret_key, **settings}
        self.create()

    def problems(self):
        return {problem["code"]: f"{problem['subject']} {problem['detail']}"
                for problem in self.request("GET", "/api/v1/status").json["problems"]}

    def failure(self, method, path, body=None):
        """The message of a request that must fail as unavailable."""
        response = self.request(method, path, body)
        assert response.status == 503, (path, response.status, response.body)
        return response.json["message"]
