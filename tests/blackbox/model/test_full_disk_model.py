"""A seeded model of a disk that fills up and has to clear by itself.

Random steps run until an upload is refused. Then three things must hold:

1. Capture has worked after every step.
2. Every accepted file is delivered unless it was deleted, although nobody makes room. Only a remainder below
   its project's target may wait for package_max_wait, and only if it does not block the refused upload.
3. Once the data is deleted or has expired, uploads and both kinds of backup work again.

Only the model removes delivered copies, and a failed backup leaves the last one intact.
SEEDS="7 8" selects the seeds of the slow test. Odd seeds use ext4, and multiples of five run the embedded engine.
A seed fixes the choices but not the timing, so a failure prints its steps.
"""
import os
import random
import shutil

import pytest
from artifact_world import ENV, TUS
from backup_kit import Remote
from conftest import tallyman
from disk_site import DISK_MIB, MIB, DiskSite, merging, warc  # noqa: F401 (small_disk reads DISK_MIB)
from mutation_client import Client
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from waiting import HANG_SECONDS, wait_for

SEEDS = [int(seed) for seed in os.environ.get("SEEDS", "3 4 5 18").split()]
SIZES_MIB = 0.05, 1, 3, 8
ROOM_MIB = 64
STEPS = 25
METADATA_BYTES = 32768  # reserved for each upload


class Model:
    def __init__(self, site, remote, rng):
        self.site, self.rng = site, rng
        self.targets = {"directory": [str(site.disk / "backup")], "bucket": remote.args()}
        self.backed_up = set()
        self.files = {}       # project -> {ID of an accepted file: its size in MiB}
        self.consumed = {}    # project -> bytes that the consumer has removed
        self.collected = set()  # the folders that it has removed
        self.unfinished = []  # (project, ID, size in MiB)
        self.stored_times = {}  # project -> how often each of its files is on the data disk
        self.targets_mib = {}  # project -> its package target, or 0
        self.refused = None   # (project, size in MiB) of the last upload, if it was refused
        for _ in range(rng.randint(1, 2)):
            self.add_project()
        self.outgrows = rng.random() < 0.6

    def add_project(self):
        target, trigger = self.rng.choice([(0, ""), (0, ""), (8, "8MiB"), (8, "1TiB"), (1024, "1TiB")])
        options = merging(f"{target}MiB", trigger) if target else ()
        local = self.rng.random() < 0.5
        project = self.site.project("--consumers-remove", *options, local=local)
        self.files[project], self.consumed[project] = {}, 0
        self.targets_mib[project], self.stored_times[project] = target, 1 + local + bool(target)
        print(project, "on the data disk" if local else "on another disk", *options)

    def any_project(self):
        return self.rng.choice(list(self.files))

    def copies(self, project):
        """The complete files at the project's destination."""
        return [path for path in self.site.destinations[project].glob("*/[!.]*")
                if not path.name.endswith(".manifest.jsonl")]

    def engine_is_ready(self):
        server = self.site.server
        since_start = server.log.split("serve: listening")[-1]
        return server.env["TALLYMAN_ENGINE"] == "off" or "queries are open" in since_start

    def back_up(self, kind):
        wait_for(self.engine_is_ready)
        done = self.site.backup(*self.targets[kind], *["--keep", "1"] * (kind == "directory"))
        if done:
            self.backed_up.add(kind)
        return done

    # ---- steps ----

    def begin_upload(self):
        project, mib = self.any_project(), self.rng.choice(SIZES_MIB)
        id = self.site.begin(project, mib)
        self.refused = None if id else (project, mib)
        if id:
            self.unfinished.append((project, id, mib))
        return project, mib, id

    def finish_upload(self):
        if self.unfinished:
            project, id, mib = self.unfinished.pop()
            if self.site.patch(id, warc(mib)):
                self.files[project][id] = mib
            else:
                assert self.site.server.request("DELETE", f"/files/{id}", headers=TUS).status == 204

    def upload(self):
        begun = self.begin_upload()
        if not self.refused:
            self.finish_upload()
        return begun

    def pause(self):
        self.site.cli("sinks", "pause")

    def resume(self):
        self.site.cli("sinks", "resume")

    def set_retention(self, project=None):
        self.site.cli("project", "set", project or self.any_project(), "--retention", "1s")

    def consume(self, project=None):
        project = project or self.any_project()
        if not all(map(self.site.is_delivered, self.files[project])):
            return False
        for path in self.copies(project):
            self.consumed[project] += path.stat().st_size
            shutil.rmtree(path.parent)
            self.collected.add(path.parent.name)
        assert self.consumed[project] == sum(len(warc(mib)) for mib in self.files[project].values())
        return True

    def delete_file(self):
        """As an application does it, at the destination too. Only a merged file may be refused."""
        project = self.any_project()
        if not self.files[project]:
            return None
        id = self.rng.choice(list(self.files[project]))
        result = self.site.cli("artifact", "delete", id, "--unverified", "--yes", "--wait", check=None)
        if result.returncode != 0:
            assert "merged package" in result.stderr, result.stderr
            return id, "merged"
        assert not (self.site.server.data / "uploads" / id).exists()
        size, delivered = len(warc(self.files[project].pop(id))), self.site.destinations[project] / id
        if id in self.collected:
            self.consumed[project] -= size
        elif delivered.exists():
            assert f"directory: {id}/" in result.stdout
            shutil.rmtree(delivered)
        return id, "deleted"

    def delete_file_project(self):
        project = self.any_project()
        if self.consume(project):
            self.expire(project)
            self.site.cli("project", "delete", project, "--yes", "--wait", str(HANG_SECONDS))
            del self.files[project]
            self.unfinished = [upload for upload in self.unfinished if upload[0] != project]
            self.add_project()

    def delete_event_project(self):
        name, self.site.client = self.site.client.name, Client(self.site.server)
        result = self.site.cli("project", "delete", name, "--yes", check=None)
        assert result.returncode == 0 or "deletion pending" in result.stdout, result.stderr  # delivery may be paused

    def backup(self):
        kind = self.rng.choice(list(self.targets))
        return kind, self.back_up(kind)

    def restart(self):
        self.rng.choice([self.site.server.stop, self.site.server.kill])()
        self.site.server.start()

    # ---- phases ----

    def run(self, step):
        print(step.__name__, step(), f"{shutil.disk_usage(self.site.disk).free / MIB:.1f} MiB free")
        self.site.capture()

    def held_mib(self, project):
        return sum(mib for id, mib in self.files[project].items() if (self.site.server.data / "uploads" / id).exists())

    def expire(self, project):
        self.resume()
        self.set_retention(project)
        wait_for(lambda: self.held_mib(project) == 0, "the retention")

    def fill(self):
        weights = {self.upload: 8, self.begin_upload: 2, self.finish_upload: 2, self.backup: 3, self.pause: 2,
                   self.resume: 1, self.restart: 1.5, self.consume: 1, self.set_retention: 0.5,
                   self.delete_file: 2, self.delete_file_project: 0.5, self.delete_event_project: 0.5}
        for step in self.rng.choices(list(weights), list(weights.values()), k=STEPS):
            if not self.refused:
                self.run(step)
        self.run(self.pause)  # or delivery might keep up forever
        while self.unfinished:
            self.run(self.finish_upload)
        for step in *self.rng.sample([self.restart, self.backup, self.consume], 2), self.delete_file:
            self.upload_until_refused()
            self.run(step)
        self.upload_until_refused()

    def upload_until_refused(self):
        self.refused = None
        while not self.refused:
            self.run(self.upload)

    def only_harmless_remainders_wait(self):
        """Retries the refused upload, as its client would."""
        project, mib = self.refused
        if id := self.site.begin(project, mib):
            assert self.site.server.request("DELETE", f"/files/{id}", headers=TUS).status == 204
        waiting = self.site.waiting()
        undelivered = sum(not self.site.is_delivered(id) for files in self.files.values() for id in files)
        # Their copies are not written yet, so only the files themselves would add to the free space.
        room_without_them = self.site.spare_bytes() + sum(row["bytes"] for row in waiting.values())
        would_fit = room_without_them >= len(warc(mib)) * self.stored_times[project] + METADATA_BYTES
        return (undelivered == sum(row["artifacts"] for row in waiting.values())
                and all(row["bytes"] < self.targets_mib[name] * MIB for name, row in waiting.items())
                and (id is not None or not waiting or not would_fit))

    def deliver(self):
        self.run(self.resume)
        wait_for(self.only_harmless_remainders_wait, self.site.waiting)
        print("still waiting:", self.site.waiting())
        for project in filter(self.targets_mib.get, self.files):
            self.site.cli("project", "set", project, "--package-max-wait", "1s")
        for files in self.files.values():
            self.site.wait_delivered(*files)
        self.site.capture()
        assert all(self.consume(project) for project in self.files)

    def outgrow_backups(self):
        """Other data grows until backups stop, while the last one links enough files to make room again."""
        project = self.site.project(local=False)
        self.site.leave(ROOM_MIB)
        self.files[project] = {wait_for(lambda: self.site.upload(project, 8)): 8 for _ in range(3)}
        wait_for(lambda: self.back_up("bucket"), "a backup that links all files")
        self.site.wait_delivered(*self.files[project])
        self.site.leave(-1)

    def clear(self):
        if self.outgrows:
            self.run(self.outgrow_backups)
        self.run(self.backup)
        for kind in self.backed_up:
            assert tallyman("verify", "--backup", *self.targets[kind]).returncode == 0
        for project in self.files:
            self.expire(project)
        self.run(self.delete_event_project)
        wait_for(lambda: self.back_up("bucket"), "backups to the bucket to resume")
        wait_for(lambda: self.back_up("directory"), "backups to the directory to resume")
        wait_for(lambda: self.site.upload(self.any_project(), 1), "uploads to resume")
        self.site.capture()


def case(seed, *marks):
    return pytest.param(seed, "ext4" if seed % 2 else "tmpfs", marks=[*marks, *[pytest.mark.no_asan] * (seed % 5 == 0)])


@pytest.mark.parametrize("seed,small_disk", [case(2), *(case(seed, pytest.mark.slow) for seed in SEEDS)],
                         indirect=["small_disk"])
def test_a_full_disk_clears_by_itself(seed, small_disk, make_server, minio, workdir):  # noqa: F811
    server = make_server("--generation-bytes", "1MiB", "--upload-share-project", "100", name=str(small_disk / "data"),
                         env={**ENV, "TALLYMAN_ENGINE": "off" if seed % 5 else "on"})
    try:
        model = Model(DiskSite(server, workdir), Remote(minio, workdir), random.Random(seed))
        model.site.leave(ROOM_MIB)
        model.fill()
        model.deliver()
        model.clear()
    finally:
        server.stop()
