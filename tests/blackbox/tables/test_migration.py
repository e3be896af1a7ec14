"""An events_v2 in UUID order is replaced by one in time order, without losing or changing an event."""
import contextlib
import random
import re
import shutil

import pytest
from clickhouse_relay import Relay
from conftest import kill_with_children, tallyman
from mutation_client import TABLE
from old_events import summary
from stored_text import holders
from query_table_site import OLD, problems
from waiting import wait_for
from old_site import NEXT, OldSite

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("engine, rows", [("embedded", 300), ("external", 300),
                                          pytest.param("embedded", 1_200_000, marks=pytest.mark.slow)])
def test_every_row_is_migrated(make_server, request, engine, rows):
    site = OldSite(make_server, request.getfixturevalue("clickhouse") if engine == "external" else None, rows=rows)
    corrected, deleted = site.capture(**OLD), site.capture(**OLD)
    site.correct(corrected, {"event": "fixed"})
    site.check(2, is_sorted=False)
    expected = summary(site.sql)
    assert expected.startswith(f"{rows - rows // 10 + 2}\t")
    site.restart()
    site.finish(expected)
    assert site.sql(f"SELECT uniqExact(_property_18) FROM {TABLE} WHERE project = 'old'") == "3"
    site.delete(deleted)
    site.capture()
    site.check(2)
    site.restart()
    site.wait()
    site.server.cli("query-table", "verify", check=0)
    assert problems(site.server) == {}


@pytest.mark.costly
def test_work_continues_during_a_migration(make_server):
    site = OldSite(make_server)
    marker = "only-ann-has-this-text"
    corrected, deleted = site.capture(), site.capture()
    site.capture(distinct_id="ann", properties={"$pathname": marker})
    site.settle()
    with site.before_the_exchange():
        site.capture()
        site.correct(corrected, {"event": "fixed"})
        site.delete(deleted)
        assert holders(site.server.data / "engine", [marker])
        site.server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0)
        assert holders(site.server.data, [marker]) == set()
        site.check(2, is_sorted=False)
        expected = summary(site.sql)
    site.finish(expected)


@pytest.mark.parametrize("change, crash", [
    (f"ALTER TABLE {TABLE} UPDATE raw = 'changed' WHERE event_id = 5 SETTINGS mutations_sync = 1", False),
    (f"ALTER TABLE {TABLE} DROP PARTITION 202501", False),
    (f"ALTER TABLE {NEXT} UPDATE raw = 'changed' WHERE event_id = 5 SETTINGS mutations_sync = 1", True),
    pytest.param(f"ALTER TABLE {NEXT} DELETE WHERE is_deleted = 1 SETTINGS mutations_sync = 1", True,
                 marks=pytest.mark.slow)], ids=["update", "drop", "wrong copy", "no tombstones"])
def test_a_difference_is_copied_again(make_server, change, crash):
    site = OldSite(make_server)
    with site.before_the_exchange():
        site.sql(change)
        expected = summary(site.sql)
        if crash:
            site.server.kill()
            site.start()
    site.finish(expected)


def test_a_table_with_lost_events_is_not_replaced(make_server):
    site = OldSite(make_server)
    assert site.server.stop() == 0
    for part in site.server.data.glob("engine/data/store/*/*/202501_*"):
        shutil.rmtree(part)
    site.start()
    wait_for(lambda: "lost events" in problems(site.server).get("query_table_unused", ""))
    assert not site.is_sorted() and "engine_events_lost" in problems(site.server)
    site.server.cli("engine", "accept-loss", "--yes", check=0)
    site.finish(summary(site.sql))


def test_a_backup_from_during_a_migration_restores(make_server, workdir):
    site = OldSite(make_server)
    expected = summary(site.sql)
    with site.before_the_exchange():
        site.server.cli("sinks", "pause", check=0)
    site.server.cli("backup", str(workdir / "backup"), check=0)
    site.server.stop()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "new")).returncode == 0
    site.start(name="new")
    site.server.cli("sinks", "resume", check=0)
    site.finish(expected)
    site.server.cli("backup", str(workdir / "backup"), check=0)


def test_a_crash_after_each_statement(make_server, clickhouse):
    """The server is killed the first time that it sends each statement that changes something."""
    with Relay(clickhouse) as relay:
        site = OldSite(make_server, clickhouse, relay.url)
        expected, sent, killed = summary(site.sql), [], set()

        def kill_once(parameters, body):
            changes = re.match(rb"(CREATE|ALTER|INSERT|OPTIMIZE|EXCHANGE|DROP) .*events_v2", body, re.S)
            if changes and (key := body[:48]) not in sent:
                sent.append(key)
                killed.add(site.server.process.pid)
                site.server.process.kill()
            return body

        assert site.server.stop() == 0
        relay.rewrite = kill_once
        site.server.args[-1] = "on"

        def finished():
            if site.server.process is None or site.server.process.poll() is not None:
                site.server.start(wait=False)
            with contextlib.suppress(OSError):
                return site.state() == {"state": "ready"} and site.server.process.pid not in killed

        wait_for(finished)
        relay.rewrite = lambda parameters, body: body
        assert any(key.startswith(b"EXCHANGE") for key in sent) and len(killed) >= 8
        site.finish(expected)
        site.capture()
        site.check(1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_kills_during_a_migration(make_server, seed):
    """Each round captures an event, lets the job take a few statements, and kills the server with its engine."""
    rng, site = random.Random(seed), OldSite(make_server, rows=30_000)
    kept = f"SELECT count(), sum(cityHash64(formatRow('RowBinary', *))) FROM {TABLE} FINAL WHERE project = 'old'"
    expected, rounds = site.sql(kept), 0
    site.restart()
    while site.state()["state"] != "ready":
        site.capture()
        rounds += 1
        wait_for(lambda: site.request("POST", "query", {"sql": "SELECT 1"}).status == 200)
        for _ in range(rng.randrange(3 * rounds)):
            assert site.sql(kept) == expected
        kill_with_children(site.server.process)
        site.start()
        wait_for(lambda: site.state()["state"] != "starting")
    site.wait()
    site.check(rounds)
    assert rounds > 1 and site.sql(kept) == expected and problems(site.server) == {}


def test_the_second_table_of_a_release_is_dropped_and_counts_as_consent(make_server, clickhouse):
    site = OldSite(make_server, clickhouse)
    assert site.server.stop() == 0
    copy = "tallyman.events_by_time"
    for statement in (f"CREATE TABLE {copy} AS {TABLE}",
                      f"CREATE MATERIALIZED VIEW {copy}_feed TO {copy} AS SELECT * FROM {TABLE}",
                      f"CREATE OR REPLACE VIEW q.events AS SELECT * FROM {copy}", "CREATE DATABASE q_columns",
                      f"CREATE VIEW q_columns.events AS SELECT * FROM {copy}"):
        site.sql(statement)
    expected = summary(site.sql)
    site.start("auto")
    site.finish(expected)
    assert site.sql("SELECT count() FROM q.events") == site.sql("SELECT count() FROM q_columns.events") == "270"


def test_a_migration_waits_for_disk_space(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        site = OldSite(make_server, clickhouse, relay.url)
        relay.rewrite = lambda parameters, body: body.replace(b"filesystemAvailable()", b"0")
        site.restart()
        wait_for(lambda: "1 MiB more of free disk space" in problems(site.server).get("query_table_unused", ""))
        site.capture(**OLD)
        site.check(1, is_sorted=False)
        expected = summary(site.sql)
        relay.rewrite = lambda parameters, body: body
        site.finish(expected)


@pytest.mark.parametrize("fits", [True, False])
def test_days_are_merged_one_at_a_time_if_they_fit(make_server, clickhouse, fits):
    """A merge needs space for a second copy of its rows."""
    merges = []

    def rewrite(parameters, body):
        merges.extend(re.findall(rb"^OPTIMIZE TABLE \S+_next (.*?)FINAL", body))
        return body if fits else body.replace(b"SELECT filesystemAvailable()", b"SELECT 1")

    with Relay(clickhouse) as relay:
        site = OldSite(make_server, clickhouse, relay.url)
        expected, relay.rewrite = summary(site.sql), rewrite
        site.restart()
        site.finish(expected)
        days = site.sql(f"SELECT DISTINCT _partition_id FROM {TABLE} ORDER BY 1").split()
        assert len(days) > 1 and sorted(merges) == [f"PARTITION {day} ".encode() for day in days if fits]


@pytest.mark.parametrize("change", [
    f"ALTER TABLE {TABLE} MODIFY TTL toDateTime(received_at) + INTERVAL 50 YEAR",
    f"ALTER TABLE {TABLE} ADD COLUMN own UInt8",
    f"ALTER TABLE {TABLE} MODIFY SETTING parts_to_throw_insert = 5000",
    f"CREATE MATERIALIZED VIEW tallyman.own ENGINE = Null AS SELECT event FROM {TABLE}"],
    ids=["TTL", "column", "setting", "view"])
def test_an_operators_table_is_kept(make_server, clickhouse, change):
    site = OldSite(make_server, clickhouse)
    site.sql(change)
    definition = site.sql(f"SHOW CREATE {TABLE}")
    site.restart()
    site.wait("off")
    assert "clickhouse ddl --migrate" in problems(site.server)["query_table_unused"]
    site.capture(**OLD)
    site.check(1, is_sorted=False)
    assert site.sql(f"SHOW CREATE {TABLE}") == definition and site.tables() == ["events_v2"]


@pytest.mark.costly
def test_a_column_that_is_added_during_the_last_comparison_is_kept(make_server, clickhouse):
    def rewrite(parameters, body):
        if b" AS hidden" in body:
            clickhouse.sql(f"ALTER TABLE {TABLE} ADD COLUMN own UInt8")
        return body

    with Relay(clickhouse) as relay:
        site = OldSite(make_server, clickhouse, relay.url)
        relay.rewrite = rewrite
        site.restart()
        site.wait("off")
        assert site.sql(f"SELECT max(own) FROM {TABLE}") == "0" and site.tables() == ["events_v2"]
