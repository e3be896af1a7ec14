"""A query's response must stay the same when other projects' rows join its parts, dictionaries and indexes."""
import os
import random
import re

import pytest
from both_engines import engines, serving
from mutation_client import Client

ENGINES = [*engines(pytest.mark.integration), pytest.param("shards", marks=pytest.mark.integration)]
VIEWS = ["events", "raw_events", "persons", "person_distinct_ids", "person_events", "sessions", "groups"]
ID = "'11111111-1111-1111-1111-111111111111'"
# Each passes on the project's own row for most columns of that kind, and fails on, or describes, other values.
FUNCTIONS = {
    "String": ["base64Decode({})", "base58Decode({})", "toFixedString({}, 9)", "toUInt16({})", "toFloat64({})",
               "toDecimal32({}, 2)", "accurateCast({}, 'UInt16')", "CAST({}, 'Enum(''1234'' = 1)')",
               "parseTimeDelta(concat({}, 's'))", "parseReadableSize(concat({}, 'B'))",
               "toIPv4(concat('1.1.1.', left({}, 2)))",
               "intDiv(1, length({}) < 10)", "throwIf({} = '')", "throwIf({} LIKE '%secret%')", "match('a', {})",
               "punycodeDecode({})", "lowCardinalityKeys({})", "lowCardinalityIndices({})"],
    "Int": ["accurateCast({}, 'UInt8')", "toDecimal32({}, 8)", "intDiv(1, {})", "modulo(1, {})", "throwIf({} != 1)",
            "CAST({}, 'Enum(''a'' = 1)')", "factorial({})", "range({})", "repeat('a', {})"],
    "DateTime": ["toDateTime64({}, 9)", "toUnixTimestamp64Nano({})", "toDecimal64({}, 9)", "{} + INTERVAL 1 NANOSECOND",
                 "intDiv(1, toYYYYMMDD({}) - 20200101)", "intDiv(1, toYYYYMM({}) - 202001)",
                 "accurateCast(toYear({}) - 2025, 'UInt8')", "range(intDiv(20250101 - toYYYYMMDD({}), 1) * 100000)"],
    "UUID": ["accurateCast(toUInt128({}) - toUInt128(toUUID(" + ID + ")), 'UInt8')", "throwIf({} != " + ID + ")"],
    "Bool": ["intDiv(1, {})", "throwIf(NOT {})"],
}
ANY_TYPE = ["byteSize({})", "dumpColumnStructure({})", "blockSerializedSize({})", "toColumnTypeName({})"]
FORMS = ["SELECT hex(toString({f})) AS x FROM {view}", "SELECT count() AS n FROM {view} WHERE {f} > {zero}",
         "SELECT count() AS n FROM {view} WHERE {f} IN (SELECT {f} FROM {view})",
         "SELECT count() AS n FROM {view} GROUP BY {f}", "SELECT 1 AS n FROM {view} ORDER BY {f} LIMIT 1"]
# One for each way in which other projects' rows are known to show.
KNOWN = [
    "SELECT hex(base64Decode(event)) AS x FROM events",
    "SELECT count() AS n FROM person_events WHERE base64Decode(library) != ''",
    "SELECT toFixedString(project, 9) AS x FROM persons",
    "SELECT toFixedString(project, 9) AS x FROM person_distinct_ids",
    "SELECT count() AS n FROM raw_events WHERE accurateCast(event_id, 'UInt8') > 0",
    "SELECT count() AS n FROM events WHERE toDateTime64(timestamp, 9) > 0",
    "SELECT count() AS n FROM person_events WHERE toDateTime64(timestamp, 9) > 0",
    "SELECT count() AS n FROM events WHERE intDiv(1, toYYYYMMDD(received_at) - 20200101) >= 0",
    "SELECT count() AS n FROM persons, raw_events WHERE toDateTime64(timestamp, 9) > 0",
    "SELECT byteSize(session_id) AS x, dumpColumnStructure(event) AS y FROM raw_events",
    "SELECT toFixedString(project, 9) AS x, toUInt16(session_id) AS y FROM sessions WHERE toUInt16(session_id) > 0",
    "SELECT count() AS n FROM groups WHERE toFixedString(project, 9) != ''",
]
# Ways around a view's expressions. Some are errors, which must not change either.
BYPASSES = [
    "SELECT count() AS n FROM events PREWHERE base64Decode(event) != ''",
    "SELECT count() AS n FROM raw_events FINAL PREWHERE toDateTime64(timestamp, 9) > 0",
    "SELECT _part_offset AS x FROM raw_events",
    "SELECT byteSize(session_id.size, sent_at.null) AS x FROM raw_events",
    "SELECT min(timestamp) AS a, max(timestamp) AS b, max(event_id) AS c, count() AS n FROM raw_events",
    "SELECT toDateTime64(timestamp, 9) AS x FROM events ORDER BY x DESC LIMIT 1",
    "SELECT count() AS n FROM events AS e JOIN persons AS p ON base64Decode(e.event) = base64Decode(p.properties)",
    "SELECT sum(total_rows) AS a, sum(total_bytes) AS b FROM system.tables WHERE database != 'system'",
    "SELECT sum(data_compressed_bytes) AS n FROM system.columns",
]
# The property columns, read directly and through a rewritten statement.
PROPERTY_VIEWS = ["q_columns.events", "q_columns.person_events", "q_columns.event_parts_v7", "q_columns.links"]
PROPERTY_KNOWN = [
    "SELECT toFixedString(_property_0, 9) AS x, toFixedString(_property_17, 9) AS y FROM q_columns.events",
    "SELECT lowCardinalityKeys(_property_0) AS x, lowCardinalityIndices(_property_17) AS y "
    "FROM q_columns.person_events",
    "SELECT toFixedString(JSONExtractString(properties, '$browser'), 9) AS x FROM events",
    "SELECT count() AS n FROM person_events WHERE toUInt16(JSONExtractString(properties, 'plan')) > 0",
    # A strict run on shards sends them the conditions on these views, unlike those on `events`.
    "SELECT count() AS n FROM q_columns.events WHERE toDateTime64(timestamp, 9) > 0",
    "SELECT count() AS n FROM q_columns.person_events WHERE accurateCast(event_id, 'UInt8') > 0",
    "SELECT count() AS n FROM q_columns.event_parts_v7 WHERE toDateTime64(began, 9) > 0",
    "SELECT count() AS n FROM q_columns.event_parts_v7 WHERE intDiv(1, toYYYYMMDD(received_at) - 20200101) >= 0",
    "SELECT count() AS n FROM q_columns.event_parts_v7 WHERE accurateCast(first_id, 'UInt8') > 0",
    "SELECT count() AS n FROM q_columns.links WHERE accurateCast(expires, 'UInt8') > 0",
    "SELECT toFixedString(project, 9) AS x, toFixedString(browser, 9) AS y, byteSize(session_id) AS z, "
    "arrayMap(name -> toFixedString(name, 9), names) AS n FROM q_columns.event_parts_v7",
]
# Read directly, this view shows the events with an empty distinct_id, so it gets a project of its own.
TIMELINE_VIEW = "q_columns.user_events"
TIMELINE_KNOWN = [
    f"SELECT toFixedString(event, 9) AS x, lowCardinalityIndices(library) AS y FROM {TIMELINE_VIEW}",
    f"SELECT count() AS n FROM {TIMELINE_VIEW} WHERE toDateTime64(timestamp, 9) > 0",
    f"SELECT byteSize(session_id) AS x, dumpColumnStructure(event) AS y FROM {TIMELINE_VIEW}",
]
TEXTS = "time_note, type, event, source, library, library_version"
SPARSE = "anonymous_id, session_id, message_id, context, raw"


def databases(server):
    """Events go to the last one, which on shards is not the server that receives queries. Persons go to all."""
    return server.clickhouse if isinstance(server.clickhouse, list) else [server]


def insert(server, project, count, id, number, received, time, text, sparse, flag, keys, user=None):
    properties = f"toJSONString(mapFromArrays({keys}, arrayWithConstant({len(keys)}, {text})))" if keys else text
    rows = f"FROM numbers({count})"
    target = databases(server)[-1]
    target.sql(f"INSERT INTO tallyman.events_v2 (project, uuid, event_id, revision, received_at, timestamp, "
               f"timestamp_sent, sent_at, corrected_at, distinct_id, {TEXTS}, {SPARSE}, properties) "
               f"SELECT {project}, {id}, {number}, {flag}, {received}, "
               f"{', '.join([time] * 4 + [user or text] + [text] * 6 + [sparse] * 5)}, {properties} {rows}")
    for target in databases(server):
        target.sql(f"INSERT INTO tallyman.persons_v1 SELECT {project}, {id}, {flag}, {time}, {sparse}, 1, 0 {rows}")
        target.sql(f"INSERT INTO tallyman.person_ids_v1 SELECT {project}, {id}, {text}, {id}, 0, 1, 0, {number} {rows}")
        for table in ("events_v2", "persons_v1", "person_ids_v1"):
            target.sql(f"OPTIMIZE TABLE tallyman.{table} FINAL")


def choose_columns(client):
    """Returns the keys of all property columns, once they are filled."""
    def columns():
        return client.request("GET", "columns").json["columns"]

    client.request("POST", "columns", {"property": "plan"})
    client.server.settle()
    assert all(column["state"] == "ready" for column in columns())
    return [column["property"] for column in columns()]


def statements(client, views):
    for view in views:
        for column in client.request("POST", "query", {"sql": f"SELECT * FROM {view} LIMIT 0"}).json["meta"]:
            kind = next(kind for kind in FUNCTIONS if kind in column["type"])
            for function in FUNCTIONS[kind] + ANY_TYPE:
                f = function.replace("{}", column["name"])
                yield [form.format(f=f, view=view, zero=f"defaultValueOfArgumentType({f})") for form in FORMS]


def outcome(client, sql):
    response = client.request("POST", "query", {"sql": sql})
    assert response.status < 500, (sql, response.body)
    if response.status == 200:
        return 200, response.json["data"]
    # Row estimates decide which side of a join is read first, and so whose alias an error names.
    return response.status, re.sub(r"__table\d+", "table", response.json["message"])


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("count", [25, pytest.param(int(os.environ.get("QUERIES", 300)), marks=pytest.mark.slow)])
@pytest.mark.costly
def test_other_projects_change_no_response(engine, count):
    seed = int(os.environ.get("SEED", 1))
    print("SEED", seed)
    rng = random.Random(seed)
    with serving(engine, "--query-table", "on") as server:
        client = Client(server)
        server.allow_queries()
        server.settle()
        views, known, keys = VIEWS + PROPERTY_VIEWS, KNOWN + PROPERTY_KNOWN, choose_columns(client)
        client.request("POST", "/api/v1/projects", {"id": "a-secret-project"})
        client.request("POST", "/api/v1/projects/a-secret-project/columns", {"property": "$secret"})
        server.settle()
        assert "+a-secret-project" in server.sql("SHOW CREATE tallyman.events_v2")
        insert(server, f"'{client.name}'", 1, ID, 1, "'2025-01-01'", "'2025-01-01'", "'1234'", "'1234'", 1, keys)
        choices = list(statements(client, views))
        queries = known + BYPASSES
        queries += [rng.choice(forms) for forms in rng.sample(choices, min(count, len(choices)))]
        clients = dict.fromkeys(queries, client)
        if engine == "embedded":
            nameless = Client(server)
            insert(server, f"'{nameless.name}'", 1, ID, 1, "'2025-01-01'", "'2025-01-01'", "'1234'", "'1234'", 1, keys,
                   user="''")
            choices = list(statements(nameless, [TIMELINE_VIEW]))
            sample = [rng.choice(forms) for forms in rng.sample(choices, min(count // 4, len(choices)))]
            clients |= dict.fromkeys(TIMELINE_KNOWN + sample, nameless)
            known, queries = known + TIMELINE_KNOWN, list(clients)
        alone = {sql: outcome(clients[sql], sql) for sql in queries}
        assert all(alone[sql][0] == 200 and alone[sql][1] for sql in known)
        assert sum(status == 200 for status, _ in alone.values()) > len(queries) / 2
        status, message = outcome(client, "SELECT toFixedString(event, 1) FROM events")
        assert status == 400 and "too long" in message

        insert(server, "['a-secret-project', 'z-secret-project'][number % 2 + 1]", 700, "generateUUIDv4()",
               "777000 + number", "if(number < 10, '2020-01-01', '2025-01-01')", "'2290-01-01'",
               "concat('secret (', toString(number), '-!')", "''", 0, keys and [*keys, "$secret"],
               user="if(number % 7 = 0, '', concat('secret (', toString(number), '-!'))")
        parts = databases(server)[-1].sql("SELECT uniq(_part) FROM tallyman.events_v2 WHERE received_at = '2025-01-01'")
        assert parts.strip() == "1"
        shared = {sql: outcome(clients[sql], sql) for sql in queries}
        assert {sql: (alone[sql], shared[sql]) for sql in queries if alone[sql] != shared[sql]} == {}


@pytest.mark.parametrize("engine", ENGINES)
def test_views_keep_the_types_and_indexes_of_their_tables(engine):
    with serving(engine) as server:
        client = Client(server)
        server.allow_queries()
        client.capture()
        server.settle()
        for view, table in (("raw_events", "events_v2"), ("persons", "persons_v1")):
            columns = {f"{c['name']}\t{c['type']}" for c in outcome(client, f"DESCRIBE {view}")[1]}
            assert columns < set(server.sql("SELECT name, type FROM system.columns WHERE database = 'tallyman' "
                                            f"AND table = '{table}' FORMAT TSVRaw").split("\n"))
        if engine == "shards":  # test_rows_read.py shows that each shard uses its indexes
            return
        plan = server.sql("EXPLAIN indexes = 1 SELECT count() FROM q.raw_events WHERE timestamp > '2020-01-01' AND "
                          f"distinct_id = 'a' SETTINGS log_comment = '{client.name}'")
        assert "i_time" in plan and "i_who" in plan
