#!/usr/bin/env python3
"""The time to delete one file, among few files and among ten times as many (bench/README.md).

  python3 -m bench.workloads.file_deletion BUILD
"""

import contextlib
import http.client
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

from bench.workloads.ledger import clone, started, wait_for
from bench.workloads.receipts import SMOKE, Server

FILES = int(os.environ.get("FILES", 200 if SMOKE else 10_000))
ROUNDS = int(os.environ.get("ROUNDS", 3 if SMOKE else 21))
RATIO_MAX = 2


def upload(server: Server) -> str:
    path = server.data.with_suffix(".upload")
    path.write_bytes(os.urandom(100_000))
    put = [server.program, "put", str(path), "--project=bench", "--verified", f"--data={server.data}"]
    return str(json.loads(subprocess.check_output(put, stderr=subprocess.DEVNULL))["object_id"])


def prepare(server: Server, files: int) -> str:
    """Fills the data directory, and returns a key that may delete."""
    destination = server.data.with_suffix(".out")
    destination.mkdir()
    with started(server):
        server.cli("project", "create", "bench", "--no-require-key", f"--directory={destination}", "--retention=1s")
        original = upload(server)
        wait_for(lambda: "purged_at" in server.cli("artifact", original))
        server.cli("project", "set", "bench", "--retention=30d")
        key = json.loads(server.cli("key", "create", "bench", "--name=bench", "--scopes=artifacts:delete"))
    for name in clone(server.data, original, files):  # as if their local copies were kept
        (server.data / "uploads" / name).touch()
    return str(key["token"])


def delete_ms(server: Server, key: str, object_id: str) -> float:
    """From the first request to the 204."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port)) as client:
        def is_deleted() -> bool:
            client.request("DELETE", f"/api/v1/artifacts/{object_id}", headers={"Authorization": f"Bearer {key}"})
            response = client.getresponse()
            body = response.read()
            if response.status not in (202, 204):
                raise RuntimeError(f"a deletion failed: {body!r}")
            return response.status == 204

        begun = time.monotonic()
        wait_for(is_deleted, 0.001)
        milliseconds = (time.monotonic() - begun) * 1000
    if (server.data / "uploads" / object_id).exists():
        raise RuntimeError("a deleted file still exists")
    return milliseconds


def compare(build: pathlib.Path, directory: pathlib.Path) -> None:
    os.environ["XDG_STATE_HOME"] = str(directory / "state")
    few, many = Server(build, directory / "few"), Server(build, directory / "many")
    keys = {few: prepare(few, FILES // 10), many: prepare(many, FILES)}
    times: dict[Server, list[float]] = {few: [], many: []}
    os.sync()
    with started(few), started(many):
        for server in [few, many] * ROUNDS:
            times[server].append(delete_ms(server, keys[server], upload(server)))
    few_ms, many_ms = statistics.median(times[few]), statistics.median(times[many])
    print(f"file_deletion few={FILES // 10} few_ms={few_ms:.1f} many={FILES} many_ms={many_ms:.1f} "
          f"ratio={many_ms / few_ms:.2f} target={RATIO_MAX}")


def main() -> None:
    build = pathlib.Path(sys.argv[1]).resolve()
    parent = pathlib.Path(os.environ.get("DATA", build / "bench-data")).resolve()
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        compare(build, pathlib.Path(directory))


if __name__ == "__main__":
    main()
