"""Runs one module's tests on the embedded engine and on ClickHouse's own HTTP server."""
import contextlib
import pathlib
import tempfile

import pytest
from capture_kit import environment
from capture_world import Far
from conftest import SCRATCH, Server, free_port
from real_clickhouse import RealClickHouse
from real_replicas import SUPPORTED, RealReplicas
from real_shards import RealShards

EAGER = {"TALLYMAN_SESSIONS_EAGER": "1"}  # stores sessions however few events there are


def engines(external_tier):
    return ["embedded", pytest.param("external", marks=external_tier)]


class EngineServer(Server):
    clickhouse = None

    def sql(self, statement):
        """Runs a statement with all rights."""
        return self.clickhouse.sql(statement) if self.clickhouse else Far(self).ask(statement)

    def allow_queries(self, *edit):
        """Call this after creating projects."""
        if self.clickhouse:
            self.settle()
            self.clickhouse.install_readers(self, *edit)


@contextlib.contextmanager
def serving(engine, *flags, env=None, shards=2):
    """`engine` is "embedded", "external", "shards" or "replicas"."""
    with contextlib.ExitStack() as stack:
        path = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=SCRATCH)))
        server = EngineServer(path / "data", *flags, env=environment() | (env or {}))
        if engine == "external":
            server.clickhouse = stack.enter_context(RealClickHouse(path / "clickhouse", free_port()))
            server.args += ["--clickhouse-url", server.clickhouse.url, "--clickhouse-readers", "file"]
        if engine == "shards":
            server.clickhouse = stack.enter_context(RealShards(path / "engine", shards, free_port))
            server.args += [*server.clickhouse.flags, "--clickhouse-readers", "file"]
        if engine == "replicas":
            if not SUPPORTED:
                pytest.skip("real replicas need x86-64")
            server.clickhouse = stack.enter_context(RealReplicas(path / "engine")).create_tables()
            server.args += ["--clickhouse-url", server.clickhouse.url, "--clickhouse-readers", "file"]
        stack.callback(server.stop)
        yield server.start()
