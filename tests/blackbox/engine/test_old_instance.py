"""A small site with many daily parts: a retention removes the empty ones, and leaves the other days alone, as do a slow
query and an erasure's search."""
import json
import shutil

import pytest
from both_engines import EAGER
from capture_world import Far
from conftest import tallyman, verify
from mutation_client import TABLE, Client, edit_database
from rows_read import EngineRelay, read_by_owner
from waiting import wait_for

pytestmark = pytest.mark.costly


class Site:
    """Two projects, with one user and `day_events` events for each age in days."""

    def __init__(self, make_server, ages, other_ages=(), day_events=1):
        self.make_server, self.server = make_server, make_server("--engine", "off")
        self.shop, self.other = (Client(self.server, self.sql) for _ in range(2))
        for client, days in (self.shop, ages), (self.other, other_ages):
            for age in days:
                client.capture_all([{"event": str(age), "distinct_id": f"user{age}"}] * day_events)
        self.server.stop()
        edit_database(self.server, "UPDATE events SET checksum = NULL, received_ms = received_ms - event * 86400000;"
                                   "UPDATE projects SET created_ms = 1")
        self.start().settle()

    def start(self, name="data"):
        self.server = self.make_server("--slow-query-ms", "1", name=name, env=EAGER)
        self.shop.server = self.other.server = self.server
        return self.server

    def sql(self, text):
        return Far(self.server).ask(text).strip()

    def describe(self, column, table="events_v2"):
        return self.sql(f"SELECT {column} FROM system.tables WHERE database = 'tallyman' AND name = '{table}'")

    def parts(self):
        return sorted(self.server.data.glob(f"engine/data/store/*/{self.describe('uuid')}/2*"))

    def is_removing(self):
        return "remove_empty_parts" in self.describe("engine_full")

    def wait_for_removal(self):
        """On a busy machine, it may have ended already."""
        wait_for(lambda: self.is_removing() or self.shop.request("GET", "event-retention").json["state"] == "active")

    def expire(self):
        self.shop.call("set-event-retention", "event-retention", 200, {"days": 10})

    def problems(self):
        return {p["code"] for p in self.shop.request("GET", "/api/v1/status").json["problems"]
                if p["code"].startswith(("event", "engine_"))}

    def check(self, ages):
        self.server.settle()
        assert self.sql(f"SELECT event FROM {TABLE} ORDER BY received_at").split() == list(map(str, ages))
        assert not self.is_removing()
        wait_for(lambda: len(self.parts()) == len(ages))
        self.server.cli("engine", "check", check=0)


def test_a_retention_removes_only_empty_parts(make_server):
    site = Site(make_server, [200, 150, 100, 50, 0], [100])
    site.expire()
    site.wait_for_removal()
    site.sql(f"INSERT INTO {TABLE} (project, event, received_at) SELECT 'late', '150', now() - INTERVAL 150 DAY")
    site.check([150, 100, 0])
    wait_for(lambda: site.describe("active_parts", "sessions_v1") ==
             site.sql("SELECT uniqExact(_part) FROM tallyman.sessions_v1"))
    assert site.problems() == set()
    part = site.parts()[1]
    site.server.stop()
    assert verify(site.server.data)["ok"]
    shutil.rmtree(part)
    site.start()
    wait_for(lambda: "engine_events_lost" in site.problems())


def test_a_retention_of_whole_days_renames_no_other_part(make_server):
    site = Site(make_server, [100, 50, 5, 0], [3])
    kept = site.parts()[2:]
    site.expire()
    site.check([5, 3, 0])
    assert site.parts() == kept
    assert site.server.log.count("events_v2: deleting 1 rows; reason: the retention of") == 2
    site.server.kill()
    site.start()
    site.check([5, 3, 0])
    site.server.cli("query-table", "verify", check=0)
    assert site.problems() == set()


def test_a_retention_keeps_what_shares_a_part_with_expired_events(make_server):
    site = Site(make_server, [100, 50, 0], [50], day_events=2)
    deleted = next(row["uuid"] for row in site.shop.rows("uuid, event") if row["event"] == "100")
    site.shop.delete(deleted)
    site.server.settle()
    site.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    site.expire()
    site.server.settle()
    assert [[row["event"] for row in client.rows("event")] for client in (site.shop, site.other)] == [
        ["0", "0"], ["50", "50"]]
    assert site.sql(f"SELECT uuid FROM {TABLE} WHERE is_deleted") == deleted
    assert site.problems() == set()


def test_an_erasure_finds_its_events_by_the_index(make_server):
    site = Site(make_server, range(30, -1, -1), day_events=100)
    with EngineRelay(site.server) as relay:
        assert json.loads(site.shop.erase("user20").stdout)["deleted"] == 100
    assert 0 < max(read_by_owner(site.server, sql) for sql in relay.statements_with("AS changed_ms FROM")) < 1000


def test_a_crash_or_a_backup_during_the_removal_loses_nothing(make_server, workdir):
    site = Site(make_server, [100, 50, 0], [50])
    site.expire()
    site.wait_for_removal()
    site.server.kill()
    site.start()
    site.check([50, 0])
    assert site.problems() == set()

    site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING remove_empty_parts = 1")  # as during the removal
    site.server.cli("backup", str(workdir / "backup"), check=0)
    site.server.stop()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    site.start("restored").cli("sinks", "resume", check=0)
    site.check([50, 0])
    assert site.problems() == {"event_retention_held"}


def test_a_dropped_partition_stays_the_operators_deletion(make_server):
    site = Site(make_server, [50, 5, 3, 0])
    day = site.sql(f"SELECT _partition_id FROM {TABLE} WHERE event = '3'")
    site.sql(f"ALTER TABLE {TABLE} DROP PARTITION {day}")
    site.expire()
    wait_for(lambda: len(site.parts()) == 2)
    site.check([5, 0])
    assert site.problems() == {"events_removed"}


def test_a_slow_query_adds_no_column_while_there_are_many_small_parts(make_server):
    site = Site(make_server, range(31, -1, -1))

    def adds_column():
        site.shop.call("query-events", "query", 200, {"sql": "SELECT JSONHas(properties, 'plan') FROM events"})
        site.server.settle()
        return "plan" in site.server.cli("column", "list", site.shop.name, check=0).stdout

    parts = site.parts()
    assert not adds_column() and site.parts() == parts
    site.expire()
    site.check(range(10, -1, -1))
    wait_for(adds_column)
