"""Other work on the data disk stops while capture still has space."""
import json
import os
import random
import shutil

import pytest
from artifact_world import BODY, ENV, TUS
from backup_kit import Remote
from conftest import tallyman
from mutation_client import Client
from test_disk_reserve import events, free_bytes, problems, send, status
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from waiting import HANG_SECONDS, wait_for

DISK_MIB = 160
MIB = 1 << 20
MARGIN = DISK_MIB * MIB // 32
CONTENT = random.Random(1).randbytes(12 * MIB)
REFUSAL = "must stay free for capture"
pytestmark = [pytest.mark.integration, pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)]


class Site:
    def __init__(self, server):
        self.server, self.disk, self.client = server, server.data.parent, Client(server)
        (self.disk / "out").mkdir()
        self.cli("project", "set", self.client.name, "--no-require-key", "--directory", self.disk / "out",
                 "--no-require-checksum")
        self.cli("sinks", "pause")

    def cli(self, *args, check=0):
        return self.server.cli(*map(str, args), check=check)

    def create(self, content=b""):
        return self.server.request("POST", f"/files/?project={self.client.name}", content,
                                   {**TUS, **BODY, "Upload-Length": str(len(CONTENT))})

    def upload(self):
        return self.create(CONTENT).headers["location"][-32:]

    def leave(self, size):
        """Fills the disk until capture has `size` bytes left."""
        with open(self.disk / "filler", "wb") as filler:
            reserve = status(self.server)["disk"]["reserve_bytes"]
            os.posix_fallocate(filler.fileno(), 0, free_bytes(self.server) - reserve - size)

    def assert_captures(self):
        assert send(self.client, events(100)).status == 200 and "disk_full" not in problems(self.server)


@pytest.fixture
def start(small_disk, make_server):  # noqa: F811
    server = make_server("--generation-bytes", "1MiB", "--min-free-bytes", "1",
                         name=str(small_disk / "data"), start=False)

    def start(*args, env=ENV):
        server.args += args
        server.env.update(env)
        return Site(server.start())

    yield start
    server.stop()


def test_a_backup_to_a_bucket_links_uploads(start, minio, workdir):
    site, remote = start(), Remote(minio, workdir)
    data, id = site.server.data, site.upload()
    local = data / "uploads" / id
    site.leave(MARGIN + len(CONTENT) + 5 * MIB)  # the file's delivery keeps its room
    note = data / "reserve/files"
    wait_for(lambda: note.exists() and note.read_text().split()[:1] == [str(len(CONTENT))])
    remote.backup(data)
    site.assert_captures()
    assert (remote.restore()[0] / "uploads" / id).read_bytes() == CONTENT

    (site.disk / "filler").unlink()
    copy, = data.glob(f"offsite/copy/*/uploads/{id}")
    copy.unlink()
    shutil.copy(local, copy)  # as version 0.5.0 left it
    remote.backup(data, "--verify-every", "0")
    assert local.stat().st_nlink == 2

    with open(local, "r+b") as file:  # the link shares this damage, which must not outlast the repair
        file.write(b"damage")
    assert id in remote.fails(data, "--verify-every", "0", code=4)
    local.unlink()
    local.write_bytes(CONTENT)
    remote.backup(data)
    assert (remote.restore()[0] / "uploads" / id).read_bytes() == CONTENT


@pytest.mark.parametrize("configured", [False, True])
def test_copies_and_uploads_stop_before_capture(start, small_disk, workdir, configured):  # noqa: F811
    if configured:  # and not held in files, so that other processes can learn it only from the server
        (small_disk / "data").mkdir(mode=0o700)
        (small_disk / "data/reserve").touch()
    site = start(*["--disk-reserve-bytes", "60MiB"] * configured)
    id = site.upload()
    site.leave(MARGIN + 5 * MIB)

    assert site.create().status == 429
    assert REFUSAL in site.cli("backup", site.disk / "backup", check=1).stderr
    assert not any(site.disk.glob("backup/tree-*")) and "backup_failing" in problems(site.server)
    site.cli("backup", workdir / "elsewhere")
    (site.disk / "apart").mkdir()
    for target, variables in ("drill", {}), ("apart/drill", {"TALLYMAN_DATA": str(site.server.data)}):
        drill = tallyman("restore", str(workdir / "elsewhere"), "--data", str(site.disk / target),
                         env={**os.environ, **variables})
        assert drill.returncode == 1 and REFUSAL in drill.stderr and not any(site.disk.glob(f"{target}/*"))
    site.cli("sinks", "resume")
    wait_for(lambda: REFUSAL in site.cli("deliveries", "--json").stdout)
    site.assert_captures()

    (site.disk / "filler").unlink()
    site.cli("artifact", id, "--wait", str(HANG_SECONDS))
    site.cli("backup", site.disk / "backup")


def test_a_drill_of_an_older_backup_copies_the_newest_only_above_the_reserve(start, workdir):
    site, place = start(), workdir / "backup"
    site.cli("backup", place, "--keep", 2)
    for _ in range(12):
        site.client.capture_all([{"event": "e", "properties": {"p": os.urandom(50000).hex()}} for _ in range(10)])
    site.cli("backup", place)
    site.leave(MARGIN + 4 * MIB)

    command = "restore", str(place), "--number", "1", "--data", str(site.disk / "drill"), "--verify", "--json"
    drill = tallyman(*command)
    assert drill.returncode == 4 and REFUSAL in drill.stderr and "repeat this command" in drill.stderr
    site.assert_captures()

    (site.disk / "filler").unlink()
    shutil.rmtree(site.disk / "drill")
    drill = tallyman(*command)
    assert drill.returncode == 0 and json.loads(drill.stdout)["verified"]


@pytest.mark.no_asan
def test_a_recovery_stops_before_capture(start, minio, workdir):
    site, remote = start(env={}), Remote(minio, workdir)
    large = [{**one, "properties": {"noise": random.Random(n).randbytes(40_000).hex()}}
             for n, one in enumerate(events(100))]
    assert send(site.client, large).status == 200
    site.cli("sinks", "resume")
    site.server.settle()
    site.cli("backup", workdir / "backup")
    remote.backup(site.server.data)
    site.cli("project", "create", "copy")
    recover = "engine", "recover", "--project", site.client.name, "--into", "copy", "--yes"
    site.leave(MARGIN + 2 * MIB)
    for source in [workdir / "backup"], remote.args():
        assert REFUSAL in site.cli(*recover, *source, check=1).stderr
    site.client = Client(site.server)  # the first has sent too much today for the space that is kept for light use
    site.assert_captures()
    (site.disk / "filler").unlink()
    assert "recovered 100 events" in site.cli(*recover, workdir / "backup").stdout
