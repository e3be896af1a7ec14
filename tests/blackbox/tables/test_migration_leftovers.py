"""A migration drops a table only if everything in it exists elsewhere, and says why it keeps one or waits."""
import os
import re
import subprocess

import pytest
import shard_site
from clickhouse_relay import Relay
from conftest import ROOT, free_port
from mutation_client import TABLE
from old_events import fill, summary
from real_clickhouse import RealClickHouse
from real_shards import RealShards
from released_tables import add_released_tables
from old_site import NEXT, OldSite
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.costly]
DETACH, ATTACH = (f"ALTER TABLE {TABLE} {verb} PARTITION 202501" for verb in ("DETACH", "ATTACH"))


@pytest.fixture(params=["embedded", "external"])
def site(request, make_server):
    return OldSite(make_server, request.getfixturevalue("clickhouse") if request.param == "external" else None)


def notes(site):
    return {problem["subject"]: problem["detail"] for problem in site.request("GET", "/api/v1/status").json["problems"]
            if problem["code"] == "query_table_unused"}


def insert_missing(site, table):
    manual = (ROOT / "docs/operations/table-migration.md").read_text()
    site.sql(re.search(r"INSERT INTO [^`]*", manual)[0].replace("events_v2_next", table))
    wait_for(lambda: table not in site.tables())


def check_deletions_reach(site, tables):
    def users():
        return {site.sql(f"SELECT DISTINCT distinct_id FROM tallyman.{table} WHERE project = '{site.name}' "
                         "AND NOT is_deleted ORDER BY 1") for table in tables}

    if site.clickhouse:
        shard_site.remove_old_parts_soon(site.clickhouse)
    assert users() == {"ann\nbob"}
    report = site.server.cli("person", "erase", site.name, "ann", "--physical", "--yes", "--json", check=0).stdout
    assert users() == {"bob"} and "unused_table" in report
    wait_for(lambda: site.request("DELETE", f"/api/v1/projects/{site.name}").status == 204)
    assert users() == {""}


def capture_users(site):
    for user in "ann", "bob":
        site.capture(distinct_id=user)
    site.settle()


def test_a_migration_waits_for_a_detached_month(site):
    expected = summary(site.sql)
    add_released_tables(site.sql, on_shard=False)
    site.sql(DETACH)
    site.restart()
    site.wait("off")
    assert "has detached parts" in notes(site)["events_v2"] and "lacks" in notes(site)["events_by_time"]
    site.check(0, is_sorted=False)
    site.sql(ATTACH)
    wait_for(lambda: site.tables() == ["events_v2"])
    site.finish(expected)


def test_a_month_is_detached_during_the_migration(make_server):
    site = OldSite(make_server)
    expected = summary(site.sql)
    with site.before_the_exchange():
        site.sql(DETACH)
    site.wait("off")
    site.restart("off")
    site.wait("off")
    assert "lacks" in notes(site)["events_v2_next"]
    site.sql(ATTACH)
    wait_for(lambda: site.tables() == ["events_v2"])
    site.restart()
    site.finish(expected)


@pytest.mark.parametrize("crash", [False, True])
def test_a_month_is_detached_at_the_exchange(make_server, clickhouse, crash):
    def rewrite(parameters, body):
        if body.startswith(b"EXCHANGE"):
            clickhouse.sql(DETACH)
            if crash:
                site.server.process.kill()
        return body

    with Relay(clickhouse) as relay:
        site = OldSite(make_server, clickhouse, relay.url)
        expected, relay.rewrite = summary(site.sql), rewrite
        site.restart()
        wait_for(site.is_sorted)
        if crash:
            site.server.kill()
            site.start()
        site.wait()
        assert "has detached parts" in notes(site)["events_v2_next"]
        site.sql(ATTACH.replace(TABLE, NEXT))
        site.finish(expected)


@pytest.mark.parametrize("table, lost", [("events_by_time", "event_id % 10 = 5"), ("events_v2_next", "revision = 1")])
def test_a_table_with_the_only_copy_is_kept(site, table, lost):
    if table == "events_by_time":
        add_released_tables(site.sql, on_shard=False)
    else:
        site.sql(f"CREATE TABLE {NEXT} AS {TABLE}")
        site.sql(f"INSERT INTO {NEXT} SELECT * FROM {TABLE}")
    site.sql(f"ALTER TABLE {TABLE} DELETE WHERE {lost} SETTINGS mutations_sync = 1")
    site.restart()
    site.server.settle()
    assert "has 30 events" in notes(site)[table]
    insert_missing(site, table)
    site.wait()
    assert site.sql(f"SELECT count() FROM {TABLE} FINAL WHERE {lost}") == "30" and notes(site) == {}


def test_the_rights_of_earlier_releases_migrate_and_drop_nothing(make_server, workdir):
    clickhouse = RealClickHouse(workdir / "clickhouse", free_port())
    users = clickhouse.path / "users.xml"
    documented = users.read_text()
    users.write_text(documented.replace(", SELECT ON system.detached_parts", ""))
    with clickhouse:
        site, kept = OldSite(make_server, clickhouse), ["events_by_time", "events_v2_next"]
        capture_users(site)
        add_released_tables(site.sql, on_shard=False)
        site.restart()
        site.wait()
        site.check(2)
        assert all("SELECT ON system.detached_parts" in notes(site)[table] for table in kept)
        check_deletions_reach(site, kept)
        users.write_text(documented)
        clickhouse.kill()
        clickhouse.start()
        wait_for(lambda: site.tables() == ["events_v2"] and notes(site) == {})


def test_tables_of_the_printed_migration_are_reported_and_erased(site):
    left = ["events_v2_sorted", "events_v2_replaced"]
    capture_users(site)
    for table in left:
        site.sql(f"CREATE TABLE tallyman.{table} AS {TABLE}")
        site.sql(f"INSERT INTO tallyman.{table} SELECT * FROM {TABLE}")
    site.restart()
    site.wait()
    check_deletions_reach(site, left)
    assert "has not finished" in notes(site)["events_v2_sorted"]
    for table in left:
        site.sql(f"DROP TABLE tallyman.{table} SYNC")
    wait_for(lambda: notes(site) == {})


def test_only_the_shard_with_a_detached_month_waits(make_server, workdir):
    with RealShards(workdir, 2, free_port) as shards:
        site = shard_site.Site(make_server(*shards.flags, "--query-table", "off"), shards)
        site.deliver(shard_site.crowd())
        site.server.stop()
        fill(shards[1].sql, 300)
        expected = summary(shards[1].sql)
        for shard in shards:
            add_released_tables(shard.sql, on_shard=True)
        shards[1].sql(DETACH)
        site.server.args[-1] = "on"
        site.server.start().settle()
        assert set(notes(site)) == {"events_v2 on shard 2", "events_by_time on shard 2"}
        shards[1].sql(ATTACH)
        wait_for(lambda: shards.each("SHOW TABLES FROM tallyman LIKE 'events%'") == ["events_v2"] * 2)
        assert summary(shards[1].sql) == expected


@pytest.fixture
def no_exchange(workdir):
    library = workdir / "no_exchange.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, ROOT / "tests/blackbox/support/no_exchange.c"],
                   check=True, timeout=HANG_SECONDS)
    return {"LD_PRELOAD": f"{library} {os.environ.get('LD_PRELOAD', '')}"}


def check_upgrade_without_exchange(site):
    add_released_tables(site.sql, on_shard=False)
    for view in "events", "sessions":
        site.sql(f"DROP VIEW IF EXISTS q.{view} SYNC")
        site.sql(f"CREATE VIEW q.{view} AS SELECT 'outdated'")
    site.restart()
    site.capture()
    site.wait("off")
    site.check(1, is_sorted=False)
    assert re.search("atomic exchange.* EXCHANGE TABLES: .*renameat2", notes(site)["events_v2"])
    site.restart("off")
    site.wait("off")
    assert site.tables() == ["events_v2"] and notes(site) == {}


@pytest.mark.no_asan
def test_the_engine_works_without_atomic_exchange(make_server, no_exchange):
    check_upgrade_without_exchange(OldSite(lambda *flags, name: make_server(*flags, name=name, env=no_exchange)))


def test_an_external_server_works_without_atomic_exchange(make_server, workdir, no_exchange):
    clickhouse = RealClickHouse(workdir / "clickhouse", free_port())
    clickhouse.env = no_exchange
    with clickhouse:
        check_upgrade_without_exchange(OldSite(make_server, clickhouse))


def test_a_refused_copy_names_the_error_but_no_value(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        site = OldSite(make_server, clickhouse, relay.url)
        relay.rewrite = lambda parameters, body: body.replace(b"SELECT *, 0 FROM", b"SELECT *, toInt8(event) FROM")
        site.restart()
        assert wait_for(lambda: notes(site))["events_v2"].endswith(") in INSERT INTO: CANNOT_PARSE_TEXT")
