"""A project's status counts its refused uploads, which cause no write."""
import base64
import json

import pytest
from put_sender import Sender

pytestmark = pytest.mark.no_engine


def test_refused_uploads_are_counted_with_the_latest_reason(make_server, workdir):
    server, sender = make_server("--upload-bytes-max", "1MiB", "--no-deliver"), Sender(workdir)
    for project in "demo", "other":
        (workdir / project).mkdir()
        server.cli("project", "create", project, "--directory", workdir / project, check=0)
    key = server.cli("key", "create", "demo", "--name", "k", "--scopes", "artifacts:write", "--json", check=0)
    token = sender.env["TALLYMAN_TOKEN"] = json.loads(key.stdout)["token"]

    def files(project="demo"):
        return server.get(f"/api/v1/projects/{project}/status", unix=True).json["files"]

    def create(**headers):
        return server.request("POST", "/files/?project=demo",
                              headers={"Tus-Resumable": "1.0.0", "Upload-Length": "3", **headers})

    def on_disk():
        return {path: path.stat().st_mtime_ns for path in (server.data / "uploads").rglob("*")}

    assert sender.run("put", "demo", "--url", server.url, sender.file()).returncode == 0
    assert (files()["refused"], files()["last_refusal"]) == (0, None)
    before, with_key = on_disk(), {"Authorization": f"Bearer {token}"}
    for count, (headers, reason) in enumerate([({}, "need a valid service key"),
                                               ({"Authorization": "Bearer wrong"}, "need a valid service key"),
                                               (with_key, "checksum"), ({"Upload-Length": "9999999"}, "1048576")], 1):
        assert all(create(**headers).status >= 400 for _ in range(5)), "retries count once"
        assert files()["refused"] == count and reason in files()["last_refusal"]
    assert on_disk() == before and files("other")["refused"] == 0
    checksum = base64.b64encode(b"blake3:" + b"0" * 64).decode()
    location = create(**with_key, **{"Upload-Metadata": f"checksum {checksum}"}).headers["location"]
    headers = {"Tus-Resumable": "1.0.0", "Upload-Offset": "0", "Content-Type": "application/offset+octet-stream"}
    assert server.request("PATCH", location, body=b"abc", headers=headers).status == 422
    assert files()["refused"] == 5
    assert server.get("/api/v1/status", unix=True).json["problems"] == []
