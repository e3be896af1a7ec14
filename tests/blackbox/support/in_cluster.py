"""With IN_CLUSTER=1, this pytest plugin makes every Server the active node of an instance with a standby.

The tables of both are compared after each test and whenever the server ends. Each start adopts the directory anew, and
each end makes it standalone, so that tests may edit it. A real ClickHouse stands in for the embedded engine, and an
unreachable one for `engine = off`.
"""
import contextlib
import os
import shutil
import socket
import sqlite3
import tempfile
import uuid

import capture_world
import conftest
import pytest
from capture_cluster import CaptureInstance, position_of
from cluster_kit import NEVER, Node
from conftest import SCRATCH, Server, free_port, tallyman
from real_clickhouse import RealClickHouse
from real_postgres import Postgres
from waiting import HANG_SECONDS, wait_for

plain = {name: getattr(Server, name) for name in ("start", "stop", "kill")}
standbys, engines, compared = {}, {}, []
stack = contextlib.ExitStack()
postgres, unreachable = Postgres(), socket.socket()


def clickhouse_flags(server):
    if "--clickhouse-url" in server.args:
        return []
    if server.env.get("TALLYMAN_ENGINE") == "off" or "--engine" in server.args:
        return ["--clickhouse-url", f"http://127.0.0.1:{unreachable.getsockname()[1]}"]
    if server.data not in engines:
        engines[server.data] = RealClickHouse(stack.enter_context(tempfile.TemporaryDirectory(dir=SCRATCH)),
                                              free_port()).start()
    table = [] if "--query-table" in server.args else ["--query-table", "on"]
    return ["--clickhouse-url", engines[server.data].url, *table]


def start(server, wait=True, timeout=HANG_SECONDS):
    if isinstance(server, Node):
        return plain["start"](server, wait, timeout)
    release(server)
    own, store = server.args, postgres.flags(uuid.uuid4().hex)
    args = [*own, *clickhouse_flags(server), *store, "--takeover-ms", NEVER, "--takeover-settle-ms", "0"]
    result = tallyman("cluster", "adopt", "--capture", "--data", str(server.data), *store,
                      "--clickhouse-url", args[args.index("--clickhouse-url") + 1], env=server.env)
    assert result.returncode == 0, result.stderr
    standby = Node(stack.enter_context(tempfile.TemporaryDirectory(dir=SCRATCH)) + "/standby", *args, env=server.env)
    standby.port = 0
    standby.give_key((server.data / "head.key").read_bytes())
    server.args, standbys[server] = args, standby
    try:
        plain["start"](server, True, 90)
    finally:
        server.args = own
    wait_for(lambda: server.get("/readyz", unix=True).status == 200, "the node to become active")
    standby.start()
    return server


def compare(server):
    standby = standbys[server]
    assert standby.process.poll() is None, standby.log
    CaptureInstance.compare(None, server, standby)
    compared.append(server)


def release(server):
    """Unlike `cluster leave`, this does not raise the counters."""
    if standby := standbys.pop(server, None):
        if standby.process:
            standby.kill()
        shutil.rmtree(standby.data)
        if server.data.exists():
            with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db:
                db.execute("DROP TABLE node_state")
            os.unlink(server.data / "instance")


def stop(server, timeout=HANG_SECONDS):
    if server in standbys and server.process.poll() is None:
        compare(server)
        standbys[server].kill()
    code = plain["stop"](server, timeout)
    release(server)
    return code


def kill(server):
    plain["kill"](server)
    release(server)


def ask(far, sql, timeout=HANG_SECONDS):
    return next(engine for data, engine in engines.items() if far.path.startswith(f"{data}/")).sql(sql) + "\n"


def pytest_sessionstart():
    stack.enter_context(postgres)
    stack.enter_context(unreachable).bind(("127.0.0.1", 0))
    conftest.Server.start, conftest.Server.stop, conftest.Server.kill = start, stop, kill
    capture_world.Far.ask = ask


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call():
    outcome = yield
    for server in list(standbys) if outcome.excinfo is None else ():
        if server.process and server.process.poll() is None and position_of(server.data) is not None:
            compare(server)


def pytest_runtest_logfinish():
    for server in [server for server in standbys if not server.data.exists()]:
        release(server)
    for data in [data for data in engines if not data.parent.exists()]:
        engines.pop(data).kill()


def pytest_terminal_summary(terminalreporter):
    terminalreporter.write_line(f"compared the tables of both nodes {len(compared)} times")


def pytest_unconfigure():
    for standby in standbys.values():
        if standby.process:
            standby.kill()
    for engine in engines.values():
        engine.kill()
    stack.close()
