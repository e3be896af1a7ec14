"""`tallyman backup` of the embedded engine's data, with the real engine: beside it, without it, and when it cannot be asked."""
import json
import sqlite3
import subprocess
import threading
import uuid as uuids

import pytest

from capture_world import Capture, Far
from conftest import BINARY, tallyman
from live_files import live_paths
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration


def backup(server, place, code=0):
    result = subprocess.run([BINARY, "backup", str(place), "--data", str(server.data), "--json"], capture_output=True, text=True,
                            timeout=HANG_SECONDS, stdin=subprocess.DEVNULL)
    assert result.returncode == code, (result.stdout, result.stderr)
    return json.loads(result.stdout), result.stderr


def rows(server):
    """uuid -> event id, as users see them."""
    return dict(line.split("\t") for line in Far(server).ask(
        "SELECT toString(uuid), toString(event_id) FROM tallyman.events_v2 FINAL FORMAT TSV").strip().splitlines())


def test_delivered_events_come_back_although_the_engine_merged_and_took_more_meanwhile(make_server, workdir):
    place = workdir / "backup"
    w = Capture(make_server(), workdir)
    for _ in range(3):
        w.put(20)
        w.server.settle()
    far = Far(w.server)
    stop = threading.Event()
    failed = []

    def load():
        try:
            while not stop.is_set():
                w.put(5)
                far.ask("OPTIMIZE TABLE tallyman.events_v2 FINAL")
        except BaseException as error:
            failed.append(error)

    thread = threading.Thread(target=load)
    thread.start()
    try:
        first, words = backup(w.server, place)
        told = {event.uuid: str(event.event_id) for event in list(w.ledger.events.values()) if event.acked}
        second, _ = backup(w.server, place)
    finally:
        stop.set()
        thread.join(HANG_SECONDS)
    assert not failed, failed
    assert first["engine"] == second["engine"] == "copied" and words == ""
    assert live_paths(w.server.data / "engine" / "data" / "shadow", "*.bin") == [], "something stays frozen"
    w.server.stop()

    assert tallyman("restore", str(place), "--data", str(workdir / "restored"), "--verify").returncode == 0
    restored = make_server(name="restored")
    wait_for(lambda: json.loads(restored.cli("status", "--json").stdout)["engine"]["state"] == "running", "the engine")
    seen = wait_for(lambda: answers(restored), "the engine's answer")
    waiting = {uuid: str(event_id) for (_, uuid), event_id in receipts(restored).items()}
    for uuid, event_id in told.items():
        assert uuid in seen or uuid in waiting, f"{uuid} was acknowledged before, and is nowhere"
        assert seen.get(uuid, event_id) == event_id
    assert len(seen) >= 60, "what was delivered before is in the engine"
    restored.cli("sinks", "resume", check=0)
    restored.settle()
    assert rows(restored).items() >= told.items()


def receipts(server):
    """Of events that still wait."""
    with sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True) as db:
        found = {("", str(uuids.UUID(bytes=raw))): id for raw, id in db.execute("SELECT uuid, id FROM events")}
    db.close()
    return found


def answers(server):
    try:
        return rows(server)
    except (OSError, AssertionError):
        return None


def test_backup_waits_for_an_engine_that_is_starting(make_server, workdir):
    server = make_server()
    w = Capture(server, workdir)
    w.put(10)
    w.server.settle()
    assert server.stop() == 0
    server.start()
    report, words = backup(server, workdir / "backup")
    assert (report["engine"], words) == ("copied", "")


def test_an_engine_that_does_not_answer_is_left_out_loudly_and_copied_without_a_server(make_server, workdir):
    place = workdir / "backup"
    server = make_server()
    w = Capture(server, workdir)
    w.put(10)
    w.server.settle()
    assert server.stop() == 0
    server.env["TALLYMAN_ENGINE_LIBRARY"] = str(workdir / "none.so")
    server.start()
    report, words = backup(server, place, code=4)
    assert report["engine"] == "left_out" and "the engine's data is NOT in this backup" in words and "no server answers" not in words
    assert "Retry when the engine runs, or stop the server first. Remove engine/ only after a move" in words
    plain = tallyman("backup", str(place), "--data", str(server.data), "--retry", "0")
    assert plain.returncode == 4 and plain.stdout.splitlines()[0].endswith(", incomplete")
    restored = tallyman("restore", str(place), "--data", str(workdir / "without"))
    assert restored.returncode == 4 and "embedded engine are not in this backup" in restored.stderr
    assert ", incomplete: " in restored.stdout
    assert "without the engine's data" in tallyman("restore", str(place), "--list").stdout
    assert server.stop() == 0
    report, words = backup(server, place)
    assert report["engine"] == "copied" and words == ""
    assert tallyman("restore", str(place), "--data", str(workdir / "restored"), "--verify").returncode == 0
    again = make_server(name="restored")
    seen = wait_for(lambda: answers(again), "the engine's answer")
    assert len(seen) == 10
