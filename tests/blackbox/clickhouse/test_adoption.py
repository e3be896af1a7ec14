"""A server delivers to any table that its settings name, but removes events only from one that it has adopted."""
import shutil

import pytest
from conftest import free_port, tallyman
from export_client import ENV, now, server_flags
from mock_replicas import MockReplicas
from mutation_client import TABLE, Client, edit_database
from person_client import event
from real_clickhouse import RealClickHouse
from shard_site import Site
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.costly
REVIEW = "deletion_needs_review"


@pytest.fixture
def start(make_server, clickhouse):
    def start(name="data", database="tallyman", url=None):
        return make_server("--clickhouse-url", url or clickhouse.url, "--clickhouse-database", database,
                           "--query-table", "off", name=name)

    return start


def move(server, database):
    assert server.stop() in (0, None)
    server.args[server.args.index("--clickhouse-database") + 1] = database
    server.start().cli("engine", "check")


def users(clickhouse, database="tallyman", table="events_v2"):
    return sorted(clickhouse.sql(f"SELECT distinct_id FROM {database}.{table} FINAL WHERE NOT is_deleted").split())


def reviews(server):
    return {p["subject"]: p["detail"] for p in server.get("/api/v1/status", unix=True).json["problems"]
            if p["code"] == REVIEW}


def copy_table(clickhouse, source, target):
    clickhouse.sql(f"CREATE DATABASE IF NOT EXISTS {target}")
    clickhouse.sql(f"CREATE TABLE {target}.events_v2 AS {source}.events_v2")
    clickhouse.sql(f"INSERT INTO {target}.events_v2 SELECT * FROM {source}.events_v2")


@pytest.mark.parametrize("how", ["restored", "copied"])
def test_a_staging_copy_removes_nothing_from_production(start, clickhouse, workdir, how):
    production = start()
    shop, blog = Site(production, name="shop"), Site(production, name="blog")
    shop.deliver([event("cat"), event("cat")])
    _, deleted = blog.deliver([event("ann", set={"a": 1}), event("bob")])
    production.cli("backup", workdir / "backup", check=0)
    production.stop()
    if how == "restored":
        assert tallyman("restore", workdir / "backup", "--data", workdir / "staging").returncode == 0
    else:
        shutil.copytree(production.data, workdir / "staging")
    staging = blog.server = start("staging", "eu")
    staging.cli("sinks", "resume", check=0)
    staging.cli("engine", "accept-loss", "--yes", check=0)
    staging.cli("project", "delete", "shop", "--reviewed", "--yes", "--wait", str(HANG_SECONDS), check=0)
    blog.cli("erase", "ann", "--no-physical", "--yes")
    blog.delete(deleted["uuid"])
    staging.settle()

    move(staging, "tallyman")
    assert reviews(staging) == {"shop": "2 events and any persons of the deleted project",
                                "blog": "2 deleted or erased events, 0 expired events and 1 IDs of deleted persons"}
    wait_for(lambda: "sinks adopt" in staging.cli("wait", "--timeout", "1", check=1).stderr)
    assert users(clickhouse) == ["ann", "bob", "cat", "cat"]
    assert users(clickhouse, table="person_ids_v1") == ["ann"]
    move(staging, "eu")
    staging.settle()
    assert blog.problems() == {}


def test_a_backup_of_a_staging_copy_removes_nothing_from_production(start, clickhouse, workdir):
    def restore(name, number, database):
        assert site.server.stop() == 0
        assert tallyman("restore", workdir / "backup", "--number", number, "--data", workdir / name).returncode == 0
        site.server = start(name, database)
        site.server.cli("sinks", "resume", check=0)
        site.server.cli("engine", "check")

    site = Site(start())
    site.deliver([event("ann")])
    site.server.cli("backup", "--keep", "2", workdir / "backup", check=0)
    restore("staging", "1", "eu")
    site.cli("erase", "ann", "--no-physical", "--yes")
    site.server.cli("backup", "--keep", "2", workdir / "backup", check=0)
    restore("second staging", "2", "tallyman")
    assert "1 deleted or erased events" in reviews(site.server)[site.name]
    restore("production", "1", "tallyman")
    site.server.settle()
    assert site.problems().keys() == {"restore_unreviewed"} and users(clickhouse) == ["ann"]


def test_an_export_skips_no_event_in_a_misspelt_database(make_server, clickhouse, minio, workdir):
    site = Site(make_server(*server_flags(workdir), "--clickhouse-url", clickhouse.url,
                            "--clickhouse-database", "tallyman", env=ENV))
    began = now()
    [sent] = site.deliver([event("ann")])
    move(site.server, "misspelt")
    site.export(minio, format="jsonl", every="1s", start=began)
    site.wait("error", "may lack events")
    move(site.server, "tallyman")
    site.check_exported([sent["uuid"]])


def test_requests_wait_in_a_new_table_until_it_is_adopted(start, clickhouse):
    server = start()
    shop, blog = Site(server, name="shop"), Site(server, name="blog")
    shop.deliver([event("cat")])
    _, deleted, corrected = blog.deliver([event("ann"), event("bob"), event("dan")])
    copy_table(clickhouse, "tallyman", "eu")
    move(server, "eu")
    blog.deliver([event("eve")])
    blog.delete(deleted["uuid"])
    blog.change(corrected, distinct_id="fay")
    blog.call("erase-user", "user-erasures", 202, {"user": "ann", "physical": False})
    assert "sinks adopt" in server.cli("project", "delete", "shop", "--yes", "--wait", "90", check=1).stdout
    wait_for(lambda: "fay" in users(clickhouse, "eu"))
    assert users(clickhouse, "eu") == ["ann", "bob", "cat", "eve", "fay"]
    asked = server.cli("sinks", "adopt", check=2).stderr
    assert f"to eu.events_v2 at {clickhouse.url}" in asked and "add --yes" in asked
    assert "project shop: 1 events" in asked and "project blog: 2 deleted or erased events" in asked
    assert users(clickhouse, "eu") == ["ann", "bob", "cat", "eve", "fay"] and set(reviews(server)) == {"shop", "blog"}
    listed = server.cli("sinks", "adopt", "--yes", check=0).stdout
    assert "project shop: 1 events" in listed and "project blog: 2 deleted or erased events" in listed
    server.settle()
    assert users(clickhouse, "eu") == ["eve", "fay"] and blog.problems() == {}
    assert "deleting 1 rows; reason: the deletion of project shop" in server.log


def test_the_adoption_survives_a_misspelt_database_an_upgrade_and_a_new_url(start, clickhouse):
    site, astray = Site(server := start()), [event("cat")]
    site.deliver([event("ann"), event("bob")])
    server.stop()
    record = server.data / "clickhouse-identity"
    record.write_text(record.read_text().split("adopted")[0])
    move(server, "misspelt")
    site.send(*astray)
    Client.settle(site)
    server.stop()
    site.server = start(url=clickhouse.url.replace("127.0.0.1", "localhost"))
    assert "lacks 1 of" in site.server.cli("wait", check=1).stderr
    site.deliver(astray)
    site.cli("erase", "ann", "--no-physical", "--yes")
    assert users(clickhouse) == ["bob", "cat"] and site.problems() == {}


@pytest.mark.parametrize("decision, left", [("--abandon-events", ["ann"]), ("--reviewed", [])])
def test_a_deletion_without_an_id_bound_waits_for_a_decision(start, clickhouse, decision, left):
    site = Site(server := start())
    site.deliver([event("ann")])
    server.cli("project", "delete", site.name, "--abandon-events", "--yes", "--wait", str(HANG_SECONDS), check=0)
    server.stop()
    edit_database(server, "UPDATE project_deletions SET purged_below = 0")
    move(server, "misspelt")
    move(server, "tallyman")
    assert "will delete" not in server.cli("sinks", "adopt", "--yes", check=0).stdout
    server.settle()
    assert users(clickhouse) == ["ann"] and "uncertain" in reviews(server)[site.name]
    assert ("deletes in project" in server.cli("sinks", "adopt", decision, check=2).stderr) == (left == [])
    server.cli("sinks", "adopt", "--yes", decision, check=0)
    server.settle()
    assert users(clickhouse) == left and reviews(server) == {}


def test_delivery_stops_once_any_connection_finds_another_table(start, clickhouse):
    site = Site(server := start())
    site.deliver([event("ann"), event("bob")])
    copy_table(clickhouse, "tallyman", "eu")
    site.cli("erase", "ann", "--no-physical", "--yes")
    server.settle()  # or the check that follows an erasure finds the other table first
    clickhouse.sql(f"EXCHANGE TABLES {TABLE} AND eu.events_v2")
    assert "sinks adopt" in site.failure("GET", "event-retention/preview?days=1")
    site.send(event("cat"))
    wait_for(lambda: "blocked" in str(site.problems()) or "cat" in users(clickhouse))
    assert users(clickhouse) == ["ann", "bob"] and site.delivery()["pending"] == 1
    assert "could not count" in server.cli("sinks", "adopt", check=2).stderr
    with site.paused():
        asked = server.cli("sinks", "adopt", check=2).stderr
        assert "1 deleted or erased events" in asked, asked
    assert "1 deleted or erased events" in server.cli("sinks", "adopt", "--yes", check=0).stdout
    server.settle()
    assert users(clickhouse) == ["bob", "cat"]


def test_replicas_share_an_adoption_and_may_apply_a_deletion_late(start, clickhouse, workdir):
    with RealClickHouse(workdir / "late", free_port()) as late, MockReplicas([clickhouse, late]) as replicas:
        replicas.create_tables()
        site = Site(server := start(url=replicas.url))
        site.deliver([event("ann"), event("bob"), event("cat")])
        site.cli("erase", "cat", "--no-physical", "--yes")
        late.sql(f"SYSTEM STOP MERGES {TABLE}")
        replicas.everywhere(f"ALTER TABLE {TABLE} DELETE WHERE distinct_id = 'ann' SETTINGS mutations_sync = 0")
        wait_for(lambda: users(clickhouse) == ["bob"])
        for replicas.only in None, clickhouse, late, None, None:
            wait_for(lambda: server.cli("engine", "check").returncode != 1)
        late.sql(f"SYSTEM START MERGES {TABLE}")
        wait_for(lambda: users(late) == ["bob"])
        server.settle()
        assert "1 of the events" in site.problems()["events_removed"]
        server.stop()
