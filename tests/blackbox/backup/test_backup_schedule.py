"""`backup DIR --every` waits for the server, goes by the directory's latest backup, and reports failures."""
import contextlib
import json
import subprocess

import pytest
from backup_kit import problems, run
from conftest import BINARY
from waiting import wait_for


@contextlib.contextmanager
def schedule(server, place, every):
    log = place.parent / "schedule.log"
    with log.open("w") as file:
        process = subprocess.Popen([BINARY, "backup", place, "--data", server.data, "--every", every],
                                   stdout=file, stderr=file)
    try:
        yield log.read_text
    finally:
        process.kill()
        process.wait()


def latest(place):
    return max((int(tree.name[5:]) for tree in place.glob("tree-*")), default=0)


@pytest.mark.costly
def test_it_starts_with_a_new_server_and_a_restart_makes_no_extra_backup(make_server, workdir):
    server, place = make_server(start=False), workdir / "backups"
    with schedule(server, place, "1d") as output:
        wait_for(lambda: "waiting for a server" in output())
        assert not place.exists()
        server.start()
        wait_for(lambda: "backup 1 of" in output())
        assert ", verified" in output()
    assert json.loads((server.data / "last-local-backup").read_text())["stale_ms"] == 2 * 86400_000
    with schedule(server, place, "1d") as output:
        wait_for(lambda: "the next backup is due at" in output())
        assert latest(place) == 1
    run("verify", "--backup", place)


@pytest.mark.no_engine
def test_a_failure_shows_in_the_status_until_a_run_succeeds(server, workdir):
    place = workdir / "backups"
    place.mkdir()
    (place / "stranger").touch()
    with schedule(server, place, "1s"):
        wait_for(lambda: ("backup_failing", "local") in problems(server))
        (place / "stranger").unlink()
        wait_for(lambda: latest(place) >= 2 and ("backup_failing", "local") not in problems(server))
