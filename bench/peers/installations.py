"""A server with the project `bench` and everything around it, for the workloads `browsers` and `sizing`."""

import contextlib
import os
import pathlib
import subprocess
import time
from typing import NamedTuple

from bench.peers.cluster_node import Node
from bench.peers.engine_server import Server, data_directory, launch, serve
from bench.peers.external_server import ExternalServer, clickhouse_beside, serve_external
from bench.peers.proxies import Proxy
from bench.peers.shard_servers import Shards
from bench.peers.slow_volume import run, slow_volume
from tests.blackbox.support.ports import free_port
from tests.blackbox.support.real_postgres import Postgres
from tests.blackbox.support.waiting import wait_for

PROPERTIES = ("plan", "revenue", "title", "currency", "$browser_language", "$timezone", "$lib", "$screen_width",
              "$event_type", "$el_text", "$prev_pageview_pathname", "$prev_pageview_duration")


class Plan(NamedTuple):
    kind: str = "embedded"  # or one_core, volume, external, shards or cluster
    proxy: str = ""
    enrich: bool = False
    columns: int = 0
    identify: int = 1  # percent of the events


REAL = Plan(enrich=True, columns=int(os.environ.get("PROPERTY_COLUMNS", 3)), identify=5)
REAL_SITES = {"site": REAL, "site_nginx": REAL._replace(proxy="nginx"), "site_caddy": REAL._replace(proxy="caddy"),
              **{f"site_{kind}": REAL._replace(kind=kind) for kind in ("external", "shards", "cluster")},
              "site_volume": REAL._replace(kind="volume", proxy="nginx")}


def process_seconds(pid: int) -> float:
    """The CPU time of all its threads, from the clock that clock_getcpuclockid(3) names."""
    return time.clock_gettime(~pid << 3 | 2)


class Installation:
    """`port` is where clients connect, and `others` are the processes beside the server and its engine."""

    def __init__(self, stack: contextlib.ExitStack, build: pathlib.Path, program: str, plan: Plan, *flags: str) -> None:
        self.stack, self.build, self.program, self.plan = stack, build, program, plan
        self.data = stack.enter_context(data_directory(build)).resolve()
        self.port = free_port()
        self.others: list[tuple[str, subprocess.Popen[bytes]]] = []
        self.tables: list[Server] = []  # together they have each event once
        if plan.kind == "cluster":
            self.server = self.start_cluster(*flags)
        else:
            self.server = self.start_single(*flags)
            self.server.api("projects", {"id": "bench"})
        self.token = self.server.api("projects/bench")["capture_token"]
        self.configure()

    def start_single(self, *flags: str) -> Server:
        flags = "--listen", f"127.0.0.1:{self.port}", *flags
        if self.plan.proxy:
            proxy = Proxy(self.plan.proxy, self.program, self.data.with_name("proxy"), self.port)
            self.others.append(("proxy", self.stack.enter_context(proxy.running())))
            self.port, flags = proxy.port, (*flags, *proxy.flags)
        if self.plan.kind == "shards":
            return self.start_on_shards(*flags)
        if self.plan.kind == "volume":
            self.data = self.stack.enter_context(slow_volume(self.build, self.data.parent)) / "data"
        start = serve_external if self.plan.kind == "external" else serve
        cores = os.sched_getaffinity(0)
        os.sched_setaffinity(0, {min(cores)} if self.plan.kind == "one_core" else cores)  # children inherit it
        try:
            self.tables = [self.stack.enter_context(start(self.build, self.data, *flags, program=self.program))]
        finally:
            os.sched_setaffinity(0, cores)
        return self.tables[0]

    def start_on_shards(self, *flags: str) -> Server:
        shards = self.stack.enter_context(Shards(self.data.parent, 2))
        flags = *flags, "--query-table", "on", *shards.serve_flags
        with launch(self.program, self.data, *flags):
            wait_for((self.data / "tallyman.sock").exists, "the server")
            shards.install(run(self.program, "clickhouse", "readers", "--data", self.data))
        server = self.stack.enter_context(serve(self.build, self.data, *flags, program=self.program))
        self.tables = [ExternalServer(server, shard) for shard in shards]
        self.others += [("clickhouse", shard.process) for shard in shards]
        return server

    def start_cluster(self, *flags: str) -> Server:
        postgres = self.stack.enter_context(Postgres("shared_buffers = 256MB\nmax_wal_size = 4GB", wal_mib=16))
        clickhouse = self.stack.enter_context(clickhouse_beside(self.data))
        node = Node(self.program, self.data, postgres.flags("bench"))
        node.adopt_with_project("bench", "--clickhouse-url", clickhouse.url)
        node.flags += ["--takeover-settle-ms", "0", "--query-table", "on", *flags]
        process = self.stack.enter_context(node.running())
        node.wait_until_active()
        self.port = node.port
        self.others.append(("standby", self.stack.enter_context(node.standby("standby").running())))
        self.others += [("postgres", server) for server in postgres.processes.values()]
        self.tables = [ExternalServer(Server(process, self.data), clickhouse)]
        self.tables[0].wait_for_query_table()
        return self.tables[0]

    def configure(self) -> None:
        def columns_are_ready() -> bool:
            return all(row["state"] == "ready" for row in self.server.api("projects/bench/columns")["columns"])

        if self.plan.enrich:
            run(self.program, "project", "set", "bench", "--enrich", "--data", self.data)
        for name in PROPERTIES[:self.plan.columns]:
            run(self.program, "column", "add", "bench", name, "--data", self.data)
        if self.plan.columns:
            wait_for(columns_are_ready, "the property columns")

    def cpu_seconds(self) -> dict[str, float]:
        """By component. `rest` is the server without its event loop and its workers."""
        server = self.server
        loop, workers = server.loop_seconds(), server.worker_seconds()
        own = process_seconds(server.process.pid)
        seconds = {"loop": loop, "workers": workers, "rest": own - loop - workers,
                   "clickhouse": server.cpu_seconds() - own}
        for name, process in self.others:
            seconds[name] = seconds.get(name, 0) + Server(process, self.data).cpu_seconds()
        return seconds

    def has_event(self, uuid: str, since: str) -> bool:
        """An external ClickHouse has no reader for the project, so it is asked directly."""
        sql = f"SELECT 1 FROM {{}} WHERE received_at >= '{since}' AND uuid = '{uuid}'"
        if isinstance(self.tables[0], ExternalServer):
            return any(table.sql(sql.format("q.events")) for table in self.tables)
        return bool(self.server.query(sql.format("events")))

    def check_stored(self, acknowledged: int) -> None:
        stored = sum(int(table.sql("SELECT count() FROM tallyman.events_v2 FINAL WHERE project = 'bench'"))
                     for table in self.tables)
        if stored != acknowledged:
            raise RuntimeError(f"{acknowledged} events were acknowledged, but {stored} are stored")
