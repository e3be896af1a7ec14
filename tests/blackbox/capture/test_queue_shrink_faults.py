"""The queue's file is migrated, converted and shrunk on a nearly full disk, and while the server is killed."""
import pathlib
import subprocess

import pytest
import tracer
from conftest import batch, verify
from mutation_client import Client, edit_database
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)
from test_queue_storage import MIB, ask, file_size, make_older, page_view, problems
from waiting import HANG_SECONDS, wait_for

DISK_MIB = 64
SMALL = ("--generation-bytes", "1MiB", "--min-free-bytes", "1MiB")
RELEASED = pathlib.Path(__file__).parents[1] / "upgrade/fixtures/0.1.0.tar.xz"
ROWS = "SELECT id, uuid, distinct_id, text FROM events ORDER BY id"

pytestmark = [pytest.mark.no_engine, pytest.mark.integration]
on_tmpfs = pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)


def leave_free(ballast, size):
    fill(ballast)
    with open(ballast, "r+b") as file:
        file.truncate(ballast.stat().st_size - size)


@on_tmpfs
def test_a_released_queue_migrates_on_a_disk_without_space(small_disk, make_server, workdir):  # noqa: F811
    subprocess.run(["tar", "-xf", RELEASED, "-C", small_disk, "--no-same-owner"], check=True)
    server = make_server(*SMALL, name=str(small_disk / "data"), start=False)
    before = ask(server, ROWS)
    assert before
    for free_kib in (0, 24, 48):
        server.log_path = workdir / f"serve-{free_kib}.log"
        (server.data / "reserve").unlink(missing_ok=True)
        leave_free(small_disk / "ballast", free_kib << 10)
        server.start()
        assert server.get("/readyz").status == 503
        if free_kib == 0:  # the queue is closed, so the server cannot tell whether a key is limited to some sources
            key = {"Authorization": "Bearer tms_any"}
            for response in (server.get("/v1/events", headers=key), server.get("/v1/streams", headers=key),
                             server.append(batch("b"), headers=key), server.get("/v1/events", headers=key, unix=True)):
                assert response.status == 429 and b"keys cannot be verified" in response.body
            assert server.get("/v1/events").status == server.get("/v1/events", unix=True).status == 200
        server.kill()
    assert "the queue is waiting for disk space" in (workdir / "serve-0.log").read_text()
    leave_free(small_disk / "ballast", 0)
    server.start()
    (small_disk / "ballast").unlink()
    wait_for(lambda: server.request("GET", "/api/v1/projects", unix=True).status == 200)
    assert ask(server, ROWS) == before
    server.stop()
    assert verify(server.data)["ok"]


@on_tmpfs
def test_a_conversion_waits_for_space_instead_of_filling_the_disk(small_disk, make_server, workdir):  # noqa: F811
    server = make_server(*SMALL, name=str(small_disk / "data"), start=False)
    client = Client(server.start())
    server.stop()
    make_older(server, 8, 17)
    leave_free(small_disk / "ballast", 5 * MIB)
    server.start()
    wait_for(lambda: "queue_file_oversized" in problems(server) or "cannot shrink" in server.log)
    assert (server.data / "tallyman.sqlite-wal").stat().st_size < MIB
    client.capture()
    (small_disk / "ballast").unlink()
    wait_for(lambda: file_size(server) < 10 * MIB)
    wait_for(lambda: "queue_file_oversized" not in problems(server))
    assert verify(server.data)["ok"]


FILES = {"incremental": 0, "small conversion": 1, "large conversion": 33}
KILLS = [("-wal", "pwrite64", 40), ("", "pwrite64", 4), ("", "ftruncate", 1)]


@pytest.mark.parametrize(("kind", "suffix", "call", "count"), [
    pytest.param(kind, *kill, marks=[] if (kind, kill) == ("small conversion", KILLS[1]) else pytest.mark.slow)
    for kind in FILES for kill in KILLS])
def test_a_kill_while_the_file_shrinks_loses_nothing(make_server, workdir, kind, suffix, call, count):
    server = make_server()
    client = Client(server)
    server.stop()
    # The events go behind pages that are freed later, so that shrinking has to move them.
    edit_database(server, "PRAGMA synchronous=OFF; CREATE TABLE first AS SELECT zeroblob(24 << 20)")
    server.start()
    client.capture_all([page_view(n) for n in range(400)])
    server.stop()
    edit_database(server, "PRAGMA synchronous=OFF; DROP TABLE first")
    if kind != "incremental":
        make_older(server, FILES[kind], 17 + FILES[kind])
    before = ask(server, ROWS)
    killed = make_server(start=False, wrapper=tracer.wrapper(
        workdir / "trace", f"{call}:signal=KILL:when={count}",
        paths=[f"{server.data}/tallyman.sqlite{suffix}"], calls=call))
    killed.start(wait=False)
    assert killed.process.wait(HANG_SECONDS) == -9
    assert verify(server.data)["ok"]
    server.start()
    wait_for(lambda: file_size(server) < (FILES[kind] + 14) * MIB)
    assert ask(server, ROWS) == before
    client.capture()
    assert verify(server.data)["ok"]
