"""{{UPLOAD.KEY}} in `identifier` names a folder from the upload's metadata."""
import random
import shutil

import pytest
from file_delivery import running
from warc_packages import warc_files
from file_steps import hashed, put, restore, stranded_file
from waiting import wait_for

pytestmark = pytest.mark.no_engine

BY_USER = "--require-key", "--identifier={{UPLOAD.user}}", "--remote-name={{OBJECT_ID}}-{{FILENAME}}"
MERGE = "--packager=mergewarc", "--package-target=1MiB", "--package-trigger=1MiB", "--package-max-wait=1s"


@pytest.fixture
def world(workdir):
    with running(workdir) as started:
        yield started


def wait_state(world, file, state):
    return wait_for(lambda: (found := world.delivery(file)).get("state") == state and found)


def check_folder(world, file, place, folder):
    assert wait_state(world, file, "verified")["identifier"] == folder
    assert list(place.glob(f"*/{file.id}-a.txt")) == [place / folder / f"{file.id}-a.txt"]


def test_plain_values_are_kept_and_others_are_hashed(world):
    place = world.directory_project(*BY_USER)
    expected = [(put(world, place, f"user={value}", "users=x"), value) for value in ("42", "42", "a_b-c", "x" * 64)]
    expected += [(put(world, place, f"user={value}"), hashed(value))
                 for value in ("Ann", "../42", "", "x" * 65, "é=,\n", "x" * 4602)]
    expected.append((put(world, place, "User=42"), hashed("")))
    for file, folder in expected:
        check_folder(world, file, place, folder)


def test_unsafe_settings_are_refused_also_later(world):
    place = world.directory_project(*BY_USER)
    for options, cause in [
        (["--no-require-key"], "needs require_key"),
        (MERGE, "packager mergewarc"),
        (["--sink=internet_archive", f"--credentials-file={world.workdir}/keys"], "names are permanent"),
        (["--identifier={{UPLOAD.team}}-{{UPLOAD.user}}"], "between two"),
        (["--identifier={{UPLOAD.user}}-{{FILENAME}}"], "and the file name"),
        (["--identifier={{UPLOAD.user}}" + "x" * 136], "1 to 200"),
        (["--identifier=" + "{{UPLOAD.a}}." * 9], "too long"),
        (["--identifier={{UPLOAD.}}"], "is not a placeholder"),
        (["--remote-name={{FILENAME}}"], "would collide"),
        (["--remote-name={{OBJECT_ID}}{{UPLOAD.user}}"], "only in identifier"),
    ]:
        assert cause in world.server.cli("project", "set", place.name, *options, check=1).stderr
    world.cli("project", "set", place.name, "--no-require-key", "--identifier={{OBJECT_ID}}")


@pytest.mark.integration
def test_the_folder_survives_a_retry_a_rebuilt_index_and_a_restore(world):
    old, new = world.directory_project(*BY_USER), world.new_directory()
    old.rmdir()
    file = put(world, old, "user=42", "team=red")
    wait_state(world, file, "retry_wait")
    world.cli("project", "set", old.name, "--directory", new, "--identifier={{UPLOAD.team}}.{{UPLOAD.user}}")
    world.cli("park", "retry", file.id)
    check_folder(world, file, new, "red.42")

    world.cli("project", "set", old.name, *BY_USER)
    assert world.server.stop() == 0
    for path in world.data.glob("delivery.sqlite*"):
        path.unlink()
    world.server.start()
    check_folder(world, file, new, "red.42")

    world.cli("sinks", "pause")
    waiting = put(world, old, "user=7")
    restore(world)
    shutil.rmtree(new / "red.42")
    world.server.start()
    world.cli("sinks", "resume")
    wait_for(lambda: list(new.glob(f"*/{file.id}-a.txt")))
    check_folder(world, file, new, "42")  # sent again, and so with the current settings
    check_folder(world, waiting, new, "7")


@pytest.mark.integration
def test_damaged_metadata_parks_the_file(world):
    place = world.directory_project("--require-key", *MERGE[:-1], "--package-max-wait=24h")
    file = put(world, place, "user=42")
    wait_for(lambda: world.delivery(file))  # indexed, but not yet planned
    info = world.data / "uploads" / f"{file.id}.info"
    original = info.read_bytes()
    info.write_text("damaged")
    world.cli("project", "set", place.name, "--packager=identity", *BY_USER)
    wait_for(lambda: "missing or damaged" in world.cli("park", "list", "--json").stdout)
    assert not any(place.iterdir())
    info.write_bytes(original)
    world.cli("park", "retry", file.id)
    check_folder(world, file, place, "42")


@pytest.mark.integration
def test_ledger_parts_and_earlier_merged_packages_go_to_no_users_folder(world):
    merged, place = stranded_file(world, *MERGE, content=warc_files(random.Random(1), world.workdir, 1)[0][0])
    world.cli("project", "set", merged.project.name, "--packager=identity", *BY_USER)
    world.cli("sinks", "resume")
    assert wait_state(world, merged, "verified")["identifier"] == "_shared"

    place = world.directory_project(*BY_USER, "--retention=1s", "--metadata-retention=1s", "--release-grace=1s")
    file = put(world, place, "user=_shared")
    check_folder(world, file, place, hashed("_shared"))
    world.cli("release", file.id)
    assert [part.parent.name for part in wait_for(lambda: list(place.glob("*/*ledger-*")))] == ["_shared"]
