"""A public token cannot force a merge of two signed-in users."""
import itertools

import pytest
from person_client import Persons, event, identify

pytestmark = pytest.mark.no_engine


def test_a_forced_merge_needs_a_service_key_or_an_operator(server):
    client = Persons(server)
    client.send(*(identify(user, f"{user}-device") for user in ("ann", "bob", "cy")))

    def persons():
        return len({client.find(user)["person_id"] for user in ("ann", "bob", "cy")})

    merge = event("ann", "$merge_dangerously", alias="bob")
    refused = client.request("POST", "/capture", {"api_key": client.token, **merge})
    assert refused.status == 400 and b"native endpoint" in refused.body
    assert client.request("POST", "/batch", {"api_key": client.token, "batch": [merge, event("ann")]}).status == 200
    rejected, _ = client.request("GET", "rejected").json["rejected"]
    assert "tallyman rejected retry" in rejected["reason"] and persons() == 3

    server.cli("rejected", "retry", client.name, rejected["id"], check=0)
    assert persons() == 2
    client.send(event("ann", "$merge_dangerously", alias="cy"))
    assert persons() == 1


def segment(client, *batch):
    response = client.request("POST", "/v1/batch", {"writeKey": client.token, "batch": batch})
    assert response.status == 200, response.body


def ids(client, *users):
    return [sorted(client.find(user)["distinct_ids"]) for user in users]


@pytest.mark.parametrize("old", [False, True])
def test_users_whom_a_backend_identified_stay_apart(server, old):
    client = Persons(server)
    client.send(event("a", "$identify"), event("b", "$identify", set={"email": "b@"}), old=old)
    segment(client, {"type": "identify", "userId": "c"})
    assert all(client.find(user)["is_identified"] for user in "abc")
    for one, other in itertools.permutations("abc", 2):
        client.send(event(one, "$create_alias", alias=other), identify(one, other), old=old)
        segment(client, {"type": "alias", "userId": one, "previousId": other},
                {"type": "track", "event": "e", "userId": one, "anonymousId": other})
    assert ids(client, *"abc") == [["a"], ["b"], ["c"]]
    assert {row["reason"] for row in client.refusals()} == {"already_identified"}


@pytest.mark.parametrize("old", [False, True])
def test_visitors_with_a_profile_still_join_a_user_whom_a_backend_identified(server, old):
    client, values = Persons(server), {"set": {"a": 1}}
    segment(client, {"type": "identify", "anonymousId": "segment", "traits": {"a": 1}})
    client.send(event("ann", "$identify"), event("set", "$set", **values), identify("same", "same", **values),
                event("flag", "$identify", is_identified=False, **values),
                event("device", "$identify", device_id="device", **values),
                event("alias", **values), event("reverse", **values), old=old)
    devices = ["segment", "set", "same", "flag", "device"]
    assert not any(client.find(device)["is_identified"] for device in devices)
    client.send(*(identify("ann", device) for device in devices), event("ann", "$create_alias", alias="alias"),
                event("reverse", "$create_alias", alias="ann"), old=old)
    assert ids(client, "ann") == [sorted(["ann", "alias", "reverse", *devices])] and client.refusals() == []
    assert client.find("ann")["person_id"] == client.person_id("ann")


@pytest.mark.parametrize("stated", [{"person_id": "018d5f3a-0000-7000-8000-0000000000aa"},
                                    {"person": {"distinct_ids": ["ann", "bob"]}}])
def test_a_public_token_cannot_state_an_exported_person(server, stated):
    client = Persons(server)
    client.send(identify("ann", "pc"), identify("bob", "phone"), {**event("ann"), "properties": stated},
                {**event("ann"), "person_id": None, "person": {"name": "Ann"}})
    for old in True, False:  # a rebuild would apply the live ones
        body = {"api_key": client.token, "historical_migration": old,
                "batch": [event(user) | stated for user in ("ann", "bob")]}
        assert client.request("POST", "/batch", body).json["rejected"] == 2
    segment(client, {"type": "track", "event": "e", "userId": "bob", **stated})
    rejected = client.request("GET", "rejected").json["rejected"]
    assert len(rejected) == 5 and all("tallyman import" in row["reason"] for row in rejected)
    assert ids(client, "ann", "bob") == [["ann", "pc"], ["bob", "phone"]]
    for row in rejected:
        assert client.request("POST", f"rejected/{row['id']}/retry").status == 200
    assert ids(client, "ann") == [["ann", "bob", "pc", "phone"]]


def test_the_newer_value_wins_a_retried_merge_and_that_of_distinct_id_a_live_one(server):
    for old, winner in (True, "f@"), (False, "e@"):
        client = Persons(server)
        for user in "ef":
            client.send(event(user, "$identify", set={"email": user + "@"}))
        client.send(event("e", "$merge_dangerously", alias="f"), old=old)
        assert client.find("e")["properties"] == {"email": winner}
