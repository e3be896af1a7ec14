"""Uploading, delivering, backing up and restoring files of about 15 KB."""

import contextlib
import pathlib
import random
import socket
import sqlite3
import threading
import time
from collections.abc import Iterator

from bench.peers.peers import free_port, sync_count
from bench.workloads.survey.meter import PROGRAM, Site, run, site
from tests.blackbox.support.real_minio import Minio

FOR_S3 = 400
DISTANT_FILES = 96
ROUND_TRIP_SECONDS = 0.04


def make_files(folder: pathlib.Path, count: int) -> pathlib.Path:
    chance = random.Random(count)
    folder.mkdir()
    for number in range(count):
        (folder / f"scan-{number}.bin").write_bytes(chance.randbytes(chance.randrange(30_000)))
    return folder


def deliver(s: Site, total: int) -> None:
    def count_verified() -> int:
        with contextlib.closing(sqlite3.connect(f"file:{s.server.data}/delivery.sqlite?mode=ro", uri=True)) as db:
            return int(db.execute("SELECT count(*) FROM deliveries WHERE state = 'verified'").fetchone()[0])

    s.cli("sinks", "resume")
    s.server.wait_until("the files are verified", lambda: count_verified() == total, pause=0.5)


def measure_s3(s: Site) -> None:
    source, keys, minio = make_files(s.folder / "few", FOR_S3), s.folder / "keys", s.minio
    keys.write_text(f"{minio.access_key}\n{minio.secret_key}\n")
    s.server.api("projects", {"id": "bucket", "artifacts": {
        "sink": "s3", "endpoint": minio.url, "region": minio.region, "bucket": minio.bucket().name,
        "credentials_file": str(keys)}})
    s.cli("sinks", "pause")
    s.cli("put", "--project=bucket", source)
    settings = {"PROVIDER": "Minio", "ENV_AUTH": "false", "ENDPOINT": minio.url, "REGION": minio.region,
                "ACCESS_KEY_ID": minio.access_key, "SECRET_ACCESS_KEY": minio.secret_key, "NO_CHECK_BUCKET": "true"}
    rclone = s.alone(lambda: run("rclone", "-q", "copy", source, f":s3:{minio.bucket().name}",
                                 AWS_EC2_METADATA_DISABLED="true", AWS_CA_BUNDLE="",
                                 **{f"RCLONE_S3_{name}": value for name, value in settings.items()}))
    s.row(f"deliver_{FOR_S3}_to_s3", s.seconds(lambda: deliver(s, s.size + FOR_S3)), "rclone", rclone)


def count_syncs(s: Site, name: str, *arguments: str | pathlib.Path) -> None:
    summary = s.folder / "syncs"
    run("strace", "-fc", "--seccomp-bpf", "-e", "trace=fsync,fdatasync,syncfs", "-o", summary, PROGRAM, *arguments)
    syncs: int = sync_count(summary.read_text())
    print(f"survey {name} size={s.size} syncs_per_file={syncs / s.size:.2f}", flush=True)


@contextlib.contextmanager
def distant(port: int) -> Iterator[str]:
    """A relay that delays each response by a round trip. Yields its URL."""
    def pump(source: socket.socket, target: socket.socket, delay: float) -> None:
        with contextlib.suppress(OSError):
            while piece := source.recv(1 << 20):
                time.sleep(delay)
                target.sendall(piece)
            target.shutdown(socket.SHUT_WR)

    def accept(listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while client := listener.accept()[0]:
                server = socket.create_connection(("127.0.0.1", port))
                for one in client, server:
                    one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for route in (client, server, 0), (server, client, ROUND_TRIP_SECONDS):
                    threading.Thread(target=pump, args=route, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, args=[listener], daemon=True).start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


def measure_round_trips(s: Site, port: int) -> None:
    source = make_files(s.folder / "distant", DISTANT_FILES)
    s.cli("project", "set", "bench", "--no-require-key")
    with distant(port) as url:
        began = time.monotonic()
        run(PROGRAM, "put", "--project=bench", source, "--url", url, "--session", s.folder / "sessions")
        trips = (time.monotonic() - began) / ROUND_TRIP_SECONDS / DISTANT_FILES
    print(f"survey put_at_40_ms size={DISTANT_FILES} round_trips_per_file={trips:.2f}", flush=True)


def measure(minio: Minio, size: int) -> None:
    port: int = free_port()
    with site(minio, size, "--no-engine", listen=f"127.0.0.1:{port}") as s:
        source = make_files(s.folder / "scans", size)
        (s.folder / "destination").mkdir()
        s.cli("project", "create", "bench", "--directory", s.folder / "destination")
        rsync = s.alone(lambda: run("rsync", "-r", "--fsync", source, s.folder / "by-rsync"))
        s.cli("sinks", "pause")
        s.row("put", s.seconds(lambda: s.cli("put", "--project=bench", source)), "rsync", rsync)
        s.row("deliver_to_directory", s.seconds(lambda: deliver(s, size)), "rsync", rsync)
        s.compare_backups("files")
        count_syncs(s, "backup", "backup", s.folder / "traced", "--data", s.server.data)
        count_syncs(s, "restore", "restore", s.folder / "traced", "--data", s.folder / "traced-restore")
        measure_s3(s)
        s.cli("sinks", "pause")
        measure_round_trips(s, port)
