"""clickhouse_listen, by plain requests and with unmodified clients."""
import base64
import fcntl
import gzip
import http.client
import json
import os
import subprocess
import urllib.parse

import pytest
from both_engines import engines, serving
from conftest import ROOT, free_port
from mutation_client import Client
from waiting import HANG_SECONDS, wait_for

PROGRAMS = ROOT / "build/dashboards"
GO = {"default_format": "Native", "client_protocol_version": 54460}
TYPES = r"""SELECT number, toString(number) AS s, toLowCardinality(s) AS l, toLowCardinality(nullIf(s, '1')), [l, l],
    emptyArrayString(), arrayFilter(x -> 0, [l]), map(l, [toNullable(1.5)]), NULL, tuple(), toFixedString('a', 3),
    CAST((1, l), 'Tuple(`a, (b` UInt8, c LowCardinality(String))'), CAST(tuple(1), $$Tuple(Enum('),\\\'' = 1))$$),
    toDecimal32(1, 2), toDecimal128(1, 2), toInt256(1), toDate(1), toDate32(1), toDateTime64(1, 3, 'UTC'), true,
    toUUID('11111111-1111-1111-1111-111111111111'), toIPv6('::1'), toIntervalDay(1) FROM numbers(300)"""


class Project(Client):
    def __init__(self, server, *events):
        super().__init__(server)
        self.password = self.key("query:read")
        self.capture_all([{"event": event, "timestamp": "2026-01-05T10:00:00Z"} for event in events])
        server.settle(self.name)

    def send(self, sql=None, login=None, headers=(), path="/", port=None, **parameters):
        """Returns the response, with its body in `data`."""
        login = f"{self.name}:{self.password}" if login is None else login
        basic = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
        connection = http.client.HTTPConnection("127.0.0.1", port or self.server.listener, timeout=HANG_SECONDS)
        try:
            connection.request("GET" if sql is None else "POST", f"{path}?{urllib.parse.urlencode(parameters)}",
                               sql.encode() if isinstance(sql, str) else sql, basic | dict(headers))
            response = connection.getresponse()
            response.data = response.read()
            return response
        finally:
            connection.close()

    def text(self, sql=None, **more):
        response = self.send(sql, **more)
        assert response.status == 200, response.data
        return response.data.decode()

    def refusal(self, sql, **more):
        response = self.send(sql, **more)
        code = response.headers["X-ClickHouse-Exception-Code"]
        assert response.data.startswith(f"Code: {code}. DB::Exception: ".encode()), response.data
        return response.status, int(code)


@pytest.fixture(scope="module", params=engines(pytest.mark.integration))
def shop(request):
    port = free_port()
    database = ["--clickhouse-database", "eu"] if request.param == "external" else []
    with serving(request.param, "--clickhouse-listen", f"127.0.0.1:{port}", "--query-rows-max", "1000",
                 "--query-bytes-max", "4MiB", "--query-time-ms", "60s", *database) as server:
        server.listener = port
        project = Project(server, "view", "buy", "buy")
        project.other = Project(server, "secret")
        server.allow_queries()
        wait_for(lambda: project.send("SELECT 1 FROM person_events").status == 200)
        yield project


def test_only_a_query_key_of_the_project_is_accepted(shop):
    sql, revoked = "SELECT DISTINCT project FROM events", shop.key("query:read")
    assert shop.text(sql) == shop.text(sql, login=f"{shop.name}:{revoked}") == shop.name + "\n"
    assert shop.text(sql, login="", headers={"X-ClickHouse-User": shop.name, "X-ClickHouse-Key": revoked})
    newest = max(int(key["id"]) for key in shop.request("GET", "keys").json["keys"])
    assert shop.request("DELETE", f"keys/{newest}").status < 300
    for password in (revoked, shop.other.password, shop.token, shop.key("events:write"), "", "wrong"):
        assert shop.refusal(sql, login=f"{shop.name}:{password}") == (403, 516)
    for user in (shop.other.name, "default", "", '"'):
        assert shop.refusal(sql, login=f"{user}:{shop.password}") == (403, 516)
    assert b"the user must be the ID of the key's project" in shop.send(sql, login=f"default:{shop.password}").data
    assert shop.refusal(sql, login="") == shop.refusal(None, login="", query=sql) == (401, 194)
    other = shop.other.name
    assert shop.text(sql, headers={"X-Tallyman-Project": other}, log_comment=other) == shop.name + "\n"


def test_each_address_serves_only_its_own_routes(shop):
    assert shop.text(login="") == shop.text(login="", path="/ping") == "Ok.\n"
    for path in ("/metrics", "/healthz", "/api/v1/status", "/console/", "/batch"):
        assert shop.send(path=path, login="").status == 404
    assert shop.send(path="/ping", port=shop.server.port).status == 404
    assert shop.send("SELECT 1", port=shop.server.port).status in (404, 405)


def test_formats_and_parameters(shop):
    assert shop.text(query="SELECT 1 AS format, 'FORMAT x' ORDER BY format DESC") == "1\tFORMAT x\n"
    assert shop.text("1 AS a format csvwithnames; -- end", query="SELECT", default_format="JSON") == '"a"\n1\n'
    assert shop.text("SELECT {a:UInt8} AS a", param_a=7, headers={"X-ClickHouse-Format": "JSONEachRow"}) == '{"a":7}\n'
    assert "statistics" not in json.loads(shop.text("SELECT count() FROM events FORMAT JSON"))
    assert shop.send("SELECT event FROM events FORMAT Parquet").data.startswith(b"PAR1")
    assert shop.send("SELECT 'é', unhex('ff') FORMAT RowBinary").data == b"\x02\xc3\xa9\x01\xff"
    response = shop.send("SELECT 1", query_id="a\r\nb: c")
    assert "b" not in response.headers


def test_compression(shop):
    response = shop.send(gzip.compress(b"SELECT repeat(hex(SHA256(toString(number))), 40) FROM numbers(1000)"),
                         headers={"Content-Encoding": "gzip", "Accept-Encoding": "zstd, gzip"},
                         enable_http_compression=1)
    assert len(gzip.decompress(response.data)) == 1000 * (64 * 40 + 1)
    for body in (b"SELECT 1", gzip.compress(b"SELECT 1" + b" " * 600_000)):
        assert shop.refusal(body, headers={"Content-Encoding": "gzip"}) == (400, 36)


def test_start_up_and_schema_queries(shop):
    assert shop.text("SELECT displayName(), version(), revision(), timezone()").startswith("tallyman\t2")
    assert shop.text("SHOW DATABASES") == shop.text("SELECT name FROM `system`.databases") == "q\n"
    assert shop.text("""SHOW TABLES FROM "q" LIKE 'person_e%'""") == "person_events\n"
    assert shop.text('DESC TABLE "q"."events"').startswith("project\tLowCardinality(String)\t\t\t\t\t\nuuid\t")
    assert (shop.text("EXISTS TABLE q.sessions"), shop.text("EXISTS events_v2")) == ("1\n", "0\n")
    assert shop.text('SELECT count() FROM "q"."events"', database="q", max_execution_time=64) == "3\n"


def test_jdbc_lists_the_views(shop):
    """The first statement has the shape of the JDBC driver's getTables."""
    views = "events groups person_distinct_ids person_events persons raw_events sessions".split()
    for tables in ("system.tables t JOIN system.databases d", "`system`.`databases` AS `d b` JOIN system.tables t",
                   "system.tables t JOIN system.databases"):
        for pattern in ("q", "%"):
            rows = shop.text("SELECT t.database, t.name, if(t.is_temporary = 1, '', t.engine), t.comment, "
                             f"empty(t.data_paths), system.databases.engine FROM {tables} "
                             "ON system.tables.database = system.databases.name "
                             f"WHERE t.database LIKE '{pattern}' AND t.name LIKE '%' ORDER BY t.name").splitlines()
            assert [row.split("\t")[1] for row in rows] == views
    schema = rows[0].split("\t")[0]
    assert shop.text(f"SELECT count() FROM `{schema}`.`events`") == "3\n"
    assert shop.text("SELECT count() FROM system.tables t, system.databases d WHERE t.database = d.name") == "7\n"
    for name in ("q", schema):
        assert shop.text(f"SELECT type FROM system.columns WHERE database LIKE '{name}' AND table LIKE 'events' "
                         "AND name LIKE 'uuid'") == "UUID\n"
    assert shop.text("SELECT count() FROM system.tables t JOIN system.columns c ON c.table = t.name "
                     "WHERE t.name IN ('events', 'user_events')") == "21\n"
    assert (shop.text("EXISTS DATABASE `q`"), shop.text("EXISTS DATABASE tallyman")) == ("1\n", "0\n")


def test_the_summary_counts_only_the_rows_of_the_result(shop):
    response = shop.send("SELECT event FROM events GROUP BY event", default_format="RowBinaryWithNamesAndTypes")
    assert json.loads(response.headers["X-ClickHouse-Summary"]) == {
        "read_rows": "0", "read_bytes": "0", "written_rows": "0", "written_bytes": "0", "result_rows": "2"}


def test_row_limits_of_the_client(shop):
    sql = "SELECT 1 FROM events"
    for settings in ({"limit": 3}, {"max_result_rows": 3}, {"limit": 0, "max_result_rows": 0},
                     {"max_result_rows": 2, "result_overflow_mode": "break"}):
        assert shop.text(sql, **settings) == "1\n" * 3
    for settings in ({"limit": 2, "max_result_rows": 9}, {"limit": 9, "max_result_rows": 2}):
        assert shop.refusal(sql, **settings) == (422, 396)
    assert shop.refusal("SELECT 1 FROM numbers(1001)", max_result_rows=5000, result_overflow_mode="break")[1] == 396
    assert (shop.refusal(sql, limit="many"), shop.refusal(sql, LIMIT=1)) == ((400, 36), (400, 164))


def test_session_timezone(shop):
    sql = "SELECT timezone(), countIf(timestamp > toDateTime('2026-01-05 12:00:00')) FROM events"
    if shop.server.clickhouse:
        assert b"clickhouse-readers.md" in shop.send(sql, session_timezone="Asia/Tokyo").data
        shop.server.allow_queries(
            lambda xml: xml.replace("<session_timezone><const/>", "<session_timezone><changeable_in_readonly/>"))
        wait_for(lambda: shop.send(sql).status == 200)
    response = shop.send(sql, session_timezone="Asia/Tokyo")
    assert (response.data, response.headers["X-ClickHouse-Timezone"]) == (b"Asia/Tokyo\t3\n", "Asia/Tokyo")
    assert shop.text(sql) == shop.text(sql, session_timezone="UTC") == shop.text(sql, session_timezone="") == "UTC\t0\n"
    for zone in ("Mars/Olympus", "a\r\nb: c", "UTC', readonly = '0", "/etc/localtime", "Asia//Tokyo"):
        assert shop.refusal(sql, session_timezone=zone) == (400, 36)
    error = shop.send("SELECT now() SETTINGS session_timezone = 'Asia/Tokyo'").data
    assert error.count(b"DB::Exception") == 1 and b"SETTINGS" in error and b"reader" not in error, error


def test_errors_name_the_cause(shop):
    form = shop.send("--x--", headers={"Content-Type": "multipart/form-data; boundary=x"}).data
    assert form.startswith(b"Code: 48.") and b"put long lists into the statement" in form
    for call in ("numbers(1)", "numbers_mt(1)", "generate_series(1, 1)", "generateSeries(1, 1)", "primes(1)",
                 "values(1)"):
        assert shop.text(f"SELECT count() FROM {call}") == "1\n"
    for name in ("zeros", "zeros_mt"):
        assert f"this table function is not allowed: {name}".encode() in shop.send(f"SELECT * FROM {name}(1)").data
    for sql in ("raw FROM events", "e.raw FROM events e", "length(raw) FROM person_events"):
        error = shop.send("SELECT " + sql).data
        assert b"Hint: raw is a column of raw_events" in error and error.endswith(b"events (UNKNOWN_IDENTIFIER)\n")


def test_the_restrictions_and_limits_of_queries_apply(shop):
    tables = "eu" if shop.server.clickhouse else "tallyman"
    for sql in (f"SELECT event FROM {tables}.events_v2", "SET ROLE ALL",
                "SELECT 1 FORMAT CSV FORMAT JSON", "SELECT hostName()"):
        assert shop.refusal(sql) == (400, 497), sql
    assert shop.refusal("SELECT event FROM {d:Identifier}.events_v2", param_d=tables) == (400, 497)
    assert shop.refusal("INSERT INTO events FORMAT CSV\n1") == shop.refusal("SELECT 1", final=0) == (400, 164)
    assert shop.refusal("SELECT 1 FORMAT CSV SETTINGS max_threads = 1") in ((400, 164), (400, 497))
    assert shop.refusal("SELECT 1 FORMAT JSONEachRowWithProgress") == (400, 73)
    assert shop.refusal("SELECT 1", database=tables) == (400, 81)
    assert shop.refusal(" ;") == (400, 62)
    assert shop.refusal("SELECT {a:String}", param_a="a" * 15001) == (400, 36)
    assert len(shop.text("SELECT 1 FROM numbers(1000)")) == 2000
    for sql in ("SELECT 1 FROM numbers(1001) FORMAT Native", "SELECT repeat('a', 5000) FROM numbers(1000)"):
        assert shop.refusal(sql)[1] == 396


def test_native_blocks_and_frames_equal_those_of_clickhouse(shop):
    if not shop.server.clickhouse:
        assert shop.send("SELECT 1", **GO).data == b"\x01\x00\x02\xff\xff\xff\xff\x00\x01\x01\x011\x05UInt8\x00\x01"
        assert shop.refusal("SELECT 1::Dynamic", **GO) == (400, 36)
        return
    direct = {"login": "operator:", "port": urllib.parse.urlsplit(shop.server.clickhouse.url).port}
    assert shop.send(TYPES, **GO).data == shop.send(TYPES, **GO, **direct).data
    assert shop.send(TYPES, **GO).status == 200
    for size in (1, 20, 300):  # the checksum has a case for each
        frames = shop.send(f"SELECT concat('SELECT ''', repeat('ab', {size}), '''') FORMAT TSVRaw", compress=1).data
        assert shop.text(frames, decompress=1, **direct) == "ab" * size + "\n"
    assert shop.text(shop.send("SELECT 'SELECT 1' WHERE 0", compress=1).data + shop.send("SELECT 7", compress=1).data,
                     query="SELECT", decompress=1, **direct) == "7\n"


def install(name, *specs):
    return subprocess.check_output([ROOT / "scripts/conda-install", name, *specs], text=True,
                                   timeout=HANG_SECONDS).strip()


@pytest.fixture(scope="module")
def programs():
    with open(ROOT / "build/dashboards.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([ROOT / "scripts/npm-install", PROGRAMS, "tests/dashboards"], check=True, timeout=HANG_SECONDS)
    return PROGRAMS


def run(*command, **env):
    result = subprocess.run(list(map(str, command)), env=os.environ | env, capture_output=True, text=True,
                            timeout=HANG_SECONDS)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.mark.integration
def test_clickhouse_client_for_node(shop, programs):
    run("node", programs / "node_client.mjs", f"http://127.0.0.1:{shop.server.listener}", shop.name, KEY=shop.password)


@pytest.mark.integration
def test_clickhouse_connect(shop):
    run(install("clickhouse-connect", "clickhouse-connect=0.15.1") + "/python",
        ROOT / "tests/dashboards/python_client.py", shop.server.listener, shop.name, KEY=shop.password)


@pytest.mark.slow
@pytest.mark.parametrize("compression", ["none", "lz4", "gzip"])
def test_clickhouse_go_in_dbmate(shop, programs, compression, tmp_path):
    """dbmate connects, and reads the answer to EXISTS TABLE. It reads a table's rows only if that is true."""
    dbmate, = programs.glob("node_modules/@dbmate/*/bin/dbmate")
    (tmp_path / "1_first.sql").write_text("-- migrate:up\n-- migrate:down\n")
    url = f"clickhouse+http://{shop.name}:{shop.password}@127.0.0.1:{shop.server.listener}/q?compress={compression}"
    assert "Pending: 1" in run(dbmate, "--migrations-dir", tmp_path, "status", DATABASE_URL=url)
    with pytest.raises(AssertionError, match="DB::Exception|UNKNOWN_IDENTIFIER|ILLEGAL_FINAL"):
        run(dbmate, "--migrations-dir", tmp_path, "--migrations-table", "events", "status", DATABASE_URL=url)
