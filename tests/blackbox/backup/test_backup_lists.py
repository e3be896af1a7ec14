"""The lists of files in a bucket: how many a run downloads, and their limit."""
import pytest
from backup_kit import IMPAIRED, problems, remote  # noqa: F401 (a fixture)
from file_delivery import running
from real_minio import S3Relay
from ledger_files import ARCHIVE, Files
from waiting import wait_for

pytestmark = pytest.mark.no_engine


@pytest.mark.costly
def test_an_incremental_run_downloads_one_list_and_expires_by_summaries(server, remote, minio):  # noqa: F811
    downloads = []

    def count(request):
        if request.command == "GET" and "/backups/0" in request.path:
            downloads.append(request.path)
        return request.forward()

    def run_incremental():
        downloads.clear()
        report = remote.backup(server.data)
        assert (report["full"], report["stderr"], len(downloads)) == (False, "", 1)
        return remote.numbers()

    with S3Relay(minio) as relay:
        relay.intercept, remote.endpoint = count, relay.url
        remote.backup(server.data, "--keep-days", 0)
        summaries, = server.data.glob("offsite/*.recent")
        for _ in range(12):
            run_incremental()
        outdated = summaries.read_bytes()
        assert run_incremental() == [1, *range(3, 15)]
        summaries.write_bytes(outdated)
        assert run_incremental() == [1, *range(3, 16)]
        summaries.unlink()
        assert run_incremental() == [1, *range(3, 17)]
        remote.backup(server.data, "--verify-every", 0)
        assert remote.numbers() == [*range(6, 18)]
        assert run_incremental() == [*range(7, 19)]
        summaries.write_bytes(summaries.read_bytes()[:-32] + bytes(32))
        assert run_incremental() == [*range(7, 20)]


def test_a_long_list_is_reported_and_the_ledger_shortens_it(remote, workdir, monkeypatch):  # noqa: F811
    def limit(size):
        monkeypatch.setenv("TALLYMAN_BACKUP_LIST_BYTES", str(int(size)))

    with running(workdir, "--engine", "off") as world:
        project = Files(world)
        files = project.purged(*[project.upload() for _ in range(20)])
        remote.backup(world.data)
        size = (world.data / "offsite/copy/backup.json").stat().st_size
        limit(2.1 * size)
        assert remote.backup(world.data)["stderr"] == ""
        limit(1.9 * size)
        assert "over half" in remote.backup(world.data)["stderr"] and problems(world.server) == IMPAIRED
        assert "ledger" in world.server.cli("status").stderr
        limit(0.9 * size)
        assert "in the ledger" in remote.fails(world.data)

        project.release(*files)
        project.set(*ARCHIVE)
        wait_for(lambda: not any(world.data.glob("receipts/*")) and not any(world.data.glob("proofs/*")))
        assert remote.backup(world.data)["stderr"] == "" and problems(world.server) == set()
        assert any(remote.restore()[0].glob("ledger/*/ledger-*"))
