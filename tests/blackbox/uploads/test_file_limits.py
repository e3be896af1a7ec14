"""Limits on uploads and deliveries show in the status when they are reached."""
import shutil

import pytest
from artifact_world import BODY, ENV, TUS, Artifacts, Reply
from waiting import wait_for

pytestmark = pytest.mark.no_engine


def details(server, code):
    return " ".join(p["detail"] for p in server.get("/api/v1/status", unix=True).json["problems"] if p["code"] == code)


def test_a_single_upload_may_exceed_its_share_and_refusals_are_listed(make_server, workdir):
    server = make_server("--upload-share-project", "1", "--min-free-bytes", "1MiB", "--upload-bytes-max", str(1 << 50),
                         env=ENV)
    files = Artifacts(server, workdir)
    large = shutil.disk_usage(workdir).free // 10
    for size, status, setting in ((10, 201, None), (large, 201, None), (10, 201, None),
                                  (large, 429, "upload_share_project"), (1 << 50, 413, "min_free_bytes")):
        file = files.new(b"x")
        response = files.ask(file, "POST", headers={**TUS, **file.creation(), "Upload-Length": str(size)})
        assert response.status == status
        if setting:
            assert setting in response.body.decode() and setting in details(server, "uploads_no_space")


@pytest.mark.costly
def test_a_full_table_of_holds_is_a_problem(make_server, workdir):
    server = make_server(env=ENV | {"TALLYMAN_DELIVERY_BACKOFF_MS": "600000"})  # how long a hold lasts
    projects, mount = [f"p{i}" for i in range(65)], workdir / "mount"
    mount.mkdir()
    for project in projects:
        server.cli("project", "create", project, "--no-require-key", "--sink", "directory", "--directory", str(mount),
                   "--no-require-checksum", check=0)
    mount.rmdir()
    for project in projects:
        headers = {**TUS, **BODY, "Upload-Length": "1"}
        assert Reply(server.connection(), "POST", f"/files/?project={project}", b"x", headers).status == 201
    wait_for(lambda: "all 64 holds are in use" in details(server, "files_held"))
