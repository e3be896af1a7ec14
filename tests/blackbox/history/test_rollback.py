"""A journal that was cut or replaced gets a new origin, and consumers learn that their cursor is gone."""
import json
import shutil
import subprocess
import sys

import pytest
from conftest import BINARY, ROOT, replay_all, tallyman
from follower import Follower
from proof_kit import Auditor, fill
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
SMALL = ("--generation-bytes", "64KiB", "--no-deliver")


def origin(server, workdir):
    return Auditor(server, workdir).checkpoint().split("\n")[0]


def reported(server):
    return "history_rolled_back" in [p["code"] for p in server.get("/api/v1/status", unix=True).json["problems"]]


def put_back(data, older):
    shutil.rmtree(data / "journal")
    shutil.copytree(older / "journal", data / "journal")


def start_again(data, older):
    shutil.rmtree(data / "journal")
    (data / "journal").mkdir(0o700)


@pytest.mark.parametrize("change", [
    put_back, start_again, lambda data, older: min(data.glob("journal/pending/*")).unlink(),
    lambda data, older: (data / "history-mark").write_text("damaged")], ids=["older", "empty", "first", "mark"])
def test_a_replaced_journal_gets_a_new_origin(make_server, workdir, change):
    server = make_server(*SMALL)
    fill(server, 300, step=100)
    server.cli("backup", str(workdir / "backup"), check=0)
    fill(server, 10, "later")
    before, head = origin(server, workdir), server.get("/v1/head").json
    fill(server, 400, "unsigned", step=100)
    server.kill()
    change(server.data, workdir / "backup/tree-000001")
    server.start()
    fill(server, 310, "new")
    after = origin(server, workdir)
    assert "epoch" not in head and after == before + "/" + server.get("/v1/head").json["epoch"]
    assert reported(server) and "The history is not the one" in server.log

    saved = workdir / "head.json"
    saved.write_text(server.cli("head", "--json", check=0).stdout)
    server.cli("verify", "--head", str(saved), check=0)
    example = [sys.executable, ROOT / "examples/verify.py", server.data / "journal", "--head", saved]
    assert subprocess.run(example).returncode == 0
    saved.write_text(json.dumps({**json.loads(saved.read_text()), "epoch": "0" * 16}))
    server.cli("verify", "--head", str(saved), check=3)


@pytest.mark.parametrize("sealed", [False, True], ids=["plain", "sealed"])
def test_a_longer_journal_keeps_the_origin_only_if_it_has_the_marked_event(make_server, workdir, sealed):
    def outgrow_the_mark(prefix):
        mark = (server.data / "history-mark").read_bytes()
        fill(server, 700, prefix, step=100)
        if sealed:
            server.cli("seal", check=0)
        server.kill()
        (server.data / "history-mark").write_bytes(mark)

    server = make_server(*SMALL)
    fill(server, 450, step=90)
    first = origin(server, workdir)
    outgrow_the_mark("continued")
    server.start()
    assert origin(server, workdir) == first and not reported(server)

    server.stop()
    shutil.copytree(server.data, workdir / "fork", ignore=shutil.ignore_patterns("*.sock"))
    server.start()
    fill(server, 1, "only here")
    assert origin(server, workdir) == first
    server.stop()
    mark = (server.data / "history-mark").read_bytes()
    server = make_server(*SMALL, name="fork")
    outgrow_the_mark("forked")
    (server.data / "history-mark").write_bytes(mark)
    server.start()
    assert origin(server, workdir) != first and reported(server)


def test_crashes_and_repaired_damage_keep_the_origin_but_no_loss_is_silent(make_server, workdir):
    server = make_server(*SMALL)
    fill(server, 300, step=100)
    first = origin(server, workdir)
    fill(server, 310, "unsigned", step=100)
    server.kill()
    server.start()
    assert origin(server, workdir) == first
    server.stop()
    shutil.copytree(server.data / "journal", workdir / "older/journal")
    last = max(server.data.glob("journal/pending/*"))
    last.write_bytes(last.read_bytes().replace(b"upserted", b"upsetted", 1))
    shutil.rmtree(server.data / "index")
    server.start()
    assert server.get("/readyz").json["cause"] == "damaged"
    server.stop()
    put_back(server.data, workdir / "older")
    server.start()
    assert origin(server, workdir) == first and not reported(server)

    fill(server, 1, "never signed")
    server.stop()
    put_back(server.data, workdir / "older")
    server.start()
    second = origin(server, workdir)
    assert reported(server) and second != first
    server.stop()
    server.start()
    assert origin(server, workdir) == second and not reported(server)
    (server.data / "epoch").unlink()
    assert origin(server, workdir) not in (first, second)


def test_consumers_learn_that_their_cursor_is_gone(make_server, workdir):
    server, printed = make_server(*SMALL), workdir / "printed"
    fill(server, 5)
    server.cli("backup", str(workdir / "backup"), check=0)
    fill(server, 3, "lost")
    ids = [event["event_id"] for event in replay_all(server)]
    with printed.open("w") as out, subprocess.Popen([BINARY, "follow", "--url", server.url], stdout=out,
                                                    stderr=subprocess.PIPE, text=True) as follow:
        try:
            wait_for(lambda: printed.read_text().count("\n") == 8)
            server.stop()
            shutil.rmtree(server.data)
            assert tallyman("restore", str(workdir / "backup"), "--data", str(server.data)).returncode == 0
            server.start()
            assert server.get(f"/v1/events?after={ids[7]}").headers["tallyman-cursor"] == "unknown"
            fill(server, 3, "new")
            assert follow.wait(HANG_SECONDS) == 1 and f"has no event {ids[7]}" in follow.stderr.read()
        finally:
            follow.kill()
    assert printed.read_text().count("\n") == 8
    invented = ids[0][:14] + "7000-8000-000000000000"
    for cursor in ids[2], ids[4], ids[5], ids[7], invented:
        gone, lost = cursor not in ids[:5], cursor in ids[5:]
        browser = Follower(server, sse=True, last_event_id=cursor).until_caught_up()
        browser.close()
        assert (browser.frames[0].get("event") == "cursor_unknown") == gone
        assert ("tallyman-rolled-back" in browser.headers) == lost
        assert ("tallyman-cursor" in server.get(f"/v1/events?after={cursor}").headers) == gone
        for command in ["replay"], ["follow", "--until-caught-up"]:
            result = server.cli(*command, "--after", cursor, check=int(lost))
            assert ("has no event" in result.stderr) == gone and (result.stdout == "") == lost
