"""A public token cannot force a merge of two signed-in users."""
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
