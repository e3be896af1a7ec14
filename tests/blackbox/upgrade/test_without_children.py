"""A server that starts no other process, with an external ClickHouse. tests/arm64/run repeats this under qemu-user."""
import json
import subprocess

import pytest
import upgrade_support as support
from checks import check_history_continues
from conftest import BINARY, batch, replay_all, verify
from site_0_1_0 import destinations
from waiting import HANG_SECONDS

pytestmark = pytest.mark.costly
ALONE = "--no-sandbox", "--no-deliver", "--no-engine"


def test_released_data_opens(workdir):
    support.unpack("0.4.0", workdir)
    reads = support.recording("0.4.0")["reads"]
    with destinations() as proxy:
        server = support.FixtureServer(workdir, flags=[*ALONE, *proxy.flags])
        try:
            server.start()
            for path in "/v1/events", "/api/v1/projects/shop/keys", "/api/v1/projects/shop/saved-queries":
                support.assert_contains(support.send(server, "GET", path).json, reads[path], path)
            assert server.append(batch("later")).status == 200
            check_history_continues(server)
        finally:
            assert server.stop() == 0


def test_events_history_and_files(make_server, clickhouse, workdir):
    server = make_server(*ALONE, "--clickhouse-url", clickhouse.url)
    (workdir / "delivered").mkdir()
    project = json.loads(server.cli("project", "create", "shop", "--directory", str(workdir / "delivered"), "--json",
                                    check=0).stdout)
    event = {"api_key": project["capture_token"], "event": "größe", "distinct_id": "u1"}
    assert server.request("POST", "/capture", json.dumps(event)).status == 200
    server.settle()
    assert [row["event"] for row in clickhouse.logical()] == ["größe"]

    assert server.append(batch("first")).status == 200
    assert [row["batch_id"] for row in replay_all(server)] == ["first"]

    content = bytes(range(256)) * 4000
    (workdir / "reel").write_bytes(content)
    receipt = json.loads(server.cli("put", str(workdir / "reel"), "--project", "shop", check=0,
                                    env={**server.env, "XDG_STATE_HOME": str(workdir)}).stdout)
    assert subprocess.check_output(["b3sum", "--no-names"], input=content).decode().strip() in receipt["checksum"]
    with subprocess.Popen([BINARY, "deliver", "--no-sandbox", "--data", server.data]) as deliver:
        try:
            server.cli("artifact", receipt["object_id"], "--wait", str(HANG_SECONDS), check=0)
        finally:
            deliver.terminate()
    assert (workdir / "delivered" / receipt["object_id"] / "reel").read_bytes() == content
    assert server.stop() == 0 and verify(server.data)["ok"]
