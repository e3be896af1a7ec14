"""Input that every operation treats alike: lists on the command line, query parameters and Content-Type."""
import json
import re

import pytest
from capture_kit import Door
from conftest import batch, tallyman
from contract import Contract

pytestmark = pytest.mark.no_engine


@pytest.fixture
def shop(make_server, workdir):
    assert tallyman("pipeline", "keygen", str(workdir / "key")).returncode == 0
    server = make_server("--pipeline-key-file", str(workdir / "key"), "--pipeline-allow", "127.0.0.1:*")
    (workdir / "url").write_text(f"{server.url}/hook")
    Door(server).project("shop")
    return server


def create_webhook(server, *options, check=0):
    url_file = str(server.data.parent / "url")
    return server.cli("pipeline", "create", "shop", "--url-file", url_file, "--json", *options, check=check)


def test_an_invalid_object_gets_an_example(shop):
    error = shop.cli("analyze", "traffic", "shop", "--filters", "country=DE", check=2).stderr
    assert "--filters: invalid JSON" in error and '{"country":"DE"}' in error


def test_lists_of_names_are_split_only_at_commas(shop):
    for given, names in [("Order Completed", ["Order Completed"]),
                         ("Signed Up, café opened,", ["Signed Up", "café opened"]),
                         ("[Beta] Signup,b", ["[Beta] Signup", "b"]), ('["Paid, late", " x"]', ["Paid, late", " x"]),
                         ("[]", []), ("", [])]:
        assert json.loads(create_webhook(shop, "--names", given).stdout)["names"] == names
    assert "--names: invalid JSON" in create_webhook(shop, "--names", '["a", "b"', check=2).stderr
    for scopes in ("events:read query:read", "events:read, query:read", '["events:read","query:read"]'):
        key = json.loads(shop.cli("key", "create", "shop", "--name", "k", "--scopes", scopes, "--json", check=0).stdout)
        assert sorted(key["scopes"]) == ["events:read", "query:read"]


def test_every_write_refuses_an_unknown_query_parameter(shop):
    hook = json.loads(create_webhook(shop).stdout)["id"]
    writes = [operation for operation in Contract(shop).operations.values() if operation["method"] != "GET"]
    assert "DELETE" in {operation["method"] for operation in writes}
    for operation in writes:
        path = re.sub(r"{(\w+)}", lambda m: {"id": "shop", "pipeline_id": hook}.get(m[1], "1"), operation["path"])
        response = shop.request(operation["method"], path + "?dry_run=true", unix=True)
        assert response.status == 400 and "query parameter" in response.json["message"], path
    assert shop.get(f"/api/v1/projects/shop/pipelines/{hook}?cache=1", unix=True).status == 200


def test_json_endpoints_agree_on_the_content_type(server):
    for number, (content_type, accepted) in enumerate([
            ("application/json", True), ('application/json; charset="utf-8"', True),
            ("Application/JSON ;charset=UTF-8", True),
            ("application/jsonx", False), ("application/json-patch+json", False), ("text/plain", False)]):
        for path, body in [("/v1/events", batch(f"b{number}")), ("/api/v1/projects", {"id": f"p{number}"}),
                           ("/mcp", {"jsonrpc": "2.0", "id": 1, "method": "ping"})]:
            response = server.request("POST", path, json.dumps(body), {"Content-Type": content_type}, unix=True)
            assert response.status in ((200, 201) if accepted else (415,)), (path, content_type)
