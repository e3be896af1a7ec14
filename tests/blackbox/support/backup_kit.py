"""Backups in a bucket of MinIO, and data to put in them."""
import contextlib
import itertools
import json
import os
import random
import re
import subprocess

import pytest
from artifact_world import Artifacts
from conftest import BINARY, batch, event, tallyman
from waiting import wait_for
from wrong_clock import MovingClock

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
    """Codes and subjects. A backup's target is given only as "local" or "offsite"."""
    def subject(problem):
        if not problem["code"].startswith("backup_") or not problem["subject"]:
            return problem["subject"]
        return "offsite" if re.search(r" at [\w.]+:\d+$", problem["subject"]) else "local"

    return {(p["code"], subject(p)) for p in server.get("/api/v1/status", unix=True).json["problems"]}


def numbers(place):
    return sorted(int(tree.name[5:]) for tree in place.glob("tree-*"))


def only_record(data):
    record, = (data / "backups").iterdir()
    return record


@contextlib.contextmanager
def schedule(server, place, every, env=None):
    """Runs `backup --every`, and gives a function that reads its output."""
    log = server.log_path.with_name("schedule.log")
    with log.open("w") as file:
        process = subprocess.Popen([BINARY, "backup", place, "--data", server.data, "--every", every],
                                   stdout=file, stderr=file, env=env)
    try:
        yield log.read_text
    finally:
        process.kill()
        process.wait()


class Timeline:
    """A server and its backup commands on a clock that the test moves."""

    def __init__(self, make_server, workdir, env=None):
        self.clock, self.workdir = MovingClock(workdir), workdir
        self.env = os.environ | self.clock.env
        self.server = make_server(env=self.clock.env | (env or {}))

    def backup(self, day, place, *args, code=0):
        self.clock.set(day)
        return self.server.cli("backup", place, *args, check=code, env=self.env)

    def wake(self, day, place, every):
        """What a running schedule does at that time: True if it makes a backup. It keeps no state of its own."""
        self.clock.set(day)
        with schedule(self.server, place, every, self.env) as output:
            wait_for(lambda: "is due at" in output() or "were unchanged" in output(), output)
            return "were unchanged" in output()

    def status(self, day):
        self.clock.set(day)
        return self.server.get("/api/v1/status", unix=True).json

    def problems(self, day):
        """Those of backups, each with the last part of its target's name."""
        return {(p["code"], p["subject"].rpartition("/")[2]) for p in self.status(day)["problems"]
                if p["code"].startswith("backup_")}

    def days(self, place):
        """When each retained backup began, oldest first."""
        return sorted((json.loads(path.read_text())["started_ms"] / 1000 - self.clock.start) / 86400
                      for path in place.glob("backup*.json"))
