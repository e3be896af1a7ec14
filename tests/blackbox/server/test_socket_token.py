"""With socket_requires_token, a request on the Unix socket is trusted only if it carries the token."""
import contextlib
import json
import os

import pytest
from conftest import batch, tallyman

pytestmark = pytest.mark.no_engine

TOKEN = "a-token-for-this-test"
AUTHORIZED = {"Authorization": f"Bearer {TOKEN}"}


def test_the_socket_needs_the_token(make_server, workdir):
    token_file = workdir / "token"
    token_file.touch(0o600)
    token_file.write_text(TOKEN)
    server = make_server("--token-file", str(token_file), "--socket-requires-token", "on")
    assert server.get("/healthz", unix=True).status == 200
    assert server.append(batch("a"), unix=True).status == 401
    assert server.append(batch("a"), unix=True, headers=AUTHORIZED).json["status"] == "committed"
    with contextlib.closing(server.connection(unix=True)) as connection:
        for path in ("/v1/events?last=1", "/metrics", "/api/v1/status", "/api/v1/projects", "/api/v1/sinks"):
            for headers, status in ((AUTHORIZED, 200), ({}, 401), ({"Authorization": "Bearer wrong"}, 401)):
                connection.request("GET", path, headers=headers)
                response = connection.getresponse()
                response.read()
                assert response.status == status, (path, headers)

    for command in (["replay"], ["status"], ["seal"], ["backup", str(workdir / "backup")]):
        assert "401" in server.cli(*command, check=1).stderr
        server.cli(*command, "--token-file", str(token_file), check=0)
    server.cli("project", "create", "web", env={**os.environ, "TALLYMAN_TOKEN": TOKEN}, check=0)


@pytest.mark.parametrize("required", ["off", "on"])
def test_the_socket_applies_a_service_key(make_server, workdir, required):
    token_file, key_file = workdir / "token", workdir / "shop.key"
    token_file.touch(0o600)
    token_file.write_text(TOKEN)
    server = make_server("--token-file", str(token_file), "--socket-requires-token", required)
    created = server.cli("key", "create", "--instance", "--scopes", "history:read", "--sources", "shop", "--json",
                         "--token-file", str(token_file), check=0)
    key = json.loads(created.stdout)["token"]
    key_file.touch(0o600)
    key_file.write_text(key)
    server.append(batch("a", source="payroll"), headers=AUTHORIZED)
    server.append(batch("b", source="shop"), headers=AUTHORIZED)
    with_key, unknown = ({**os.environ, "TALLYMAN_TOKEN": token} for token in (key, "tms_unknown"))

    for result in (server.cli("replay", "--token-file", str(key_file), check=0),
                   server.cli("streams", env=with_key, check=0)):
        assert "shop" in result.stdout and "payroll" not in result.stdout and result.stderr == ""
    assert "forbidden" in server.cli("project", "create", "web", env=with_key, check=1).stderr
    server.cli("backup", str(workdir / "backup"), env=with_key, check=1)
    assert "401" in server.cli("replay", env=unknown, check=1).stderr
    assert "payroll" in server.cli("replay", "--token-file", str(token_file), check=0).stdout
    over_tcp = tallyman("replay", "--url", server.url, env=with_key)
    assert (over_tcp.returncode, over_tcp.stdout, over_tcp.stderr) == (0, server.cli("replay", env=with_key).stdout, "")


def test_the_setting_needs_a_token():
    result = tallyman("serve", "--socket-requires-token", "on", "--check-config")
    assert result.returncode == 2 and "needs a token_file" in result.stderr
