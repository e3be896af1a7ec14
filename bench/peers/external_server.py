"""Servers with an external ClickHouse: the HTTP server in the engine's library, as in the tests."""

import contextlib
import os
import pathlib
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator

from bench.peers.engine_server import Server, serve
from tests.blackbox.support.real_clickhouse import RealClickHouse


def clickhouse_beside(data: pathlib.Path) -> RealClickHouse:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return RealClickHouse(data.with_name("clickhouse").resolve(), listener.getsockname()[1], hostile=False)


class ExternalServer(Server):
    """ClickHouse's process counts as the server's engine."""

    def __init__(self, server: Server, clickhouse: RealClickHouse) -> None:
        super().__init__(server.process, server.data)
        self.clickhouse = clickhouse

    def sql(self, statement: str) -> str:
        return str(self.clickhouse.sql(statement))

    def count_events(self) -> int:
        return int(self.sql("SELECT count() FROM q.events"))

    def engine_clock(self) -> int:
        assert self.clickhouse.process is not None
        return ~int(self.clickhouse.process.pid) << 3 | 2

    def cpu_seconds(self) -> float:
        return super().cpu_seconds() + time.clock_gettime(self.engine_clock())


@contextlib.contextmanager
def serve_external(build: pathlib.Path, data: pathlib.Path, *flags: str, program: str = "") -> Iterator[Server]:
    with (clickhouse_beside(data) as clickhouse,
          serve(build, data, *flags, "--clickhouse-url", clickhouse.url, "--query-table", "on",
                program=program) as server):
        yield ExternalServer(server, clickhouse)


class ExternalCopy:
    """A stopped server's events. ClickHouse gets hard links to the engine's parts, so both read the same files."""

    def __init__(self, build: pathlib.Path, source: pathlib.Path, data: pathlib.Path, *flags: str) -> None:
        self.build, self.data = build, data
        self.clickhouse = clickhouse_beside(data)
        self.flags = "--listen", "", "--clickhouse-url", self.clickhouse.url, "--clickhouse-readers", "file", *flags
        shutil.copytree(source, data, ignore=shutil.ignore_patterns("engine", "*.sock"))
        files = self.clickhouse.path / "data"
        shutil.copytree(source / "engine/data", files, symlinks=True, copy_function=link_parts)
        for views in ("q", "q_columns"):  # the embedded engine's are of no use here
            (files / f"metadata/{views}.sql").unlink()
            (files / f"metadata/{views}").unlink(missing_ok=True)
        program = os.environ.get("TALLYMAN", str(build / "tallyman"))
        with self.clickhouse, serve(build, data, *self.flags, "--query-table", "on") as server:
            server.api("wait", {})
            (self.clickhouse.path / "users.d").mkdir()
            (self.clickhouse.path / "users.d/tallyman.xml").write_bytes(
                subprocess.check_output([program, "clickhouse", "readers", "--data", data]))

    @contextlib.contextmanager
    def serve(self) -> Iterator[Server]:
        """Starts ClickHouse and the server."""
        with self.clickhouse, serve(self.build, self.data, *self.flags) as server:
            yield ExternalServer(server, self.clickhouse)


def copy_data(source: pathlib.Path, data: pathlib.Path) -> None:
    """Copies a stopped server's data directory, with hard links to the engine's parts."""
    shutil.copytree(source, data, symlinks=True, copy_function=link_parts, ignore=shutil.ignore_patterns("*.sock"))


def link_parts(source: str, destination: str) -> None:
    """A part's files never change. Others may."""
    if pathlib.Path(source).with_name("checksums.txt").exists():
        os.link(source, destination)
    else:
        shutil.copy2(source, destination)
