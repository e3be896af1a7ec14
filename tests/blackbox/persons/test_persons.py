"""Identity rules, the person views and operations, and what survives restores and outages."""
import concurrent.futures
import contextlib
import json
import sqlite3

import pytest
from both_engines import engines, serving
from conftest import free_port, tallyman, verify
from mutation_client import edit_database
from person_client import Persons, event, identify
from real_clickhouse import RealClickHouse
from waiting import wait_for

REFUSED = "tallyman_person_changes_refused_total"
PAST = 1_600_000_000


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def shared(request):
    with serving(request.param) as server:
        yield server
        server.stop()
        assert verify(server.data)["ok"]


@pytest.fixture
def client(shared):
    made = Persons(shared)
    shared.allow_queries()
    return made


def test_views_follow_merges_and_erasure_within_one_project(client):
    other = Persons(client.server)
    client.server.allow_queries()
    other.send(identify("ann", "phone", set={"secret": 1}))
    client.send(event("laptop"), identify("ann", "laptop", set={"plan": "pro"}),
                event("phone", set={"plan": "none", "os": "é'\\"}), identify("ann", "phone"), event("stranger"))
    client.settle()
    ann = client.find("phone")["person_id"]
    assert client.profiles() == {"ann laptop phone": {"plan": "pro", "os": "é'\\"}}
    assert sorted(row["person_id"] for row in client.view("person_events")) == sorted(
        [ann] * 4 + [client.person_id("stranger")])
    other.call("delete-person", f"persons/{ann}", 404)
    erased = client.server.cli("event", "erase", client.name, "--person-id", ann,
                               "--no-physical", "--yes", "--json", check=0)
    assert json.loads(erased.stdout)["deleted"] == 4
    client.settle()
    assert client.profiles() == {}
    assert [row["distinct_id"] for row in client.view("person_events")] == ["stranger"]
    assert other.profiles() == {"ann phone": {"secret": 1}}
    other.erase("ann")
    other.find("ann", 404)


def test_a_native_event_changes_persons_only_if_it_has_a_type(client):
    client.capture(distinct_id="ann", anonymous_id="laptop", properties={"$set": {"plan": "free"}})
    client.capture(type="capture", distinct_id="bob", properties={"$set": {"plan": "pro"}})
    client.capture(type="identify", distinct_id="cy", anonymous_id="phone", properties={"plan": "team"})
    client.settle()
    assert client.profiles() == {"bob": {"plan": "pro"}, "cy phone": {"plan": "team"}}


def start_erasure(client, person):
    """Returns a function that shows the erasure."""
    started = client.call("erase-user", "user-erasures", 202, {"user": person, "by": "person_id", "physical": False})
    return lambda: client.call("get-user-erasure", f"user-erasures/{started['erasure_id']}", 200)


def test_an_erasure_covers_many_ids(client):
    devices = [f"{n:03}" + "é" * 90 for n in range(200)]  # too long for one group
    client.send(*(identify("ann", device) for device in devices), *map(event, devices), event("bob"))
    client.settle()
    invalid = [{"distinct_id": name} for name in (devices[0], devices[199], "bob")]
    client.request("POST", "/batch/", {"api_key": client.token, "batch": invalid})
    with client.paused():
        client.send(event(devices[7]), event(devices[190]))
        shown = start_erasure(client, client.find("ann")["person_id"])
    wait_for(lambda: shown()["state"] == "done", "the erasure")
    assert (shown()["ids"], shown()["deleted"]) == (201, 402)
    client.settle()
    assert [row["distinct_id"] for row in client.view("events")] == ["bob"]
    assert [json.loads(row["text"]) for row in client.request("GET", "rejected").json["rejected"]] == invalid[2:]
    client.find("ann", 404)


def test_an_erasure_searches_every_phase_for_an_id_that_joins_late(client):
    client.send(identify("ann", "phone"))
    client.settle()
    person = client.find("ann")["person_id"]
    with client.paused():
        client.send(event("phone"))  # the erasure waits for this event's tombstone
        shown = start_erasure(client, person)
        wait_for(lambda: shown()["step"] == "delivered", "the search of the queue")
        client.send(event("tablet"))
        client.send(identify("tablet", "watch"))
        client.cli("merge", "--from", client.find("tablet")["person_id"], "--into", person, "--yes")
    wait_for(lambda: shown()["state"] == "done", "the erasure")
    client.settle()
    assert client.view("events") == []


def test_property_rules(client):
    first = event("u", set={"a": 1, "é": 1, "null": None, "big": 2**63 + 1}, set_once={"a": 0, "once": 1})
    client.send(first, {**event("u", set_once={"once": 2, "null": 2}), "$set": {"a": 2}}, first,
                event("u", "$exception", set={"x": 1}), event("u", set={"x": 1}, process_person_profile=False),
                event("plain", set=[1], set_once={}, unset="a"))
    body = f'{{"api_key":"{client.token}","event":"e","distinct_id":"u","properties":{{"\\u0024unset":{{"é":0}}}}}}'
    assert client.request("POST", "/capture", body.encode()).status == 200
    person = client.find("u")
    assert person["properties"] == {"a": 2, "null": None, "once": 1, "big": 2**63 + 1} and not person["is_identified"]
    client.send(event("u", set={"a": 2}))
    assert client.find("u") == person
    client.settle()
    assert list(client.profiles()) == ["u"]


def test_a_batch_applies_its_changes_to_a_wide_profile_in_order(client):
    wide = {f"prop_{n:04}": 0 for n in range(3000)}
    client.send(event("wide", set=wide))
    refused = client.server.metric(REFUSED)
    client.send(*(event("wide", set={"last": n, f"prop_{n % 3000:04}": n % 7}) for n in range(8000)),
                event("wide", set={"last": "lost", "large": "x" * 30_000}), event("wide", unset=["prop_0001"]),
                event("phone", set={"a": 1, "prop_0001": "back", "prop_0002": "lost", "z": 1}),
                identify("wide", "phone"), event("phone", set_once={"a": 2, "prop_1500x": 2}))
    wide |= {f"prop_{n % 3000:04}": n % 7 for n in range(8000)}
    assert client.find("wide")["properties"] == {**wide, "last": 7999, "a": 1, "z": 1, "prop_0001": "back",
                                                 "prop_1500x": 2}
    assert client.server.metric(REFUSED) == refused + 1


@pytest.mark.no_engine
def test_changes_beyond_a_jobs_budget_are_applied_in_order_before_the_response(make_server):
    client = Persons(make_server())
    users = [f"u{n}" for n in range(150)]
    client.send(*(event(user, set={"wide": "x" * 60_000}) for user in users))
    client.send(*(event(user, set={"n": 1}) for user in users), event("u0", set={"n": 2}), event("u149", set={"n": 3}),
                identify("u149", "phone"))
    assert [client.find(user)["properties"]["n"] for user in ("u0", "u1", "u148", "phone")] == [2, 1, 1, 3]
    client.server.stop()
    with contextlib.closing(sqlite3.connect(client.server.data / "tallyman.sqlite")) as db:
        assert db.execute("SELECT count(*) FROM person_backlog").fetchone() == (0,)


@pytest.mark.no_engine
@pytest.mark.integration
def test_a_backlog_survives_a_kill_and_holds_up_only_its_project(make_server):
    server = make_server()
    client, other = Persons(server), Persons(server)
    # Each merge moves all earlier ids, so the request takes far longer than the checks below.
    chain = [event(f"u{n + 1}", "$merge_dangerously") for n in range(600)]
    for n, merge in enumerate(chain):
        merge["properties"]["alias"] = f"u{n}"
    erased = {**event("gone", set={"a": 1}), "uuid": "00000000-0000-4000-8000-000000000001"}
    client.send(*(event(f"u{n}", set={"n": n}) for n in range(601)))

    def waiting():
        with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
            return db.execute("SELECT count(*) FROM person_backlog").fetchone()[0]

    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(client.send, *chain, erased, event("u0", set={"last": "backlog"}))
        wait_for(waiting)
        other.send(event("ann", set={"a": 1}))
        client.delete(erased["uuid"])
        server.kill()
    assert waiting()
    server.start()
    client.send(event("u0", set={"last": "later"}))  # waits for the whole backlog
    person = client.find("u0")
    assert (len(person["distinct_ids"]), person["properties"]) == (601, {"n": 600, "last": "later"})
    client.find("gone", 404)
    assert verify(server.data)["ok"]


def test_segment_calls(client):
    key = client.request("POST", "keys", {"kind": "segment", "name": "web"}).json["token"]
    batch = [{"type": "identify", "anonymousId": "a", "traits": {"seen": True}},
             {"type": "identify", "userId": 7, "traits": {"name": "Ann"}},
             {"type": "identify", "userId": 7, "anonymousId": "a"}, {"type": "alias", "userId": 7, "previousId": 8},
             {"type": "track", "event": "e", "userId": 7, "anonymousId": "b", "properties": {"$set": {"x": 1}}}]
    assert client.request("POST", "/v1/batch", {"writeKey": key, "batch": batch}).status == 200
    person = client.find("a")
    assert (person["distinct_ids"], person["properties"]) == (["7", "a", "8", "b"], {"name": "Ann", "seen": True})


def test_refused_changes_are_counted(client):
    client.send(identify("ann", "a"), *(identify("crowd", f"c{i}") for i in range(1000)))
    before, ann = client.server.metric(REFUSED), client.find("ann")
    refused = [*(identify("ann", bad) for bad in ("Anonymous", "'null'", " ", 0, "x" * 1025, "c1")),
               identify("undefined", "a"), event("ann", "$merge_dangerously", alias="crowd"),
               event("ann", set={"large": "x" * 65536})]
    client.send(*refused)
    assert (client.server.metric(REFUSED) - before, client.find("ann")) == (len(refused), ann)
    client.call("merge-persons", "persons/merge", 409, {"from": client.person_id("crowd"), "into": ann["person_id"]})


def test_unset_takes_a_name_with_a_space(client):
    client.send(identify("ann", "a", set={"First Name": "Ann", "Name": "Ann Lee"}))
    client.cli("update", client.find("ann")["person_id"], "--unset", "First Name")
    assert client.find("ann")["properties"] == {"Name": "Ann Lee"}


def test_operations(client):
    client.send(identify("ann", "a", set={"x": 1, "y": 1}), identify("bob", "b", set={"x": 2, "z": 2}))
    ann, bob = client.find("ann"), client.find("bob")["person_id"]
    path = "persons/" + ann["person_id"]
    assert "--set: invalid JSON" in client.cli("update", ann["person_id"], "--set", "n=1", check=2).stderr
    client.cli("update", ann["person_id"], "--set", '{"n":9007199254740993}', "--unset", "y")
    conflict = client.call("delete-person", f"{path}?expected_version={ann['version']}", 409)
    assert conflict["current_version"] == client.find("ann")["version"]
    client.call("update-person", path, 400, {})
    client.call("merge-persons", "persons/merge", 400, {"from": bob, "into": bob})
    for ids in (), ("--person-id", bob, "--distinct-id", "bob"):
        assert "either" in client.server.cli("event", "erase", client.name, *ids, "--yes", check=2).stderr
    client.cli("merge", "--from", bob, "--into", ann["person_id"], "--yes")
    assert client.find("b")["properties"] == {"n": 9007199254740993, "x": 1, "z": 2}
    assert "merged" in client.cli("delete", bob, "--yes", check=1).stderr
    assert "9007199254740993" in client.cli("find", "bob").stdout


def test_old_events_do_not_undo_newer_changes(client):
    client.send(event("u", set={"live": 1}, unset=["gone"]), event("v", set={"both": "live"}), identify("d", "d2"))
    client.remove("d")
    old = [event("u", at=PAST + 2, set={"live": 0, "gone": 0, "old": 2, "both": "old"}),
           event("u", at=PAST + 1, set={"old": 1}, unset=["live"]), identify("u", "v", at=PAST + 3),
           event("d", at=PAST, set={"x": 1}), identify("d3", "d2", at=PAST)]
    client.send(*old, old=True)
    assert client.find("v")["properties"] == {"live": 1, "old": 2, "both": "live"}
    for user in ("d", "d2", "d3"):
        client.find(user, 404)
    client.send(event("d", set={"back": 1}))
    client.send(event("d", at=PAST, set={"x": 1}), old=True)
    assert client.find("d")["properties"] == {"back": 1}


@pytest.mark.integration
def test_build_resumes_after_a_crash(make_server, clickhouse):
    client = Persons(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    client.send(event("a", at=PAST, set_once={"first": 1}), event("a"), identify("ann", "a", set={"plan": "free"}),
                event("ann", set_once={"first": 2}), identify("bob", "b"))
    client.settle()
    client.server.stop()
    edit_database(client.server, "DELETE FROM persons; DELETE FROM person_ids")
    clickhouse.sql("DROP TABLE tallyman.persons_v1, tallyman.person_ids_v1 SYNC")
    client.server.start()
    assert client.call("build-persons", "persons/build", 202, {"page_size": 2}) == {"events": 1, "done": False}
    client.server.kill()
    client.server.start()
    client.send(event("ann", set={"plan": "pro"}), event("bob", set={"x": 1}))
    client.remove("bob")
    for events in (5, 6):
        client.settle()
        assert json.loads(client.cli("build", "--page-size", "2", "--json").stdout) == {"events": events}
    client.settle()
    assert client.profiles() == {"a ann": {"first": 1, "plan": "pro"}}
    client.delete_project()
    assert clickhouse.sql("SELECT count() FROM merge('tallyman', '^person')") == "0"
    assert verify(client.server.data)["ok"]


def restore(client, workdir, make_server, *flags):
    client.server.stop()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "new"), "--verify").returncode == 0
    client.server = make_server(*flags, name="new")


@pytest.mark.integration
def test_restore_keeps_the_deletions_of_a_surviving_clickhouse(make_server, clickhouse, workdir):
    client = Persons(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    client.send(*(event(user, set={"v": 1}) for user in ("changed", "merged", "deleted", "returned")))
    client.settle()
    client.server.cli("backup", str(workdir / "backup"), check=0)
    client.send(identify("changed", "merged", set={"v": 2}), event("unknown", set={"v": 1}))
    for user in ("deleted", "returned", "unknown"):
        client.remove(user)
    client.send(event("returned", set={"w": 1}))
    client.settle()
    restore(client, workdir, make_server, "--clickhouse-url", clickhouse.url)
    client.send(event("deleted", set={"w": 1}))
    client.server.cli("sinks", "resume", check=0)
    client.settle()
    assert client.profiles() == {"changed": {"v": 1}, "merged": {"v": 1}}
    client.cli("build")
    client.settle()
    assert client.profiles() == {"changed merged": {"v": 2}}


@pytest.mark.slow
def test_persons_survive_a_live_backup_and_a_change_of_server(make_server, clickhouse, workdir):
    client = Persons(make_server())
    client.send(*(identify(f"u{i}", f"a{i}") for i in range(2100)))
    client.settle()
    client.server.cli("backup", str(workdir / "backup"), check=0)
    restore(client, workdir, make_server)
    wait_for(lambda: client.request("POST", "query", {"sql": "SELECT 1"}).status == 200)
    assert len(client.view("persons")) == 2100
    client.server.stop()
    (workdir / "data/engine").rename(workdir / "old-engine")
    client.server, client.sql = make_server("--clickhouse-url", clickhouse.url), clickhouse.sql
    client.send(event("last", set={"v": 1}))
    assert "lacks 2100 of the events" in client.server.cli("wait", check=1).stderr  # they were not copied
    client.server.cli("engine", "accept-loss", "--yes", check=0)
    client.settle()
    assert (len(client.view("persons")), len(client.view("person_distinct_ids"))) == (2101, 4201)


@pytest.mark.integration
def test_events_are_delivered_when_the_person_tables_are_denied(make_server, workdir):
    clickhouse = RealClickHouse(workdir / "clickhouse", free_port(), {"limited": ""})
    users = clickhouse.path / "users.xml"
    grants = ("CREATE DATABASE ON tallyman.*", "ALL ON tallyman.events_v2", "SELECT ON system.processes",
              "TABLE ENGINE ON ReplacingMergeTree")
    profile = "<profile>limited</profile>"
    users.write_text(users.read_text().replace(
        profile, f"{profile}<grants>{''.join(f'<query>GRANT {grant}</query>' for grant in grants)}</grants>"))
    with clickhouse:
        client = Persons(make_server("--clickhouse-url", clickhouse.url, "--clickhouse-user", "limited"))
        client.send(identify("ann", "a"))
        wait_for(lambda: "code 497" in client.status().get("error", ""))
        wait_for(lambda: any("person_error" in line and "code 497" in line
                             for line in client.server.cli("status").stdout.splitlines()))
        assert client.server.metric("tallyman_background_failures_total") >= 1
        client.send(event("ann", set={"v": 1}))
        wait_for(lambda: client.delivery()["pending"] == 0)
        assert (len(clickhouse.logical()), client.find("a")["properties"]) == (2, {"v": 1})
        wait_for(lambda: client.request("DELETE", f"/api/v1/projects/{client.name}").status == 204)


@pytest.mark.no_engine
def test_verify_reports_damaged_persons(server):
    Persons(server).send(identify("ann", "a"), identify("bob", "b"))
    server.stop()
    edit_database(server, "UPDATE person_ids SET person = 9 WHERE distinct_id = 'a';"
                          "UPDATE persons SET profile = '{' WHERE id = 2")
    report = json.dumps(verify(server.data))
    for message in ("its list of ids is broken", "its person is missing", "its profile is damaged"):
        assert message in report


@pytest.mark.integration
@pytest.mark.no_engine
def test_ids_stay_indexed_through_crashes_and_a_project_deletion(server):
    def sign_in(client, users):
        for at in range(0, len(users), 1000):
            client.send(*(identify(f"u{i}", f"a{i}") for i in users[at:at + 1000]))

    kept, deleted = Persons(server), Persons(server)
    sign_in(kept, range(500))
    sign_in(deleted, range(500))
    wait_for(lambda: deleted.request("DELETE", f"/api/v1/projects/{deleted.name}").status == 204)
    for users in (range(500, 9000), range(9000, 34000)):  # more ids than the 65,536 that startup reloads
        sign_in(kept, users)
        server.kill()
        server.start()
    sign_in(kept, [*range(2000), *range(2000, 34000, 32)])
    assert kept.find("a0")["distinct_ids"] == ["u0", "a0"]
    server.stop()
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db:
        assert db.execute("SELECT count(*) FROM person_ids").fetchone() == (68000,)
        assert db.execute("SELECT id FROM person_id_index LEFT JOIN person_ids USING (id)"
                          " WHERE prefix IS NOT substr(hash, 1, 8)").fetchall() == []
    edit_database(server, "DELETE FROM person_id_index WHERE id = 1")
    assert json.dumps(verify(server.data)).count("it is not in the index") == 1
