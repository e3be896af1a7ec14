"""The time that an export takes to write a year of events, against another build.

    python3 -m bench.workloads.backfill BUILD

Small windows are the worst case for work that is done once for each window. scripts/bench lists the settings.
"""

import contextlib
import datetime
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Callable

from bench.peers.engine_server import data_directory, launch, request, serve
from bench.peers.external_server import serve_external
from bench.peers.shard_servers import Shards
from tests.blackbox.support.ports import free_port
from tests.blackbox.support.real_minio import Minio

SMOKE = os.environ.get("SMOKE", "0") != "0"
DAYS = int(os.environ.get("DAYS", 2 if SMOKE else 365))
DAY_EVENTS = int(os.environ.get("EVENTS", 240))
STEPS = os.environ.get("STEPS", "embedded external shards").split()
HOURS = int(os.environ.get("HOURS", 3 if SMOKE else 128))
BUILD = pathlib.Path(sys.argv[1])
PROGRAMS = [os.environ.get("TALLYMAN", str(BUILD / "tallyman")), *filter(None, [os.environ.get("BASELINE")])]
TODAY = datetime.datetime.now(datetime.timezone.utc).replace(hour=0, minute=0, second=0, microsecond=0)
TABLE = "tallyman.events_v2"


class Site:
    """A server whose captured events are repeated on each of the past days."""

    def __init__(self, stack: contextlib.ExitStack, minio: Minio, engine: str, program: str, days: int) -> None:
        self.minio, self.start = minio, TODAY - datetime.timedelta(days)
        data = stack.enter_context(data_directory(BUILD))
        key = str(data.with_name("key").resolve())
        subprocess.run([program, "pipeline", "keygen", key], check=True, capture_output=True)
        flags = ["--listen", "", "--pipeline-key-file", key, "--pipeline-allow", f"127.0.0.1:{minio.port}"]
        databases: list[Callable[[str], str]] = []
        if engine == "shards":
            shards = stack.enter_context(Shards(data.parent, 2))
            flags += [*shards.serve_flags, "--query-table", "on"]
            with launch(program, data, *flags) as server:
                server.wait_until("the server listens", (data / "tallyman.sock").exists)
                shards.install(subprocess.check_output([program, "clickhouse", "readers", "--data", data], text=True))
            databases = [shard.sql for shard in shards]
        start = serve_external if engine == "external" else serve
        self.server = stack.enter_context(start(BUILD, data, *flags, program=program))
        self.load(databases or [self.server.sql], days)

    def load(self, databases: list[Callable[[str], str]], days: int) -> None:
        self.server.api("projects", {"id": "bench"})
        self.server.capture(BUILD, f"--events={DAY_EVENTS}", "--days=1")
        self.server.api("wait", {"timeout": 3600})
        for sql in databases:
            for first in range(0, days, 30):
                sql(f"""INSERT INTO {TABLE}
                    WITH toDateTime64({self.start.timestamp():.0f} + day * 86400 + event_id % 24 * 3600, 3) AS time
                    SELECT e.* REPLACE(reinterpretAsUUID(sipHash128(event_id, day)) AS uuid,
                        time AS received_at, time AS timestamp)
                    FROM (SELECT * FROM {TABLE} WHERE received_at >= {TODAY.timestamp():.0f}) AS e
                    ARRAY JOIN range({first}, {min(first + 30, days)}) AS day""")
        self.server.api("wait", {"timeout": 3600})

    def export(self, hours: int, windows: int) -> float:
        """Returns the seconds until the first windows of this length are published."""
        server, minio, path = self.server, self.minio, "projects/bench/pipelines"
        end = self.start + datetime.timedelta(hours=hours * windows)
        created = server.api(path, {
            "kind": "s3", "endpoint": minio.url, "region": minio.region, "bucket": minio.bucket().name,
            "access_key_id": minio.access_key, "secret_access_key": minio.secret_key,
            "start": str(self.start.date()), "every": f"{hours}h"})
        path += "/" + created["id"]
        # The pipeline's thread starts within a second.
        server.wait_until("the bucket is tested", lambda: server.api(path)["last_success_at"], 0.01)
        began = time.monotonic()
        server.wait_until("the export ends", lambda: (server.api(path)["cursor"] or "") >= f"{end:%FT%T}", 0.1)
        seconds = time.monotonic() - began
        rows = {run["rows"] for run in server.api(f"{path}/runs?limit=1000")["runs"][:windows] if run["published_at"]}
        request(server.data / "tallyman.sock", "DELETE", f"/api/v1/{path}", None)
        if rows != {DAY_EVENTS * hours // 24}:
            raise RuntimeError(f"the windows have {rows} rows")
        return seconds


def compare(engine: str, sites: list[Site], hours: int, windows: int) -> None:
    own, *baseline = (site.export(hours, windows) for site in sites)
    print(f"{engine}, {windows} windows of {hours} h: {own:.1f} s",
          *(f"({own / other:.2f} times the baseline's {other:.1f} s)" for other in baseline), flush=True)


def main() -> None:
    with data_directory(BUILD) as folder, Minio(str(folder.resolve()), free_port()) as minio:
        for engine in STEPS:
            with contextlib.ExitStack() as stack:
                sites = [Site(stack, minio, engine, program, DAYS) for program in PROGRAMS]
                compare(engine, sites, 24, DAYS)
                compare(engine, sites, 1, HOURS)


if __name__ == "__main__":
    main()
