"""tallyman import leaves out what erased users did before their erasure."""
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


def test_only_the_projects_own_erasures_count(client):
    server, text = client.server, line(distinct_id="ann")
    client.send(event("ann"))
    erase(client, "ann")
    assert load(Persons(server), text)[0] == (1, 0, 0)
    server.cli("project", "delete", client.name, "--yes", "--wait", "120", check=0)
    server.cli("project", "create", client.name, check=0)
    assert load(client, text)[0] == (1, 0, 0)
