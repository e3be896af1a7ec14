"""Reports, queries, a webhook's replay, exports and backups of a month of a site's traffic."""

import datetime
import functools
import http.server
import threading

from bench.workloads.survey.meter import BUILD, Site, shell, site
from tests.blackbox.support.real_minio import Minio

EVENTS = "FROM tallyman.events_v2 WHERE project = 'bench'"
BROWSER = "JSONExtractString(properties, '$browser')"
FUNNEL = "windowFunnel(86400)(toDateTime(timestamp), event = '$pageview', event = '$autocapture')"
REPORTS = {
    "trend": (["trend", "--event", "$pageview"],
              f"SELECT toDate(timestamp) d, count(), uniqExact(distinct_id) {EVENTS} AND event = '$pageview' "
              "GROUP BY d"),
    "trend_breakdown": (["trend", "--event", "$pageview", "--breakdown", "$browser"],
                        f"SELECT toDate(timestamp) d, {BROWSER} b, count(), uniqExact(distinct_id) {EVENTS} "
                        "AND event = '$pageview' GROUP BY d, b"),
    "funnel": (["funnel", "--steps", "$pageview,$autocapture"],
               f"SELECT n, count() FROM (SELECT {FUNNEL} n {EVENTS} GROUP BY distinct_id) GROUP BY n"),
    "funnel_breakdown": (["funnel", "--steps", "$pageview,$autocapture", "--breakdown", "$browser"],
                         f"SELECT n, b, count() FROM (SELECT {FUNNEL} n, argMin({BROWSER}, timestamp) b {EVENTS} "
                         "GROUP BY distinct_id) GROUP BY n, b"),
    "retention": (["retention", "--event", "$pageview"],
                  "SELECT first, arrayJoin(days) - first later, count() FROM (SELECT groupUniqArray(toDate(timestamp)) "
                  f"days, arrayMin(days) first {EVENTS} AND event = '$pageview' GROUP BY distinct_id) "
                  "GROUP BY first, later")}
REPEATS = 5
PAGE_ROWS = 100_000  # the engine limits the size of a result


def statement_seconds(s: Site, sql: str, repeats: int = 1) -> float:
    return s.engine_seconds(lambda: [s.server.sql(sql) for _ in range(repeats)]) / repeats


def in_pages(s: Site, position: str, end: int, result_format: str) -> list[str]:
    """Statements that together read all rows, whose `position` is spread evenly from 0 to `end`."""
    pages = -(-s.size // PAGE_ROWS)
    return [f"SELECT * {EVENTS} AND intDiv(({position}) * {pages}, {end}) = {page} FORMAT {result_format}"
            for page in range(pages)]


def measure_reads(s: Site) -> None:
    for name, ((kind, *options), sql) in REPORTS.items():
        report = functools.partial(s.cli, "analyze", kind, "bench", "--days", "30", *options)
        s.row(name, s.seconds(report, REPEATS), "one_statement", statement_seconds(s, sql, REPEATS))
    columns, limit = "uuid, timestamp, event, distinct_id", f"LIMIT {min(s.size, 10_000)}"
    for name, theirs in ("table", "JSON"), ("json", "JSON"), ("ndjson", "JSONEachRow"), ("csv", "CSV"):
        query = s.discard("query", "bench", f"SELECT {columns} FROM events {limit}", "--format", name)
        s.row(f"query_{name}", s.seconds(query, REPEATS), "the_engine",
              statement_seconds(s, f"SELECT {columns} {EVENTS} {limit} FORMAT {theirs}", REPEATS))


def measure_replay(s: Site, reading: float) -> None:
    received: list[int] = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            received.append(self.rfile.read(int(self.headers["content-length"])).count(b'"type":"event.captured"'))
            self.send_response_only(204)
            self.end_headers()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        hook = s.server.api("projects/bench/pipelines",
                            {"url": f"http://127.0.0.1:{receiver.server_port}/", "batch_max": 1000})["id"]

        def replay() -> None:
            s.cli("pipeline", "replay", "bench", hook, "--after", "0")
            s.server.wait_until("the replay has arrived", lambda: sum(received) >= s.size)

        s.row("webhook_replay", s.seconds(replay), "reading_its_rows", reading)
        s.cli("pipeline", "delete", "bench", hook, "--yes")
        receiver.shutdown()


def measure_exports(s: Site) -> None:
    """Windows go by the time of receipt, so yesterday's events are written straight into the table."""
    day = datetime.datetime.now(datetime.timezone.utc).date() - datetime.timedelta(1)
    s.server.api("projects", {"id": "bench"})
    s.server.sql(f"""
        INSERT INTO tallyman.events_v2 (project, uuid, received_at, timestamp, distinct_id, properties)
        SELECT 'bench', reinterpretAsUUID(sipHash128(number)) AS id,
            toDateTime64('{day}', 3, 'UTC') + number % 86400 AS time, time, toString(number % 1000),
            concat('{{"id":"', hex(id), '","text":"', repeat('sample text ', 38), '"}}')
        FROM numbers({s.size})""")
    s.rest()

    def export(name: str) -> None:
        path = "projects/bench/pipelines/" + s.server.api("projects/bench/pipelines", {
            "kind": "s3", "endpoint": s.minio.url, "region": s.minio.region, "bucket": s.minio.bucket().name,
            "access_key_id": s.minio.access_key, "secret_access_key": s.minio.secret_key, "format": name,
            "every": "1d", "start": str(day)})["id"]
        s.server.wait_until("the window is exported", lambda: s.server.api(path).get("cursor"))
        if s.server.api(f"{path}/runs")["runs"][0]["rows"] != s.size:
            raise RuntimeError("the export lacks events")

    for name, theirs, compress in ("parquet", "Parquet", "cat"), ("jsonl", "JSONEachRow", "gzip"):
        script = 'for sql in "${@:2}"; do curl -fsS --unix-socket "$1" http://localhost/ -d "$sql"; done'
        select = shell(f"{script} | {compress} >/dev/null", s.server.data / "engine/engine.sock",
                       *in_pages(s, "toUInt32(received_at) % 86400", 86400, theirs))
        s.row(f"export_{name}", s.seconds(functools.partial(export, name)), "one_select", s.seconds(select))


def capture(s: Site, identify: int) -> float:
    def send() -> None:
        s.server.capture(BUILD, f"--events={s.size}", f"--identify={identify}")
        s.cli("wait", "--timeout", "3600")

    s.server.api("projects", {"id": "bench"})
    s.rest()
    before = s.server.cpu_seconds()
    s.seconds(send)
    return s.server.cpu_seconds() - before


def measure(minio: Minio, size: int) -> None:
    with site(minio, size) as s:
        identifying = capture(s, 50)
    with site(minio, size) as s:
        s.row("identify", identifying, "plain_events", capture(s, 0))
        measure_reads(s)
        pages = in_pages(s, "event_id - 1", size, "JSONEachRow")
        measure_replay(s, sum(statement_seconds(s, sql) for sql in pages))
        s.compare_backups("events")
    with site(minio, size, "--query-table=off") as s:
        measure_exports(s)
