"""Shared devices, detaching, refusals, ids without a stored person, and rebuilding."""
import json

import pytest
from both_engines import engines, serving
from conftest import verify
from mutation_client import edit_database
from person_client import Persons, event, identify
from waiting import wait_for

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


def segment(client, *batch):
    key = client.request("POST", "keys", {"kind": "segment", "name": "web"}).json["token"]
    assert client.request("POST", "/v1/batch", {"writeKey": key, "batch": batch}).status == 200


def reasons(client):
    return [(row["reason"], row["distinct_id"], row["other_id"]) for row in client.refusals()]


def erase_person(client, person, check=0):
    return client.server.cli("event", "erase", client.name, "--person-id", person,
                             "--no-physical", "--yes", "--json", check=check)


def test_two_users_of_one_device_stay_apart_through_erasure_and_rebuild(client):
    segment(client, {"type": "page", "anonymousId": "pc"},
            {"type": "identify", "anonymousId": "pc", "userId": "ann", "traits": {"email": "ann@", "phone": "1"}},
            {"type": "alias", "previousId": "pc", "userId": "bob"},
            {"type": "identify", "anonymousId": "pc", "userId": "bob", "traits": {"email": "bob@"}},
            {"type": "track", "event": "order", "anonymousId": "pc", "userId": "bob"},
            {"type": "track", "event": "order", "anonymousId": "phone", "userId": "bob"})
    client.settle()
    both = {"ann pc": {"email": "ann@", "phone": "1"}, "bob phone": {"email": "bob@"}}
    assert (client.profiles(), reasons(client)) == (both, [("shared_device", "bob", "pc")])
    client.cli("rebuild", "--yes")
    client.settle()
    assert (client.profiles(), reasons(client)) == (both, [("shared_device", "bob", "pc")])
    assert json.loads(erase_person(client, client.find("ann")["person_id"]).stdout)["deleted"] == 2
    assert reasons(client) == []
    client.cli("rebuild", "--yes")
    client.settle()
    assert client.profiles() == {"bob phone": {"email": "bob@"}}


def test_a_user_does_not_join_another_through_identify_or_a_devices_alias(client):
    client.send(identify("ann", "pc"), event("bob"), identify("bob", "pc"), identify("cat", "ann"),
                event("pc", "$create_alias", alias="dan"), identify("dan", "pc"),
                event("ann", "$create_alias", alias="ann@"), identify("ann@", "tablet"),
                identify("fay", "eve"), identify("eve", "watch"))
    assert [client.find(user)["distinct_ids"] for user in ("ann", "bob", "cat", "dan", "eve", "fay")] == [
        ["ann", "pc", "ann@", "tablet"], ["bob"], ["cat"], ["dan"], ["eve", "watch"], ["fay"]]


def test_a_rebuild_keeps_a_backend_s_users_apart_and_a_visitor_with_the_user(client):
    client.send(event("a", "$identify"), event("b", "$identify"), event("a", "$create_alias", alias="b"),
                identify("a", "b"), event("pc", "$identify", is_identified=False, set={"n": 1}), identify("a", "pc"))
    client.settle()
    client.cli("rebuild", "--yes")
    client.settle()
    assert client.profiles() == {"a pc": {"n": 1}, "b": {}}


def test_a_detached_id_takes_its_values_and_stays_out(client):
    client.send(event("pc", set={"screen": 1}), identify("ann", "pc", set={"plan": "pro"}), identify("ann", "phone"))
    assert client.find("ann")["person_id"] == client.person_id("pc")
    client.settle()
    result = json.loads(client.cli("detach", "pc", "--yes", "--json").stdout)
    assert (result["person_id"], result["remaining_person_id"]) == (client.person_id("pc"), client.person_id("ann"))
    client.call("detach-distinct-id", "persons/detach", 409, {"distinct_id": "pc"})
    client.call("detach-distinct-id", "persons/detach", 404, {"distinct_id": "unknown"})
    client.send(identify("ann", "pc"))
    for command in (["status"], ["build"], ["rebuild", "--yes"]):
        client.cli(*command)
        client.settle()
        assert client.profiles() == {"pc": {"screen": 1}, "ann phone": {"plan": "pro"}}
    assert (reasons(client), client.find("pc")["is_identified"]) == ([("detached", "ann", "pc")], False)


def test_refusals_are_listed_bounded_and_erased(client):
    other, large = Persons(client.server), event("u", set={"email": "e", "blob": "x" * 70_000})
    client.send(event("ann", set={"a": "x" * 65_400}), event("pc", set={"b": "x" * 200, "c": 1}), identify("ann", "pc"),
                event("u", set={"blob": "x" * 70_000}), large, identify("bob", "null"), identify("cat", "é" * 600))
    assert (client.find("pc")["distinct_ids"], list(client.find("pc")["properties"])) == (["ann", "pc"], ["a", "c"])
    assert reasons(client) == [("values_dropped", "ann", "pc"), ("profile_too_large", "u", ""),
                               ("placeholder_id", "bob", "null"), ("id_too_long", "cat", "é" * 512)]
    assert (client.refusals()[1]["uuid"], client.status()["refusals"], other.refusals()) == (large["uuid"], 4, [])
    assert "profile_too_large" in client.cli("refusals").stdout
    client.delete(large["uuid"])
    client.remove("ann")
    client.erase("é" * 600)
    assert reasons(client) == [("placeholder_id", "bob", "null")]
    other.send(*(identify(f"u{n}", "null") for n in range(1005)))
    assert [row["distinct_id"] for row in other.refusals()] == [f"u{n}" for n in range(5, 1005)]
    assert len(client.refusals()) == 1
    other.delete_project()


def test_every_person_id_of_a_view_works_in_the_commands(client):
    users, other = ["find", "update", "from", "into", "delete", "it's \\ é"], Persons(client.server)
    client.send(*(event(user, at=PAST) for user in users), event(users[-1]))
    client.capture()
    client.settle()
    ids = {row["distinct_id"]: row["person_id"] for row in client.view("person_events")}
    assert client.find("find") == client.find(ids["find"]) == {
        "person_id": ids["find"], "version": "0", "is_identified": False, "created_at": "2020-09-13T12:26:40.000Z",
        "properties": {}, "distinct_ids": ["find"], "display": {"name": "", "email": "", "user_id": "find"}}
    other.find(ids["find"], 404)
    other.call("erase-user", "user-erasures", 404, {"user": ids["find"], "by": "person_id"})
    client.cli("update", ids["update"], "--set", '{"a":1}', "--expected-version", "0")
    client.cli("merge", "--from", ids["from"], "--into", ids["into"], "--yes")
    client.cli("delete", ids["delete"], "--yes")
    assert json.loads(erase_person(client, ids[users[-1]]).stdout)["deleted"] == 2
    assert json.loads(erase_person(client, ids["delete"]).stdout)["deleted"] == 1
    assert "without a distinct id" in erase_person(client, ids[""], check=1).stderr
    client.settle()
    assert client.profiles() == {"update": {"a": 1}, "from into": {}}
    assert client.find(ids["update"])["distinct_ids"] == ["update"]


def test_a_rebuild_keeps_an_event_of_the_millisecond_after_a_deletion(client):
    client.send(event("back", at=PAST, set={"old": 1}))
    client.remove("back")
    client.send(event("back", set={"new": 1}))
    client.settle()
    received_ms = int(client.rows("toUnixTimestamp64Milli(received_at) AS ms")[-1]["ms"]) if client.sql else int(
        client.request("POST", "query", {"sql": "SELECT toUnixTimestamp64Milli(max(received_at)) AS ms FROM events"})
        .json["data"][0]["ms"])
    client.server.stop()
    edit_database(client.server, f"UPDATE person_ids SET deleted_us = {(received_ms - 1) * 1000 + 1}"
                                 f" WHERE project = (SELECT id FROM projects WHERE name = '{client.name}')")
    client.server.start()
    wait_for(lambda: client.request("POST", "persons/rebuild", {}).status == 202)
    client.cli("build")
    assert client.find("back")["properties"] == {"new": 1}


def test_a_rebuild_waits_for_queued_events_and_blocks_erasure_until_it_ends(client):
    client.send(identify("ann", "a", set={"n": 9}), event("ann", set={"n": 1}), identify("bob", "b"),
                identify("gone", "g"), identify("back", "old", at=PAST, set={"old": 1}))
    client.cli("merge", "--from", client.person_id("bob"), "--into", client.person_id("ann"), "--yes")
    client.remove("gone")
    client.remove("back")
    client.send(event("back", set={"new": 1}))
    client.settle()
    with client.paused():
        client.send(event("bob", set={"queued": 1}))
        pages = [client.call("rebuild-persons", "persons/rebuild", 202, {}) for _ in range(2)]
        assert pages[1] == {"events": 0, "done": False, "undelivered": 1}
        assert client.status()["rebuilding"]
        client.call("erase-user", "user-erasures", 409, {"user": "ann", "by": "distinct_id"})
        client.send(event("ann", set={"live": 1}))
    client.cli("build", "--page-size", "2")
    client.settle()
    assert client.profiles() == {"a ann": {"n": 1, "live": 1}, "b bob": {"queued": 1}, "back": {"new": 1}}
    assert "rebuilding" not in client.status()
