"""Queries, the schema and the catalog as an analyst uses them, on the embedded engine and on a ClickHouse server."""
import csv
import datetime
import io
import json
import random

import pytest

from both_engines import engines, serving
from capture_kit import Door
from conftest import BINARY
from contract import Contract
from mutation_client import Client
from command_line import on_terminal
from waiting import wait_for

YESTERDAY = datetime.datetime.now(datetime.timezone.utc).date() - datetime.timedelta(days=1)


def capture(project, name, time=f"{YESTERDAY}T01:00:00Z", **properties):
    event = {"event": name, "distinct_id": "u", "timestamp": time, "properties": properties}
    assert project.batch([event]).status == 200


def query(server, sql, output="csv", project="shop", check=0, **options):
    return server.cli("query", sql, "--project", project, "--format", output, check=check, **options)


@pytest.fixture(scope="module", params=engines(pytest.mark.integration))
def server(request):
    with serving(request.param) as server:
        door = Door(server)
        server.paused_project = door.project("paused")
        capture(door.project("other"), "buy", private=1)
        shop = door.project("shop")
        capture(shop, "buy", total=1.5, code="a", gift=True, cart={}, tags=[], note=None)
        capture(shop, "buy", f"{YESTERDAY}T02:00:00Z", total=-2, code=7, gift=None)
        capture(shop, "view")
        capture(shop, "old", "2020-01-01T10:00:00Z")
        server.settle()
        server.allow_queries()
        wait_for(lambda: query(server, "select count() n from events", check=None).stdout == '"n"\n4\n', "delivery")
        yield server


def get(server, name, parameters=""):
    return Contract(server).check(f"get-{name}", server.get(f"/api/v1/projects/shop/{name}{parameters}", unix=True))


def test_schema_and_describe_match_the_views(server):
    tables = get(server, "schema").json["tables"]
    assert "events" in [table["name"] for table in tables]
    assert query(server, "show tables;").stdout.split()[1:] == [f'"{table["name"]}"' for table in tables]
    for table in tables:
        name, columns = table["name"], table["columns"]
        assert all([column.pop("description") for column in columns])
        assert json.loads(query(server, f"select * from {name} limit 0", "json").stdout)["meta"] == columns
        for sql in (f"DESCRIBE {name}", f"desc table q.`{name}`;", f"show columns from {name}"):
            assert json.loads(query(server, sql, "json").stdout)["data"] == columns
    assert "UNKNOWN_TABLE" in query(server, "describe evnts", check=1).stderr
    for sql in ("describe tallyman.events_v2", "show tables from tallyman", "describe events; select 1"):
        assert "ACCESS_DENIED" in query(server, sql, check=1).stderr
    assert "JSONExtractString" in server.cli("schema", "--project", "shop", check=0).stdout


def test_catalog(server):
    buy, view = get(server, "catalog").json["events"]
    assert {p["name"]: p["type"] for p in buy.pop("properties")} == {
        "total": "number", "code": "mixed", "gift": "boolean", "cart": "object", "tags": "array", "note": "null"}
    assert buy == {"name": "buy", "count": 2, "first_seen": f"{YESTERDAY}T01:00:00.000000Z",
                   "last_seen": f"{YESTERDAY}T02:00:00.000000Z", "group_types": []}
    assert (view["name"], view["properties"]) == ("view", [])
    assert get(server, "catalog", "?days=0").status == 400
    assert "old: 1 from 2020-01-01" in server.cli("catalog", "--project", "shop", "--days", "36500", check=0).stdout
    assert "no names after position 999" in server.cli("catalog", "shop", "--after", "999", check=0).stderr


@pytest.mark.parametrize("condition", [
    "timestamp between '2020-01-01T12:00:00+02:00' and '2020-01-01T10:00:00.001Z'",
    "timestamp in ('2020-01-01T10:00:00Z') and received_at > '2020-01-01T00:00:00.000Z'",
    "'2020-01-01T10:00:00.000001Z' > timestamp and event != '2020-01-01T10:00:00Z'",
    "timestamp_sent < '2020-01-02T00:00:00Z' and timestamp < '2020-01-02'",
])
def test_iso_times(server, condition):
    assert query(server, f"select event from events where {condition}").stdout == '"event"\n"old"\n'


@pytest.mark.parametrize("sql, advice", [
    ("select properties.$browser from events", "JSONExtractString(properties"),
    ("select windowFunnel(60)(timestamp, event = 'a') from events", "toDateTime(timestamp)"),
    ("select properties['$browser'] from events", "JSONExtractString(properties"),
    ("select context['page'] from events", "JSONExtractString(context"),
    ("select properties->>'plan' from events", "JSONExtractString(properties"),
    ("select `$browser` from events", "JSONExtractString(properties"),
    ("select $session_id from events", "named session_id"),
    ("select person.properties.email from events", "with persons USING"),
    ("select * from event", "Maybe you meant events? "),
    ("explain select 1", "a plan describes storage"),
    (f"select evnt, '{'é' * 3000}' from events", "Maybe you meant: ['event']"),
], ids=lambda text: text[:30])
def test_errors_give_advice(server, sql, advice):
    assert advice in query(server, sql, check=1).stderr


def test_person_id_is_not_corrected_to_another_column(server):
    for sql in ("select count(distinct person_id) from events", "select e.person_id from events e"):
        error = query(server, sql, check=1).stderr
        assert "person_events" in error and "session_id" not in error


def test_format_can_be_a_name(server):
    for sql in ("select 'a' as format from events limit 1", "select 'a' as format order by format desc",
                "select format from (select 'a' as format) where format in ('a') group by format"):
        assert query(server, sql).stdout == '"format"\n"a"\n'
    for sql in ("select 1 format CSV", "select 1. format CSV", "select 1 as desc order by desc format CSV"):
        assert "ACCESS_DENIED" in query(server, sql, check=1).stderr


def test_small_tables(server):
    assert query(server, "select * from values('step String', 'view', 'buy')").stdout == '"step"\n"view"\n"buy"\n'
    assert query(server, "select * from VALUES('a UInt8, b Decimal(9, 2)', (1, 2))").stdout == '"a","b"\n1,2\n'
    assert query(server, "select * from values((1, 'a'))").stdout == '"c1","c2"\n1,"a"\n'
    assert query(server, "select * from (VALUES ('x', 3), ('y', 4)) t(a, b)").stdout == '"a","b"\n"x",3\n"y",4\n'
    for form in ("(VALUES ('{}'), ('a'))", "SQLStandardValues('{}', 'a')"):  # a row is never read as a structure
        row = "x String DEFAULT hostName()"
        assert query(server, "select * from " + form.format(row)).stdout == f'"c1"\n"{row}"\n"a"\n'
    assert "ACCESS_DENIED" in query(server, "select * from (VALUES (hostName()))", check=1).stderr
    for structure in ("'x String DEFAULT hostName()'", "'x DEFAULT(hostName())'", "'x String' AS y", "s",
                      "concat('x ', 'String')", "'x String /* */'"):
        for form in ("select * from {}", "select 'a' in {}"):
            sql = "with 'x String' as s " + form.format(f"values({structure}, 'a')")
            assert "ACCESS_DENIED" in query(server, sql, check=1).stderr, sql


def test_totals(server):
    sql = "select event, count() n from events where event != 'old' group by event with totals order by n"
    assert json.loads(query(server, sql, "json").stdout)["totals"] == {"event": "", "n": 3}
    assert query(server, sql, "table").stdout.split()[-4:] == ["buy", "2", "Totals:", "3"]


def test_parameters(server):
    def send(sql, **params):
        response = Door(server).post("/api/v1/projects/shop/query", {"sql": sql, "params": params}, unix=True)
        return Contract(server).check("query-events", response)

    text = "it's\t\\N \\ 日本\n\0&a=%"
    values = {"s": text, "a": [text, None], "n": None, "f": -1.5, "b": True}
    assert send("select {s:String} s, {a:Array(Nullable(String))} a, {n:Nullable(UInt8)} n, {f:Float64} f, {b:Bool} b",
                **values).json["data"] == [values]
    assert send("select count() n from events where event = {e:String} and timestamp < toDateTime64({t:String}, 6)",
                e="old", t="2021-01-01T00:00:00Z").json["data"] == [{"n": 1}]
    for params in ({}, {"e": {}}, {"e": [[1]]}, {"e": "x", "a&final": 1}, {"e": "x" * 15000}):
        assert send("select {e:String}", **params).status == 400
    result = server.cli("query", "select {e:String} e", "--project", "shop", "--params", '{"e":"x"}', check=0)
    assert result.stdout == '{"e":"x"}\n'


def test_the_catalog_tells_unnamed_calls_apart(server):
    project = Client(server)
    project.request("POST", "/v1/batch", {"writeKey": project.token, "batch": [
        *[{"type": "page", "anonymousId": "a", "properties": {"path": "/"}}] * 2,
        {"type": "identify", "userId": "u", "traits": {"plan": "pro"}}]})
    server.settle(project.name)
    server.allow_queries()
    events = wait_for(lambda: project.request("GET", "catalog").json.get("events"))
    assert [(e["name"], e["type"], e["count"], [p["name"] for p in e["properties"]]) for e in events] == [
        ("", "page", 2, ["path"]), ("", "identify", 1, ["plan"])]
    found = server.cli("catalog", "--project", project.name, "--search", "page", check=0).stdout
    assert found.startswith("(type = 'page'): 2 from") and "identify" not in found


def test_saved_query(server, tmp_path):
    sql = "-- total = all\r\nselect 'é' a; -- done\r\n"
    (tmp_path / "q.sql").write_text(sql, "utf-16")
    with (tmp_path / "q.sql").open() as file:
        results = query(server, "-", stdin=file), query(server, sql), query(server, "\ufeff" + sql)
    assert {result.stdout for result in results} == {'"a"\n"é"\n'}
    assert "not UTF-8" in query(server, "-", input="select 1\0 where 0", check=1).stderr


def test_a_table_may_be_as_large_and_as_wide_as_any_result(server):
    lines = query(server, "select repeat('a', 1000000) a from (select arrayJoin(range(17)))", "table").stdout.split()
    assert lines == ["a", *["a" * 1000000] * 17]
    columns = ", ".join(f"{n} c{n}" for n in range(300))
    assert query(server, "select " + columns, "table").stdout.split()[299::300] == ["c299", "299"]


def test_table_shows_whole_values(server):
    assert query(server, "select repeat('a', 200) a, 1 b", "table").stdout.split() == ["a", "b", "a" * 200, "1"]


def test_a_table_aligns_wide_and_combining_characters(server):
    table = query(server, "select arrayJoin(['日本語', 'e\u0301a', 'abcdef']) s, 1 n", "table").stdout
    assert table.splitlines() == ["s       n", "日本語  1", "e\u0301a      1", "abcdef  1"]


def test_spreadsheet_and_csv(server):
    sql = "select '=1+1' `@a`, -5 b, '007' c, NULL d, toDate('2026-01-02') e"
    exact, safe = query(server, sql), query(server, sql, "spreadsheet")
    assert exact.stdout.endswith('"=1+1",-5,"007",\\N,"2026-01-02"\n') and "would run 2 of" in exact.stderr
    assert safe.stdout == """\ufeff"'@a","b","c","d","e"\n"'=1+1",-5,"'007",,"2026-01-02"\n"""
    assert "formula" not in safe.stderr


def test_spreadsheet_changes_only_formulas(server):
    rng = random.Random(1)
    texts = ["".join(rng.choices('=+-@",\n\t é\\N', k=rng.randrange(6))) for _ in range(500)]
    sql = f"select unhex(arrayJoin({[text.encode().hex() for text in texts]})) a, a b"
    rows = list(csv.reader(io.StringIO(query(server, sql, "spreadsheet").stdout)))[1:]
    assert rows == [["'" * text.lstrip().startswith(tuple("=+-@")) + text] * 2 for text in texts]


def test_control_characters_reach_programs_but_not_terminals(server):
    sql = r"select '\x1b[31m\x07\xc2\x9b' a"
    assert "\x1b[31m\x07\x9b" in query(server, sql).stdout
    code, shown = on_terminal([BINARY, "query", sql, "--project", "shop", "--format", "csv", "--data", server.data])
    assert code == 0 and rb'"?[31m?\u009b"' in shown


def test_stale_results_are_announced(server):
    server.cli("sinks", "pause", check=0)
    try:
        capture(server.paused_project, "late")
        for output in ("table", "csv", "ndjson", "spreadsheet"):
            warning = query(server, "select count() from events", output, "paused").stderr
            assert "1 event is not delivered yet: deliveries are paused" in warning
        for words in (["traffic"], ["trend"], ["retention"], ["funnel", "--steps", "late,later"]):
            assert "1 event is not delivered yet" in server.cli("analyze", *words, "paused", check=0).stderr
        assert query(server, "select 1").stderr == ""
    finally:
        server.cli("sinks", "resume", check=0)


def test_query_waits_for_a_starting_engine(server):
    server.stop()
    assert query(server.start(), "select count() n from events").stdout == '"n"\n4\n'
