"""Upload metadata does not outlive both the local copy and the project."""
import base64

import pytest
from artifact_world import BODY, ENV, TUS
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


def holders(folder, email):
    forms = email, base64.b64encode(email)
    return [path for path in folder.rglob("*") if path.is_file() and path.parent.name != "reserve"
            and any(form in path.read_bytes() for form in forms)]


def test_a_deletion_removes_only_its_own_projects_metadata(make_server, workdir):
    server = make_server("--min-free-bytes", "1", "--generation-bytes", "1MiB", env=ENV)
    (workdir / "out").mkdir()

    def cli(*args):
        server.cli(*map(str, args), check=0)

    def upload(project, email, retention="1s"):
        cli("project", "create", project, "--directory", workdir / "out", "--no-require-checksum",
            "--retention", retention)
        id = server.request("POST", f"/files/?project={project}", b"x", {
            **TUS, **BODY, "Upload-Length": "1", "Upload-Metadata": "email " + base64.b64encode(email).decode()
        }).headers["location"][-32:]
        cli("artifact", id, "--wait", str(HANG_SECONDS))
        return server.data / f"proofs/{id}.info"

    def wait_purged():
        wait_for(lambda: not any(server.data.glob("packages/*")))

    deleted, other = upload("films", b"first@example.org"), upload("other", b"other@example.org")
    wait_purged()
    content = deleted.read_bytes()
    cli("backup", workdir / "backup")
    cli("project", "delete", "films", "--yes", "--wait", str(HANG_SECONDS))
    assert not deleted.exists()

    upload("late", b"late@example.org", "4s")  # its local copy outlives the project
    cli("project", "delete", "late", "--yes", "--wait", str(HANG_SECONDS))
    namesake = upload("films", b"namesake@example.org")
    wait_purged()
    assert server.stop() == 0
    assert holders(server.data, b"late@example.org") == []

    for leftover in content, content[:-9]:  # as version 0.5.0 left it, and damaged
        deleted.write_bytes(leftover)
        server.start()
        wait_for(lambda: not deleted.exists())
        assert server.stop() == 0
    cli("backup", workdir / "backup")
    cli("verify")
    assert holders(server.data, b"first@example.org") == holders(workdir / "backup", b"first@example.org") == []
    assert set(server.data.glob("proofs/*.info")) == {other, namesake}
