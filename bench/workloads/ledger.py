#!/usr/bin/env python3
"""What remains after many files are archived: inodes and start-up time (bench/README.md).

  python3 -m bench.workloads.ledger BUILD
"""

import contextlib
import hashlib
import http.client
import json
import os
import pathlib
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

from bench.workloads.receipts import SMOKE, Server

FILES = int(os.environ.get("FILES", 1000 if SMOKE else 100_000))
ROUNDS = int(os.environ.get("ROUNDS", 3 if SMOKE else 21))


def wait_for(condition: Callable[[], object], pause: float = 0.2) -> None:
    deadline = time.monotonic() + 900
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("the server did not reach the expected state")
        time.sleep(pause)


def status_of(server: Server, path: str) -> int:
    client = http.client.HTTPConnection("127.0.0.1", server.port)
    with contextlib.suppress(OSError), contextlib.closing(client):
        client.request("GET", path)
        return client.getresponse().status
    return 0


@contextlib.contextmanager
def started(server: Server) -> Iterator[float]:
    """Yields the milliseconds until the server and the deliverer are ready. The engine would hide any difference."""
    log = server.data.with_suffix(".log")
    command = [server.program, "serve", f"--data={server.data}", f"--listen=127.0.0.1:{server.port}", "--engine=off",
               "--min-free-bytes=1"]
    begun = time.monotonic()
    with log.open("w") as output, subprocess.Popen(command, stderr=output) as process:
        try:
            wait_for(lambda: process.poll() is not None or "deliver: ready" in log.read_text(), 0.001)
            if process.poll() is not None:
                sys.exit(log.read_text())
            wait_for(lambda: status_of(server, "/readyz") == 200, 0.001)
            yield (time.monotonic() - begun) * 1000
        finally:
            process.terminate()


def clone(data: pathlib.Path, original: str, files: int = FILES) -> list[str]:
    """Copies one purged file's receipt, proof and rows under new ids, which is far faster than delivering them."""
    [path] = (data / "proofs").iterdir()
    proof, receipt = path.read_text(), (data / "receipts" / f"{original}.json").read_text()
    facts = json.loads(receipt)
    ids = [os.urandom(16).hex() for _ in range(files - 1)]
    with contextlib.closing(sqlite3.connect(data / "delivery.sqlite")) as db, db:
        db.executescript("PRAGMA cache_size=-500000; CREATE TEMP TABLE clones(object, package)")
        for name in ids:
            fields = ("tallyman-package-v1", "identity", "bench", name, facts["checksum"], facts["size_bytes"])
            package = hashlib.sha256("".join(f"{field}\0" for field in fields).encode()).hexdigest()
            (data / "receipts" / f"{name}.json").write_text(receipt.replace(original, name))
            (data / "proofs" / f"{package}.json").write_text(proof.replace(original, name).replace(path.stem, package))
            db.execute("INSERT INTO clones VALUES(?, ?)", (name, package))
        for table in ("artifacts", "packages", "package_members", "deliveries"):
            columns = [row[1] for row in db.execute(f"PRAGMA table_info({table})") if row[1] != "verified_no"]
            values = ", ".join(f"replace(replace({column}, :id, object), :package, package)" for column in columns)
            db.execute(f"INSERT INTO {table}({', '.join(columns)}) SELECT {values} FROM {table}, clones",
                       {"id": original, "package": path.stem})
    return [original, *ids]


def inodes(server: Server) -> int:
    return sum(len(folders) + len(files) for _, folders, files in os.walk(server.data))


def archive(server: Server, ids: list[str]) -> None:
    begun = time.monotonic()
    for at in range(0, len(ids), 1000):
        results = json.loads(server.cli("release", ",".join(ids[at:at + 1000])))["results"]
        if {result["status"] for result in results} != {"released"}:
            raise RuntimeError("a release failed")
    released = time.monotonic()
    server.cli("project", "set", "bench", "--metadata-retention=1s", "--release-grace=1s")
    wait_for(lambda: json.loads(server.cli("ledger", "show", "bench"))["records"] == FILES, 1)
    wait_for(lambda: not os.listdir(server.data / "receipts"))
    print(f"ledger files={FILES} release_s={released - begun:.1f} archive_s={time.monotonic() - released:.1f}")
    if {status_of(server, f"/api/v1/receipts/{name}") for name in ids[::100]} != {410}:
        raise RuntimeError("a look-up failed")


def compare(build: pathlib.Path, directory: pathlib.Path) -> None:
    empty, full = Server(build, directory / "empty"), Server(build, directory / "full")
    os.environ["XDG_STATE_HOME"] = str(directory / "state")
    (directory / "out").mkdir()
    with started(empty), started(full):
        full.cli("project", "create", "bench", "--no-require-key", f"--directory={directory}/out", "--retention=1s")
        put = [full.program, "put", __file__, "--project=bench", f"--data={full.data}"]
        original = json.loads(subprocess.check_output(put))["object_id"]
        wait_for(lambda: "purged_at" in full.cli("artifact", original))
    ids = clone(full.data, original)
    before = inodes(full)
    with started(full) as unarchived_ms:
        archive(full, ids)
    parts = json.loads(full.cli("verify"))["artifacts"]["ledger_parts"]
    print(f"ledger parts={parts} inodes_before={before} inodes_after={inodes(full)} inodes_empty={inodes(empty)}")
    os.sync()
    times: dict[Server, list[float]] = {empty: [], full: []}
    for server in [empty, full] * ROUNDS:
        with started(server) as milliseconds:
            times[server].append(milliseconds)
    empty_ms, full_ms = statistics.median(times[empty]), statistics.median(times[full])
    print(f"ledger start_unarchived_ms={unarchived_ms:.0f} start_archived_ms={full_ms:.1f} "
          f"start_empty_ms={empty_ms:.1f} ratio={full_ms / empty_ms:.2f}")


def main() -> None:
    build = pathlib.Path(sys.argv[1]).resolve()
    parent = pathlib.Path(os.environ.get("DATA", build / "bench-data")).resolve()
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        compare(build, pathlib.Path(directory))


if __name__ == "__main__":
    main()
