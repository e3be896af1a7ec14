"""A project's deletion removes its local files, but never one that the destination lacks."""
import json
import shutil

import pytest
from artifact_world import ENV
from deleted_files import FLAGS, Files
from disk_site import merging, warc
from mutation_client import delete_as_in_earlier_releases
from waiting import HANG_SECONDS, wait_for
from wrong_clock import restart_with_clock

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


@pytest.fixture
def files(make_server, workdir):
    return Files(make_server(*FLAGS, env=ENV), workdir)


def delete(files, *options, check=0, seconds=HANG_SECONDS):
    return files.cli("project", "delete", files.name, "--yes", "--wait", seconds, *options, check=check)


def question(files, *options):
    return files.cli("project", "delete", files.name, *options, check=2).stderr


def wait_kept(files, count):
    wait_for(lambda: f"are kept: {count};" in ask(files).json.get("last_error", ""), lambda: ask(files).body)


def create_again(files):
    files.cli("project", "create", files.name, "--no-require-key", "--no-require-checksum", "--directory", files.place)


def ask(files):
    return files.request("DELETE", f"/api/v1/projects/{files.name}")


def test_the_files_go_and_their_destination_and_receipts_stay(files, workdir):
    other = Files(files.server, workdir)
    own, foreign = [files.verified(), files.verified()], other.verified()
    assert "its files (2), and their local copies (2, with 9600 bytes)" in question(files)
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
    create_again(files)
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


def test_a_copy_at_the_last_destination_suffices_and_the_others_can_be_sent_there(files, workdir):
    moved, lost = [files.verified() for _ in range(4)], files.verified()
    last = files.place.rename(workdir / "last")
    shutil.rmtree(last / lost.id)
    files.set("--directory", last)
    wait_kept(files, 1)
    assert lost.id in files.cli("park", "list", "--kept", "--project", files.name).stdout
    assert [file.traces(files.server.data) for file in moved] == [[]] * 4 and files.is_intact(lost)
    files.cli("park", "retry", "--all", "--kept", "--project", files.name)
    delete(files)
    assert (last / lost.id / lost.name).read_bytes() == lost.content and not files.place.exists()


def test_a_deletion_checks_again_at_once_when_it_is_told_where_the_files_are(make_server, workdir):
    files = Files(make_server(*FLAGS, env={**ENV, "TALLYMAN_DELIVERY_BACKOFF_MS": "3600000"}), workdir)
    files.verified()
    moved = files.place.rename(workdir / "moved")
    wait_kept(files, 1)
    wait_for(lambda: "project set PROJECT --directory" in str(files.problems().get("file_purge_blocked")))
    files.set("--directory", moved)
    delete(files)


def test_the_settings_for_files_can_be_changed_until_the_deletion_ends(files, workdir):
    collected, lost = files.verified(), files.verified()
    shutil.rmtree(files.place / collected.id)
    (files.place / lost.id / lost.name).write_bytes(b"other")
    wait_kept(files, 2)
    assert "being deleted" in files.cli("project", "set", files.name, "--name", "x", check=1).stderr
    assert "no such project" in files.cli("project", "set", "absent", "--consumers-remove", check=1).stderr
    files.set("--consumers-remove")
    wait_kept(files, 1)
    (workdir / "new").mkdir()
    files.set("--directory", workdir / "new")
    files.cli("park", "retry", lost.id)
    delete(files)
    assert (workdir / "new" / lost.id / lost.name).read_bytes() == lost.content
    assert "no such project" in files.cli("project", "set", files.name, "--consumers-remove", check=1).stderr


@pytest.mark.parametrize("merged", [False, True])
def test_the_kept_copies_are_discarded_after_a_question_that_counts_them(files, workdir, merged):
    other = Files(files.server, workdir).verified()
    if merged:
        files.set(*merging())
    own = [files.upload(warc(0.01 * n)) for n in (1, 2, 3)]
    if merged:
        for file in own:
            files.wait_state(file, "pending")
        files.set("--package-max-wait", "1s")
    for file in own:
        files.wait_state(file, "verified")
    shutil.rmtree(files.place)
    wait_kept(files, 3)
    assert "--discard-kept" in files.problems()["deletion_failing"]["detail"]
    assert "keeps the local copies that the destination has failed to confirm (3)" in question(files)
    asked = question(files, "--discard-kept")
    assert "deletes the local copies that the destination has failed to confirm (3)" in asked
    assert all(map(files.is_intact, own))

    delete(files, "--discard-kept")
    assert [file.traces(files.server.data) for file in own] == [[]] * 3 and files.is_intact(other)
    wait_for(lambda: files.problems() == {}, files.problems)
    files.cli("verify")


def test_the_question_counts_files_that_were_given_up_before_their_delivery(files):
    files.verified()
    files.cli("sinks", "pause")
    file = files.wait_state(files.upload(), "pending")
    (files.place / file.id).touch()
    files.cli("sinks", "resume")
    files.wait_state(file, "parked")
    files.cli("park", "give-up", file.id)
    wait_for(lambda: "its files (2), and their local copies (1, with 4800 bytes)" in question(files))
    assert "given-up files that were never delivered (1, with 4800 bytes)" in question(files)
    delete(files)
    assert file.traces(files.server.data) == []


def test_a_copy_that_is_unconfirmed_since_a_restore_is_kept_until_a_review(files, workdir):
    files.set("--consumers-remove")
    file = files.verified()
    files.cli("backup", workdir / "backup")
    assert files.server.stop() == 0
    for folder in files.server.data, files.place / file.id:
        shutil.rmtree(folder)
    files.cli("restore", workdir / "backup")
    files.server.start()
    files.cli("sinks", "resume")
    wait_for(lambda: "file_copy_missing" in files.problems())
    wait_kept(files, 1)
    assert files.is_intact(file)
    files.cli("sinks", "resume", "--reviewed")
    delete(files)


@pytest.mark.parametrize("ahead_until", ["upload", "deletion"])
def test_a_clock_that_was_set_back_stops_neither_a_deletion_nor_the_next_project(files, ahead_until):
    early = files.verified()
    restart_with_clock(files.server, 86400)
    late = files.verified()
    if ahead_until == "deletion":
        delete(files)
    restart_with_clock(files.server, 0)
    delete(files)
    for _ in range(2):
        create_again(files)
        new = files.verified()
        key = files.cli("key", "create", files.name, "--scopes", "deliveries:read", "--json").stdout
        listed = files.request("GET", "/api/v1/deliveries", key=json.loads(key)["token"]).json["deliveries"]
        assert [row["object_id"] for row in listed] == [new.id] and files.is_intact(new)
        assert not files.show(new)["local"].get("purge_at"), "the earlier deletion does not end its retention"
        assert "its files (1)" in delete(files).stderr
        assert [file.traces(files.server.data) for file in (early, late, new)] == [[]] * 3
    files.cli("verify")


def test_a_file_that_cannot_be_told_from_those_of_an_earlier_project_is_refused(files):
    restart_with_clock(files.server, 86400)
    old = files.verified()
    delete_as_in_earlier_releases(files.server, files.name)
    restart_with_clock(files.server, 0)
    create_again(files)
    with pytest.raises(AssertionError, match="clock is behind the deletion"):
        files.upload()
    assert files.is_intact(old)
