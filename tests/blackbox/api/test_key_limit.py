"""The limit on a project's keys."""
import pytest
from mutation_client import Client, edit_database


@pytest.mark.no_engine
def test_only_valid_keys_count_towards_the_limit(server):
    client = Client(server)
    server.stop()
    edit_database(server, """
        WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n WHERE i < 1998)
        INSERT INTO keys(project, kind, name, hash, scopes, created_ms, revoked_ms)
        SELECT 1, 'service', 'k' || i, randomblob(32), 'events:read', 1, iif(i <= 1000, i, NULL) FROM n""")
    server.start()
    assert client.request("POST", "keys", {"kind": "capture", "name": "new"}).status == 201
    refused = client.request("POST", "keys", {"kind": "capture", "name": "more"})
    assert refused.status == 400 and b"revoke one first" in refused.body
    assert client.request("DELETE", "keys/1").status == 204
    events = [{"event": "e", "distinct_id": "u"}]
    assert client.request("POST", "/batch", {"api_key": client.token, "batch": events}).status == 401
    assert client.request("POST", "keys", {"kind": "capture", "name": "more"}).status == 201
    names = {key["name"] for key in client.request("GET", "keys").json["keys"]}
    assert len(names) == 2000 and "k1" not in names and "k2" in names, "the oldest revocation is forgotten"
