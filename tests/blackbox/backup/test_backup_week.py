"""By default a directory keeps the last backup of each of seven days, and complete backups before incomplete ones."""
import json
import os
import shutil

import pytest
from artifact_world import ENV
from backup_kit import Timeline, append, numbers, upload
from file_systems import mounts  # noqa: F401
from waiting import wait_for

pytestmark = [pytest.mark.no_engine, pytest.mark.costly]


@pytest.fixture
def place(workdir):
    return workdir / "backups"


@pytest.mark.parametrize("keep, kept", [([], [4, 6, 8, 10, *range(11, 18)]), (["--keep", "3"], [15, 16, 17]),
                                        (["--keep", "8"], list(range(10, 18)))])
def test_only_the_default_number_keeps_each_days_last(make_server, place, workdir, keep, kept):
    time = Timeline(make_server, workdir)
    days = [day + hour for day in (0, 1, 2, 3, 4, 50) for hour in (0.1, 0.9)] + [51.1, 51.2, 52.1, 52.2, 52.3]
    for day in days:  # neither a pause nor a jump of the clock counts
        time.backup(day, place, *keep)
    assert numbers(place) == kept
    time.backup(52.4, place, "--keep", "20")
    assert len(numbers(place)) == len(kept) + 1


def test_a_higher_number_that_would_keep_fewer_says_so_first(make_server, place, workdir):
    time = Timeline(make_server, workdir)
    for day in 0, 1, 2, 3, *[4] * 7:
        time.backup(day, place)
    assert "a --keep above 12" in time.backup(4, place, "--keep", "10").stderr and numbers(place) == list(range(1, 13))
    assert time.backup(4, place, "--keep", "13").stderr == "" and numbers(place) == list(range(1, 14))
    time.backup(4, place, "--keep", "7")
    assert numbers(place) == [1, 2, 3, 4, *range(8, 15)]


def test_an_incomplete_backup_replaces_only_incomplete_ones(make_server, place, workdir):
    time = Timeline(make_server, workdir, ENV)
    lost = time.server.data / "uploads" / upload(time.server, workdir, b"content")
    for day in range(3):
        time.backup(day, place)
    lost.rename(workdir / "lost")
    for day in range(2, 12):  # 4 is the first, on the day of 3
        time.backup(day + 0.5, place, code=4)
    assert numbers(place) == [1, 2, 3, *range(7, 14)]
    (workdir / "lost").rename(lost)
    for day in range(12, 19):
        time.backup(day, place)
    assert numbers(place) == list(range(14, 21))


@pytest.mark.privileged
@pytest.mark.parametrize("keep", [[], ["--keep", "7"]])
def test_a_days_extra_backups_make_room_before_any_days_last(mounts, make_server, workdir, keep):  # noqa: F811
    disk = mounts.mount(workdir / "disk", mounts.image("disk", mib=32))
    time, place = Timeline(make_server, workdir), disk / "backups"
    append(time.server, "large", 900_000)
    wait_for(lambda: "deliver: ready" in time.server.log)  # its database is a tenth of each backup
    size = json.loads(time.backup(0, place, "--json").stdout)["bytes"]
    with open(disk / "filler", "wb") as filler:  # room for eight, which seven nightly backups need
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - size * 77 // 10)
    for day in 1, 2, 3, 4, 5, 6.1, 6.2, 6.3, 6.4, 6.5:
        assert time.backup(day, place, *keep).stderr == ""
    assert numbers(place) == [1, 2, 3, 4, 5, 6, 10, 11] and time.problems(6.6) == set()
