"""What erasure, project deletion, backup, damage and a failure do to person changes that wait in the backlog."""
import concurrent.futures
import json
import time

import pytest
from conftest import tallyman, verify
from mutation_client import edit_database
from person_client import Persons, event
from test_queue_storage import ask, problems
from waiting import wait_for

STALL = ("CREATE TRIGGER stall BEFORE DELETE ON person_backlog WHEN old.event = 'stall'"
         " BEGIN SELECT RAISE(FAIL, 'x'); END;")


def entry(client, event_id, user, properties, name="e"):
    """The SQL that adds an entry, as a server leaves it when it is killed."""
    now = int(time.time() * 1000)
    return (f"INSERT INTO person_backlog SELECT {event_id}, id, 0, {now}, {now * 1000}, 'capture', '{name}',"
            f" '{user}', '', '{properties}', NULL, '' FROM projects WHERE name = '{client.name}';")


def waiting(server):
    return ask(server, "SELECT count(*) FROM person_backlog")[0][0]


def restart(server, sql):
    server.stop()
    edit_database(server, sql)
    server.start()


@pytest.mark.integration
def test_a_stalled_backlog_is_reported_and_brings_back_nobody_who_was_erased(make_server):
    server = make_server()
    client, other = Persons(server), Persons(server)
    client.send(*(event(user, set={"a": 1}) for user in ("erased", "deleted", "kept")), event("new"))
    client.settle()
    change = '{"$set":{"late":1}}'
    restart(server, STALL + entry(client, 0, "kept", change, "stall") + entry(client, 1, "erased", change)
            + entry(client, 2, "deleted", change) + entry(client, 4, "new", change)
            + entry(client, 3, "kept", '{"$anon_distinct_id":"erased"}', "$identify"))
    other.send(event("ann", set={"a": 1}))
    wait_for(lambda: client.request("POST", "query", {"sql": "SELECT 1"}).status == 200)
    client.erase("erased")
    client.erase("new")
    client.remove("deleted")
    assert ask(server, "SELECT event_id FROM person_backlog ORDER BY 1") == [(0,), (2,), (3,)]
    reported = problems(server)
    restart(server, "DROP TRIGGER stall")
    wait_for(lambda: not waiting(server))
    assert client.find("kept")["properties"] == {"a": 1, "late": 1}
    for user in ("erased", "deleted", "new"):
        client.find(user, 404)
    assert "person_changes_stalled" in reported - problems(server)


@pytest.mark.no_engine
def test_a_backlog_is_restored_but_not_for_a_deleted_project(make_server, workdir):
    server = make_server()
    client, doomed = Persons(server), Persons(server)
    restart(server, STALL + entry(client, 1, "ann", '{"$set":{"a":1}}', "stall")
            + entry(doomed, 2, "bob", '{"$set":{"a":1}}'))
    wait_for(lambda: doomed.request("DELETE", f"/api/v1/projects/{doomed.name}").status == 204)
    wait_for(lambda: waiting(server) == 1)
    server.stop()
    edit_database(server, "DROP TRIGGER stall")
    server.cli("backup", str(workdir / "backup"), check=0)
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "new"), "--verify").returncode == 0
    client.server = make_server(name="new")
    wait_for(lambda: not waiting(client.server))
    assert client.find("ann")["properties"] == {"a": 1}


@pytest.mark.no_engine
def test_a_failing_entry_is_named_and_stalls_only_its_project(make_server):
    server = make_server()
    stuck, other = Persons(server), Persons(server)
    restart(server, STALL + entry(stuck, 101, "ann", '{"$set":{"a":1}}') + entry(stuck, 102, "bob", "{}", "stall")
            + entry(other, 103, "cy", '{"$set":{"c":1}}'))
    wait_for(lambda: waiting(server) == 1 and "person_changes_stalled" in problems(server))
    assert "event 102" in json.dumps(stuck.request("GET", "/api/v1/status").json["problems"])
    other.send(event("cy", set={"d": 1}))
    assert (stuck.find("ann")["properties"], other.find("cy")["properties"]) == ({"a": 1}, {"c": 1, "d": 1})
    assert stuck.request("POST", "/batch", {"api_key": stuck.token, "batch": [event("ann")]}).status == 503


@pytest.mark.no_engine
def test_a_damaged_entry_is_found_by_verify_and_does_not_reach_a_profile(make_server):
    server = make_server()
    client = Persons(server)
    client.send(event("ann", set={"a": 1}))
    server.stop()
    edit_database(server, entry(client, 1, "ann", '{"$set":{"b":tru?}}') + entry(client, 2, "ann", '{"$set":{"c":1}}'))
    assert "person change of event 1: it is damaged" in json.dumps(verify(server.data))
    server.start()
    wait_for(lambda: not waiting(server))
    assert client.find("ann")["properties"] == {"a": 1, "c": 1}
    assert verify(server.data)["ok"]


@pytest.mark.no_engine
@pytest.mark.integration
def test_the_server_stops_cleanly_while_it_applies_a_backlog(make_server):
    server = make_server()
    client = Persons(server)
    client.send(*(event(f"u{n}", set={"n": n}) for n in range(401)))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        sent = pool.submit(client.send, *(event(f"u{n + 1}", "$merge_dangerously", alias=f"u{n}") for n in range(400)))
        wait_for(lambda: sent.done() or waiting(server))
        assert server.stop() == 0
    server.start()
    wait_for(lambda: not waiting(server))
    assert len(client.find("u0")["distinct_ids"]) == 401
