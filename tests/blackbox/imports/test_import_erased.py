"""tallyman import leaves out what erased users did before their erasure."""
import json
import time
import uuid

import pytest

from both_engines import engines, serving
from capture_kit import rfc3339
from person_client import Persons, event, identify
from import_kit import line
from import_options import each_format, load
from import_services import lines

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def server(request):
    with serving(request.param) as running:
        yield running


@pytest.fixture
def client(server):
    project = Persons(server)
    server.allow_queries()
    return project


def erase(client, user):
    client.cli("erase", user, "--no-physical", "--yes")


def senders(client):
    client.settle()
    return sorted(row["distinct_id"] for row in client.view("events"))


def test_earlier_events_are_counted_as_erased_under_any_uuid(client):
    known = line("known", distinct_id="ann")
    text = known + "".join(line(distinct_id=user) for user in ("ann", "phone", "bob"))
    load(client, known)
    client.send(identify("ann", "phone"))
    erase(client, "ann")
    assert load(client, text, erased=3)[0] == (1, 0, 0)
    assert load(client, text, erased=3)[0] == (0, 1, 0)
    assert load(client, text, "--attempt", "2", erased=3)[0] == (1, 0, 0)
    printed = client.server.cli("import", client.name, "-", input=text + "{]\n", check=4).stdout
    assert printed == "0 imported, 1 duplicates, 1 invalid, 3 erased\n"
    assert client.request("POST", "import", text.encode()).json == {
        "status": "Ok", "accepted": 0, "duplicates": 1, "rejected": 0, "erased": 3}
    assert senders(client) == ["bob", "bob"] and client.request("GET", "rejected").json["rejected"] == []
    assert load(client, line(distinct_id="ann", timestamp=rfc3339(time.time() + 1)))[0] == (1, 0, 0)


def test_every_format_is_screened(client):
    users = "csv mixpanel amplitude umami json posthog segment bare".split()
    client.send(*(identify("csv", user) for user in users[1:]))
    erase(client, "csv")
    for text in each_format("2024-01-31 12:00:00"):
        assert load(client, text, "--timezone", "UTC", erased=1)[0] == (0, 0, 0)
    assert senders(client) == []


def test_an_export_gives_an_erased_user_no_profile(client):
    """Ann had no person here. Bob's other ID is known only from the export."""
    ann, bob, values = str(uuid.uuid4()), str(uuid.uuid4()), {"email": "x@example.org"}
    client.send(event("ann"), event("bob", set=values))
    erase(client, "ann")
    erase(client, "bob")
    row = {"person_id": ann, "distinct_id": "ann", "properties": values, "created_at": "2024-01-01",
           "_inserted_at": rfc3339(time.time() + 1)}
    stated = [line(distinct_id=user, person_id=person, person_properties=values)
              for user, person in (("ann", ann), ("bob", bob), ("tablet", bob))]
    assert load(client, lines([row]) + "".join(stated), erased=3)[0] == (1, 0, 0)
    assert senders(client) == ["tablet"] and client.profiles() == {}


def past(name, user, **properties):
    return line(name, distinct_id=user, properties=properties)


def segment(kind, user, **fields):
    return lines([{"type": kind, "userId": user, "timestamp": "2024-01-31T12:00:00Z", **fields}])


@pytest.mark.parametrize("values", [{}, {"set": {"plan": "pro"}}], ids=["no person", "person"])
def test_no_identity_field_brings_an_erased_id_back(client, values):
    client.send(event("ann", **values))
    erase(client, "ann")
    aliases = (segment("alias", "ann2", previousId="ann") + segment("alias", "ann3", anonymousId="ann") +
               past("$create_alias", "ann4", alias="ann") + past("$merge_dangerously", "ann5", alias="ann"))
    devices = (segment("identify", "bob", anonymousId="ann", traits={"a": 1}) +
               segment("page", "cy", anonymousId="ann") +
               past("$identify", "di", **{"$anon_distinct_id": "ann", "$set": {"b": 2}}) +
               line(distinct_id="ed", person={"distinct_ids": ["ed"], "anonymous_id": "ann"}) +
               line(distinct_id="pc", person={"distinct_ids": ["pc", "ann"], "properties": {"email": "ann@a.example"}}))
    assert load(client, aliases + devices, erased=4)[0] == (5, 0, 0)
    assert senders(client) == ["bob", "cy", "di", "ed", "pc"]
    expected = {"bob": {"a": 1}, "di": {"b": 2}, "ed": {}}
    assert client.profiles() == expected
    client.cli("rebuild", "--yes")
    client.settle()
    assert client.profiles() == expected


@pytest.mark.parametrize("requests", ["ann,dev1", "dev1 ann", "dev1,ann"])
def test_a_device_that_only_the_export_knows_gets_no_erased_profile(client, requests):
    person, values = str(uuid.uuid4()), {"email": "ann@a.example"}
    client.send(event("ann"))
    erase(client, "ann")
    for users in map(str.split, requests.split(",")):
        load(client, "".join(line(distinct_id=user, person_id=person, person_properties=json.dumps(values),
                                  properties={"$set": values, "n": 1}) for user in users), erased=users.count("ann"))
    assert senders(client) == ["dev1"] and not any(client.profiles().values())
    if requests != "dev1,ann":  # Otherwise it was stored before anything tied it to Ann.
        stored, = client.view("events")
        assert json.loads(stored["properties"]) == {"n": 1} and "a.example" not in json.dumps(stored)
    client.cli("rebuild", "--yes")
    client.settle()
    assert not any(client.profiles().values())


def test_a_user_who_shared_an_erased_device_keeps_events_and_profile(client):
    stated = {"person_id": str(uuid.uuid4()), "person_properties": {"name": "Bob"}}
    load(client, line(distinct_id="bob", **stated) + line(distinct_id="phone", **stated))
    client.send(identify("ann", "pc"))
    erase(client, "ann")
    text = line(distinct_id="pc", **stated) + line("order", distinct_id="bob", **stated)
    assert load(client, text, erased=1)[0] == (1, 0, 0)
    assert senders(client) == ["bob", "bob", "phone"] and client.profiles() == {"bob phone": {"name": "Bob"}}


def test_a_user_who_came_back_gets_no_earlier_values(client):
    stated = {"person_id": str(uuid.uuid4()), "person_properties": {"email": "ann@a.example"}}
    client.send(event("ann"))
    erase(client, "ann")
    client.send(event("ann", set={"plan": "new"}))
    text = line(distinct_id="ann", **stated) + line(distinct_id="dev1", **stated)
    assert load(client, text, erased=1)[0] == (1, 0, 0)
    client.settle()
    assert client.profiles() == {"ann": {"plan": "new"}}


def test_only_the_projects_own_erasures_count(client):
    server, text = client.server, line(distinct_id="ann")
    client.send(event("ann"))
    erase(client, "ann")
    assert load(Persons(server), text)[0] == (1, 0, 0)
    server.cli("project", "delete", client.name, "--yes", "--wait", "120", check=0)
    server.cli("project", "create", client.name, check=0)
    assert load(client, text)[0] == (1, 0, 0)
