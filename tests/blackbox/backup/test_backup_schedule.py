"""`backup DIR --every` waits for the server, goes by the directory's latest backup, and reports failures."""
import json
import shutil

import pytest
from backup_kit import Timeline, append, numbers, only_record, problems, run, schedule
from waiting import wait_for


def latest(place):
    return max(numbers(place), default=0)


@pytest.mark.costly
def test_it_starts_with_a_new_server_and_a_restart_makes_no_extra_backup(make_server, workdir):
    server, place = make_server(start=False), workdir / "backups"
    with schedule(server, place, "1d") as output:
        wait_for(lambda: "waiting for a server" in output())
        assert not place.exists()
        server.start()
        wait_for(lambda: "backup 1 of" in output())
        assert ", verified" in output()
    assert json.loads(only_record(server.data).read_text())["stale_ms"] == 2 * 86400_000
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


@pytest.mark.no_engine
def test_the_backup_of_another_instance_does_not_count(server, workdir):
    place = workdir / "backups"
    append(server, "a")
    server.cli("backup", place, check=0)
    server.stop()
    shutil.rmtree(server.data)
    with schedule(server, place, "1d") as output:
        server.start()
        wait_for(lambda: "is due at" in output() or ("backup_failing", "local") in problems(server))
        assert "does not continue backup 1" in output() and numbers(place) == [1]


@pytest.mark.no_engine
def test_a_backup_without_a_signing_key_is_its_periods(server, workdir):
    place = workdir / "backups"
    (server.data / "head.key").unlink()
    server.cli("backup", place, check=0)
    with schedule(server, place, "1d") as output:
        wait_for(lambda: "is due at" in output() or latest(place) > 1)
        assert numbers(place) == [1]


@pytest.mark.no_engine
def test_a_backup_without_the_engines_data_is_its_periods(make_server, workdir):
    time, place = Timeline(make_server, workdir), workdir / "backups"
    (time.server.data / "engine/data").mkdir(parents=True)
    (time.server.data / "engine/data/rows").touch()
    assert [time.wake(day, place, "1d") for day in (0.1, 0.2, 1.0, 1.2)] == [True, False, False, True]
    assert time.problems(1.3) == {("backup_failing", "backups")}


@pytest.mark.no_engine
def test_a_machine_that_wakes_up_makes_the_overdue_backup(make_server, workdir):
    time, place = Timeline(make_server, workdir), workdir / "backups"
    with schedule(time.server, place, "1d", time.env) as output:
        wait_for(lambda: "backup 1 of" in output())
        time.clock.set(3)  # the monotonic clock stands still
        wait_for(lambda: "backup 2 of" in output())


@pytest.mark.no_engine
def test_the_status_follows_a_changed_interval_and_the_end_of_a_schedule(make_server, workdir):
    time, place, stale = Timeline(make_server, workdir), workdir / "backups", {("backup_stale", "backups")}
    assert time.wake(0, place, "30m") and time.problems(0.03) == set() and time.problems(0.05) == stale
    assert not time.wake(0.05, place, "7d") and time.problems(13.9) == set() and time.problems(14.1) == stale
    assert time.wake(15, place, "7d")
    time.backup(16, place)  # by hand, beside that schedule
    assert time.problems(23) == set() and time.wake(24, place, "30m")
    time.backup(24.5, place)
    assert time.problems(26.4) == set() and time.problems(26.6) == stale
