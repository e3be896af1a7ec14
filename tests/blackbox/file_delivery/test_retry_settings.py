"""A retry uses the project's current settings, and one refusal holds back only what shares its cause."""

import email.utils
import random
import shutil
import subprocess
import threading
import time

import pytest
from archive_items import COLLECTION
from conftest import BINARY
from fake_archive import Fault, lost_answer
from deleted_files import Files
from file_delivery import running
from warc_packages import warc_files
from waiting import HANG_SECONDS, wait_for
from file_steps import stranded_file

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with running(tmp_path_factory.mktemp("files")) as started:
        yield started


def test_waiting_files_follow_a_new_directory(world):
    old, new = world.directory_project(), world.new_directory()
    world.wait_state(world.accept(old, name="delivered.bin"), "verified")
    away = old.rename(world.workdir / "away")
    files = [world.accept(old, name="a.bin") for _ in range(4)]
    world.wait_state(files[0], "retry_wait")
    wait_for(lambda: all(map(world.delivery, files)))
    printed = world.cli("project", "set", old.name, "--directory", new).stdout
    assert "go to this destination: 4\n" in printed and "stay where they are: 1\n" in printed
    away.rename(old)
    for file in files:
        world.check_delivered(file, new)
    assert len(list(old.glob("*/*.bin"))) == 1


def test_a_parked_file_follows_a_new_directory(world):
    old, new = world.directory_project("--identifier=fixed", "--remote-name={{OBJECT_ID}}"), world.new_directory()
    world.cli("sinks", "pause")
    file = world.accept(old, b"ours")
    (old / "fixed").mkdir()
    (old / "fixed" / file.id).write_text("somebody else's")
    world.cli("sinks", "resume")
    world.wait_state(file, "parked")
    world.cli("project", "set", old.name, "--directory", new)
    wait_for(lambda: world.delivery(file)["state"] == "verified")
    assert (new / "fixed" / file.id).read_bytes() == b"ours"


def test_a_delivered_file_moves_if_it_is_removed_and_retried(world):
    old, new = world.directory_project(), world.new_directory()
    file = world.accept(old, name="a.bin")
    world.wait_state(file, "verified")
    world.cli("project", "set", old.name, "--directory", new)
    shutil.rmtree(old / file.id)
    world.retry(file)
    wait_for(lambda: (new / file.id / "a.bin").exists())
    world.check_delivered(file, new)


def test_a_merged_package_follows_a_new_directory(world):
    content = warc_files(random.Random(1), world.workdir, 1)[0][0]
    options = "--packager mergewarc --package-target 1MiB --package-trigger 1MiB --package-max-wait 1s"
    file, new = stranded_file(world, *options.split(), content=content)
    world.cli("sinks", "resume")
    world.wait_state(file, "verified")
    assert [path.read_bytes() for path in new.glob("*/*.warc.zst")] == [content]


def test_retry_leaves_a_delivered_file_alone(world):
    old, new = world.directory_project(), world.new_directory()
    file = world.accept(old, name="a.bin")
    before = world.wait_state(file, "verified")
    world.cli("project", "set", old.name, "--directory", new)
    world.retry(file)
    wait_for(lambda: not list((world.data / "requests").iterdir()))
    wait_for(lambda: "retry_pending" not in world.delivery(file))
    assert world.delivery(file) == before
    assert not list(new.iterdir())


def test_a_corrected_collection_frees_the_whole_project(world):
    project = world.archive_project(metadata={"collection": "test_colection"})
    files = [world.accept(project)]
    assert COLLECTION in world.wait_state(files[0], "parked")["error"]
    files += [world.accept(project) for _ in range(4)]
    wait_for(lambda: world.rows("SELECT count(*) FROM deliveries WHERE project = ?", project.name) == [(5,)])
    world.cli("project", "set", project.name, "--metadata", "collection=test_collection")
    world.wait_state(world.accept(project), "verified", timeout=20)
    world.cli("park", "retry", "--all", "--project", project.name)
    for file in files:
        world.wait_state(file, "verified", timeout=20)
        world.is_there(file)
        assert world.archive.items[file.item].sent_metadata["collection"] == "test_collection"


def test_a_retry_requested_during_an_attempt_applies_after_it(world):
    project, respond = world.archive_project(), threading.Event()
    world.archive.faults.append(Fault(key="logo.png", code="InvalidArgument", delay=respond))
    file = world.accept(project, b"text", "logo.png")
    world.wait_state(file, "sending")
    world.cli("project", "set", project.name, "--remote-name", "{{FILENAME}}.txt")
    world.cli("park", "retry", file.id)
    respond.set()
    world.wait_state(file, "verified", timeout=20)
    assert world.archive.stored()[file.item, "logo.png.txt"].data == b"text"


def test_a_file_whose_response_was_lost_is_not_sent_under_a_second_name(world):
    project, respond = world.archive_project(), threading.Event()
    world.archive.faults.append(lost_answer(key="once.bin", delay=respond))
    file = world.accept(project, name="once.bin")
    world.wait_state(file, "sending")
    world.cli("project", "set", project.name, "--remote-name", "twice.bin")
    world.retry(file)
    respond.set()
    world.wait_state(file, "verified")
    assert {key for key in world.archive.stored() if key[0] == file.item} == set(file.keys)


@pytest.mark.no_asan
@pytest.mark.parametrize(
    ("calls", "path"),
    [
        ("fsync", "packages/.part-{package}.plan.json"),
        ("/^rename", "packages/.part-{package}.plan.json"),
        ("/^unlink", "requests/{file}.retry"),
    ],
)
def test_a_crash_while_the_plan_is_replaced_loses_nothing(workdir, calls, path):
    with running(workdir) as own:
        file, new = stranded_file(own)
        [(package,)] = own.rows("SELECT package_id FROM packages")
        assert own.server.stop() == 0
        (own.data / "requests" / f"{file.id}.retry").touch()
        watched = own.data / path.format(package=package, file=file.id)
        strace = ["strace", "-f", "-P", watched, "-e", f"inject={calls}:signal=KILL"]
        deliver = ["timeout", str(HANG_SECONDS), BINARY, "deliver", "--data", own.data]
        crash = subprocess.run([*strace, *deliver], capture_output=True, text=True, check=False)
        assert "killed by SIGKILL" in crash.stderr
        own.verify()
        own.server.start()
        own.cli("sinks", "resume")
        own.check_delivered(file, new)


def test_an_item_taken_offline_is_parked_alone(world):
    project = world.archive_project()
    world.archive.faults.append(Fault(code="AccessDenied", resource="This item has been taken offline"))
    assert "has taken the item offline" in world.wait_state(world.accept(project), "parked")["error"]
    world.wait_state(world.accept(project), "verified", timeout=20)


def test_a_halted_task_is_shown_at_once(world):
    halted = Fault(on="METADATA", skip=1, times=10**6, status=200, body='{"has_redrow":true,"tasks":[{}]}')
    world.archive.faults.append(halted)
    file = world.accept(world.archive_project())
    wait_for(lambda: "has halted" in (world.delivery(file).get("error") or ""))
    assert world.server.get("/api/v1/status", unix=True).json["artifacts"]["delivery"]["late"] == 1
    wait_for(lambda: world.metrics()["tallyman_files_late"] == 1)
    world.archive.faults.clear()
    world.wait_state(file, "verified")


@pytest.mark.parametrize(
    ("request_kind", "skip", "status", "retry_after", "seconds"),
    [
        ("PUT", 0, 429, "3600", 3600),
        ("PUT", 0, 429, "soon", 60),
        ("LIMIT", 0, 503, "999999999", 21600),
        ("METADATA", 1, 429, "date", 7200),
    ],
)
def test_rate_limits_hold_every_archive_project(world, request_kind, skip, status, retry_after, seconds):
    until = time.time() + seconds
    if retry_after == "date":
        retry_after = email.utils.formatdate(until, usegmt=True)
    world.archive.faults.append(Fault(request_kind, skip=skip, status=status, headers=[("Retry-After", retry_after)]))
    first = world.accept(world.archive_project())
    held = "SELECT 1 FROM holds WHERE scope = 'far_end' AND until_ms / 1000 - ? BETWEEN -2 AND 50"
    wait_for(lambda: world.rows(held, until))
    second = world.accept(world.archive_project())
    world.wait_state(world.accept(world.directory_project()), "verified")
    assert world.asked(second) == []
    world.retry(first)
    for file in (first, second):
        world.wait_state(file, "verified")


def test_only_another_place_is_reported_as_a_change_of_destination(world):
    place = world.directory_project()
    world.wait_state(world.accept(place, name="a.bin"), "verified")
    moves = {("--directory", place): False, ("--directory", f"{place}/"): False, ("--sink", "directory"): False,
             ("--directory", place, "--retention", "9d"): False, ("--directory", world.new_directory()): True}
    for options, expected in moves.items():
        output = world.cli("project", "set", place.name, "--dry-run", *options).stdout
        assert ("delivered files that stay where they are: 1" in output) == expected, options


def test_a_hold_ends_with_the_deletion_of_the_file_that_caused_it(make_server, workdir):
    files = Files(make_server(env={"TALLYMAN_ENGINE": "off"}), workdir)
    files.place.rmdir()
    file = files.wait_state(files.upload(), "retry_wait")
    files.remove(file, "?unverified=true")
    files.place.mkdir()
    new = files.upload()
    wait_for(lambda: "files_held" in files.problems() or (files.place / new.id).exists())
    assert "files_held" not in files.problems()
