#!/usr/bin/env python3
"""`put` of a folder of small files: against another build, without its records, and against rclone (bench/README.md).

  python3 -m bench.workloads.put_folder BUILD
"""

import contextlib
import json
import os
import pathlib
import queue
import random
import resource
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

from bench.peers.engine_server import Server, data_directory, launch
from bench.peers.peers import free_port
from tests.blackbox.support.real_minio import Minio

SMOKE = os.environ.get("SMOKE", "0") != "0"
FILES = int(os.environ.get("FILES", 50 if SMOKE else 100_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
STEPS = os.environ.get("STEPS", "builds bucket").split()
BUILD = pathlib.Path(sys.argv[1])
PROGRAM = os.environ.get("TALLYMAN", str(BUILD / "tallyman"))
BASELINE = os.environ.get("BASELINE", PROGRAM)
ROUND_TRIP_SECONDS = 0.04


class Link:
    """A relay that delays each response by a round trip, and counts what its clients send."""

    def __init__(self, port: int) -> None:
        self.upstream, self.delay = port, 0.0
        self.sent_bytes = self.requests = 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, server = self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.upstream))
            for one in client, server:
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.forward, args=(client, server), daemon=True).start()

    def forward(self, client: socket.socket, server: socket.socket) -> None:
        pieces: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

        def receive() -> None:
            with contextlib.suppress(OSError):
                while piece := server.recv(1 << 20):
                    pieces.put((time.monotonic() + self.delay, piece))
            pieces.put((0, b""))

        def respond() -> None:
            with contextlib.suppress(OSError):
                while (item := pieces.get())[1]:
                    time.sleep(max(0, item[0] - time.monotonic()))
                    client.sendall(item[1])
                client.shutdown(socket.SHUT_RDWR)

        for direction in receive, respond:
            threading.Thread(target=direction, daemon=True).start()
        with client, server, contextlib.suppress(OSError):
            while piece := client.recv(1 << 20):
                self.sent_bytes += len(piece)
                self.requests += piece.count(b" HTTP/1.1\r\n")
                server.sendall(piece)
            server.shutdown(socket.SHUT_RDWR)


def make_files(folder: pathlib.Path) -> pathlib.Path:
    chance = random.Random(1)
    for number in range(FILES):
        box = folder / f"box-{number // 1000:03}"
        box.mkdir(parents=True, exist_ok=True)
        (box / f"scan-{number:06}.bin").write_bytes(chance.randbytes(chance.randrange(1, 4000)))
    time.sleep(0.1)  # until their times can be trusted
    return folder


def timed(*command: str | pathlib.Path, server: Server | None = None) -> tuple[float, float]:
    """Seconds on the clock, and of the CPU in the command and the server."""
    def cpu() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) + (server.cpu_seconds() if server else 0)

    began, used = time.monotonic(), cpu()
    done = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
    if done.returncode != 0:
        raise RuntimeError(done.stderr[-2000:])
    return time.monotonic() - began, cpu() - used


@contextlib.contextmanager
def started(program: str, *flags: str) -> Iterator[Server]:
    with data_directory(BUILD) as data, launch(program, data, "--no-engine", *flags) as server:
        status = [program, "status", "--data", str(data)]
        server.wait_until("it serves", lambda: subprocess.run(status, capture_output=True).returncode == 0)
        yield server


def report(name: str, ours: list[tuple[float, float]], theirs: list[tuple[float, float]], more: str = "") -> None:
    seconds, cpu, other_seconds, other_cpu = (statistics.median(each) for runs in (ours, theirs) for each in zip(*runs))
    print(f"put_folder {name} files={FILES} seconds={seconds:.2f} ratio={seconds / other_seconds:.2f} "
          f"cpu_seconds={cpu:.2f} cpu_ratio={cpu / other_cpu:.2f} {more}", flush=True)


def compare_builds(source: pathlib.Path) -> None:
    first: list[list[tuple[float, float]]] = [[], []]
    repeated: list[list[tuple[float, float]]] = [[], []]
    for _ in range(ROUNDS):
        for side, program in enumerate([PROGRAM, BASELINE]):
            with started(program, "--listen=127.0.0.1:0") as server:
                (place := server.data.with_name("place")).mkdir()
                server.api("projects", {"id": "bench", "artifacts": {"sink": "directory", "directory": str(place)}})
                timed(program, "sinks", "pause", "--data", server.data)
                session = place.with_name("session")
                put = program, "put", "--project=bench", source, "--data", server.data, "--session", session
                first[side].append(timed(*put, server=server))
                repeated[side] += [timed(*put, server=server) for _ in range(5)]
    report("first", first[0], first[1])
    report("repeated", repeated[0], repeated[1])


def compare_with_rclone(source: pathlib.Path, minio: Minio) -> None:
    port, bucket, keys, mirror = free_port(), minio.bucket(), source.with_name("keys"), source.with_name("mirror")
    to_server, to_bucket = Link(port), Link(minio.port)
    keys.touch(mode=0o600)
    keys.write_text(f"{minio.access_key}\n{minio.secret_key}\n")
    settings = {"PROVIDER": "Minio", "ENV_AUTH": "false", "ENDPOINT": to_bucket.url, "REGION": minio.region,
                "ACCESS_KEY_ID": minio.access_key, "SECRET_ACCESS_KEY": minio.secret_key}
    os.environ |= {f"RCLONE_S3_{name}": value for name, value in settings.items()}
    os.environ |= {"AWS_EC2_METADATA_DISABLED": "true", "AWS_CA_BUNDLE": ""}
    with started(PROGRAM, f"--listen=127.0.0.1:{port}", f"--delivery-s3-port={to_bucket.port}") as server:
        server.api("projects", {"id": "bench", "artifacts": {
            "sink": "s3", "endpoint": to_bucket.url, "region": minio.region, "bucket": bucket.name,
            "credentials_file": str(keys)}})
        key = json.loads(subprocess.check_output([PROGRAM, "key", "create", "bench", "--name=bench", "--json",
                                                  "--scopes=artifacts:write", "--data", server.data]))["token"]
        (token := source.with_name("token")).touch(mode=0o600)
        token.write_text(key)
        put = PROGRAM, "put", "--project=bench", source, "--url", to_server.url, "--token-file", token, "--session"
        timed(*put, source.with_name("session"), "--verified")
        timed("rclone", "-q", "copy", "--fast-list", "--no-update-modtime", f":s3:{bucket.name}", mirror)
        to_server.delay = to_bucket.delay = ROUND_TRIP_SECONDS
        ours, theirs = [], []
        for _ in range(ROUNDS):
            to_server.requests = to_bucket.requests = 0
            ours.append(timed(*put, source.with_name("session"), "--verified", server=server))
            counts = f"server_requests={to_server.requests} bucket_requests={to_bucket.requests}"
            to_bucket.requests = 0
            theirs.append(timed("rclone", "-q", "check", "--fast-list", mirror, f":s3:{bucket.name}"))
        report("verified", ours, theirs, f"{counts} rclone_requests={to_bucket.requests}")
        to_server.sent_bytes = to_server.requests = 0
        seconds, _ = timed(*put, source.with_name("new-session"))
        print(f"put_folder without_records files={FILES} seconds={seconds:.2f} requests={to_server.requests} "
              f"sent_bytes_per_file={to_server.sent_bytes / FILES:.0f}", flush=True)


def main() -> None:
    with data_directory(BUILD) as data:
        source = make_files(data.with_name("scans"))
        if "builds" in STEPS:
            compare_builds(source)
        if "bucket" in STEPS:
            with Minio(data.with_name("minio"), free_port()) as minio:
                compare_with_rclone(source, minio)


if __name__ == "__main__":
    main()
