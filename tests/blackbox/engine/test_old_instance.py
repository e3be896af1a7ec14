"""A small site with many daily parts: a retention removes the empty ones, and a slow query rewrites none."""
import shutil

import pytest
from both_engines import EAGER
from capture_world import Far
from conftest import tallyman, verify
from mutation_client import TABLE, Client, edit_database
from waiting import wait_for

pytestmark = pytest.mark.costly


class Site:
    """Two projects, with one event for each age in days."""

    def __init__(self, make_server, ages, other_ages=()):
        self.make_server, self.server = make_server, make_server("--engine", "off")
        self.shop, self.other = (Client(self.server, self.sql) for _ in range(2))
        for client, days in (self.shop, ages), (self.other, other_ages):
            for age in days:
                client.capture(str(age))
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
