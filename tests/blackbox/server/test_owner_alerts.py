"""The manual's two recipes for an owner without a shell or Prometheus."""
import json
import re

import pytest
from conftest import ROOT
from waiting import wait_for

pytestmark = pytest.mark.no_engine


def section(page, heading):
    return (ROOT / "docs/operations" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def create_key(server, text):
    return server.cli(*re.search(r"tallyman (key create .*)", text)[1].split(), "--json", check=0).stdout


def codes(server):
    return {problem["code"] for problem in server.get("/api/v1/status", unix=True).json["problems"]}


@pytest.mark.parametrize("page", ["production.md", "containers.md"])
def test_the_monitor_alerts_on_a_failed_backup_but_not_on_strangers(make_server, workdir, page):
    server = make_server("--posthog-js-dir", str(workdir), default_access=True)
    recipe = section(page, "Get alerts")
    key = json.loads(create_key(server, recipe))["token"]
    healthy = re.search(r"must contain \| `(.*)`", recipe)[1].encode()

    def alerts():
        response = server.get("/metrics", headers={"Authorization": f"Bearer {key}"})
        assert response.status == 200
        return healthy not in response.body

    if "disk_low" in codes(server):
        pytest.skip("this machine's disk is nearly full")
    token = json.loads(server.cli("project", "create", "shop", "--json", check=0).stdout)["capture_token"]
    for _ in range(20):
        assert server.request("POST", "/capture", body=json.dumps({"api_key": "tmc_none"})).status >= 400
        server.request("POST", "/batch", body=json.dumps({"api_key": token, "batch": [{"event": ""}]}))
    assert server.request("POST", "/v2/batch", body=json.dumps({"api_key": token})).status >= 400
    assert server.get("/static/surveys.js").status == 404
    wait_for(lambda: {"capture_refused", "events_invalid", "posthog_js_missing"} <= codes(server))
    assert not alerts() and server.metric("tallyman_problems") >= 3

    (workdir / "backups").write_text("a file is in the way")
    assert server.cli("backup", str(workdir / "backups")).returncode != 0
    wait_for(alerts)
    (workdir / "backups").unlink()
    server.cli("backup", str(workdir / "backups"), check=0)
    wait_for(lambda: not alerts())


@pytest.mark.parametrize("page", ["production.md", "containers.md"])
def test_the_owners_key_sees_the_servers_problems_until_it_is_revoked(make_server, page):
    server = make_server(default_access=True)
    key = json.loads(create_key(server, section(page, "Sign in without a shell")))
    headers = {"Authorization": f"Bearer {key['token']}"}
    server.cli("sinks", "pause", check=0)
    assert "deliveries_paused" in str(server.get("/api/v1/status", headers=headers).json["problems"])
    server.cli("key", "revoke", "--instance", key["id"], "--yes", check=0)
    assert server.get("/api/v1/status", headers=headers).status == 401
