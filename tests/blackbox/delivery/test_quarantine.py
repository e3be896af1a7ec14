"""Quarantine with a real CHECK constraint: on the embedded engine, and on ClickHouse's own HTTP server."""
import contextlib
import json
import sqlite3

import pytest
from capture_kit import Door
from capture_world import TABLE, Far
from conftest import tallyman, verify
from contract import Contract
from waiting import wait_for

ADD_CONSTRAINT = f"ALTER TABLE {TABLE} ADD CONSTRAINT no_secret CHECK event != 'secret-value'"
DROP_CONSTRAINT = f"ALTER TABLE {TABLE} DROP CONSTRAINT no_secret"


def send(project, count, bad=()):
    """Returns the receipts of the bad events."""
    response = project.native([{"event": "secret-value" if i in bad else "good", "distinct_id": "d"}
                               for i in range(count)])
    assert response.status == 200, response.body
    return [response.json["events"][i] for i in bad]


def settle(project, quarantined):
    wait_for(lambda: [project.delivery()[name] for name in ("pending", "quarantined")] == [quarantined] * 2)


def call(project, method, suffix="", body=None, **options):
    return project.door.call(method, f"{project.api}/quarantined-events{suffix}", body, **options)


def queryable(project):
    response = project.door.call("POST", project.api + "/query", {"sql": "SELECT count() AS n FROM events"})
    return int(response.json["data"][0]["n"])


def connected(server):
    door = Door(server)
    wait_for(lambda: door.status()["sink"]["connected"], "the destination")
    return door


@pytest.mark.integration
def test_997_of_1000_are_delivered_and_three_survive_until_they_are_retried(server, make_server, workdir):
    door = connected(server)
    project, other = door.project("demo"), door.project()
    Far(server).ask(ADD_CONSTRAINT)
    bad = send(project, 1000, bad=(5, 500, 990))
    settle(project, 3)
    assert queryable(project) == 997

    listed = call(project, "GET").json["events"]
    assert [(e["event_id"], e["uuid"], e["error_code"]) for e in listed] == [
        (e["event_id"], e["uuid"], 469) for e in bad]
    assert "quarantine retry" in project.delivery()["repair"]
    assert other.delivery()["quarantined"] == 0
    assert door.status()["queue"]["quarantined"] == 3
    wait_for(lambda: server.metric("tallyman_queue_quarantined") == 3, "the gauge")
    assert "secret-value" not in json.dumps([listed, project.delivery(), door.status()]) + server.log
    repeat = project.native([{"event": "good", "distinct_id": "d", "uuid": bad[0]["uuid"]}])
    assert repeat.json["events"][0]["status"] == "duplicate"

    # While the constraint stands, a retry ends in quarantine again.
    assert call(project, "POST", f"/{bad[0]['event_id']}/retry").json["requeued"] is True
    settle(project, 3)
    again = call(project, "GET").json["events"]
    assert again[0]["quarantined_at"] > listed[0]["quarantined_at"]

    server.cli("backup", str(workdir / "backup"), check=0)
    server.kill()
    report = verify(server.data)["queue"]
    assert (report["ok"], report["quarantined"]) == (True, 3)
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    restored = make_server(name="restored")
    restored.cli("sinks", "resume", check=0)
    project.door = connected(restored)
    assert call(project, "GET").json["events"] == again

    Far(restored).ask(DROP_CONSTRAINT)
    restored.cli("quarantine", "retry", "demo", bad[0]["event_id"], check=0)
    settle(project, 2)
    assert call(project, "POST", f"/{bad[0]['event_id']}/retry").status == 404
    restored.cli("quarantine", "retry", "demo", "--all", check=0)
    settle(project, 0)
    assert queryable(project) == 1000
    assert "repair" not in project.delivery()
    assert restored.stop() == 0
    assert verify(restored.data)["ok"]


@pytest.mark.integration
def test_a_10000_row_batch_is_finished_despite_a_kill(make_server, clickhouse):
    server = make_server("--clickhouse-url", clickhouse.url)
    project = connected(server).project()
    clickhouse.sql(ADD_CONSTRAINT)
    server.cli("sinks", "pause", check=0)
    bad = [event["uuid"] for i in range(10) for event in send(project, 1000, bad=[i * 100] if i % 2 else [])]
    server.cli("sinks", "resume", check=0)
    wait_for(lambda: project.delivery()["pending"] < 10000, "the first part")
    server.kill()
    server.start()
    settle(project, 5)
    assert [event["uuid"] for event in call(project, "GET").json["events"]] == bad
    assert clickhouse.sql("SELECT count() FROM q.events") == "9995"


@pytest.mark.no_engine
def test_listing_and_retrying(server):
    """Delivery is off, so requeued events stay queued. The quarantine is written directly."""
    door = Door(server)
    project, other = door.project("demo"), door.project()
    for owner, count in [(project, 1000), (other, 10), (project, 1000), (project, 500)]:
        send(owner, count)
    server.stop()
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db, db:
        db.execute("INSERT INTO delivery_quarantine SELECT id, project, iif(id > 2400, 321, 469), received_ms "
                   "FROM events")
    server.start()

    contract = Contract(server)
    page = contract.check("list-quarantined-events", call(project, "GET", "?limit=2&after_event_id=999")).json
    assert [event["event_id"] for event in page["events"]] == ["1000", "1011"]
    assert page["next_after_event_id"] == "1011"
    assert set(page["events"][0]) == {"event_id", "uuid", "received_at", "quarantined_at", "error_code"}
    assert call(project, "GET", "?limit=2&after_event_id=2508").json["next_after_event_id"] is None
    for query in ("limit=0", "limit=1001", "after_event_id=x", "after_event_id=-1"):
        assert call(project, "GET", "?" + query).status == 400
    table = server.cli("quarantine", "list", "demo", check=0).stdout
    assert sum(line.endswith(("469", "321")) for line in table.splitlines()) == 2500

    reader = {"headers": {"Authorization": "Bearer " + project.key("service", "r", ["events:read"])}, "unix": False}
    assert call(project, "GET", **reader).status == 200
    assert call(project, "POST", "/1/retry", **reader).status == 403
    for requeued in (True, False):
        response = contract.check("retry-quarantined-event", call(project, "POST", "/1/retry"))
        assert (response.status, response.json) == (202, {"event_id": "1", "requeued": requeued})
    for unknown in (0, 1001, 9999):
        assert call(project, "POST", f"/{unknown}/retry").status == 404

    # A misplaced or misspelled filter must not retry everything.
    assert call(project, "POST", "/retry", {"code": 321}).status == 400
    assert call(project, "POST", "/retry?error_code=321").status == 400
    assert call(project, "POST", "/retry", {"error_code": 321}).json == {"requeued": 110}
    assert call(project, "POST", "/retry").json == {"requeued": 2389}
    assert contract.check("retry-quarantined-events", call(project, "POST", "/retry")).json == {"requeued": 0}
    assert (project.delivery()["pending"], door.status()["queue"]["quarantined"]) == (2500, 10)
    assert verify(server.data)["queue"]["ok"]
