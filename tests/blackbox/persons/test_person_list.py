"""The list of persons, and one person's sessions."""
import json
import urllib.parse
import uuid

import pytest
from both_engines import engines, serving
from mutation_client import Client

ODD = "it's \\ {{limit}} é"
USERS = [f"user-{number}" for number in range(12)]


def event(name, user, time, **properties):
    return {"event": name, "distinct_id": user, "timestamp": f"2025-03-24T{time}:00Z", "properties": properties}


def send(client, *events):
    assert client.request("POST", "/batch", {"api_key": client.token, "batch": events}).status == 200


def fill(client):
    send(client,
         *(event("signup", user, f"08:{at:02}", **{"$set": {"plan": ["pro", ODD][at % 2]}})
           for at, user in enumerate(USERS)),
         *(event("$pageview", f"tied-{number}", "07:00") for number in range(5)),
         event("$pageview", "device", "10:00", utm_campaign=ODD,
               **{"$session_id": "s", "$referring_domain": "news.example"}),
         event("$identify", "user-0", "10:05", **{"$session_id": "s", "$anon_distinct_id": "device"}),
         *(event("$pageview", "user-0", time) for time in ("11:00", "11:20", "12:00")),
         event("$groupidentify", "$company_1", "13:00", **{"$group_type": "company", "$group_key": "1"}),
         *(event("$exception", str(uuid.UUID(int=number, version=4)), "13:00",
                 **{"$process_person_profile": False, "$lib": "posthog-node"}) for number in range(30)))


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def client(request):
    database = ("--clickhouse-database", "eu") if request.param == "shards" else ()
    with serving(request.param, *database) as server:
        client = Client(server)
        client.other, client.empty = Client(server), Client(server)
        server.allow_queries()
        fill(client)
        send(client.other, event("$pageview", "user-0", "15:00", **{"$set": {"plan": "pro"}}),
             event("$pageview", "stranger", "15:01"))
        server.settle()
        yield client


def listed(client, **request):
    page = client.call("list-persons", "persons/list", 200, request)
    assert len(page["persons"]) <= request.get("limit", 20)
    later = listed(client, **{**request, "after": page["next_after"]}) if "next_after" in page else []
    return page["persons"] + later


def users(client, **request):
    return [person["distinct_ids"][-1] for person in listed(client, **request)]


def test_pages_have_each_person_once_and_no_errors_or_groups(client):
    persons = listed(client, limit=7)
    ids = [person["distinct_ids"] for person in persons]
    assert ids[:12] == [["device", "user-0"], *([user] for user in USERS[:0:-1])]
    assert sorted(ids[12:]) == [[f"tied-{number}"] for number in range(5)]
    assert persons[0]["last_seen"] == "2025-03-24T12:00:00.000000Z"
    for person in persons[0], persons[-1]:
        found = client.call("find-person", f"persons?distinct_id={person['distinct_ids'][0]}", 200)
        assert (found["person_id"], found["properties"]) == (person["person_id"], person["properties"])
    assert listed(client.empty) == []


def test_filters_and_text_combine(client):
    assert users(client, filters={"plan": ODD}) == USERS[::-2]
    assert len(users(client, filters={"plan": {"is_not": "pro"}})) == 6 + 5
    assert users(client, text="USER-1", limit=2) == ["user-1", "user-11", "user-10"]
    assert users(client, text="tied-3") == users(client, text="IED-3") == ["tied-3"]
    assert len(users(client, text="tied", limit=2)) == 5 and users(client, text="0000-4000") == []
    printed = client.server.cli("person", "list", client.name, "--text", "user-1", "--filters", '{"plan":"pro"}',
                                "--json", check=0).stdout
    assert [person["distinct_ids"] for person in json.loads(printed)["persons"]] == [["user-10"]]
    table = client.server.cli("person", "list", client.name, "--limit", "2", check=0).stdout
    assert len(table.splitlines()) == 1 + 2, "only the header and the persons"
    table = client.server.cli("person", "search", client.name, "user-10", check=0).stdout
    assert len(table.splitlines()) == 1 + 1, "only the header and the person"


def test_a_capitalized_email_or_name_is_found_and_shown(client):
    shop = Client(client.server)
    client.server.allow_queries()
    send(shop, event("signup", "7", "08:00", **{"$set": {"Email": "ann@example.com", "Name": "Ann Lee"}}))
    client.server.settle()
    for [found] in (listed(shop, text="ANN@"), shop.call("search-persons", "persons/search?text=lee", 200)["persons"],
                    shop.call("get-trend", "trend", 200, {"from": "2025-03-24", "to": "2025-03-24",
                                                          "list_persons": True})["persons"]):
        assert (found["email"], found["name"]) == ("ann@example.com", "Ann Lee")


def test_an_erased_user_is_not_listed(client):
    assert users(client.other) == ["stranger", "user-0"]
    client.server.cli("person", "erase", client.other.name, "user-0", "--no-physical", "--yes", check=0)
    client.server.settle()
    assert users(client.other) == ["stranger"]


def test_sessions_are_whole_and_span_a_sign_in(client):
    path = "persons/sessions?distinct_id=device&from=2025-03-24T10:05:00Z&to=2025-03-24T11:00:00Z"
    later, first = client.call("get-person-sessions", path, 200)["sessions"]
    assert [(each["started_at"][11:16], each["ended_at"][11:16], each["event_count"]) for each in (first, later)] == [
        ("10:00", "10:05", 2), ("11:00", "11:20", 2)]
    assert (first["session_id"], first["referring_domain"], first["utm_campaign"]) == ("s", "news.example", ODD)
    assert client.other.call("get-person-sessions", path, 200)["sessions"] == []
    assert "like 2026" in client.call("get-person-sessions", path + "x", 400)["message"]


def test_bad_input_names_its_cause(client):
    for request, cause in (({"after": "x"}, "next_after"), ({"filters": {"plan": 1}}, "must be a string")):
        assert cause in client.call("list-persons", "persons/list", 400, request)["message"]


def test_the_server_chooses_the_id_and_name_to_show(client):
    shop = Client(client.server)
    client.server.allow_queries()
    ids = {"7": True, "ann@example.com": True, "a" * 21: True, "a" * 32: True, "é" * 11: True, "a" * 22: False,
           str(uuid.UUID(int=1)): False, f"{uuid.UUID(int=2)}R": False,
           "18c3f2a9b1d-0a1b2c-1f525637-1fa400-18c3f": False}
    send(shop, *(event("signup", id, "08:00", **{"$set": {"name": 1, "$name": "Ann", "Name": "Lee"}}) for id in ids))
    client.server.settle()
    assert {person["distinct_ids"][0]: "user_id" in person for person in listed(shop)} == ids
    for id, is_a_user in ids.items():
        found = shop.call("find-person", f"persons?distinct_id={urllib.parse.quote(id)}", 200)
        assert found["display"] == {"name": "Ann", "email": "", **({"user_id": id} if is_a_user else {})}
