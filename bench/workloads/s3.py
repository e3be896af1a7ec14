"""File delivery to MinIO against rclone, and the memory of exports of two sizes.

    python3 -m bench.workloads.s3 BUILD

scripts/bench lists the settings.
"""

import datetime
import json
import os
import pathlib
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

from bench.peers.engine_server import Server, request, serve
from tests.blackbox.support.real_minio import Minio

SMOKE = os.environ.get("SMOKE", "0") != "0"
MIB = int(os.environ.get("MIB", 130 if SMOKE else 1024))
EVENTS = int(os.environ.get("EVENTS", 2_000 if SMOKE else 100_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
STEPS = os.environ.get("STEPS", "files exports").split()
FORMATS = os.environ.get("FORMATS", "parquet jsonl").split()
BUILD = pathlib.Path(sys.argv[1])
PROGRAM = os.environ.get("TALLYMAN", str(BUILD / "tallyman"))
LISTEN = ("--listen", "127.0.0.1:0")


def peak_mb(server: Server, word: str) -> float:
    """The peak resident memory of the first process with this word in its command line."""
    paths = (pathlib.Path(f"/proc/{pid}") for pid in server.pids())
    path = next(path for path in paths if f"{word}\0" in (path / "cmdline").read_text())
    return int((path / "status").read_text().split("VmHWM:")[1].split()[0]) * 1024 / 1e6


def seconds_until(read: Callable[[], dict[str, Any]], member: str) -> float:
    began = time.monotonic()
    while not (status := read()).get(member):
        if status.get("error") or time.monotonic() - began > 1800:
            raise RuntimeError(status)
        time.sleep(0.05)
    return time.monotonic() - began


def deliver(minio: Minio, source: pathlib.Path) -> float:
    """Times a file from its receipt to its verification, packaging included."""
    bucket, keys = minio.bucket(), source.with_name("keys")
    keys.write_text(f"{minio.access_key}\n{minio.secret_key}\n")
    flags = (*LISTEN, "--no-engine", "--delivery-s3-port", str(minio.port))
    with tempfile.TemporaryDirectory(dir=source.parent) as data, serve(BUILD, pathlib.Path(data), *flags) as server:
        server.api("projects", {"id": "bench", "artifacts": {
            "sink": "s3", "endpoint": minio.url, "region": minio.region, "bucket": bucket.name,
            "credentials_file": str(keys)}})
        put = [PROGRAM, "put", str(source), "--project", "bench", "--data", data]
        receipt = json.loads(subprocess.check_output(put, env={"XDG_STATE_HOME": str(source.parent)}))
        path = f"artifacts/{receipt['object_id']}"
        seconds = seconds_until(lambda: dict(server.api(path)["delivery"] or {}), "verified_at")
        print(f"tallyman {MIB / seconds:6.0f} MiB/s, delivery process {peak_mb(server, 'deliver'):.0f} MB")
    bucket.delete(f"{receipt['object_id']}/{source.name}")
    return seconds


def rclone(minio: Minio, source: pathlib.Path) -> float:
    bucket = minio.bucket()
    settings = {"PROVIDER": "Minio", "ENV_AUTH": "false", "ENDPOINT": minio.url, "REGION": minio.region,
                "ACCESS_KEY_ID": minio.access_key, "SECRET_ACCESS_KEY": minio.secret_key, "NO_CHECK_BUCKET": "true"}
    environment = {"PATH": os.environ["PATH"], "HOME": str(source.parent), "AWS_EC2_METADATA_DISABLED": "true",
                   **{f"RCLONE_S3_{name}": value for name, value in settings.items()}}
    began = time.monotonic()
    subprocess.run(["rclone", "-q", "copy", source, f":s3:{bucket.name}"], env=environment, check=True)
    seconds = time.monotonic() - began
    print(f"rclone   {MIB / seconds:6.0f} MiB/s")
    bucket.delete(source.name)
    return seconds


def measure_files(minio: Minio, work: pathlib.Path) -> None:
    source, ratios = work / "file.bin", []
    with open(source, "wb") as file:
        file.writelines(os.urandom(1 << 20) for _ in range(MIB))
        os.fsync(file)
    for number in range(ROUNDS):
        seconds = {peer: peer(minio, source) for peer in [deliver, rclone][::-1 if number % 2 else 1]}
        ratios.append(seconds[rclone] / seconds[deliver])
    print(f"{MIB} MiB: {statistics.median(ratios):.2f} of rclone's rate (median of {ROUNDS})")


def export(server: Server, minio: Minio, day: str, file_format: str, rows: int) -> float:
    """Exports one window, and returns the sum of the processes' peak memory."""
    path = "projects/bench/pipelines"
    path += "/" + server.api(path, {
        "kind": "s3", "endpoint": minio.url, "region": minio.region, "bucket": minio.bucket().name, "start": day,
        "access_key_id": minio.access_key, "secret_access_key": minio.secret_key, "format": file_format,
        "every": "1d"})["id"]
    seconds = seconds_until(lambda: server.api(path), "cursor")
    run = server.api(f"{path}/runs")["runs"][0]
    if run["rows"] != rows:
        raise RuntimeError(f"expected {rows} rows: {run}")
    peaks = {word: peak_mb(server, word) for word in ("serve", "relay", "engine")}
    print(f"{file_format:7} {rows:9} rows, {run['files']:3} files, {rows / seconds:7.0f} rows/s; peak MB: "
          + ", ".join(f"{word} {peak:.0f}" for word, peak in peaks.items()))
    request(server.data / "tallyman.sock", "DELETE", f"/api/v1/{path}", None)
    return sum(peaks.values())


def measure_exports(minio: Minio, work: pathlib.Path) -> None:
    day = str(datetime.datetime.now(datetime.timezone.utc).date() - datetime.timedelta(1))
    subprocess.run([PROGRAM, "pipeline", "keygen", work / "key"], check=True, capture_output=True)
    flags = (*LISTEN, "--pipeline-key-file", str(work / "key"), "--pipeline-allow", f"127.0.0.1:{minio.port}",
             "--query-table", "off")
    peaks: dict[str, list[float]] = {name: [] for name in FORMATS}
    for rows in (EVENTS, 10 * EVENTS):
        with serve(BUILD, work / str(rows), *flags) as server:
            server.api("projects", {"id": "bench"})
            for first in range(0, rows, 250_000):
                server.sql(f"""
                    INSERT INTO tallyman.events_v2 (project, uuid, received_at, timestamp, distinct_id, properties)
                    SELECT 'bench', reinterpretAsUUID(sipHash128(number)) AS id,
                        toDateTime64('{day}', 3, 'UTC') + number % 86400 AS time, time, toString(number % 1000),
                        concat('{{"id":"', hex(id), '","text":"', repeat('sample text ', 38), '"}}')
                    FROM numbers({first}, {min(250_000, rows - first)})""")
            server.sql("OPTIMIZE TABLE tallyman.events_v2 FINAL")  # A later merge would count as the export's memory.
        for name in FORMATS:
            with serve(BUILD, work / str(rows), *flags) as server:
                peaks[name].append(export(server, minio, day, name, rows))
    for name, (small, large) in peaks.items():
        print(f"{name}: ten times the rows take {large / small:.2f} times the memory")


def main() -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory(dir=os.environ.get("DATA", BUILD)) as work, Minio(f"{work}/minio", port) as minio:
        for step in STEPS:
            {"files": measure_files, "exports": measure_exports}[step](minio, pathlib.Path(work).resolve())


if __name__ == "__main__":
    main()
