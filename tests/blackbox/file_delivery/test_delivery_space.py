"""A file is accepted only with room for the copies that its delivery writes to the data disk."""
import functools
import os
import re
import shutil

import pytest
from artifact_world import BODY, ENV, TUS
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


def preallocated_bytes(site):
    """The reserve's file and the history's two generations."""
    return (site.server.data / "reserve/space").stat().st_blocks * 512 + 2 * MIB


def limit_inodes(site):
    """Waits until the reserve holds its sixteenth of them, because that changes how many an upload must leave free."""
    assert run("mount", "-o", "remount,nr_inodes=800", str(site.disk)).returncode == 0
    wait_for((site.server.data / f"reserve/inode-{800 // 16 - 1}").exists)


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
    site.cli("sinks", "pause")  # or the file would follow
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
    limit_inodes(site)
    for number in range(os.statvfs(site.disk).f_favail - 250):
        (site.disk / str(number)).touch()
    while id := site.upload(project, 0.001):
        ids.append(id)
    assert ids and "inodes" in site.problems()["uploads_no_space"]
    site.cli("sinks", "resume")
    site.wait_delivered(*ids)


@pytest.mark.parametrize("local,merges", [(False, False), (True, False), (True, True)])
def test_an_upload_that_can_never_fit_with_its_copies_gets_413(site, local, merges):
    project, times = site.project(*merging() * merges, local=local), 1 + local + merges
    site.leave(10)
    capacity = DISK_MIB * MIB - preallocated_bytes(site) - (shutil.disk_usage(site.disk).free - site.spare_bytes())
    assert not site.create(project, {"Upload-Length": str(capacity // times - MIB)})  # 429: it could fit later
    size, deferred = capacity // times + MIB, site.create(project, {"Upload-Defer-Length": "1"})
    for method, path, headers in (("POST", f"?project={project}", TUS),
                                  ("PATCH", deferred, {**BODY, "Upload-Offset": "0"})):
        response = site.server.request(method, f"/files/{path}", b"", {**headers, "Upload-Length": str(size)})
        assert response.status == 413 and "retry-after" not in response.headers
        assert f"needs {size * times + 32768} bytes" in response.body.decode()
    assert site.patch(deferred, warc(1), headers={"Upload-Length": str(len(warc(1)))})


def test_an_empty_server_admits_an_upload_or_gives_413(small_disk, make_server, workdir):  # noqa: F811
    server = make_server("--generation-bytes", "64MiB", name=str(small_disk / "data"), env=ENV)
    site = DiskSite(server, workdir)
    project = site.project()
    wait_for(lambda: shutil.disk_usage(small_disk).used >= 136 * MIB, "two generations and the reserve")
    room = site.spare_bytes()
    for percent, status in (85, 413), (55, 413), (45, 201):
        headers = {**TUS, "Upload-Length": str(room * percent // 100)}
        assert server.request("POST", f"/files/?project={project}", b"", headers).status == status
    server.stop()


def test_parts_count_toward_413_and_an_admitted_upload_never_gets_it(site):
    local, remote, content = site.project(), site.project(local=False), warc(8)
    admitted = site.create(local, {"Upload-Length": str(40 * MIB)})
    part = site.create(remote, {"Upload-Length": str(len(content)), "Upload-Concat": "partial"})
    assert site.patch(part, content)
    restart(site, "--min-free-bytes", str((DISK_MIB - 44) * MIB - preallocated_bytes(site)))
    (site.disk / "other data").write_bytes(content)
    assert not site.patch(admitted, b"x")
    for times, status in (4, 429), (5, 413):
        headers = {**TUS, "Upload-Concat": "final;" + " ".join([f"/files/{part}"] * times)}
        assert site.server.request("POST", f"/files/?project={remote}", b"", headers).status == status


def remainders(site):
    return {project: row["artifacts"] for project, row in site.waiting().items()}


def remainders_after_refusal(site, project, mib, expected):
    """Lets the server act on a refused upload. Other refused uploads must be larger."""
    wait_for(lambda: remainders(site) == expected, lambda: remainders(site))
    note, refusals = site.server.data / "reserve/files", set()

    def published_three_times():
        assert not site.create(project, {"Upload-Length": str(mib * MIB)})
        refusals.update(note.read_text().split()[1:2] if note.exists() else [])
        return len(refusals) > 2
    wait_for(published_three_times)
    # A new file makes the delivery process look at every merging project. It is refused while a package
    # is being built, whose bytes then count as both written and reserved.
    probe = site.project(*merging("1KiB", "1KiB"), local=False)
    site.wait_delivered(wait_for(lambda: site.upload(probe, 0.01)))
    return remainders(site)


def test_only_the_remainder_that_blocks_an_upload_is_sent_early(site):
    small, large = (site.project(*merging("1GiB"), "--retention", "1s", local=False) for _ in range(2))
    plain = site.project("--retention", "1h", local=False)
    site.cli("sinks", "resume")
    site.leave(24)
    site.wait_delivered(site.upload(plain, 0.01))  # its retention will free too little
    assert site.upload(small, 0.01)
    ids, both = [site.upload(large, 3) for _ in range(3)], {small: 1, large: 3}
    assert remainders_after_refusal(site, plain, 30, both) == both  # it would not fit without them either
    assert site.begin(plain, 3)
    assert remainders_after_refusal(site, plain, 4, both) == both  # only an upload in progress is in its way
    wait_for(lambda: site.upload(small, 8))
    assert all(map(site.is_delivered, ids))
    wait_for(lambda: remainders(site) == {small: 2})


def test_remainders_wait_while_a_delivery_or_a_retention_will_make_room(site):
    busy, other = (site.project(*merging(), "--retention", "1h", local=False) for _ in range(2))
    site.destinations[busy].rmdir()
    site.destinations[busy].touch()
    site.cli("sinks", "resume")
    site.leave(28)
    assert site.upload(other, 3)
    ids, both = [site.upload(busy, 3) for _ in range(3)], {busy: 1, other: 1}
    assert remainders_after_refusal(site, other, 3, both) == both
    site.destinations[busy].unlink()
    site.destinations[busy].mkdir()
    site.cli("park", "retry", "--all", "--waiting")
    wait_for(lambda: sum(map(site.is_delivered, ids)) == 2)
    assert remainders_after_refusal(site, other, 3, both) == both
    site.cli("project", "set", busy, "--retention", "1s")
    wait_for(lambda: site.upload(other, 3))
    wait_for(lambda: remainders(site) == {busy: 1, other: 2})


def test_the_status_names_a_remainder_that_blocks_uploads_and_its_remedy_works(site):
    def listed():
        return [one for one in site.status()["problems"]
                if one["code"] == "uploads_no_space" and "package_target" in one["detail"]]

    crew = site.project(*merging("64MiB"), "--retention", "1s", local=False)
    other = site.project("--retention", "30d", local=False)
    site.cli("sinks", "resume")
    site.wait_delivered(site.upload(other, 3))  # the space that it will free keeps the remainder waiting
    # The disk fills only afterwards: a file that arrives during a count of the backlog counts twice until the next one.
    ids = [site.upload(crew, 3) for _ in range(3)]
    wait_for(lambda: remainders(site) == {crew: 3} and site.status()["disk"]["file_reserve_bytes"] < 11 * MIB)
    site.leave(11)
    assert remainders_after_refusal(site, other, 30, {crew: 3}) == {crew: 3} and not listed()  # too large in any case
    assert remainders_after_refusal(site, other, 4, {crew: 3}) == {crew: 3}
    problem, = listed()
    assert problem["subject"] == crew and f"package_target of {64 * MIB} bytes" in problem["detail"]
    for project in crew, other:
        own = site.server.get(f"/api/v1/projects/{project}/status", unix=True).json["problems"]
        assert any(one["code"] == "uploads_no_space" for one in own) == (project == crew)
    refusal = site.server.request("POST", f"/files/?project={other}", b"", {**TUS, "Upload-Length": str(4 * MIB)})
    assert refusal.status == 429 and crew not in refusal.body.decode()
    command = re.search("`tallyman (.*?)`", problem["remedy"])[1]
    site.cli(*command.replace("PROJECT", crew).replace("SIZE", "4MiB").split())
    wait_for(lambda: sum(map(site.is_delivered, ids)) == 2)
    wait_for(lambda: site.upload(other, 4))


def test_a_remainder_that_holds_the_last_inodes_is_sent_early(site):
    project = site.project(*merging(), "--retention", "1s", local=False)
    site.leave(60)
    limit_inodes(site)
    site.cli("sinks", "resume")
    ids = [site.upload(project, 0.001) for _ in range(10)]
    wait_for(lambda: site.status()["disk"]["file_reserve_bytes"] < 65536, "the files to count as one package")
    for number in range(os.statvfs(site.disk).f_favail - 200):
        (site.disk / str(number)).touch()
    while id := site.begin(project, 0.001):
        assert site.server.request("DELETE", f"/files/{id}", headers=TUS).status == 204
        (site.disk / id).touch()
    (site.disk / "one more").touch()  # in case a temporary file caused that refusal
    assert not site.begin(project, 0.001)
    assert any(one["code"] == "uploads_no_space" and "inodes" in one["detail"] for one in site.status()["problems"])
    site.wait_delivered(*ids)
    wait_for(lambda: site.upload(project, 0.001), site.problems)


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


@pytest.mark.slow
def test_two_projects_on_a_receiver_that_is_always_full_make_only_full_packages(site):
    projects = [site.project(*merging("4MiB", "4MiB"), "--retention", "6s", local=False) for _ in range(2)]
    site.cli("sinks", "resume")
    site.leave(26)
    for project in projects * 80:
        wait_for(functools.partial(site.upload, project, 0.25))
    assert site.server.metric("tallyman_artifact_low_space_total") > 0

    def files_per_package():
        return [path.stat().st_size // len(warc(0.25)) for path in site.workdir.glob("files*/*/*.warc.zst")]
    wait_for(lambda: sum(files_per_package()) + sum(remainders(site).values()) == 160
             and len(files_per_package()) >= 10)
    assert files_per_package() == [15] * 10
