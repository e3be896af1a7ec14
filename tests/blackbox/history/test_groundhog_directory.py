"""A Groundhog data directory, with its history in log/, opens in place."""
import fcntl
import random

import pytest
from conftest import batch, replay_all, tallyman, verify
from groundhog_dir import make

pytestmark = pytest.mark.no_engine


def write_log(server):
    make(server.data / "log", [[batch("a")], [batch("b")]], random.Random(1))


def batch_ids(server):
    return [e["batch_id"] for e in replay_all(server)]


def test_every_command_uses_log(make_server, workdir):
    server = make_server(start=False)
    write_log(server)
    server.start()
    assert server.append(batch("a")).json["status"] == "duplicate"
    assert server.append(batch("c")).json["status"] == "committed"
    server.cli("backup", str(workdir / "backup"), check=0)
    server.stop()
    server.cli("seal", check=0)
    server.cli("reindex", check=0)
    server.cli("backup", str(workdir / "backup"), check=0)
    report = verify(server.data)
    assert report["ok"] and report["events_checked"] == 3 and report["orphans"] == []
    assert not (server.data / "journal").exists()
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    assert batch_ids(make_server(name="restored")) == ["a", "b", "c"]
    (server.data / "log" / "tail.ndjson").unlink()
    assert verify(server.data)["failure"]["file"] == "log/tail.ndjson"


def test_log_wins_over_a_journal_with_only_padding(server):
    server.kill()
    write_log(server)
    server.start()
    assert batch_ids(server) == ["a", "b"]


def test_a_journal_with_events_wins(server):
    server.append(batch("ours"))
    server.stop()
    write_log(server)
    server.start()
    assert batch_ids(server) == ["ours"]
    assert "log/ is ignored" in server.log


def test_a_locked_log_is_refused(make_server):
    server = make_server(start=False)
    write_log(server)
    with open(server.data / "log" / ".lock", "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "stop Groundhog first" in server.cli("serve", "--listen", "", check=1).stderr
