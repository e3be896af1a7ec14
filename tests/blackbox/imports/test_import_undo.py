"""tallyman import undo deletes the events that one import added, and no others."""
import contextlib
import json
import sqlite3
import uuid

import pytest

from both_engines import EAGER, engines, serving
from clickhouse_relay import Relay
from conftest import tallyman, verify
from import_kit import line, run
from mutation_client import TABLE, edit_database
from person_client import Persons, event
from reconciliation_kit import check_clean, check_loss, column, externals
from shard_site import Site
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiver, start  # noqa: F401

pytestmark = pytest.mark.costly
AT = "2024-01-31T00:00:00Z"
SLOW = [pytest.param(name, marks=pytest.mark.slow) for name in ("shards", "replicas")]
SAVE_ROWS = f"CREATE TABLE tallyman.before ENGINE = Memory AS SELECT * FROM {TABLE}"
RETURN_ROWS = f"INSERT INTO {TABLE} SELECT * FROM tallyman.before"


def orders(numbers, amount=1, name="order"):
    return "event,distinct_id,timestamp,order_id,amount\n" + "".join(
        f"{name},u{n},{AT},{n},{amount}\n" for n in numbers)


def load(site, text, *flags, **expected):
    return run(site.server, site, "-", "--id", "order_id", "--yes", *flags, input=text, **expected)[0]


def imports(site):
    return site.call("list-imports", "imports", 200)["imports"]


def undo(site, number=None, check=0):
    number = number or imports(site)[0]["import_id"]
    return site.server.cli("import", "undo", site.name, number, "--yes", check=check)


def amounts(site):
    """How many current events have each name and amount, on all shards."""
    site.server.settle()
    rows = column(site.server, f"SELECT concat(event, JSONExtractRaw(properties, 'amount')) FROM {TABLE} FINAL"
                               f" WHERE project = '{site.name}' AND NOT is_deleted")
    return {row: rows.count(row) for row in rows}


def rows_of(server, sql):
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        return db.execute(sql).fetchall()


def restore(server, backup, *flags):
    assert server.stop() in (0, None)
    server.data = server.data.with_name("restored-" + uuid.uuid4().hex[:6])
    result = tallyman("restore", backup, "--data", server.data, *flags)
    assert result.returncode == 0, result.stderr
    server.start().cli("sinks", "resume", check=0)
    return result.stdout + result.stderr


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), *SLOW])
def shared(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as running:
        yield running


@pytest.fixture(params=engines(pytest.mark.slow))
def server(request):
    with serving(request.param) as running:
        yield running


def test_only_the_imports_events_go_and_the_corrected_file_replaces_them(shared):
    def report(project):
        shared.settle()
        totals = project.call("get-trend", "trend", 200, {"to": "2024-02-01", "event_breakdown": True})["totals"]
        return {row["value"]: row["events"] for row in totals}

    site, other = Site(shared), Site(shared)
    shared.allow_queries()
    load(site, orders(range(5)), "--source", "web")
    load(other, orders(range(5)))
    # Two batches, with a live event of the same source between them.
    for numbers in range(15), range(15, 25):
        body = "".join(line("wrong", distinct_id=f"u{n}", uuid=str(uuid.UUID(int=n + 1))) for n in numbers)
        assert site.request("POST", "import?source=web&import=one&name=a.json", body.encode()).status == 200
        site.capture("live", distinct_id="u1", timestamp=AT)
    assert report(site) == {"order": 5, "wrong": 25, "live": 2}
    wrong, earlier = imports(site)
    assert (wrong["state"], wrong["events"], wrong["name"]) == ("unfinished", 25, "a.json")
    assert earlier["state"] == "complete"
    deleted, corrected = str(uuid.UUID(int=1)), str(uuid.UUID(int=2))
    site.delete(deleted)
    site.correct(corrected, {"event": "corrected", "distinct_id": "u1", "timestamp": AT})
    site.cli("erase", "u20", "--no-physical", "--yes")

    asked = shared.cli("import", "undo", site.name, wrong["import_id"], check=2).stderr
    assert 'deletes the 23 events that "a.json" added' in asked and "later imports skipped as duplicates" in asked
    assert "changed persons" not in asked and "--yes" in asked
    shared.cli("import", "undo", other.name, wrong["import_id"], "--yes", check=1)
    assert undo(site).stdout == f"import {wrong['import_id']} is undone\n"
    assert report(site) == {"order": 5, "live": 2} and report(other) == {"order": 5}
    check_clean(site)

    body = "".join(line("right", distinct_id=f"u{n}", uuid=str(uuid.UUID(int=n + 1))) for n in range(25))
    assert run(shared, site, "-", "--yes", input=body, erased=1)[0] == (23, 1, 0)
    undo(site, wrong["import_id"])
    assert report(site) == {"order": 5, "live": 2, "right": 23}
    assert site.get(corrected)["revision"] == "0"
    site.correct(corrected, {"event": "again", "distinct_id": "u1", "timestamp": AT})
    shared.cli("engine", "check", check=0)
    check_clean(site)
    assert [row["state"] for row in imports(site)] == ["complete", "undone", "complete"]
    assert verify(shared.data)["ok"]


@pytest.mark.no_engine
def test_an_interrupted_import_is_listed_and_its_repetition_continues_it(make_server, workdir):
    site = Persons(make_server())
    (workdir / "a.csv").write_text(orders(range(1200)))
    flags = workdir / "a.csv", workdir / "b.csv", "--yes"
    assert run(site.server, site, *flags, check=1)[0] == (1200, 0, 0)
    site.server.kill()
    site.server.start()
    assert [(row["state"], row["events"]) for row in imports(site)] == [("unfinished", 1200)]
    (workdir / "b.csv").write_text(orders(range(1200, 1210)))
    number = json.loads(site.server.cli("import", site.name, *flags, "--json", check=0).stdout)["import_id"]
    run(site.server, site, *flags)  # it stores nothing, so it gets no record
    (workdir / "b.csv").write_text(orders(range(1200, 1213)))
    run(site.server, site, *flags)
    assert [(row["state"], row["events"], row["name"]) for row in imports(site)] == [
        ("complete", 3, "a.csv, b.csv"), ("complete", 1210, "a.csv, b.csv")]
    assert "a.csv, b.csv" in site.server.cli("import", "list", site.name, check=0).stdout

    undo(site, number)
    assert site.delivery()["pending"] == 3
    assert run(site.server, site, *flags)[0] == (1210, 3, 0)
    assert verify(site.server.data)["ok"]


@pytest.mark.no_engine
def test_the_command_says_that_persons_stay_and_needs_the_right_to_edit(make_server):
    site = Persons(make_server())
    run(site.server, site, "-", "--yes", input=line("e", properties={"$set": {"plan": "pro"}}))
    [listed] = imports(site)
    path = f"imports/{listed['import_id']}"
    for scope in "events:write", "events:read", "project:manage":
        site.call("undo-import", path + "/undo", 403, {}, site.key(scope))
    site.call("list-imports", "imports", 403, key=site.key("events:write"))
    assert "as `tallyman import list` prints it" in site.server.cli("import", "undo", site.name, "a.csv").stderr
    assert listed["changed_persons"] and "also changed persons, which stay" in undo(site).stderr
    site.call("undo-import", path + "/undo", 202, {}, site.key("events:edit"))
    assert site.call("get-import", path, 200)["undone_by"] == "socket"
    assert site.find("d")["properties"] == {"plan": "pro"}
    assert site.request("POST", "import?import=" + "x" * 65, line().encode()).status == 400


@pytest.mark.no_engine
def test_a_deleted_project_keeps_only_the_ranges_of_undone_imports(make_server):
    site = Persons(make_server())
    load(site, orders(range(3)))
    undo(site)
    load(site, orders(range(4)))
    site.server.cli("project", "delete", site.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    assert rows_of(site.server, "SELECT * FROM imports") == []
    assert rows_of(site.server, "SELECT first_id, last_id FROM import_ranges") == [(1, 3)]
    assert site.server.stop() == 0 and verify(site.server.data)["ok"]
    edit_database(site.server, "UPDATE import_ranges SET last_id = 99")
    assert "the range is damaged" in json.dumps(verify(site.server.data))


@pytest.mark.no_engine
def test_a_webhook_sends_no_event_of_an_undone_import(start, receiver):  # noqa: F811
    site = Persons(start())
    hook = Hook(site, receiver.url)
    hook.do("pause")
    load(site, orders(range(3)))
    site.capture("live")
    undo(site)
    hook.do("resume")
    wait_for(lambda: receiver.items)
    assert len(receiver.items) == 1 and "live" in json.dumps(receiver.items)


def test_an_undo_that_waits_survives_a_crash_and_keeps_the_corrected_rows_waiting(server):
    site = Site(server)
    load(site, orders(range(20), 100))
    server.settle()
    one = column(server, f"SELECT uuid FROM {TABLE}")[0]
    with site.paused():
        load(site, orders(range(3), name="queued"))
        first, second = reversed(imports(site))
        for each in first, second:
            assert "tallyman sinks resume" in undo(site, each["import_id"], check=1).stderr
        assert site.delivery()["pending"] == 0
        site.correct(one, {"event": "e", "distinct_id": "u"}, status=409)
        _, messages = run(server, site, "-", "--id", "order_id", "--yes", "--retry", "0", input=orders(range(20)),
                          check=1)
        assert f"import {first['import_id']} has some of these rows, and is still being undone" in messages
        assert load(site, orders(range(2), name="unrelated")) == (2, 0, 0)
        assert "imports that are being undone (2)" in server.cli("wait", "--timeout", "1", check=1).stderr
        server.kill()
        server.start()
    assert amounts(site) == {"unrelated1": 2}
    check_clean(site)
    assert rows_of(server, "SELECT sum(copies), sum(events) FROM delivered_days") == [(0, 2)], "it excuses no loss"


def test_rows_that_return_are_deleted_again_and_hide_no_loss(make_server, clickhouse):
    site = Site(make_server("--clickhouse-url", clickhouse.url, "--query-table", "off"))
    site.server.clickhouse = clickhouse
    site.deliver([event("ann", "live")])
    load(site, orders(range(10), 100))
    site.server.settle()
    clickhouse.sql(SAVE_ROWS)
    undo(site)
    load(site, orders(range(10)))
    assert amounts(site) == {"live": 1, "order1": 10}
    clickhouse.sql(RETURN_ROWS)
    assert amounts(site) == {"live": 1, "order1": 10}
    check_clean(site)

    with site.paused():  # as a restore of ClickHouse would, this leaves the count as it was
        clickhouse.sql(f"TRUNCATE TABLE {TABLE}")
        clickhouse.sql(RETURN_ROWS)
    check_loss(site, "lacks 10 of the events")
    assert load(site, orders(range(10))) == (10, 0, 0)
    assert amounts(site) == {"live": 1, "order1": 10}


def load_correct_and_undo(site, save):
    """Calls `save` while ClickHouse has the wrong rows, of which one is corrected. Then replaces them."""
    load(site, orders(range(3), 100))
    site.server.settle()
    site.correct(column(site.server, f"SELECT uuid FROM {TABLE}")[0],
                 {"event": "old", "distinct_id": "u", "timestamp": AT})
    site.server.settle()
    save()
    undo(site)
    load(site, orders(range(3)))
    assert amounts(site) == {"order1": 3}


def count_copies(server):
    return sum(map(int, column(server, f"SELECT uniqExact(uuid, received_at) FROM {TABLE}")))


@pytest.mark.parametrize("engine", ["external", pytest.param("shards", marks=pytest.mark.slow)])
def test_a_corrected_row_that_returns_does_not_displace_the_new_import(engine):
    with serving(engine, "--query-table", "on") as server:
        site = Site(server)
        load_correct_and_undo(site, lambda: column(server, SAVE_ROWS))
        column(server, RETURN_ROWS)
        for user in "u0", "u1", "u2":  # these wake the search for second copies, on each shard that has some
            site.capture("live", distinct_id=user, properties={"amount": 1})
        server.settle()
        wait_for(lambda: count_copies(server) == 6)
        assert amounts(site) == {"order1": 3, "live1": 3}
        check_clean(site)


@pytest.mark.slow
def test_a_row_that_returns_on_another_shard_does_not_displace_the_new_import(workdir):
    """A restored server compares the shards, and keeps the copy that was accepted first. That is the wrong one here."""
    def homes():
        return [set(shard.sql(f"SELECT uuid FROM {TABLE}").split()) for shard in server.clickhouse]

    with serving("shards", "--query-table", "on") as server:
        site = Site(server)
        server.cli("backup", workdir / "backup", check=0)
        restore(server, workdir / "backup")
        load(site, orders(range(24), 100).replace(",u", ",wrong"))
        server.settle()
        column(server, SAVE_ROWS)
        wrong = homes()
        undo(site)
        load(site, orders(range(24)))
        server.settle()
        assert wrong[0] & homes()[1] and wrong[1] & homes()[0] and wrong[0] & homes()[0]

        assert server.stop() == 0
        column(server, RETURN_ROWS)
        edit_database(server, "DELETE FROM meta WHERE name = 'shards_compared'")  # as if it had not got there yet
        server.start()
        wait_for(lambda: rows_of(server, "SELECT 1 FROM meta WHERE name = 'shards_compared'"))
        assert amounts(site) == {"order1": 24} and count_copies(server) == 24
        check_clean(site)


def test_an_undo_spares_the_rows_whose_ids_an_older_database_gives_again(make_server, clickhouse, workdir):
    site = Site(make_server("--clickhouse-url", clickhouse.url, "--query-table", "off"))
    server, older = site.server, workdir / "older.sqlite"
    server.clickhouse = clickhouse
    site.deliver([event("ann", "live")])
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db:
        db.execute("VACUUM INTO ?", [str(older)])
    load(site, orders(range(3), name="kept"))
    server.settle()
    assert server.stop() == 0
    for name in "queue-mark", "tallyman.sqlite-wal", "tallyman.sqlite-shm":
        (server.data / name).unlink(missing_ok=True)
    older.replace(server.data / "tallyman.sqlite")
    server.start()
    load(site, orders(range(3, 6), name="wrong"))
    assert amounts(site) == {"live": 1, "kept1": 3, "wrong1": 3}
    assert column(server, f"SELECT uniqExact(event_id) FROM {TABLE}") == ["4"]
    undo(site)
    assert amounts(site) == {"live": 1, "kept1": 3}


def test_an_undo_that_fails_shows_in_the_status_and_is_retried(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        relay.rewrite = lambda parameters, body: body + b" nonsense" * (
            b"DELETE WHERE" in parameters.get("query", "").encode() + body)
        site = Site(make_server("--clickhouse-url", relay.url, "--query-table", "off"))
        load(site, orders(range(4)))
        site.server.settle()
        assert "see `tallyman status`" in undo(site, check=1).stderr
        wait_for(lambda: "import 1 of project" in site.problems().get("deletion_failing", ""))
        relay.rewrite = lambda parameters, body: body
        undo(site)
        check_clean(site)
        assert site.problems() == {} and clickhouse.sql(f"SELECT count() FROM {TABLE}").strip() == "0"


def test_an_undo_reaches_another_table_only_after_its_adoption(make_server, clickhouse):
    site = Site(make_server("--clickhouse-url", clickhouse.url, "--query-table", "off"))
    load(site, orders(range(4)))
    site.deliver([event("ann", "live")])
    for statement in ("CREATE DATABASE eu", f"CREATE TABLE eu.events_v2 AS {TABLE}",
                      f"INSERT INTO eu.events_v2 SELECT * FROM {TABLE}"):
        clickhouse.sql(statement)
    assert site.server.stop() == 0
    site.server.args += ["--clickhouse-database", "eu"]
    site.server.start()
    assert "sinks adopt" in undo(site, check=1).stderr
    site.server.cli("engine", "check")
    assert "4 deleted or erased events" in site.problems()["deletion_needs_review"]
    assert clickhouse.sql("SELECT count() FROM eu.events_v2").strip() == "5"
    site.server.cli("sinks", "adopt", "--yes", check=0)
    check_clean(site)
    assert clickhouse.sql("SELECT event FROM eu.events_v2").split() == ["live"]


def test_a_restore_repeats_an_undo_and_spares_later_events(server, workdir):
    site, backup = Site(server), workdir / "backup"
    load(site, orders(range(6), name="kept"))
    load(site, orders(range(10), 100))
    server.settle()
    server.cli("backup", backup, check=0)
    undo(site)
    server.settle()
    server.cli("backup", backup, check=0)
    assert tallyman("verify", "--backup", backup).returncode == 0
    if not externals(server):
        server.cli("engine", "recover", backup, "--number", "1", "--project", site.name, "--yes", check=0)
        assert amounts(site) == {"kept1": 6}

    assert "deleted events: 10" in restore(server, backup, "--number", "1")
    site.capture("live")
    assert amounts(site) == {"kept1": 6, "live": 1}
    check_clean(site)
    assert load(site, orders(range(10))) == (10, 0, 0)
    undo(site, imports(site)[-1]["import_id"])
    assert amounts(site) == {"live": 1, "order1": 10}
    undo(site)  # its IDs are those of a restored server
    assert amounts(site) == {"live": 1}
    check_clean(site)
    assert verify(server.data)["ok"]


@pytest.mark.no_engine
def test_a_restore_can_take_an_undo_back(make_server, workdir):
    site, backup = Persons(make_server()), workdir / "backup"
    load(site, orders(range(10)))
    site.server.cli("backup", backup, check=0)
    undo(site)
    undone_at = site.call("get-import", f"imports/{imports(site)[0]['import_id']}", 200)["undone_at"]
    site.server.cli("project", "delete", site.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    site.server.cli("backup", backup, check=0)
    restore(site.server, backup, "--number", "1", "--undo-from", undone_at)
    assert (imports(site)[0]["state"], site.delivery()["pending"]) == ("complete", 10)
    restore(site.server, backup, "--number", "1")
    wait_for(lambda: imports(site)[0]["state"] == "undone")
    assert site.delivery()["pending"] == 0


def test_an_import_of_more_ranges_than_fit_a_statement_is_undone(server):
    site = Site(server)
    load(site, orders(range(2400)))
    server.settle()
    assert server.stop() == 0
    edit_database(server, "CREATE TEMP TABLE whole AS SELECT * FROM import_ranges; DELETE FROM import_ranges;"
                          "WITH n(id) AS (SELECT 1 UNION ALL SELECT id + 2 FROM n WHERE id < 2399)"
                          " INSERT INTO import_ranges SELECT id, id, import, first_ms, last_ms, 0 FROM n, whole"
                          " WHERE id BETWEEN first_id AND last_id")
    server.start()
    undo(site)
    assert column(server, f"SELECT concat(count(), '/', sum(event_id % 2)) FROM {TABLE}") == ["1200/0"]
    check_clean(site)
    assert load(site, orders(range(2400))) == (1200, 1200, 0)
