"""Runs the S3 guide's code for presigned URLs, with boto3, a real webhook notice and MinIO."""
import base64
import email.message
import os
import re
import subprocess

import pytest
import webhook_kit
from artifact_world import BODY, ENV, TUS
from conftest import ROOT
from mutation_client import Client
from real_minio import exchange
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.costly, pytest.mark.no_engine]
receiver, start = webhook_kit.receiver, webhook_kit.start
NAME, CONTENT = 'Größe "1"; 50%+#?.html', b"<script>alert(1)</script>"


def download_url(minio, bucket, data, home):
    code, = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/s3-delivery.md").read_text(), re.S)
    python = subprocess.check_output([ROOT / "scripts/conda-install", "boto3", "boto3"], text=True).strip() + "/python"
    environment = {"AWS_ENDPOINT_URL": minio.url, "AWS_DEFAULT_REGION": minio.region,
                   "AWS_ACCESS_KEY_ID": minio.access_key, "AWS_SECRET_ACCESS_KEY": minio.secret_key,
                   "AWS_EC2_METADATA_DISABLED": "true", "HOME": str(home),
                   "LD_PRELOAD": os.environ.get("LD_PRELOAD", "")}
    return subprocess.check_output([python, "-c", f"{code}print(download_url({bucket.name!r}, {data!a}))"],
                                   env=environment, text=True, timeout=HANG_SECONDS).strip()


def test_a_presigned_url_serves_one_delivered_file_as_an_attachment(start, receiver, minio, workdir):
    client, bucket = Client(start(env={**ENV, "TALLYMAN_DELIVERY_S3_PORT": str(minio.port)})), minio.bucket()
    keys = workdir / "s3.keys"
    keys.write_text(f"{minio.access_key}\n{minio.secret_key}\n")
    client.server.cli("project", "set", client.name, "--endpoint", minio.url, "--region", minio.region,
                      "--bucket", bucket.name, "--credentials-file", str(keys), "--no-require-checksum",
                      "--no-require-key",
                      "--identifier", "users/42", "--remote-name", "{{OBJECT_ID}}-{{FILENAME}}", check=0)
    webhook_kit.Hook(client, receiver.url, source="artifacts")
    headers = {**TUS, **BODY, "Upload-Length": str(len(CONTENT)),
               "Upload-Metadata": f"filename {base64.b64encode(NAME.encode()).decode()}"}
    assert client.server.request("POST", f"/files/?project={client.name}", CONTENT, headers).status == 201
    data = wait_for(lambda: receiver.items)[0]["data"]

    target = download_url(minio, bucket, data, workdir).removeprefix(minio.url)
    status, headers, body = exchange(minio.port, "GET", target)
    assert (status, body) == (200, CONTENT)
    parsed = email.message.Message()
    parsed["Content-Disposition"] = headers["Content-Disposition"]
    assert (parsed.get_content_disposition(), parsed.get_filename()) == ("attachment", NAME)
    for other in target.split("?")[0], target.replace("?", ".manifest.jsonl?"), target.replace("attachment", "inline"):
        assert exchange(minio.port, "GET", other)[0] == 403
    bucket.delete(f"{data['identifier']}/{data['remote_name']}")
    assert exchange(minio.port, "GET", target)[0] == 404
