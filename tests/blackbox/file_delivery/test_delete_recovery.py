"""Deleting a file across crashes, failures, a full disk, a rebuilt index and restores."""
import contextlib
import copy
import errno
import fcntl
import hashlib
import http.client
import itertools
import json
import os
import shutil
import types

import pytest
from artifact_world import BODY, ENV, Artifacts
from backup_kit import Remote
from capture_world import is_alive
from conftest import tallyman
from deleted_files import FLAGS, Files, Upload
from disk_site import DISK_MIB, MIB, DiskSite, merging, warc  # noqa: F401 (small_disk reads DISK_MIB)
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from tracer import Attached
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
UNVERIFIED = "?unverified=true"


@pytest.fixture
def files(make_server, workdir):
    return Files(make_server(*FLAGS, env=ENV), workdir)


def deliverer(files):
    """The delivery process, in the form that Attached takes."""
    pid = wait_for(lambda: Artifacts.deliver_pid(files))
    process = types.SimpleNamespace(pid=pid, wait=lambda _: wait_for(lambda: not is_alive(pid)))
    return types.SimpleNamespace(process=process)


def has_requests(files):
    return any(files.server.data.glob("requests/[!.]*.delete"))


def wait_removed(files, file):
    """Without another request."""
    wait_for(lambda: not has_requests(files))
    assert file.traces(files.server.data) == []


@contextlib.contextmanager
def reading(files):
    """Holds the lock of a backup or verify."""
    folder = os.open(files.server.data / "receipts", os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_SH)
        yield
    finally:
        os.close(folder)


@pytest.mark.parametrize("call", ["fsync", "rename"])
def test_a_crash_during_the_request_deletes_all_or_nothing(files, workdir, call):
    outcomes = []
    for step in itertools.count(1):
        file, response, old = files.verified(), None, deliverer(files)
        with Attached(files.server, workdir / "trace", f"{call}:signal=KILL:when={step}", calls=call) as tracer:
            try:
                response = files.ask(file)
            except (OSError, http.client.HTTPException):
                tracer.process.wait(HANG_SECONDS)
        files.server.kill()
        old.process.wait(HANG_SECONDS)
        files.server.start()
        wait_for(lambda: not has_requests(files))
        outcomes.append("deleted_at" in files.show(file))
        assert file.traces(files.server.data) == [] if outcomes[-1] else files.is_intact(file)
        files.cli("verify")
        if response:
            break
    assert response.status == 202 and outcomes[-1] and not outcomes[0]
    assert outcomes[-2] == (call == "fsync"), "the marker's name is synced before the response"


def crash_while_removing(files, file, call, step):
    """False if the removal has fewer such calls."""
    process = deliverer(files)
    with Attached(process, files.place.parent / "trace", f"{call}:signal=KILL:when={step}", calls=call) as tracer:
        assert files.ask(file).status == 202
        wait_for(lambda: not is_alive(process.process.pid) or not has_requests(files))
        if crashed := not is_alive(process.process.pid):
            tracer.process.wait(HANG_SECONDS)
    files.server.stop()
    return crashed


@pytest.mark.parametrize("call", ["unlink", "fsync", "fdatasync", "ftruncate"])
def test_a_crash_at_each_step_of_the_removal_is_recovered(files, call):
    other = files.verified()
    for step in itertools.count(1):
        file = files.verified(parts=True)
        crashed = crash_while_removing(files, file, call, step)
        files.cli("verify")
        files.server.start()
        wait_removed(files, file)
        if not crashed:
            break
    assert step > 1 and files.is_intact(other)


def test_a_transfer_in_progress_ends_before_the_204(files, workdir):
    files.cli("sinks", "pause")
    file = files.wait_state(files.upload(), "pending")
    stall = f"mkdir:delay_enter={HANG_SECONDS}s"
    with Attached(deliverer(files), workdir / "trace", stall, paths=[files.place / file.id], calls="mkdir"):
        files.cli("sinks", "resume")
        files.wait_state(file, "sending")
        assert files.ask(file, UNVERIFIED).json["destination"]["files"][0]["name"] == file.name
        files.remove(files.verified())  # the deliverer has seen both requests
        assert files.ask(file).status == 202 and files.show(file)["filename"] is None
    files.finish(file)
    assert sorted(os.listdir(files.place / file.id)) == [file.name, file.name + ".manifest.jsonl"]
    assert (files.place / file.id / file.name).read_bytes() == file.content
    assert files.problems() == {}


@pytest.mark.parametrize("options", [(), merging()], ids=["alone", "merged"])
def test_no_transfer_begins_once_the_marker_exists(files, options):
    """As if the package became due before the deliverer had read the request."""
    files.set("--retention", "30d", *options)
    files.cli("sinks", "pause")
    file, *others = (files.wait_state(files.upload(warc(mib)), "pending") for mib in (0.01, 0.011, 0.012, 0.013))
    receipt = json.loads(files.cli("receipt", file.id).stdout)
    fields = "tallyman-package-v1", "identity", files.name, file.id, receipt["checksum"], receipt["size_bytes"]
    (files.server.data / "given-up").mkdir()
    (files.server.data / "given-up" / file.id).write_text(json.dumps({
        "object_id": file.id, "project": files.name, "accepted_at": 1, "deleted_ms": 1, "receipt_withheld": False,
        "package_id": hashlib.sha256("".join(f"{field}\0" for field in fields).encode()).hexdigest()}))
    if options:
        files.set("--package-max-wait", "1s")
    files.cli("sinks", "resume")
    for other in others:
        files.wait_state(other, "verified")
    files.remove(file)
    assert file.traces(files.place) == []
    files.cli("verify")


def test_a_failure_shows_in_the_status_until_it_is_fixed(files, workdir):
    file = files.verified()
    local = files.server.data / "uploads" / file.id
    with Attached(deliverer(files), workdir / "trace", "unlink:error=EIO", paths=[local], calls="unlink"):
        error = wait_for(lambda: files.ask(file).json.get("last_error"))
        problem = wait_for(lambda: files.problems().get("file_purge_blocked"))
        assert (problem["subject"], problem["detail"]) == (files.name, error) and file.id not in error
        assert error in files.cli("artifact", "delete", file.id, "--yes", "--wait", "1", check=1).stderr
    wait_removed(files, file)
    wait_for(lambda: files.problems() == {})


def test_an_empty_or_damaged_marker_removes_nothing(files):
    deleted, unmarked, given_up, damaged = (files.verified() for _ in range(4))
    data = files.server.data
    files.remove(deleted)
    files.server.stop()
    (data / "given-up" / given_up.id).touch()
    shutil.copy(data / "given-up" / deleted.id, data / "given-up" / damaged.id)
    for file in unmarked, given_up, damaged:
        (data / f"requests/{file.id}.delete").write_text("{}\n")
    files.server.start()
    wait_for(lambda: "file_purge_blocked" in files.problems() and len(os.listdir(data / "requests")) == 1)
    assert f"given-up/{damaged.id} is damaged" in files.cli("verify", check=3).stdout
    (data / "given-up" / damaged.id).unlink()
    assert all(map(files.is_intact, (unmarked, given_up, damaged)))
    files.remove(given_up)


def test_a_rebuilt_index_does_not_bring_files_back(files):
    files.set("--retention", "1s")
    purged = files.purged(files.upload())
    files.set("--retention", "30d")
    finished, pending, later, other = (files.verified() for _ in range(4))
    files.remove(finished)
    files.cli("sinks", "pause")
    with reading(files):
        assert files.ask(purged).status == files.ask(pending).status == 202
        wait_for(lambda: len(files.request("GET", "/api/v1/deliveries").json["deliveries"]) == 2)
        files.server.stop()
    assert f"uploads/{pending.id}" in pending.traces(files.server.data)
    (files.server.data / "delivery.sqlite").unlink()
    shutil.rmtree(files.place)
    files.place.mkdir()
    files.server.start()
    for file in purged, finished, pending:
        wait_removed(files, file)
    assert files.remove(files.wait_state(later, "pending"), UNVERIFIED)["files"][0]["name"] == later.name
    files.cli("sinks", "resume")
    files.wait_state(other, "verified")
    assert os.listdir(files.place) == [other.id] and files.problems() == {}
    files.cli("verify")


@pytest.mark.parametrize("small_disk", ["tmpfs", "ext4"], indirect=True)
def test_a_deletion_frees_a_disk_without_a_byte_left(small_disk, make_server, workdir):  # noqa: F811
    server = make_server("--generation-bytes", "1MiB", "--upload-share-project", "100",
                         name=str(small_disk / "data"), env=ENV)
    try:
        files, site = Files(server, small_disk), DiskSite(server, workdir)
        files.cli("sinks", "pause")
        file = files.wait_state(files.upload(os.urandom(1024) * 20480), "pending")
        wait_for(lambda: site.reserved_mib() >= 20 and (server.data / "reserve/space").exists())
        with open(small_disk / "filler", "wb", buffering=0) as filler:
            for size in MIB, 1024:
                with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
                    filler.writelines(itertools.repeat(bytes(size)))
        files.remove(file, UNVERIFIED)
        wait_for(lambda: site.reserved_mib() == 0, "the space for its delivery to be released")
        assert shutil.disk_usage(small_disk).free > 0
        files.cli("verify")
    finally:
        server.stop()


def restore(files, make_server, name, *args):
    """Returns the project on the restored server, and the command's messages."""
    result = tallyman("restore", *map(str, args), "--data", str(files.place.parent / name), "--verify")
    assert result.returncode == 0, result.stderr
    restored = copy.copy(files)
    restored.server = make_server(*FLAGS, name=name, env=ENV)
    return restored, result.stderr


@pytest.mark.parametrize("place", ["directory", "bucket"])
def test_restoring_an_older_backup_repeats_deletions_unless_undone(files, make_server, workdir, request, place):
    target, keep = [workdir / "backup"], ["--keep", 5]
    if place == "bucket":
        target, keep = Remote(request.getfixturevalue("minio"), workdir).args(), []
    intended, mistaken, other, unfinished = files.verified(parts=True), files.verified(), files.verified(), Upload()
    unfinished.id = files.create(unfinished.content[:999],
                                 {**BODY, **unfinished.metadata, "Upload-Length": str(len(unfinished.content))})
    files.cli("backup", *target, *keep)
    files.server.request("PATCH", f"/files/{unfinished.id}", unfinished.content[999:], {**BODY, "Upload-Offset": "999"})
    deleted = files.wait_state(unfinished, "verified"), intended, mistaken
    for file in deleted:
        files.cli("artifact", "delete", file.id, "--yes", "--wait")
        assert all(path.startswith("offsite/copy/") for path in file.traces(files.server.data))
    mistake = files.show(mistaken)["deleted_at"]
    files.cli("backup", *target)
    assert not any(file.traces(files.server.data) for file in deleted)
    files.server.stop()

    for name, options, returning in ("older", [], [other]), ("undone", ["--undo-from", mistake], [other, mistaken]):
        shutil.rmtree(files.place)
        files.place.mkdir()
        restored, printed = restore(files, make_server, name, *target, "--number", 1, *options)
        gone = [file for file in deleted if file not in returning]
        assert f"deleted files carried forward: {len(gone)};" in printed
        restored.cli("sinks", "resume")
        for file in gone:
            wait_removed(restored, file)
        for file in returning:
            wait_for((files.place / file.id / file.name).exists)
        assert set(os.listdir(files.place)) == {file.id for file in returning}
        restored.server.stop()
        restored.cli("verify")


def test_a_deletion_outlives_a_restore_from_before_the_upload(files, make_server, workdir):
    backup = workdir / "backup"
    files.cli("backup", backup, "--keep", 5)
    file = files.verified()
    files.cli("backup", backup)
    files.remove(file)
    files.cli("backup", backup)
    files.server.stop()
    too_old = restore(files, make_server, "too-old", backup, "--number", 1)[0]
    too_old.cli("backup", backup, "--replace")
    too_old.server.stop()
    restored, printed = restore(files, make_server, "restored", backup, "--number", 2)
    assert "deleted files carried forward: 1;" in printed
    wait_removed(restored, file)


def test_a_deletion_that_was_pending_in_a_backup_is_finished(files, make_server, workdir):
    file = files.verified(parts=True)
    with reading(files):
        assert files.ask(file).status == 202
        files.cli("backup", workdir / "backup")
    assert file.traces(workdir / "backup")
    wait_removed(restore(files, make_server, "restored", workdir / "backup")[0], file)
    files.finish(file)
    files.cli("backup", workdir / "backup", "--keep", "1")
    assert file.traces(workdir / "backup") == []
