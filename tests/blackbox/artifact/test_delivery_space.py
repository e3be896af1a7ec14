"""A file is accepted only with room for the copies that its delivery writes to the data disk."""
import os
import re
import shutil

import pytest
from artifact_world import ENV
from disk_site import DISK_MIB, MIB, DiskSite, merging, warc  # noqa: F401 (small_disk reads DISK_MIB)
from test_full_disk import run, small_disk  # noqa: F401 (a fixture)
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)]


@pytest.fixture
def site(small_disk, make_server, workdir):  # noqa: F811
    server = make_server("--generation-bytes", "1MiB", name=str(small_disk / "data"), env=ENV)
    site = DiskSite(server, workdir)
    site.cli("sinks", "pause")
    yield site
    server.stop()


def restart(site, *args):
    site.server.stop()
    site.server.args += args
    site.server.start()


@pytest.mark.parametrize("local,merges", [(False, False), (True, False), (False, True), (True, True)])
def test_an_upload_needs_room_for_each_copy(site, local, merges):
    project, copies = site.project(*merging() * merges, local=local), local + merges
    site.leave(8 * (1 + copies) - 1)
    assert not site.upload(project, 8)
    site.leave(8 * (1 + copies) + 1)
    id = site.upload(project, 8)
    wait_for(lambda: site.reserved_mib() == 8 * copies)
    site.cli("sinks", "resume")
    site.wait_delivered(id)
    wait_for(lambda: site.status()["disk"]["file_reserve_bytes"] == 0)


@pytest.mark.parametrize("indexed", [True, False])
def test_only_capture_may_use_the_room_also_after_a_restart(site, indexed):
    local, remote = site.project(), site.project(local=False)
    if not indexed:
        restart(site, "--no-deliver")
    site.upload(local, 8)
    site.leave(14)
    assert not site.upload(remote, 8) and not site.backup()
    site.server.stop()
    assert not site.backup()
    (site.server.data / "reserve/files").unlink()  # as after an upgrade
    site.server.start()
    assert not site.upload(remote, 8) and site.upload(remote, 4)
    site.leave(-4)
    site.capture()


def test_deferred_resumed_and_concatenated_uploads_need_the_room(site):
    project, content = site.project(), warc(8)
    resumed, deferred = site.begin(project, 8), site.create(project, {"Upload-Defer-Length": "1"})
    part = site.create(project, {"Upload-Length": str(len(content)), "Upload-Concat": "partial"})
    assert site.patch(resumed, content[:-1]) and site.patch(part, content)
    site.leave(6)
    restart(site)
    assert not site.patch(resumed, content[-1:], len(content) - 1)
    site.leave(20)
    assert site.patch(resumed, content[-1:], len(content) - 1)
    assert not site.patch(deferred, b"", headers={"Upload-Length": str(len(content))})
    assert not site.create(project, {"Upload-Concat": f"final;/files/{part}"})
    site.leave(60)
    assert site.patch(deferred, content, headers={"Upload-Length": str(len(content))})
    assert site.create(project, {"Upload-Concat": f"final;/files/{part}"})
    wait_for(lambda: site.reserved_mib() == 24)


def test_a_planned_copy_keeps_its_room_when_the_project_moves(site):
    project = site.project()
    site.destinations[project].rmdir()
    site.destinations[project].touch()  # still on the data disk, but deliveries fail
    site.cli("sinks", "resume")
    site.upload(project, 8)
    wait_for(lambda: "files_failing" in site.problems())
    elsewhere = site.destinations[site.project(local=False)]
    site.cli("project", "set", project, "--directory", elsewhere)
    restart(site)
    assert site.upload(project, 4) and site.reserved_mib() == 8


def test_an_unmounted_destination_takes_no_room_from_backups_or_uploads(site):
    project, mount_point = site.project(local=False), site.disk / "nas"
    mount_point.symlink_to(site.workdir)
    site.cli("project", "set", project, "--directory", mount_point / project)
    assert site.upload(project, 8)
    mount_point.unlink()
    mount_point.mkdir()
    restart(site)
    site.leave(16)
    assert site.upload(project, 1) and site.backup()
    assert site.reserved_mib() == 0


def test_inodes_are_reserved_too(site):
    project, ids = site.project(), []
    site.leave(60)
    assert run("mount", "-o", "remount,nr_inodes=800", str(site.disk)).returncode == 0
    for number in range(os.statvfs(site.disk).f_favail - 250):
        (site.disk / str(number)).touch()
    while id := site.upload(project, 0.001):
        ids.append(id)
    assert ids and "inodes" in site.problems()["uploads_no_space"]
    site.cli("sinks", "resume")
    site.wait_delivered(*ids)


def test_an_undersized_package_waits_only_until_an_upload_is_refused(site):
    project = site.project(*merging(), local=False)
    site.leave(30)
    ids = [site.upload(project, 3) for _ in range(3)]
    assert not site.create(project, {"Upload-Length": str(1024 * MIB)})  # can never fit
    site.cli("sinks", "resume")
    wait_for(lambda: sum(map(site.is_delivered, ids)) == 2)
    site.cli("sinks", "pause")
    assert site.status()["artifacts"]["delivery"]["packaging"][0]["artifacts"] == 1
    assert not site.upload(project, 8)
    restart(site)
    site.cli("sinks", "resume")
    site.wait_delivered(*ids)


def test_a_merge_may_use_the_last_twentieth_of_the_disk(site):
    restart(site, "--disk-reserve-bytes", "2MiB")
    id = site.upload(site.project(*merging("1MiB", "1MiB"), local=False), 1)
    site.leave(0)
    assert shutil.disk_usage(site.disk).free < DISK_MIB * MIB / 20
    site.cli("sinks", "resume")
    site.wait_delivered(id)


@pytest.mark.parametrize("local,merges", [(True, False), (False, True), (True, True)])
def test_the_remedy_for_a_stuck_delivery_works(site, local, merges):
    project = site.project(*merging() * merges, local=local)
    id = site.upload(project, 8)
    site.leave(0)
    site.cli("sinks", "resume")
    problem, = wait_for(lambda: [one for one in site.status()["problems"] if one["code"] == "files_failing"])
    assert "more free space on the data disk" in problem["detail"]
    elsewhere = site.destinations[site.project(local=False)]
    for command in "project set PROJECT --packager identity --directory DIR", "park retry --all --waiting":
        assert f"`tallyman {command}`" in problem["remedy"]
        site.cli(*({"PROJECT": project, "DIR": elsewhere}.get(word, word) for word in command.split()))
    site.wait_delivered(id)


def test_freeing_what_the_remedy_says_delivers_the_whole_backlog(site):
    project = site.project()
    ids = [site.upload(project, 8) for _ in range(3)]
    site.leave(0)
    site.cli("sinks", "resume")
    problem, = wait_for(lambda: [one for one in site.status()["problems"] if one["code"] == "files_failing"])
    assert "the amount named plus `disk.file_reserve_bytes`" in problem["remedy"]
    site.leave(int(re.search(r"(\d+) MiB more", problem["detail"])[1]) + site.reserved_mib())
    site.cli("park", "retry", "--all", "--waiting")
    site.wait_delivered(*ids)


def test_park_identity_takes_a_file_out_of_a_package_that_lacks_space(site):
    id = site.upload(site.project(*merging(), local=False), 8)
    site.leave(0)
    site.cli("sinks", "resume")
    wait_for(lambda: "files_failing" in site.problems())
    site.cli("park", "identity", id)
    site.wait_delivered(id)
