"""The blocks that ext4 keeps for root never become room for an upload."""
import pytest
from artifact_world import ENV, TUS
from disk_site import DISK_MIB, MIB, DiskSite  # noqa: F401 (small_disk reads DISK_MIB)
from test_full_disk import small_disk  # noqa: F401 (a fixture)

ROOT_PERCENT = 20


@pytest.mark.integration
@pytest.mark.parametrize("small_disk", ["ext4"], indirect=True)
def test_an_upload_that_needs_them_gets_413(small_disk, make_server, workdir):  # noqa: F811
    server = make_server("--generation-bytes", "1MiB", name=str(small_disk / "data"), env=ENV)
    site = DiskSite(server, workdir)
    project, room = site.project(local=False), site.spare_bytes()

    def status(size):
        return server.request("POST", f"/files/?project={project}", b"", {**TUS, "Upload-Length": str(size)}).status

    (small_disk / "other data").write_bytes(bytes(40 * MIB))
    assert (status(room + 20 * MIB), status(room - 20 * MIB)) == (413, 429)
    (small_disk / "other data").unlink()
    assert status(room - 20 * MIB) == 201
    server.stop()
