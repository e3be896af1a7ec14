"""An instance that captures events, and the comparison of its nodes' databases."""
import contextlib
import json
import os
import sqlite3
import uuid

import pytest
from cluster_kit import NEVER, Instance
from conftest import tallyman, verify
from mutation_client import TABLE, Client
from waiting import wait_for


def pageview(user="ann", **properties):
    return {"event": "$pageview", "uuid": str(uuid.uuid4()), "distinct_id": user,
            "properties": {"$current_url": "https://example.com/", **properties}}


def send(node, client, *events):
    return node.try_request("POST", "/batch/", json.dumps({"api_key": client.token, "batch": events}),
                            {"Content-Type": "application/json"})


def uuid_of(event):
    """As it appears in a log entry."""
    return uuid.UUID(event["uuid"]).bytes


def has_receipt(node, event):
    tables = tables_of(node.data)
    return any(uuid_of(event) in row for row in tables["receipts"] + tables["receipts_recent"])


def tables_of(data):
    """All rows of one moment, by table."""
    with contextlib.closing(sqlite3.connect(f"file:{data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        db.text_factory = bytes
        db.execute("BEGIN")
        names = [row[0].decode() for row in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {name: sorted(db.execute(f"SELECT * FROM {name}"), key=repr) for name in names}


def position_of(data):
    with contextlib.suppress(sqlite3.Error, TypeError):
        with contextlib.closing(sqlite3.connect(f"file:{data}/tallyman.sqlite?mode=ro", uri=True)) as db:
            value = db.execute("SELECT value FROM node_state WHERE name = 'position'").fetchone()[0]
            return int.from_bytes(value[:8], "big")


class CaptureInstance(Instance):
    def __init__(self, postgres, workdir, clickhouse):
        super().__init__(postgres, workdir)
        self.clickhouse = clickhouse
        self.settle = "0"  # takeover_settle_ms of the nodes that start from now on
        self.events = []  # acknowledged through `capture`

    def command(self, *args, name="a", via=()):
        return tallyman("cluster", *args, "--data", str(self.workdir / name), *self.postgres.flags(self.name, *via),
                        "--clickhouse-url", self.clickhouse.url,
                        env={**os.environ, "TALLYMAN_GENERATION_BYTES": "4MiB"})

    def adopt(self, name="a", *via):
        return self.command("adopt", "--capture", name=name, via=via)

    def snapshot(self):
        result = self.command("snapshot")
        assert result.returncode == 0, result.stderr

    def node(self, name, *flags, takeover=NEVER, **options):
        return super().node(name, "--clickhouse-url", self.clickhouse.url, "--takeover-settle-ms", self.settle, *flags,
                            takeover=takeover, **options)

    def client(self):
        return Client(self.active(), self.clickhouse.sql)

    def lose(self, node):
        """Kills the active node and deletes its directory."""
        node.kill()
        node.wipe()
        self.vacate()

    def vacate(self):
        """After the active node was killed, lets a standby take over without waiting for takeover_ms."""
        self.postgres.sql(f"UPDATE tm_head SET owner = NULL WHERE instance = '{self.name}'")

    def queue_row(self, columns):
        return self.postgres.sql(f"SELECT {columns} FROM tm_head WHERE instance = '{self.name}/queue'")

    def entries(self):
        return int(self.postgres.sql(f"SELECT count(*) FROM tm_entry WHERE instance = '{self.name}/queue'"))

    def compare(self, active, standby):
        """Requires the same rows at the same position. The standby of a busy node reaches that position later."""
        seen = {}

        def position(tables):
            return dict(tables["node_state"])[b"position"]

        def same_moment():
            if position_of(standby.data) is None:
                return None
            try:
                ours, theirs = tables_of(active.data), tables_of(standby.data)
            except sqlite3.Error:  # a snapshot is replacing the file
                return None
            seen[position(ours)] = ours
            return position(theirs) in seen and (seen[position(theirs)], theirs)

        ours, theirs = wait_for(same_moment, "the standby to catch up")
        assert ours == theirs
        return ours

    def capture(self, client, *events):
        """Retries until some node acknowledges the events, by default a new one."""
        events = events or [pageview()]
        response = wait_for(lambda: next(filter(None, (send(node, client, *events) for node in self.running())), None),
                            "an acknowledgement")
        assert response.status == 200, response.body
        self.events += events

    def check_events(self, client, again=None):
        """Each acknowledged event arrives with one id, also if it is sent again, and all nodes agree. Stops them."""
        def delivered():
            path = f"/api/v1/projects/{client.name}/status"
            wait_for(lambda: self.request("GET", path).json["delivery"]["pending"] == 0, "the delivery")
            return sorted(self.clickhouse.sql(
                f"SELECT any(uuid) FROM {TABLE} WHERE project = '{client.name}' GROUP BY event_id").split())

        expected = sorted({event["uuid"] for event in self.events})
        assert delivered() == expected
        self.capture(client, *(again or self.events))
        assert delivered() == expected
        active = self.active()
        standbys = [node for node in self.running() if node is not active]
        for node in standbys:
            self.compare(active, node)
        for node in *standbys, active:
            assert node.stop() == 0
            assert verify(node.data)["ok"]


@pytest.fixture
def instance(postgres, workdir, clickhouse):
    made = CaptureInstance(postgres, workdir, clickhouse)
    yield made
    for node in made.running():
        node.kill()
    for log in workdir.glob("*.log"):
        print(f"--- {log.name}\n{log.read_text()[-4000:]}")
