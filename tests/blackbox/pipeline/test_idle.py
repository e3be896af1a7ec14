"""Pipelines with nothing to send sleep, and everything that concerns them wakes them."""
import os
import pathlib
import re
import time

import pytest
from conftest import batch, event
from mutation_client import Client
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiver, start  # noqa: F401

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


def switches(server):
    """How often each pipeline's thread has gone to sleep; None while it runs."""
    counts = {}
    for path in pathlib.Path(f"/proc/{server.process.pid}/task").glob("*/status"):
        try:
            status = dict(re.findall(r"(\w+):\s+(\S+)", path.read_text()))
        except OSError:
            continue
        if status["Name"] == "pipeline":
            counts[path.parent.name] = status["voluntary_ctxt_switches"] if status["State"] == "S" else None
    return counts


def wait_until_asleep(server, threads, meanwhile=lambda: None):
    def asleep():
        before = switches(server)
        if len(before) != threads or None in before.values():
            return False
        meanwhile()
        time.sleep(1.2)
        return switches(server) == before

    wait_for(asleep)


def test_a_webhook_sleeps_until_its_source_has_a_record(start, receiver, workdir):  # noqa: F811
    client = Client(start())
    server, other = client.server, Client(client.server)
    (workdir / "files").mkdir()
    assert client.request("PATCH", f"/api/v1/projects/{client.name}",
                          {"artifacts": {"sink": "directory", "directory": str(workdir / "files")}}).status == 200
    hooks = [Hook(client, receiver.url, source=source) for source in ("events", "history", "artifacts")]
    paused = Hook(other, receiver.url)
    paused.do("pause")
    wait_until_asleep(server, 4, other.capture)
    client.capture()
    server.append(batch("b", event(7)))
    server.cli("put", __file__, "--project", client.name, check=0, env={**os.environ, "XDG_STATE_HOME": str(workdir)})
    for hook in hooks:
        hook.wait(delivered=1)
    assert paused.show()["delivered"] == 0
    paused.do("resume")
    wait_for(lambda: paused.show()["delivered"] > 0)


def test_a_sleeping_webhook_notices_changes_around_it(start, receiver, workdir):  # noqa: F811
    client = Client(start())
    server = client.server
    key = client.request("POST", "keys", {"kind": "service", "name": "k", "scopes": ["projects:admin", "query:read"]})
    hook, granted = Hook(client, receiver.url), Hook(client, receiver.url, key.json["token"], names=["none"])
    server.cli("sinks", "pause", check=0)
    client.capture()
    wait_until_asleep(server, 2, client.capture)
    assert not receiver.items
    (server.data / "paused").unlink()
    wait_for(lambda: receiver.items)
    wait_until_asleep(server, 2)
    client.request("DELETE", f"keys/{key.json['id']}")
    granted.wait(reason="grant_revoked")
    (workdir / "key").rename(workdir / "away")
    hook.wait(reason="key_unavailable")
    (workdir / "away").rename(workdir / "key")
    hook.wait(state="active")
    server.cli("project", "delete", client.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    wait_for(lambda: not switches(server))
