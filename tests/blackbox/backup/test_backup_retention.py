"""A directory keeps seven backups, a lower --keep makes room safely, and a refusal stands."""
import json
import os
import shutil

import pytest
from artifact_world import ENV
from backup_kit import Timeline, append, numbers, problems, run, upload
from backup_world import flip
from file_systems import mounts  # noqa: F401
from mutation_client import Client
from waiting import wait_for

no_engine = pytest.mark.no_engine


@pytest.fixture
def place(workdir):
    return workdir / "backups"


def fill(disk):
    with open(disk / "filler", "ab", buffering=0) as file:
        for size in 1 << 20, 1 << 10:
            with pytest.raises(OSError):
                while True:
                    file.write(bytes(size))


@no_engine
def test_seven_are_kept_unless_the_directory_was_told_otherwise(make_server, place, workdir):
    time = Timeline(make_server, workdir)
    server = time.server
    for _ in range(9):
        report = json.loads(time.backup(0.5, place, "--json").stdout)
    assert (report["keep"], numbers(place)) == (7, [3, 4, 5, 6, 7, 8, 9])
    server.cli("backup", place, "--keep", "1", check=0)
    server.cli("backup", place, check=0)
    assert numbers(place) == [11]


@no_engine
def test_a_refusal_stands_after_new_events_have_made_up_the_count(server, place, workdir):
    client = Client(server)
    server.stop()
    older = (server.data / "tallyman.sqlite").read_bytes()
    server.start()
    client.capture()
    server.stop()
    server.cli("backup", place, check=0)
    (server.data / "tallyman.sqlite").write_bytes(older)
    (server.data / "queue-mark").unlink()
    server.start()
    assert "lacks captured events" in server.cli("backup", place, check=1).stderr
    client.capture_all([{"event": "e"}] * 3)
    for _ in range(2):
        message = server.cli("backup", place, check=1).stderr
        assert "an earlier run" in message and "--replace" in message and numbers(place) == [1]

    server.cli("backup", workdir / "elsewhere", check=0)
    shutil.copytree(place, workdir / "same")
    run("restore", place, "--data", workdir / "restored")
    run("backup", workdir / "same", "--data", workdir / "restored")
    server.cli("backup", place, "--replace", check=0)
    server.cli("backup", place, check=0)
    assert numbers(place) == [1, 2, 3] and not any(server.data.glob("backup-refused*"))


@pytest.fixture
def full(mounts, make_server, workdir):  # noqa: F811
    """A server, its database as it was before the last event, and four backups on a disk without a free block."""
    disk = mounts.mount(workdir / "disk", mounts.image("disk", mib=32))
    server = make_server()
    client = Client(server)
    server.stop()
    older = (server.data / "tallyman.sqlite").read_bytes()
    server.start()
    client.capture()
    for number in range(4):
        append(server, f"batch{number}", 100_000 if number == 0 else 0)
        server.cli("backup", disk / "backups", check=0)
    fill(disk)
    return server, disk / "backups", older


@pytest.mark.privileged
@pytest.mark.parametrize("engine", [pytest.param(False, marks=no_engine), pytest.param(True, marks=pytest.mark.costly)])
def test_a_disk_that_holds_three_gets_a_backup_every_night(mounts, make_server, workdir, engine):  # noqa: F811
    disk = mounts.mount(workdir / "disk", mounts.image("disk", mib=32))
    server, place = make_server(), disk / "backups"
    for n in range(3):
        append(server, f"large{n}", 900_000)  # each backup has its own copy of the open generation
    Client(server).capture()
    if engine:
        server.settle()
    size = json.loads(server.cli("backup", place, "--json", check=0).stdout)["bytes"]
    with open(disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - size * 11 // 4)
    for night in range(2, 7):
        done = server.cli("backup", place, "--json", check=0)
        assert json.loads(done.stdout)["keep"] == 7 and numbers(place) == list(range(max(1, night - 2), night + 1))
        assert ("room for only 3 backups" in done.stderr) == (night > 3)
    wait_for(lambda: ("backup_impaired", "local") in problems(server))
    run("verify", "--backup", place)

    (disk / "filler").unlink()
    server.cli("backup", place, check=0)
    assert numbers(place) == [4, 5, 6, 7]
    wait_for(lambda: ("backup_impaired", "local") not in problems(server))


@no_engine
@pytest.mark.privileged
def test_no_backup_goes_for_one_that_would_not_fit(full):
    server, place, _ = full
    for n in range(5):
        append(server, f"more{n}", 900_000)
    assert "even without the older ones" in server.cli("backup", place, check=1).stderr
    assert numbers(place) == [1, 2, 3, 4]


@no_engine
@pytest.mark.privileged
def test_making_room_spares_the_latest_intact_backup(full):
    server, place, _ = full
    for number in 2, 3, 4:
        flip(place / f"tree-00000{number}/tallyman.sqlite", at=-1)
    server.cli("backup", place, check=0)
    assert numbers(place) == [1, 4, 5]


@no_engine
@pytest.mark.privileged
def test_making_room_spares_the_backup_before_a_replace(full):
    server, place, older = full
    server.stop()
    (server.data / "tallyman.sqlite").write_bytes(older)
    (server.data / "queue-mark").unlink()
    server.cli("backup", place, "--replace", check=0)
    for _ in range(4):
        server.cli("backup", place, check=0)
    assert numbers(place)[0] == 4 and 5 not in numbers(place)


@no_engine
@pytest.mark.privileged
def test_old_backups_make_room_on_the_disk_of_the_data(mounts, make_server, workdir):  # noqa: F811
    disk = mounts.mount(workdir / "disk", mounts.image("disk", mib=48))
    server, place = make_server("--generation-bytes", "6MiB", name="disk/data"), disk / "backups"
    client = Client(server)
    client.capture()
    # A server's first event raises the space that backups leave free. They learn of it within a second.
    note = server.data / "reserve/files"
    wait_for(lambda: note.exists() and note.read_text().endswith(" 1\n"))
    for n in range(5):
        append(server, f"large{n}", 900_000)
    for _ in range(7):
        done = server.cli("backup", place, check=0)
    assert "has room for only" in done.stderr and 2 <= len(numbers(place)) < 7 and numbers(place)[-1] == 7
    assert client.capture()


@no_engine
@pytest.mark.privileged
def test_a_number_that_was_chosen_is_not_lowered(full):
    server, place, _ = full
    (place.parent / "filler").unlink()
    server.cli("backup", place, "--keep", "5", check=0)
    fill(place.parent)
    assert "does not fit beside 5: pass --keep 4" in server.cli("backup", place, check=1).stderr
    assert numbers(place) == [1, 2, 3, 4, 5]


@no_engine
@pytest.mark.privileged
def test_a_full_disk_names_the_lower_keep_that_makes_room(full):
    server, place, _ = full
    assert "does not fit beside 4: pass --keep 3" in server.cli("backup", place, "--keep", "7", check=1).stderr
    assert numbers(place) == [1, 2, 3, 4]
    server.cli("backup", place, "--keep", "2", check=0)
    server.cli("backup", place, check=0)
    assert numbers(place) == [5, 6]
    run("verify", "--backup", place)


@no_engine
@pytest.mark.privileged
@pytest.mark.parametrize("lost", ["events", "history"])
def test_a_lower_keep_removes_nothing_after_a_loss(full, lost):
    server, place, older = full
    server.stop()
    if lost == "events":
        (server.data / "tallyman.sqlite").write_bytes(older)
        (server.data / "queue-mark").unlink()
    else:
        shutil.copy(place / "tree-000001/journal/tail.ndjson", server.data / "journal")
    server.start()  # the padding now hides that the history is shorter
    for keep in [], ["--keep", "1"]:
        message = server.cli("backup", place, *keep, check=1).stderr
        assert "no backup was removed" in message and "--replace" in message and numbers(place) == [1, 2, 3, 4]
    server.cli("backup", place, "--keep", "1", "--replace", check=0)
    assert numbers(place) == [4, 5]


@no_engine
@pytest.mark.privileged
def test_a_lower_keep_spares_the_latest_intact_backup(full):
    server, place, _ = full
    for number in 3, 4:
        flip(place / f"tree-00000{number}/tallyman.sqlite", at=-1)
    for n in range(5):  # more than two removed backups make room for
        append(server, f"more{n}", 900_000)
    server.cli("backup", place, "--keep", "1", check=1)
    assert numbers(place) == [2, 4]
    run("verify", "--backup", place, "--number", 2)


@pytest.mark.parametrize("linked", ["store", "part", ""])
def test_a_link_to_the_engines_data_makes_a_backup_incomplete(server, place, workdir, linked):
    Client(server).capture()
    server.settle()
    server.stop()
    server.cli("backup", workdir / "whole", check=0)
    data = server.data / "engine/data"
    path = next(data.glob("store/*/*/20*")) if linked == "part" else data / linked
    path.rename(workdir / "moved")
    path.symlink_to(workdir / "moved")
    cause = f"{path.relative_to(server.data)} is a symbolic link"
    done = server.cli("backup", place, check=4)
    assert cause in done.stderr and done.stdout.splitlines()[0].endswith("incomplete")
    run("restore", place, "--data", workdir / "restored", code=4)
    assert cause in server.cli("backup", workdir / "whole", check=1).stderr and numbers(workdir / "whole") == [1]


@no_engine
def test_a_linked_delivery_record_makes_a_backup_incomplete(make_server, place, workdir):
    server = make_server(env=ENV)
    upload(server, workdir, b"content")
    server.stop()
    (server.data / "proofs").mkdir(exist_ok=True)
    (workdir / "moved").write_text("{}")
    os.symlink(workdir / "moved", server.data / "proofs" / f"{'a' * 64}.json")
    assert "is a symbolic link" in server.cli("backup", place, check=4).stderr
