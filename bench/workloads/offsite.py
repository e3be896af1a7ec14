"""The time of an incremental off-site backup after the same change, with one and ten times the data.

    python3 -m bench.workloads.offsite BUILD

scripts/bench lists the settings. The data is captured events, a history and files of 1 MiB. Both
histories start a new generation before the first backup, because every run reads the open one.
"""

import json
import os
import pathlib
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import time

from bench.peers.engine_server import Server, data_directory, request, serve
from tests.blackbox.support.real_minio import Minio

SMOKE = os.environ.get("SMOKE", "0") != "0"
EVENTS = int(os.environ.get("EVENTS", 500 if SMOKE else 100_000))
MIB = int(os.environ.get("MIB", 1 if SMOKE else 64))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
CHANGE = min(3000, EVENTS)
BUILD = pathlib.Path(sys.argv[1])
PROGRAM = os.environ.get("TALLYMAN", str(BUILD / "tallyman"))


def append(server: Server, kib: int) -> None:
    for _ in range(0, kib, 64):
        events = [{"stream": "s", "record_key": str(n), "kind": "upserted", "payload": {"x": os.urandom(256).hex()}}
                  for n in range(64)]
        batch = {"source": "bench", "batch_id": os.urandom(8).hex(), "events": events}
        request(server.data / "tallyman.sock", "POST", "/v1/events", json.dumps(batch))


def add(server: Server, events: int, history_kib: int, files: int, seed: int) -> None:
    server.capture(BUILD, f"--events={events}", f"--seed={seed}")
    append(server, history_kib)
    source = server.data.with_name("file")
    for _ in range(files):
        source.write_bytes(os.urandom(1 << 20))
        subprocess.run([PROGRAM, "put", source, "--project", "files", "--data", server.data], check=True,
                       capture_output=True)
    server.wait_until_delivered()
    server.wait_until_idle()


def back_up(command: list[str]) -> dict[str, float]:
    before, began = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    report = json.loads(subprocess.check_output(command))
    wall, after = time.monotonic() - began, resource.getrusage(resource.RUSAGE_CHILDREN)
    return {"stored_mb": report["bytes"] / 1e6, "files": report["files"], "sent_mb": report["sent_bytes"] / 1e6,
            "wall_s": wall, "cpu_s": after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime}


def show(label: str, figures: dict[str, float]) -> None:
    print(label, *(f"{name}={value:.2f}" for name, value in figures.items()), flush=True)


def measure(minio: Minio, scale: int) -> dict[str, float]:
    flags = ("--listen", "127.0.0.1:0", "--generation-bytes", f"{MIB}MiB")
    with data_directory(BUILD) as data, serve(BUILD, data, *flags) as server:
        keys, key, delivered = data.with_name("keys"), data.with_name("key"), data.with_name("delivered")
        keys.write_text(f"{minio.access_key}\n{minio.secret_key}\n")
        keys.chmod(0o600)
        key.write_text(os.urandom(32).hex())
        delivered = delivered.resolve()
        delivered.mkdir()
        server.api("projects", {"id": "bench"})
        server.api("projects", {"id": "files", "artifacts": {"require_key": False, "sink": "directory",
                                                             "directory": str(delivered)}})
        command = [PROGRAM, "backup", f"s3://{minio.bucket().name}", "--endpoint", minio.url, "--region", minio.region,
                   "--credentials-file", str(keys), "--encryption-key-file", str(key), "--data", str(data), "--json"]
        add(server, EVENTS * scale, MIB * 1024 * scale, MIB * scale, 1)
        generations = server.api("status")["journal"]["generations"]
        while server.api("status")["journal"]["generations"] == generations:
            append(server, 64)
        show(f"scale={scale} run=first", back_up(command))
        runs = []
        for round in range(ROUNDS):
            add(server, CHANGE, 64, 1, 2 + round)
            runs.append(back_up(command))
        median = {name: statistics.median(run[name] for run in runs) for name in runs[0]}
        show(f"scale={scale} run=incremental", median)
        show(f"scale={scale} run=full", back_up([*command, "--verify-every", "0"]))
        return median


def main() -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory(dir=os.environ.get("DATA", BUILD)) as path, Minio(path, port) as minio:
        small, large = measure(minio, 1), measure(minio, 10)
    show("ratio", {name: large[name] / small[name] for name in ("stored_mb", "wall_s", "cpu_s")})


if __name__ == "__main__":
    main()
