"""The erasure of a user as a stored job: its reach, its report, restarts, and the removal of the bytes."""
import contextlib
import json
import random
import sqlite3
import string

import pytest
from both_engines import engines, serving
from conftest import verify
from live_files import live_contents
from mutation_client import TABLE, edit_database
from person_client import event, identify
from shard_site import remove_old_parts_soon
from waiting import wait_for
from user_erasures import Erasures, places


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def shared(request):
    with serving(request.param) as server:
        yield server
        assert server.stop() == 0, server.log
        assert verify(server.data)["ok"]


@pytest.fixture
def client(shared):
    made = Erasures(shared, shared.sql)
    shared.allow_queries()
    return made


def test_a_user_is_erased_with_all_ids_and_every_place_is_reported(client):
    other = Erasures(client.server, client.sql)
    other.send(identify("ann", "phone"))
    client.send(event("phone"), identify("ann", "phone", set={"email": "a"}), identify("ann", "pc"), event("bob"),
                identify("bob", "phone"))
    client.correct(client.capture(distinct_id="ann"), {"event": "e", "distinct_id": "bob"})
    client.request("POST", "/v1/batch", {"writeKey": client.token, "batch": [{"type": "track", "user_id": "pc"}]})
    client.settle()
    shown = client.cli("erase", "ann", check=2).stderr
    assert all(f'events of "{name}"' in shown for name in ("ann", "phone", "pc")) and "bob" not in shown
    report = client.erase_user("ann", "--reason", "request 7")
    assert (client.users(), client.refusals()) == (["bob"] * 3, [])
    assert client.profiles().keys() <= {"bob"}
    assert places(report, "erased") == {"queue": 0, "rejected": 1, "events_table": 3, "query_table": None,
                                        "profiles": 1, "refused_merges": 1, "webhook_held": 0,
                                        "dead_letters": None}
    kept = {"reassigned_events": 1, "replaced_rows": None, "local_backups": None}
    assert kept.items() <= places(report, "kept").items()
    assert client.show(report) == report and (report["ids"], report["reason"]) == (3, "request 7")
    assert [row["state"] for row in client.call("list-user-erasures", "user-erasures", 200)["erasures"]] == ["done"]
    assert "dead_letters" in client.cli("erasure", report["erasure_id"]).stdout
    with contextlib.closing(sqlite3.connect(f"file:{client.server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        assert db.execute("SELECT count(*) FROM user_erasure_ids").fetchall() == [(0,)]
        assert db.execute("SELECT subject IN (SELECT hash FROM suppressions) FROM user_erasures").fetchall() == [(1,)]
    assert other.find("phone")["distinct_ids"] == ["ann", "phone"]
    other.show(report, 404)
    assert other.call("list-user-erasures", "user-erasures", 200)["erasures"] == []
    assert client.erase_user(client.person_id("ann"), "--by", "person_id")["deleted"] == 0
    client.start(client.person_id("nobody"), 404, by="person_id")
    client.start("", 400)


@pytest.mark.parametrize("first, by_uuid", [("ann", False), ("ann", True), ("phone", False)])
def test_erasing_one_id_names_the_others_and_keeps_the_link(client, first, by_uuid):
    client.send(identify("ann", "phone", set={"email": "a"}), identify("ann", "pc"), event("phone"), event("pc"))
    person, rest = client.find("ann")["person_id"], sorted({"ann", "phone", "pc"} - {first})
    remark = client.erase(first).stderr
    assert all(f'"{name}"' in remark for name in rest) and "person erase" in remark
    client.settle()
    assert (sorted(set(client.users())), client.profiles()) == (rest, {" ".join(rest): {}})
    client.find(first, 404)
    assert "other_ids" not in client.start(first, key=client.key("events:edit"), by="distinct_id")
    client.erase_user(person if by_uuid else first)
    assert (client.users(), client.profiles()) == ([], {})


def test_ids_are_found_as_capture_and_the_views_have_them(client):
    client.send(event("é" * 300, set={"a": 1}), event("solo"), event("bob"))
    client.settle()
    assert "no events have this ID" in client.cli("erase", "bob@example.com", "--no-physical", "--yes").stderr
    assert client.erase_user("é" * 300)["deleted"] == 1
    assert client.erase_user(client.person_id("solo"))["deleted"] == 1
    assert (client.users(), client.profiles()) == (["bob"], {})


def test_a_person_with_more_ids_than_one_search_takes(client):
    devices = [f"{n:03}" + "é" * 90 for n in range(200)]
    client.send(*(identify("ann", device) for device in devices), *map(event, devices), event("bob"))
    assert (client.erase_user(devices[5])["deleted"], client.users()) == (400, ["bob"])


def test_running_it_again_retries_rejected_deletions(client):
    client.send(event("ann"), event("ann"))
    client.settle()
    with client.constraint("distinct_id != ''"):
        assert "run it again" in client.cli("erase", "ann", "--no-physical", "--yes", check=1).stderr
        wait_for(lambda: "erasure_stalled" in client.request("GET", "/api/v1/status").body.decode())
    assert (client.erase_user("ann")["deleted"], client.users()) == (2, [])
    assert len(client.call("list-user-erasures", "user-erasures", 200)["erasures"]) == 1


def test_it_waits_for_the_tombstone_of_the_person(client):
    client.send(event("ann", set={"email": "a"}))
    client.settle()
    client.sql("ALTER TABLE tallyman.persons_v1 ADD CONSTRAINT c_test CHECK is_deleted = 0")
    try:
        erasure = client.start("ann")
        wait_for(lambda: client.users() == [] and not client.view("person_distinct_ids"))
        client.cli("erase", "ann", "--no-physical", "--yes", "--timeout", "1", check=1)
        assert (client.show(erasure)["step"], len(client.view("persons"))) == ("tombstones", 1)
    finally:
        client.sql("ALTER TABLE tallyman.persons_v1 DROP CONSTRAINT c_test")
    client.wait(erasure)
    assert client.profiles() == {}


def test_it_says_that_deliveries_are_paused_and_survives_a_crash(client):
    doomed = Erasures(client.server, client.sql)
    client.send(identify("ann", "phone"), event("bob"))
    client.settle()
    with client.paused():
        client.send(event("phone"))
        doomed.send(event("cat"))
        doomed.wait(doomed.start("cat"), "waiting")
        doomed.request("DELETE", f"/api/v1/projects/{doomed.name}")
        erasure = client.wait(client.start("ann"), "waiting")
        failed = client.cli("erase", "ann", "--no-physical", "--yes", "--timeout", "1", check=1).stderr
        assert "tallyman sinks resume" in erasure["waiting_for"] and "the server continues it" in failed
        client.server.kill()
        client.server.start()
    report = client.wait(erasure)
    assert (places(report, "erased")["queue"], report["deleted"], client.users()) == (1, 2, ["bob"])
    doomed.delete_project()


@pytest.mark.integration
def test_an_engine_that_is_starting_does_not_stall_it(make_server):
    client = Erasures(make_server())
    client.wait(client.start("ann"))
    log = client.server.log
    assert "warn erasure" not in log or "cannot connect" in log  # a very slow start counts as an outage


def test_verify_reports_damaged_rows_of_erasures(make_server):
    server = make_server("--no-engine")
    client, file = Erasures(server), server.data / "tallyman.sqlite"
    client.send(identify("ann", "phone"))
    client.start("ann")
    assert server.stop() == 0
    link = "INSERT INTO erased_id_links SELECT project, {} FROM persons;"
    edit_database(server, "DELETE FROM erased_id_links;" + link.format("zeroblob(16), id") +
                  "INSERT INTO erasure_filler SELECT 1, id, x'00' FROM projects")
    intact = file.read_bytes()
    assert verify(server.data)["ok"]
    finish = "UPDATE user_erasures SET step = 9, finished_ms = 1"
    for change, message in [
            ("UPDATE user_erasures SET project = 99", "erasure 1: its project is missing"),
            ("UPDATE user_erasures SET step = 9", "erasure 1: its step is invalid"),
            ("UPDATE user_erasures SET after_uuid = x'00'", "erasure 1: it is damaged"),
            (f"{finish}; DELETE FROM user_erasure_ids", "erasure 1: it is finished but still has its subject"),
            (f"{finish}, subject = x''", "id of erasure 1: its erasure is finished"),
            ("DELETE FROM user_erasures", "id of erasure 1: its erasure is missing"),
            ("UPDATE user_erasure_ids SET search = 3", "id of erasure 1: it is damaged"),
            (link.format("zeroblob(16), id + 99"), "erased id of project 1: its person is missing"),
            (link.format("x'00', id"), "erased id of project 1: it is damaged"),
            ("UPDATE erasure_filler SET project = 99", "erasure filler 1: its project is missing")]:
        edit_database(server, change)
        report = verify(server.data)
        assert not report["ok"] and message in json.dumps(report), change
        file.write_bytes(intact)


def files_with(folder, markers):
    return {str(path.relative_to(folder)) for path, content in live_contents(folder)
            if any(marker.encode() in content for marker in markers)}


@pytest.mark.integration
@pytest.mark.parametrize("erased_before", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_physical_erasure_leaves_no_marker_in_any_file(client, erased_before):
    rng = random.Random(client.name)
    user, device, secret = markers = ["".join(rng.choices(string.ascii_letters, k=24)) for _ in range(3)]
    server, external = client.server, client.server.clickhouse
    tables = ["events_v2", "persons_v1", "person_ids_v1"]
    client.send(event(device, note=secret, utm_source=secret), identify(user, device, set={"email": secret}),
                event("bob", set={"a": 1}))
    client.request("POST", "/batch/", {"api_key": client.token,
                                       "batch": [{"distinct_id": user, "note": secret * 2000}]})
    client.correct(client.capture(distinct_id=user, properties={"note": secret}), {"event": "e", "distinct_id": user})
    client.settle()
    assert len(client.rows("uuid")) == 4
    if external:
        remove_old_parts_soon(external)
    if erased_before:
        client.erase_user(user)
    folder = server.data.parent
    assert {"tallyman.sqlite-wal", "data.bin"} <= {name.split("/")[-1] for name in files_with(folder, markers)}

    report = client.erase_user(user, physical=True)
    assert {"events_table", "profiles", "replaced_rows", "sqlite_free_space"} <= places(report, "removed").keys()
    assert "sqlite_fragments" not in places(report, "kept")
    assert files_with(folder, markers) == set()
    for table in tables:  # compression could hide a marker from the search of the files
        text = client.sql(f"SELECT * FROM tallyman.{table} SETTINGS asterisk_include_materialized_columns = 1 "
                          "FORMAT JSONEachRow")
        assert client.name in text and not any(marker in text for marker in markers)
    assert (client.users(), client.profiles()) == (["bob"], {"bob": {"a": 1}})
    assert sorted(row["is_deleted"] for row in client.rows("is_deleted", TABLE)) == [0, 1, 1, 1]
    assert {row["code"] for row in client.request("GET", "/api/v1/status").json["problems"]} <= {"events_invalid"}
