"""Damage that appears while the server runs is never served, and the operator learns which file has it."""
import shutil

import pytest
from conftest import batch, event, replay_all, tallyman, verify
from salvage import salvage
from waiting import wait_for
from wrong_clock import restart_with_clock

pytestmark = pytest.mark.no_engine


def append(server, n, size=0):
    return server.append(batch(f"b{n}", event(payload={"amount": 1000, "fill": "x" * size})))


def change_last_amount(path):
    with open(path, "r+b") as file:
        file.seek(file.read().rindex(b'"amount":1000'))
        file.write(b'"amount":9')


def journal_status(server):
    return server.get("/api/v1/status", unix=True).json["journal"]


def assert_replay_reports_damage(server, *args):
    result = server.cli("replay", *args, check=1)
    assert '"amount":9000' not in result.stdout
    assert "history is damaged" in result.stderr and "tallyman verify" in result.stderr
    assert "--after" not in result.stderr


@pytest.mark.parametrize("restart", [False, True])
def test_a_changed_byte_in_the_tail_is_not_served(make_server, restart):
    server = make_server("--generation-bytes", "1MiB")
    for n in range(5):
        assert append(server, n, 30000).status == 200
        assert append(server, n, 30000).json["status"] == "duplicate"
    if restart:
        server.stop()
        server.start()
    assert len(replay_all(server)) == 5
    change_last_amount(server.data / "journal" / "tail.ndjson")
    assert_replay_reports_damage(server)
    assert_replay_reports_damage(server, "--last", "1")
    assert "journal/tail.ndjson" in server.cli("status", check=1).stderr
    assert append(server, 5).status == 503

    # The acknowledged batch must not pass for a torn write after a restart.
    server.stop()
    assert verify(server.data)["failure"]["code"] == "content_hash_mismatch"
    server.start()
    assert journal_status(server)["damaged"]


def test_closing_a_damaged_tail_does_not_give_it_valid_checksums(make_server):
    server = make_server("--generation-bytes", "64KiB")
    append(server, 0, 40000)
    change_last_amount(server.data / "journal" / "tail.ndjson")
    append(server, 1, 40000)
    wait_for(lambda: journal_status(server)["damaged"], "the damage to be found")
    assert_replay_reports_damage(server)


def test_status_names_a_damaged_closed_generation_and_appends_continue(make_server):
    server = make_server("--generation-bytes", "64KiB")
    for n in range(4):
        append(server, n, 40000)
    server.stop()
    server.start()
    second = sorted((server.data / "journal" / "pending").iterdir())[1]
    change_last_amount(second)
    assert_replay_reports_damage(server)
    status = journal_status(server)
    assert second.name in status["cause"] and status["damaged"] and not status["poisoned"]
    assert second.name in server.cli("status", check=1).stderr
    assert append(server, 4).status == 200
    assert server.get("/readyz").status == 200


@pytest.mark.parametrize("size", [0, 5000], ids=["tail", "closed"])
def test_the_events_before_a_cut_do_not_pass_for_the_whole_history(make_server, workdir, size):
    server = make_server("--generation-bytes", "64KiB")
    ids = [append(server, n, size).json["last_event_id"] for n in range(30)]
    server.stop()
    path = min(server.data.glob("journal/pending/*"), default=server.data / "journal/tail.ndjson")
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([*lines[:5], lines[5].replace(b":1000", b":9000"), *lines[6:]]))
    shutil.rmtree(server.data / "index")
    server.start()

    assert [e["event_id"] for e in salvage(server)] == ids[:5]
    for target in ("events", "events?last=1", "events?limit=5", f"events?after={ids[-1]}", f"events?before={ids[9]}",
                   "events?until=9000-01-01&last=1", "events?record_key=none", "events?since=9000-01-01", "streams",
                   f"streams?through={ids[9]}", "head", "checkpoint", f"proofs/{ids[0]}", "consistency?old=1"):
        response = server.get("/v1/" + target)
        assert response.status == 500 and "damaged" in response.json["message"], target
    for query in "limit=4", f"before={ids[4]}", f"before={ids[4]}&last=9":
        assert [e["event_id"] for e in server.get("/v1/events?" + query).json["events"]] == ids[:4]
    followed = server.cli("follow", "--until-caught-up", check=1)
    assert followed.stdout.count("\n") == 5 and "damaged" in followed.stderr
    assert "replace only the damaged lines" in server.cli("status", check=1).stderr
    assert "cut off" in server.cli("backup", str(workdir / "backup"), check=3).stderr
    code = 4 if path.name == "tail.ndjson" else 3  # a damaged closed generation fails the verification
    rest = server.cli("backup", str(workdir / "rest"), "--replace", check=code)
    assert "verified" not in rest.stdout
    if code == 4:
        restored = tallyman("restore", str(workdir / "rest"), "--data", str(workdir / "restored"), "--verify")
        assert restored.returncode == 4 and "history is cut" in restored.stderr and "history is cut" in rest.stderr

    server.stop()
    path.write_bytes(b"".join(lines))
    assert verify(server.data)["ok"]
    server.start()
    assert [e["event_id"] for e in replay_all(server)] == ids
    assert "epoch" not in server.get("/v1/head").json


def test_verify_notices_that_a_tail_from_a_backup_lacks_events(make_server, workdir):
    server = make_server("--generation-bytes", "64KiB")
    append(server, 0)
    server.cli("backup", str(workdir / "backup"), check=0)
    append(server, 1)
    assert server.get("/v1/head").status == 200 and append(server, 2).status == 200
    assert verify(server.data)["ok"]
    server.stop()
    shutil.copy(workdir / "backup/tree-000001/journal/tail.ndjson", server.data / "journal")
    assert "has 1 events and does not continue the 3" in server.cli("verify", check=3).stdout
    for name in "backup", "new":
        assert "only 1 of the 3 events" in server.cli("backup", str(workdir / name), check=3).stderr
    assert "history is cut" in server.cli("backup", str(workdir / "rest"), "--replace", check=4).stderr
    assert server.start().get("/v1/head").status == 200
    server.cli("backup", str(workdir / "new"), check=0)
    server.stop()
    assert verify(server.data)["ok"]
    (server.data / "history-mark").write_text("damaged")
    assert verify(server.data)["failure"]["file"] == "history-mark"

    restored = make_server(name="restored", start=False)
    restored.cli("restore", str(workdir / "backup"), check=0)
    assert verify(restored.data)["ok"]


def test_the_status_reports_event_times_in_the_future(make_server):
    server = make_server("--generation-bytes", "64KiB", start=False)
    for seconds, reported in (30 * 86400, False), (0, True):
        restart_with_clock(server, seconds)
        append(server, seconds)
        problems = server.get("/api/v1/status", unix=True).json["problems"]
        assert ("history_clock_behind" in [problem["code"] for problem in problems]) == reported
