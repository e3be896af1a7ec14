"""One file and one export on SeaweedFS. S3_STORE=seaweedfs runs all the other S3 tests on it."""

import json

import pytest
from conftest import free_port
from export_client import ENV, Export, server_flags
from real_minio import S3Relay, SeaweedFS
from waiting import HANG_SECONDS


@pytest.mark.integration
def test_a_file_and_an_export_arrive(make_server, workdir):
    with SeaweedFS(workdir / "store", free_port()) as store, S3Relay(store) as relay:
        server = make_server(*server_flags(workdir), "--min-free-bytes=1", f"--delivery-s3-port={store.port}", env=ENV)
        bucket, keys, photo = store.bucket(), workdir / "keys", workdir / "photo.png"
        keys.write_text(f"{store.access_key}\n{store.secret_key}\n")
        photo.write_bytes(b"some bytes")
        server.cli("project", "create", "photos", "--endpoint", store.url, "--region", store.region, "--bucket",
                   bucket.name, "--credentials-file", keys, "--metadata", "content-type=image/png", check=0)
        receipt = json.loads(server.cli("put", photo, "--project", "photos", check=0).stdout)
        server.cli("artifact", receipt["object_id"], "--wait", str(HANG_SECONDS), check=0)
        _, headers, content = store.request("GET", f"/{bucket.name}/{receipt['object_id']}/photo.png")
        assert (headers["Content-Type"], content) == ("image/png", b"some bytes")
        export = Export(server, store, relay)
        export.create()
        export.check_exported([export.capture()])
