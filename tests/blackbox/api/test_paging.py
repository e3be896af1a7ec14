"""Lists that grow can be read in pages, are whole by default, and fit an MCP result."""
import json
import urllib.parse

import pytest
from access_kit import tool_call, unpack
from both_engines import serving
from person_client import Persons, identify


@pytest.fixture(scope="module")
def server():
    with serving("embedded") as server:
        server.admin = Persons(server).request("POST", "/api/v1/keys", {}).json["token"]
        yield server


@pytest.fixture
def client(server):
    return Persons(server)


def over_http(client, operation, path):
    return lambda **query: client.call(operation, f"{path}?{urllib.parse.urlencode(query)}", 200)


def over_mcp(client, operation):
    def read(**query):
        call = tool_call("read", operation, path={"id": client.name}, query=query)
        status, body = unpack(client.request("POST", "/mcp", call, client.server.admin).json["result"])
        assert status == 200, body
        return body

    return read


def pages(read, member, **query):
    page = read(**query)
    return [page[member], *(pages(read, member, **{**query, "after": page["next_after"]})
                            if page.get("next_after") else [])]


@pytest.mark.parametrize("operation, path, member", [
    ("list-projects", "/api/v1/projects", "projects"), ("get-activity", "/api/v1/activity", "projects"),
    ("list-keys", "keys", "keys"), ("list-instance-keys", "/api/v1/keys", "keys")])
def test_pages_add_up_to_the_whole_list(client, operation, path, member):
    for _ in range(3):
        Persons(client.server)
        client.key("query:read")
        client.request("POST", "/api/v1/keys", {})
    read = over_http(client, operation, path)
    whole = read()
    assert "next_after" not in whole and "next_after" not in read(limit=len(whole[member]))
    assert pages(read, member, limit=2) == [whole[member][n:n + 2] for n in range(0, len(whole[member]), 2)]


def test_the_command_tells_how_to_continue(client):
    client.key("query:read")
    first = client.server.cli("key", "list", client.name, "--limit", "1", check=0)
    rest = client.server.cli("key", "list", client.name, *first.stderr.split()[-2:], "--json", check=0)
    assert len(first.stdout.splitlines()) == 2
    assert [key["name"] for key in json.loads(rest.stdout)["keys"]] == ["support"]


def test_a_wide_catalog_is_paged_and_filtered(client):
    properties = {f"a_property_of_the_browser_{n}": n for n in range(80)}
    names = [f"viewed /item/{n:03}" for n in range(100)]
    client.capture_all([{"event": name, "properties": properties} for name in [*names, "O'Neil É\\", "O'Neil É\\"]])
    client.settle()
    read = over_http(client, "get-catalog", "catalog")
    [whole] = pages(read, "events")
    assert [event["name"] for event in whole] == ["O'Neil É\\", *names]
    assert {len(event["properties"]) for event in whole} == {80}
    assert pages(read, "events", limit=60) == [whole[:60], whole[60:]]
    assert pages(read, "events", limit=10, search="ITEM/09") == [whole[-10:]]
    assert read(search="'neil é\\")["events"] == whole[:1]
    assert read(search="%")["events"] == read(after=101)["events"] == []
    first, second = pages(over_mcp(client, "get-catalog"), "events")
    assert first + second == whole and len(json.dumps(first, separators=",:")) > 245 << 10


def test_the_ids_of_a_person_fit_mcp(client):
    ids = [f"{n:0190}" for n in range(1500)]
    client.send(*(identify("ann", device) for device in ids))
    first, second = pages(over_mcp(client, "find-person"), "distinct_ids", distinct_id="ann")
    assert first + second == client.find("ann")["distinct_ids"] and set(first + second) == {"ann", *ids}


def test_a_table_has_one_heading_over_all_pages(client):
    client.capture_all([{"event": "e", "distinct_id": "ann"}] * 600)
    client.erase("ann")
    heading, *rows = client.server.cli("mutation", "list", client.name, check=0).stdout.splitlines()
    assert len(rows) == 600 and {row.index("deletion") for row in rows} == {heading.index("KIND")}
