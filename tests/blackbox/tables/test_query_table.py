"""The `events` view shows each event once while events_v2 is in time order, on both kinds of ClickHouse."""
import os
import re
import signal

import pytest
from both_engines import serving
from capture_world import children, program
from clickhouse_relay import Relay, refusal
from conftest import free_port, tallyman
from fake_clickhouse import DROP_AFTER_COMMIT, script
from mutation_client import MONTH_START_MS, TABLE, edit_database
from waiting import wait_for
from query_table_site import OLD, Site, problems

integration = pytest.mark.integration


@pytest.fixture(params=["embedded", pytest.param("external", marks=pytest.mark.slow)])
def site(request, make_server):
    return Site(make_server, request.getfixturevalue("clickhouse") if request.param == "external" else None)


@pytest.fixture(scope="module")
def embedded():
    """Stands in for `make_server` in tests that never restart the server."""
    with serving("embedded") as server:
        yield lambda *flags, name: server


@pytest.fixture(params=["embedded", "external"])
def shared_site(request, make_server):
    if request.param == "embedded":
        return Site(request.getfixturevalue("embedded"))
    return Site(make_server, request.getfixturevalue("clickhouse"))


def test_corrections_and_deletions(site):
    corrected, deleted, _ = (site.capture(**OLD) for _ in range(3))
    site.check(3)
    site.correct(corrected, {"event": "fixed", "distinct_id": "bob", "timestamp": "2022-01-01T00:00:00Z"})
    site.delete(deleted)
    site.check(2)
    assert site.query("SELECT count()", "distinct_id = 'ann'") == "1"
    assert site.call("verify-query-table", "/api/v1/query-table/verify", 200, {}) == {"verified_events": 2}
    assert "fsync_after_insert = 1, fsync_part_directory = 1" in site.sql(f"SHOW CREATE {TABLE}")


@integration
def test_a_verification_does_not_hold_up_a_shutdown(make_server, clickhouse):
    site = Site(make_server, clickhouse)
    clickhouse.process.send_signal(signal.SIGSTOP)
    try:
        connection = site.server.connection(unix=True)
        connection.request("POST", "/api/v1/query-table/verify", "{}", {"Content-Type": "application/json"})
        site.state()  # a later request, so the server has read the first
        assert site.server.stop(30) == 0  # sooner than the verification's own timeout
        assert connection.getresponse().status >= 500
    finally:
        clickhouse.process.send_signal(signal.SIGCONT)


@integration
def test_released_sql_sees_the_released_columns(shared_site):
    site = shared_site
    site.capture(properties={"$os": "Linux"})
    site.settle()
    [row] = site.rows()
    assert len(row) == 24
    site.sql(f"INSERT INTO {TABLE} SELECT * REPLACE (generateUUIDv4() AS uuid) FROM {TABLE} "
             f"WHERE project = '{site.name}'")
    assert site.rows("_property_18") == [{"_property_18": '"Linux"'}] * 2


@integration
def test_off_keeps_a_sorted_table(site):
    site.capture(**OLD)
    site.check(1)
    site.restart("off")
    site.wait("off")
    assert "query table is off" in site.server.cli("query-table", "rebuild", check=1).stderr
    site.capture(**OLD)
    site.check(2)
    site.restart()
    site.wait()
    site.server.cli("query-table", "verify", check=0)


@integration
def test_verify_finds_a_wrong_column_and_rebuild_repairs_it(shared_site):
    site = shared_site
    site.sql(f"INSERT INTO {TABLE} (project, received_at, properties, _property_18) "
             f"SETTINGS insert_allow_materialized_columns = 1 SELECT '{site.name}', now(), '{{}}', 'wrong'")
    assert "query-table rebuild" in site.server.cli("query-table", "verify", check=1).stderr
    site.server.cli("query-table", "rebuild", check=0)
    site.wait()
    site.server.cli("query-table", "verify", check=0)
    assert site.rows("_property_18") == [{"_property_18": ""}]


@integration
def test_a_lightweight_update_reaches_queries(site):
    site.capture("signup")
    site.settle()
    site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING enable_block_number_column = 1, enable_block_offset_column = 1")
    site.sql(f"UPDATE {TABLE} SET event = 'renamed' WHERE event = 'signup'")
    assert site.query("SELECT event") == "renamed"


@integration
def test_lost_acknowledgements(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        site = Site(make_server, clickhouse, relay.url)
        relay.faults.append(script(DROP_AFTER_COMMIT, None, DROP_AFTER_COMMIT))
        event = site.capture(**OLD)
        site.check(1)
        site.correct(event, {"event": "fixed"})
        site.check(1)
        assert [insert.committed for insert in relay.inserts] == [True] * 4


@integration
def test_the_engine_is_killed_during_delivery(make_server):
    site = Site(make_server)
    [engine] = [pid for pid in children(site.server.process.pid) if program(pid) == "tallyman-engine"]
    for batch in range(20):
        site.capture_all([{"event": "e", **OLD}] * 50)
        if batch == 10:
            os.kill(engine, signal.SIGKILL)
    site.wait()
    site.check(1000)


@integration
def test_uuids_accepted_again_after_a_restore(site, workdir):
    site.capture()
    site.settle()
    site.server.cli("backup", str(workdir / "backup"), check=0)
    events = same_month, other_month, corrected, deleted = [site.capture(**OLD) for _ in range(4)]
    site.correct(corrected, {"event": "fixed"})
    site.delete(deleted)
    site.check(4)
    site.server.stop()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "new")).returncode == 0
    if not site.clickhouse:  # the engine's data survives, like an external server
        (workdir / "new/engine").rename(workdir / "unused")
        (workdir / "data/engine").rename(workdir / "new/engine")
    site.start(name="new")
    site.server.cli("sinks", "resume", check=0)
    site.wait()

    with site.paused():
        if site.clickhouse:  # it would identify the duplicates
            site.server.stop()
            site.server = site.make_server("--clickhouse-url", f"http://127.0.0.1:{free_port()}", name="new")
        site.capture_all([{"event": "again", "uuid": event} for event in events])
        site.server.stop()
        edit_database(site.server, f"UPDATE events SET checksum = NULL, received_ms = {MONTH_START_MS} "
                                   "WHERE id = (SELECT min(id) + 1 FROM events)")
        site.start(name="new")
    site.wait()
    site.check(4)
    assert site.query("SELECT event", f"uuid = '{same_month}'") == "again"
    for event in (same_month, other_month):
        site.correct(event, {"event": "fixed"})
    site.check(4)
    site.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    for event in (same_month, other_month):
        site.delete(event, site.get(event)["revision"])
    site.check(2)
    site.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    assert site.sql(f"SELECT count() FROM {TABLE} WHERE distinct_id = 'ann' OR event = 'again'") == "0"


@integration
def test_the_audit_finds_duplicates_that_no_restore_explains(make_server):
    site = Site(make_server)
    site.generate(20, "2025-01-20")
    site.generate(10, "2025-01-10")
    site.generate(5, "2025-02-01")
    wait_for(lambda: site.query("SELECT count()") == "20")
    site.check(20)
    deleted = site.capture()
    site.delete(deleted)
    site.settle()
    site.sql(f"INSERT INTO {TABLE} (project, uuid, received_at) SELECT '{site.name}', '{deleted}', now() + 1")
    wait_for(lambda: site.query("SELECT count()") == "20")


@integration
def test_a_restored_backup_answers_at_once(make_server, workdir):
    site = Site(make_server)
    site.capture(**OLD)
    site.settle()
    site.server.cli("backup", str(workdir / "backup"), check=0)
    site.server.stop()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "new"), "--verify").returncode == 0
    site.start(name="new")
    wait_for(lambda: site.request("POST", "query", {"sql": "SELECT 1"}).status == 200)
    site.check(1)
    site.server.cli("sinks", "resume", check=0)
    site.wait()
    site.check(1)


@integration
def test_a_project_sees_only_its_own_rows(embedded):
    site = Site(embedded)
    site.generate(3, "2025-01-01")
    site.generate(5, "2025-01-02", project="other")
    site.generate(5, "2025-01-01", project="other2")
    site.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
    site.check(3)
    for probe in (f"project != '{site.name}'", "event != '2025-01-01'", "toSecond(received_at) = 4"):
        assert site.query("SELECT count()", f"NOT throwIf({probe})") == "3"
    response = site.request("POST", "query", {"sql": f"SELECT count() FROM {TABLE}"})
    assert 400 <= response.status < 500 and b"privileges" in response.body


@integration
def test_an_existing_database_is_not_changed_without_consent(make_server, clickhouse):
    site = Site(make_server, clickhouse, mode="auto")
    site.capture()
    site.wait("off")
    assert problems(site.server) == {}
    site.generate(500_000, "2025-01-01")
    site.wait("off")
    assert "query_table is on" in problems(site.server)["query_table_unused"]
    site.restart("off")
    site.wait("off")
    assert problems(site.server) == {}
    assert not site.is_sorted() and clickhouse.sql("EXISTS DATABASE q_columns") == "0"
    clickhouse.sql(f"TRUNCATE {TABLE}")
    site.server.cli("engine", "accept-loss", "--yes", check=0)
    for mode in "on", "auto":
        site.restart(mode)
        site.wait()


@integration
def test_a_database_that_tallyman_created_is_sorted_by_any_server(make_server, clickhouse):
    flags = "--clickhouse-url", clickhouse.url, "--clickhouse-database", "eu"
    first = make_server(*flags, "--query-table", "off", name="first")
    first.settle()
    first.stop()
    second = make_server(*flags)
    second.settle()
    assert second.get("/api/v1/query-table", unix=True).json == {"state": "ready"}
    for view in "eu_q.persons", "eu_q.sessions", "eu_q_columns.person_events":
        assert clickhouse.sql(f"SELECT count() FROM {view}") == "0"


@pytest.mark.integration
def test_merges_are_widened_unless_that_is_refused_or_the_operator_has_chosen(make_server, clickhouse):
    def base_after_a_start():
        site.restart()
        site.wait()
        assert problems(site.server) == {}
        return re.findall(r"merge_selector_base = (\d+)", site.sql(f"SHOW CREATE {TABLE}"))

    with Relay(clickhouse) as relay:
        relay.rewrite = lambda parameters, body: refusal(497) if b"MODIFY SETTING merge_selector" in body else body
        site = Site(make_server, clickhouse, relay.url)
        assert base_after_a_start() == []
        relay.rewrite = lambda parameters, body: body
        assert base_after_a_start() == ["10"]
        site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING merge_selector_base = 3")
        assert base_after_a_start() == ["3"]


def test_an_unknown_mode_is_refused(workdir):
    result = tallyman("serve", "--data", str(workdir), "--query-table", "yes", "--print-config")
    assert result.returncode == 2 and "on, off or auto" in result.stderr
