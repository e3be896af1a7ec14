"""A project's expired events leave the events table and the session table, and nothing else changes."""
import json

import pytest
from both_engines import EAGER
from capture_world import Far
from conftest import tallyman, verify
from mutation_client import TABLE, Client, edit_database
from session_checks import stored_events, stored_versions
from waiting import wait_for

DAY_MS = 86_400_000


class Site:
    """Two projects, each with events named after their age in days: three of 100, and one each of 50, 10 and 0."""

    def __init__(self, make_server, clickhouse=None, env=None):
        self.make_server, self.clickhouse, self.env = make_server, clickhouse, env
        self.server = make_server("--engine", "off")
        self.shop, self.other = self.clients = [Client(self.server, self.sql) for _ in range(2)]
        self.events = [[client.capture(str(age), distinct_id="ann") for age in (100, 100, 100, 50, 10, 0)]
                       for client in self.clients][0]
        self.restart(f"UPDATE events SET checksum = NULL, received_ms = received_ms - event * {DAY_MS};"
                     "UPDATE projects SET created_ms = 1")
        self.server.settle()

    def sql(self, text):
        return (self.clickhouse.sql if self.clickhouse else Far(self.server).ask)(text).strip()

    def restart(self, edit=None, name="data"):
        self.server.stop()
        if edit:
            edit_database(self.server, edit)
        flags = ["--clickhouse-url", self.clickhouse.url, "--query-table", "on"] if self.clickhouse else []
        self.server = self.shop.server = self.other.server = self.make_server(*flags, name=name, env=self.env)

    def wait_for_query_table(self):
        wait_for(lambda: self.shop.request("GET", "/api/v1/query-table").json["state"] == "ready")

    def cli(self, *args, client=None, check=0):
        return self.server.cli("event-retention", args[0], (client or self.shop).name, *args[1:], check=check)

    def state(self, client=None):
        return (client or self.shop).call("get-event-retention", "event-retention", 200)["state"]

    def ages(self, client=None):
        return sorted(int(row["event"]) for row in (client or self.shop).rows("event"))

    def wait(self, ages, client=None):
        self.server.settle()
        assert (self.ages(client), self.state(client)) == (ages, "active")

    def problems(self):
        return [p["code"] for p in self.shop.request("GET", "/api/v1/status").json["problems"]
                if p["code"].startswith(("event_retention", "engine_", "query_table"))]


@pytest.mark.parametrize("external", [False, pytest.param(True, marks=[pytest.mark.integration, pytest.mark.slow])])
@pytest.mark.costly
def test_expired_events_are_deleted(make_server, request, external):
    site = Site(make_server, request.getfixturevalue("clickhouse") if external else None, EAGER)
    shop, (corrected, deleted, plain, *_) = site.shop, site.events
    shop.correct(corrected, {"event": "100", "distinct_id": "bob"})
    shop.delete(deleted)
    shop.settle()
    shop.call("set-project-limits", "limits", 200, {"stored_size": "1MB"})
    site.server.settle()
    assert not shop.call("get-project-limits", "limits", 200)["measuring"]
    size = shop.call("get-project-limits", "limits", 200)["stored_bytes"]
    site.other.capture("0")
    site.server.settle()
    recent = "received_at > now() - INTERVAL 1 DAY"
    versions = [stored_versions(client, recent) for client in site.clients]
    assert stored_events(shop) == 5

    assert shop.call("preview-event-retention", "event-retention/preview?days=30", 200)["events"] == 3
    assert "deletes 3 events received before" in site.cli("set", "--days", "30", check=2).stderr
    assert "days" in site.cli("set", "--days", "0", "--yes", check=2).stderr
    assert site.state() == "off"
    with shop.paused():
        assert shop.call("set-event-retention", "event-retention", 200, {"days": 30})["events"] == 3
        assert json.loads(site.cli("set", "--days", "70", "--yes", "--json", client=site.other).stdout)["events"] == 3
        assert (site.state(), site.ages()) == ("paused", [0, 10, 50, 100, 100])
    site.wait([0, 10])
    site.wait([0, 0, 10, 50], site.other)
    assert stored_events(shop) == 2
    assert 0 < shop.call("get-project-limits", "limits", 200)["stored_bytes"] < size / 2

    assert [row["uuid"] for row in shop.rows("uuid, is_deleted", TABLE) if row["is_deleted"]] == [deleted]
    resent = shop.capture_all([{"event": "0", "uuid": event} for event in (plain, deleted)])
    assert [event["status"] for event in resent] == ["duplicate"] * 2
    assert set(shop.get(plain)) == {"uuid", "event_id", "revision", "state"}

    # The cutoff moves on for one project, and the other's retention is cleared.
    site.cli("clear", client=site.other)
    site.restart(f"UPDATE event_retention SET days = 5, expired_ms = expired_ms - {DAY_MS} WHERE days > 0")
    site.wait([0])
    assert (site.state(site.other), site.ages(site.other)) == ("off", [0, 0, 10, 50])
    site.restart()
    site.server.settle()
    site.server.cli("query-table", "verify", check=0)
    assert [stored_versions(client, recent) for client in site.clients] == versions
    assert site.problems() == []
    site.server.stop()
    assert verify(site.server.data)["ok"]


@pytest.mark.integration
def test_verify_leaves_out_events_that_are_being_deleted(make_server):
    site = Site(make_server, env=EAGER)
    third = Client(site.server, site.sql)
    third.capture()
    site.server.settle()

    def delete_but_keep_sessions(client, condition):
        site.sql(f"ALTER TABLE {TABLE} DELETE WHERE project = '{client.name}' AND {condition}"
                 " SETTINGS mutations_sync = 1")

    with site.shop.paused():
        site.cli("set", "--days", "30", "--yes")
        assert site.other.request("DELETE", f"/api/v1/projects/{site.other.name}").status == 202
        delete_but_keep_sessions(site.shop, "event = '100'")
        delete_but_keep_sessions(site.other, "true")
        assert json.loads(site.server.cli("query-table", "verify", "--json", check=0).stdout) == {"verified_events": 3}
        delete_but_keep_sessions(third, "true")
        assert "session table differs" in site.server.cli("query-table", "verify", check=1).stderr


@pytest.mark.slow
def test_an_interrupted_deletion_is_finished_without_a_rebuild(make_server):
    site = Site(make_server, env=EAGER)
    versions = stored_versions(site.other)
    with site.shop.paused():
        site.cli("set", "--days", "30", "--yes")
        site.sql(f"ALTER TABLE {TABLE} DELETE WHERE project = '{site.shop.name}' AND event = '100'"
                 " SETTINGS mutations_sync = 1")
        site.server.stop()
        # A held retention deletes nothing, so the next comparison finds sessions without events.
        edit_database(site.server, "REPLACE INTO meta VALUES('restored_project', 9);"
                                   "DELETE FROM meta WHERE name GLOB 'review_*'")
        site.server.start()
    site.wait_for_query_table()
    assert (site.ages(), stored_events(site.shop)) == ([0, 10, 50], 6)
    site.cli("set", "--days", "365", "--yes")
    site.wait([0, 10])
    assert (stored_events(site.shop), stored_versions(site.other)) == (2, versions)


@pytest.mark.integration
@pytest.mark.costly
def test_a_restore_or_a_jump_of_the_clock_holds_the_retention(make_server, workdir):
    site = Site(make_server)
    everything = site.ages()
    with site.shop.paused():
        site.cli("set", "--days", "70", "--yes")
        site.server.cli("backup", str(workdir / "backup"), check=0)
    site.wait([0, 10, 50])
    site.restart("UPDATE event_retention SET days = 20")  # the cutoff moves as if 50 days had passed
    site.wait_for_query_table()
    wait_for(lambda: site.problems() == ["event_retention_held"])
    assert (site.state(), site.ages()) == ("held", [0, 10, 50])
    site.cli("clear")
    wait_for(lambda: not site.problems())

    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    site.restart(name="restored")
    site.server.cli("sinks", "resume", check=0)
    site.wait_for_query_table()
    wait_for(lambda: site.problems() == ["event_retention_held"])
    assert (site.state(), site.ages()) == ("held", everything)
    assert json.loads(site.cli("set", "--days", "70", "--yes", "--json").stdout)["events"] == 3
    site.wait([0, 10, 50])
    assert site.problems() == []


@pytest.mark.costly
@pytest.mark.parametrize("command", [["preview"], ["set", "--yes"]])
def test_a_command_right_after_the_start_waits_for_the_engine(make_server, command):
    client = Client(make_server())
    result = client.server.cli("event-retention", *command, client.name, "--days", "30", "--json", check=0)
    assert json.loads(result.stdout)["events"] == 0


def test_a_command_does_not_wait_for_an_engine_that_has_failed(make_server, workdir):
    (workdir / "broken.so").write_text("no library")
    client = Client(make_server("--engine-library", str(workdir / "broken.so")))
    result = client.server.cli("event-retention", "preview", client.name, "--days", "30", "--retry", "1d", check=1)
    assert "engine_unavailable" in result.stderr
