"""A server on a small file system, with projects that deliver files to that disk or to another."""
import functools
import os
import random
import shutil
import subprocess
import uuid

from artifact_world import BODY, TUS
from mutation_client import Client
from waiting import wait_for

MIB = 1 << 20
DISK_MIB = 256
MARGIN = DISK_MIB * MIB // 32  # between the levels at which uploads and capture stop


@functools.cache
def warc(mib):
    """A valid WARC-Zstd file of a little more than that size."""
    block = random.Random(mib).randbytes(int(mib * MIB))
    record = b"WARC/1.1\r\nWARC-Type: resource\r\nContent-Length: %d\r\n\r\n%s\r\n\r\n" % (len(block), block)
    return subprocess.run(["zstd", "-1c", f"--stream-size={len(record)}"],
                          input=record, capture_output=True, check=True).stdout


def merging(target="8MiB", trigger="1TiB", max_wait="24h"):
    return ("--packager", "mergewarc", "--package-target", target, "--package-trigger", trigger,
            "--package-max-wait", max_wait)


class DiskSite:
    def __init__(self, server, workdir):
        self.server, self.disk, self.workdir = server, server.data.parent, workdir
        self.client = Client(server)
        self.destinations = {}

    def cli(self, *args, check=0):
        return self.server.cli(*map(str, args), check=check)

    def status(self):
        return self.server.get("/api/v1/status", unix=True).json

    def reserved_mib(self):
        return self.status()["disk"]["file_reserve_bytes"] // MIB

    def project(self, *options, local=True):
        name = f"files{len(self.destinations)}"
        self.destinations[name] = (self.disk if local else self.workdir) / name
        self.destinations[name].mkdir()
        self.cli("project", "create", name, "--no-require-key", "--directory", self.destinations[name],
                 "--no-require-checksum", *options)
        return name

    def spare_bytes(self):
        """What uploads and backups have left, apart from reservations."""
        return shutil.disk_usage(self.disk).free - self.status()["disk"]["reserve_bytes"] - MARGIN

    def waiting(self):
        """The status of the files that wait for a merge, by project."""
        return {row["project"]: row for row in self.status()["artifacts"]["delivery"]["packaging"]}

    def leave(self, mib):
        """Resizes another program's file until uploads and backups have that much left, apart from reservations."""
        wait_for((self.server.data / "reserve/space").exists)
        with open(self.disk / "filler", "ab") as filler:
            size = max(1, filler.tell() + self.spare_bytes() - int(mib * MIB))
            filler.truncate(size)
            os.posix_fallocate(filler.fileno(), 0, size)

    def create(self, project, headers):
        """The new upload's ID, or None if it is refused for lack of space."""
        response = self.server.request("POST", f"/files/?project={project}", b"", {**TUS, **headers})
        assert response.status in (201, 429), response.body
        return response.headers["location"][-32:] if response.status == 201 else None

    def begin(self, project, mib):
        return self.create(project, {"Upload-Length": str(len(warc(mib)))})

    def patch(self, id, content, offset=0, headers=None):
        """False if it is refused for lack of space."""
        try:
            response = self.server.request("PATCH", f"/files/{id}", content,
                                           {**BODY, "Upload-Offset": str(offset), **(headers or {})})
        except (BrokenPipeError, ConnectionResetError):  # the server does not read a large body that it refuses
            assert self.server.request("HEAD", f"/files/{id}", headers=TUS).headers["upload-offset"] == str(offset)
            return False
        assert response.status in (204, 429), response.body
        return response.status == 204

    def upload(self, project, mib):
        id = self.begin(project, mib)
        assert id is None or self.patch(id, warc(mib))
        return id

    def artifact(self, id):
        return self.server.get(f"/api/v1/artifacts/{id}", unix=True).json

    def is_delivered(self, id):
        return (self.artifact(id)["delivery"] or {}).get("state") == "verified"

    def problems(self):
        return {problem["code"]: problem["detail"] for problem in self.status()["problems"]}

    def wait_delivered(self, *ids):
        for id in ids:
            wait_for(functools.partial(self.is_delivered, id),
                     lambda: f"delivery: {self.problems().get('files_failing', 'nothing fails, but a file waits')}")

    def capture(self, count=20):
        events = [{"event": "e", "distinct_id": "u", "uuid": str(uuid.uuid4()),
                   "properties": {"noise": os.urandom(250).hex()}} for _ in range(count)]
        response = self.client.request("POST", "/batch", {"api_key": self.client.token, "batch": events})
        assert response.status == 200, response.body

    def backup(self, *target):
        """False if it fails for lack of space."""
        result = self.cli("backup", *(target or [self.disk / "backup"]), check=None)
        assert result.returncode == 0 or "must stay free" in result.stderr, result.stderr
        return result.returncode == 0
