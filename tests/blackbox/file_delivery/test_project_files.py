"""A project's deletion removes its local files, but never one that the destination lacks."""
import shutil

import pytest
from artifact_world import ENV
from deleted_files import FLAGS, Files
from disk_site import merging, warc
from mutation_client import delete_as_in_earlier_releases
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


@pytest.fixture
def files(make_server, workdir):
    return Files(make_server(*FLAGS, env=ENV), workdir)


def delete(files, check=0, seconds=HANG_SECONDS):
    return files.cli("project", "delete", files.name, "--yes", "--wait", seconds, check=check)


def ask(files):
    return files.request("DELETE", f"/api/v1/projects/{files.name}")


def test_the_files_go_and_their_destination_and_receipts_stay(files, workdir):
    other = Files(files.server, workdir)
    own, foreign = [files.verified(), files.verified()], other.verified()
    question = files.cli("project", "delete", files.name, check=2).stderr
    assert "its files (2), and their local copies (2, with 9600 bytes)" in question
    delete(files)
    for file in own:
        assert file.traces(files.server.data) == [] and (files.place / file.id / file.name).read_bytes() == file.content
        assert files.server.get(f"/api/v1/receipts/{file.id}").status == 200 and files.show(file)["deleted_at"]
    assert other.is_intact(foreign) and files.problems() == {}
    files.cli("verify")


def test_a_copy_that_the_destination_lacks_is_kept_and_listed(files):
    missing, changed, intact = (files.verified() for _ in range(3))
    shutil.rmtree(files.place / missing.id)
    (files.place / changed.id / changed.name).write_bytes(b"other")
    wait_for(lambda: "are kept: 2" in ask(files).json.get("last_error", ""), lambda: ask(files).body)
    assert "park list --kept" in delete(files, check=1, seconds=0).stdout
    listed = files.cli("park", "list", "--kept").stdout
    assert [file.id in listed for file in (missing, changed, intact)] == [True, True, False]
    assert files.is_intact(missing) and files.is_intact(changed) and intact.traces(files.server.data) == []
    wait_for(lambda: {"deletion_failing", "file_copy_missing", "file_copy_changed"} <= files.problems().keys())

    files.cli("park", "retry", missing.id)
    files.cli("artifact", "delete", changed.id, "--yes")
    delete(files)
    assert (files.place / missing.id / missing.name).read_bytes() == missing.content
    assert missing.traces(files.server.data) == changed.traces(files.server.data) == []
    wait_for(lambda: files.problems() == {})


@pytest.mark.parametrize("resent", [False, pytest.param(True, marks=pytest.mark.costly)])
def test_a_merged_package_that_its_destination_has_lost_can_be_deleted(files, resent):
    files.set(*merging())
    members = [files.wait_state(files.upload(warc(mib)), "pending") for mib in (0.01, 0.02, 0.03)]
    files.set("--package-max-wait", "1s")
    files.wait_state(members[0], "verified")
    shutil.rmtree(files.place)
    assert files.ask(members[1], "?unverified=true").status == 409, "its project is not deleted"
    wait_for(lambda: "are kept: 3" in ask(files).json.get("last_error", ""), lambda: ask(files).body)
    if resent:
        files.cli("park", "retry", members[0].id)
        wait_for(lambda: "sent again are kept: 3" in ask(files).json.get("last_error", ""), lambda: ask(files).body)
    refused = files.cli("artifact", "delete", members[1].id, "--yes", check=1).stderr
    assert "all files of its merged package (3)" in refused and all(map(files.is_intact, members))

    files.cli("artifact", "delete", members[1].id, "--yes", "--unverified")
    delete(files)
    for file in members:
        assert file.traces(files.server.data) == [] and files.show(file)["deleted_at"]
    assert not list((files.server.data / "packages").glob("*.*")) and not files.place.exists()
    wait_for(lambda: files.problems() == {}, files.problems)
    files.cli("verify")


def test_files_that_consumers_have_collected_do_not_hold_it_up(files):
    files.set("--consumers-remove")
    file = files.verified()
    shutil.rmtree(files.place / file.id)
    delete(files)
    assert file.traces(files.server.data) == []


def test_a_deletion_that_an_earlier_release_began_deletes_no_file(files):
    old = files.verified()
    delete_as_in_earlier_releases(files.server, files.name)
    files.cli("project", "create", files.name, "--no-require-key", "--no-require-checksum", "--directory", files.place)
    new = files.verified()
    assert "its files (1)" in delete(files).stderr
    assert files.is_intact(old) and new.traces(files.server.data) == []


def test_an_older_backup_brings_the_project_back_with_its_files(files, make_server, workdir):
    file, deleted = files.verified(), files.verified()
    files.cli("backup", workdir / "backup")
    files.remove(deleted)
    delete(files)
    files.cli("backup", workdir / "backup")
    assert files.server.stop() == 0
    shutil.rmtree(files.server.data)
    files.cli("restore", workdir / "backup", "--number", 1)
    files.server.start()
    files.finish(deleted)
    assert files.is_intact(file)
