"""The project setting page_groups."""
import json

import pytest
from conftest import Server
from mutation_client import Client

pytestmark = pytest.mark.no_engine
REFUSED = {
    "no host": ["", "orders/:id", "example.com/a", "https://example.com/a", "//example.com/a", "*"],
    "/docs/*": ["/docs*", "/*/a", "/docs/**", "/docs/*.html", "/docs/*/"],
    "without ?": ["/a?b=1", "/a/:id?"],
    "control characters": ["/a\n", "/a\0b", "/\x7f", "/\x9b"],
    ":name, as in /orders/:id": ["/a/{id}", "/a/[id]", "/a/<id>", "/a/:", "/a/:/b", "/a/:id.json"],
    "backslash": ["/a\\b"],
    "200 bytes": ["/" + "é" * 100],
    "pattern 2 of page_groups repeats": ["/first"],
}


def test_patterns_are_checked_stored_shown_and_cleared(server: Server) -> None:
    client, other = Client(server), Client(server)
    path = f"/api/v1/projects/{client.name}"
    groups = ["/orders/:id", "/docs/*", "/", "/wiki/Talk:é,'", "/#/users/:user_id/", "/" + "x" * 199]
    groups += [f"/{number}" for number in range(50 - len(groups))]
    server.cli("project", "set", client.name, "--page-groups", json.dumps(groups), check=0)
    for message, patterns in REFUSED.items():
        for pattern in patterns:
            response = client.request("PATCH", path, {"page_groups": ["/first", pattern]})
            assert response.status == 400, pattern
            assert message in response.json["message"], pattern
    assert "at most 50" in client.request("PATCH", path, {"page_groups": [*groups, "/more"]}).json["message"]
    assert client.request("PATCH", path, {"page_groups": [], "dry_run": True}).json["page_groups"] == groups
    assert '["/orders/:id","/docs/*",' in server.cli("project", "show", client.name, check=0).stdout
    assert "page_groups" not in other.request("GET", f"/api/v1/projects/{other.name}").json
    server.cli("project", "set", client.name, "--page-groups", "[]", check=0)
    assert "page_groups" not in client.request("GET", path).json
