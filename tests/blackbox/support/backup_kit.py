"""Backups in a bucket of MinIO, and data to put in them."""
import itertools
import json
import random

import pytest
from artifact_world import Artifacts
from conftest import batch, event, tallyman

DAY_MS = 86_400_000
IMPAIRED = {("backup_impaired", "offsite")}


def run(*args, code=0, **kw):
    result = tallyman(*map(str, args), **kw)
    assert result.returncode == code, result
    return result


class Remote:
    def __init__(self, minio, workdir):
        self.minio, self.bucket, self.workdir = minio, minio.bucket(), workdir
        self.url, self.endpoint, self.extra = f"s3://{self.bucket.name}/site/one", minio.url, []
        self.credentials = workdir / "credentials"
        self.credentials.write_text(f"{minio.access_key}\n{minio.secret_key}\n")
        self.credentials.chmod(0o600)
        self.restores = itertools.count()

    def args(self):
        return [self.url, "--endpoint", self.endpoint, "--region", self.minio.region,
                "--credentials-file", str(self.credentials), *self.extra]

    def encrypt(self, key):
        (self.workdir / "key").write_text(key + "\n")
        self.extra = ["--encryption-key-file", str(self.workdir / "key")]

    def backup(self, data, *args):
        result = run("backup", *self.args(), "--data", data, "--json", *args)
        return {**json.loads(result.stdout), "stderr": result.stderr}

    def fails(self, data, *args, code=1):
        return run("backup", *self.args(), "--data", data, *args, code=code).stderr

    def restore(self, *args, code=0):
        data = self.workdir / f"restored-{next(self.restores)}"
        report = json.loads(run("restore", *self.args(), "--data", data, "--verify", "--json", *args, code=code).stdout)
        assert (report["verified"], report["incomplete"]) == (code == 0, code == 4)
        return data, report["frontier_event_count"]

    def verify(self, *args, code=0):
        return json.loads(run("verify", "--backup", *self.args(), "--json", *args, code=code).stdout)

    def keys(self, folder=""):
        return self.bucket.keys("site/one/" + folder)

    def numbers(self):
        return [int(key[-10:]) for key in self.keys("backups/")]


@pytest.fixture
def remote(minio, workdir):
    return Remote(minio, workdir)


def upload(server, workdir, content):
    server.cli("sinks", "pause", check=0)
    files = Artifacts(server, workdir)
    file = files.new(content)
    assert files.create(file, content).status == 201
    return file.id


def append(server, name, size=0):
    text = random.Random(name).randbytes(size // 2).hex()
    assert server.append(batch(name, event(key=name, payload={"text": text}))).status == 200


def problems(server):
    return {(p["code"], p["subject"]) for p in server.get("/api/v1/status", unix=True).json["problems"]}
