"""A project with a scheduled export, and a consumer that reads only what the manifests list."""

import datetime
import fcntl
import functools
import gzip
import hashlib
import json
import subprocess

from conftest import ROOT, tallyman
from mutation_client import Client
from waiting import HANG_SECONDS, wait_for

WAITS_FOR_LOSS = "may lack events"  # in a pipeline's error
ENV = {"TALLYMAN_EXPORT_SHORT_WINDOWS": "1"}


def server_flags(folder):
    key = f"{folder}/pipeline.key"
    assert tallyman("pipeline", "keygen", key).returncode == 0
    return "--pipeline-key-file", key, "--pipeline-allow", "127.0.0.1:*"


def now(days=0):
    time = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")


@functools.cache
def parquet_reader():
    with open(ROOT / "build/parquet.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([ROOT / "scripts/npm-install", "build/parquet", "tests/parquet"], check=True,
                       timeout=HANG_SECONDS)
    return ["node", ROOT / "build/parquet/read.mjs"]


class Export(Client):
    def __init__(self, server, minio, relay, sql=None):
        super().__init__(server, sql)
        self.bucket, self.relay = minio.bucket(), relay
        self.credentials = {"access_key_id": minio.access_key, "secret_access_key": minio.secret_key}
        self.settings = {"kind": "s3", "endpoint": relay.url, "region": minio.region, "bucket": self.bucket.name,
                         "prefix": "a b&c/x=é+1/", "format": "jsonl", "every": "1s", "start": now(), **self.credentials}

    def create(self, status=201, key=None, **changes):
        created = self.call("create-pipeline", "pipelines", status, self.settings | changes, key)
        self.path = f"pipelines/{created.get('id')}"
        return created

    def show(self):
        return self.call("get-pipeline", self.path, 200)

    def wait(self, member, text):
        """Returns the status once that member contains the text."""
        return self.wait_status(lambda status: text in (status[member] or ""))

    def wait_status(self, condition):
        try:
            return wait_for(lambda: condition(status := self.show()) and status)
        except AssertionError as error:
            raise AssertionError(self.show()) from error

    def resume(self, status=200, **body):
        return self.call("resume-pipeline", f"{self.path}/resume", status, body)

    def runs(self):
        return self.call("list-export-runs", f"{self.path}/runs?limit=1000", 200)["runs"]

    def manifests(self):
        name = self.settings.get("manifest_name", "manifest.json")
        return {key: json.loads(self.bucket.get(key)) for key in self.bucket.keys() if key.endswith("/" + name)}

    def read_file(self, manifest, file):
        content = self.bucket.get(file["key"])
        assert (len(content), hashlib.sha256(content).hexdigest()) == (file["size"], file["sha256"])
        parquet = manifest["format"] == "parquet"
        text = subprocess.check_output(parquet_reader(), input=content) if parquet else gzip.decompress(content)
        rows = [json.loads(line) for line in text.splitlines()]
        assert len(rows) == file["rows"] and list(rows[0]) == manifest["columns"]
        return rows

    def published(self):
        return [row for manifest in self.manifests().values() for file in manifest["files"]
                for row in self.read_file(manifest, file)]

    def wait_to_reach(self, time):
        """Until the export has passed the time, or waits for lost events. Returns whether it has passed.

        The time limit is for each window, since a pause can leave many."""
        def waits_for_loss(status):
            return WAITS_FOR_LOSS in (status["error"] or "")

        cursor = ""
        while True:
            status = self.wait_status(lambda each, last=cursor: (each["cursor"] or "") > last or waits_for_loss(each))
            cursor = status["cursor"] or ""
            if cursor > time or waits_for_loss(status):
                return cursor > time

    def exported(self):
        """Waits for everything captured so far, checks the bucket, and returns the rows."""
        until = now()
        wait_for(lambda: self.wait_to_reach(until), self.show)
        manifests = list(self.manifests().values())
        for before, after in zip(manifests, manifests[1:]):
            assert (before["window_end"], before["mark"]) == (after["window_start"], after["previous_mark"])
        files = [(manifest, file) for manifest in manifests for file in manifest["files"]]
        assert [key for key in self.bucket.keys() if "/part-" in key] == [file["key"] for _, file in files]
        return [row for manifest, file in files for row in self.read_file(manifest, file)]

    def check_exported(self, uuids):
        assert sorted(row["uuid"] for row in self.exported()) == sorted(uuids)
