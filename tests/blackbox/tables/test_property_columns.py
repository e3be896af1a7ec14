"""Queries give the same responses with and without property columns, and the columns follow each project's choices."""
import json
import os
import random
import uuid

import pytest
from both_engines import serving
from capture_world import Far
from conftest import tallyman
from mutation_client import TABLE, Client
from stored_rows import overwrite
from waiting import HANG_SECONDS, wait_for
from column_queries import FASTER, OTHERS

integration = pytest.mark.integration
TEXTS = ['"a"', '""', '"1"', '"1.5"', '"null"', '"true"', r'"q\"\\\/\n\t\u0000\u001f"', r'"\u2028\ud83d\ude00é"',
         r'"\\"', '"[1]"', r'"{\"a\":1}"', '"2020-01-01"', "null", "true", "false"]
NUMBERS = ["0", "1", "-1", "1.0", "-5.0", "2.5", "1e3", "1e-7", "1e21", "0.30000000000000004", "300", "999999999999999"]
NESTED = ["{}", "[]", '{"a":"x","b":[1,2.0]}', '{"a":{"a":null},"a":2}', '[1, "x", {"a": 1.0}]', '["a","b"]']
# One doubtful value makes a query read `properties`, so each of these has a key to itself.
VALUES = {"$browser": TEXTS, "$os": TEXTS + NUMBERS, "$host": TEXTS + NUMBERS + NESTED, "$pathname": ["-0.0", "1"],
          "utm_source": ["1e20"], "utm_medium": ["1.2345678901234567e18", "18446744073709551615"],
          "utm_campaign": ['{"a":1e20,"b":[-0.0]}'], "plan": TEXTS, "größe %s/\"x\"": TEXTS + NUMBERS + NESTED}
CHOSEN = list(VALUES)[-2:]
# The second document has its duplicate keys where the first has the only ones.
ODD_DOCUMENTS = ['{"x":1,"y":2,"$os":"a/b","plan":"a"}', '{"$os":"first","plan":"first","$os":"b","plan":"b"}',
                 r'{"$os":"\u2029"}', ' {"$os":"after a space"}',
                 "", "{}", '["x"]', '"$browser"', '{"$browser":"a"', '{"$browser":"a","b":100000000000000000000}',
                 '{"$browser":null,"$browser":"b"}', r'{"\u0024browser":"escaped","$browser":"plain"}',
                 '{"$set":{"$browser":"nested","plan":"nested"}}', '{ "$browser" : "spaced" }']
TYPES = ["String", "Nullable(String)", "Array(String)", "Float64", "Nullable(Float64)", "Array(Float64)", "Int64",
         "Nullable(Int64)", "Array(Int64)", "UInt8", "Bool", "LowCardinality(String)", "Dynamic", "Decimal(9, 2)",
         "Tuple(a String)", "Map(String, String)", "DateTime"]
CALLS = [f"JSON{name}({{}})" for name in (
    "Has", "Type", "Length", "ExtractString", "ExtractRaw", "ExtractFloat", "ExtractInt", "ExtractUInt", "ExtractBool",
    "ExtractKeys", "ExtractArrayRaw", "ExtractKeysAndValuesRaw")]
CALLS += [f"JSONExtract({{}}, '{name}')" for name in TYPES] + ["JSONExtractKeysAndValues({}, 'String')"]
PATHS = ["", "", "", ", 'a'", ", 1", ", -1", ",'b',2"]


class Project(Client):
    def __init__(self, server):
        super().__init__(server, lambda sql: (getattr(self.server, "sql", None) or Far(self.server).ask)(sql).strip())

    def columns(self):
        return self.call("list-property-columns", "columns", 200)["columns"]

    def own(self):
        return {c["property"]: c["origin"] for c in self.columns() if c["origin"] != "built-in"}

    def add(self, key, status=202):
        return self.call("add-property-column", "columns", status, {"property": key})

    def wait(self):
        self.server.settle(self.name)
        assert all(c["state"] == "ready" for c in self.columns())

    def outcome(self, sql):
        response = self.request("POST", "query", {"sql": sql})
        assert response.status < 500, (sql, response.body)
        return (response.json["meta"], response.json["data"]) if response.status == 200 else response.json["code"]

    def without_columns(self, sql):
        """A statement with this kind of comment is never rewritten."""
        return self.outcome(sql + "\n# as written")

    def blank_properties(self):
        """From here on, only a query that reads columns finds any property."""
        overwrite(self.sql, self.name, properties="''")

    def values(self, key):
        rows = self.outcome(f"SELECT JSONExtractString(properties, '{key}') AS v FROM events ORDER BY v")[1]
        return [row["v"] for row in rows]

    def definition(self):
        return self.sql(f"SHOW CREATE {TABLE}")


def insert_documents(project, rng):
    """Inserts directly, because the capture endpoints refuse or normalize some of these."""
    documents = list(ODD_DOCUMENTS)
    for i in range(40):
        pairs = [f"{json.dumps(key, ensure_ascii=rng.random() < 0.5)}:{values[i % len(values)]}"
                 for key, values in VALUES.items() if i < len(values) or rng.random() < 0.5]
        rng.shuffle(pairs)
        documents.append("{" + ",".join(pairs + rng.sample([f'"plan":{text}' for text in TEXTS], i % 2)) + "}")
    prefix = str(uuid.uuid4())[:-3]  # the rows stay in this order
    rows = [f"('{project.name}', '{prefix}{i:03}', {1000 + i}, now(), now(), unhex('{text.encode().hex()}'))"
            for i, text in enumerate(documents)]
    project.sql(f"INSERT INTO {TABLE} (project, uuid, event_id, received_at, timestamp, properties) VALUES "
                + ",".join(rows))


@pytest.fixture(params=["embedded", "external"])
def either(request):
    with serving(request.param, "--slow-query-ms", "0") as server:
        yield server


@integration
@pytest.mark.parametrize("count", [12, pytest.param(int(os.environ.get("QUERIES", 400)), marks=pytest.mark.slow)])
def test_responses_are_the_same_with_and_without_columns(either, count):
    seed = int(os.environ.get("SEED", 1))
    print("SEED", seed)
    rng = random.Random(seed)
    project = Project(either)
    either.allow_queries()
    corrected, deleted = (project.capture(distinct_id="ann", properties={"$browser": "old", "plan": "old"})
                          for _ in range(2))
    project.request("POST", "/batch", {"api_key": project.token, "batch": [
        {"event": "$set", "distinct_id": "ann", "properties": {"$set": {"$browser": "of the person"}}}]})
    project.settle()
    insert_documents(project, rng)
    for key in CHOSEN:
        project.add(key)
    project.wait()
    insert_documents(project, rng)
    either.cli("query-table", "verify", check=0)
    project.correct(corrected, {"event": "fixed", "distinct_id": "ann", "properties": {"plan": "new"}})
    project.delete(deleted)
    project.wait()
    assert project.outcome("SELECT 1 FROM persons")[1]

    calls = [call.replace("{}", f"properties, '{key}'{path}") for call in CALLS for key in VALUES for path in PATHS]
    calls = rng.sample(calls, count) + [
        "JSONType(properties, '$os')", "JSONExtractString(properties, '$os')", "JSONExtractString(properties, '$host')",
        "JSONExtractRaw(properties, '$pathname')", "JSONHas(properties, 'utm_source')",
        "JSONExtractInt(properties, 'utm_medium')", "JSONLength(properties, 'utm_campaign')"]
    calls.append(", ".join(f"JSONExtractRaw(properties, '{key}')" for key in VALUES))
    queries = FASTER + OTHERS + [f"SELECT {call} FROM events ORDER BY uuid" for call in calls]
    expected = {sql: project.without_columns(sql) for sql in queries}
    for sql in queries:
        assert project.outcome(sql) == expected[sql], sql
    assert sum(isinstance(outcome, tuple) for outcome in expected.values()) > len(queries) * 0.8

    project.blank_properties()
    assert [sql for sql in FASTER if project.outcome(sql) != expected[sql]] == []
    assert [sql for sql in FASTER if project.without_columns(sql) == expected[sql]] == []


@integration
def test_counting_groups_adds_their_column_however_fast_the_report_is(make_server):
    def accounts(count_by, **more):
        path = f"/api/v1/projects/{project.name}/trend"
        return project.request("POST", path, {"count_by": count_by, **more}).json["totals"][0]["persons"]

    project = Project(make_server("--slow-query-ms", "1h"))
    for company in "acme", "acme", "bolt":
        project.capture(properties={"$groups": {"company": company}, "plan": "pro"})
    project.wait()
    assert accounts("plan") == 1 and accounts("$groups.company", filters={"plan": "pro"}) == 2
    wait_for(lambda: project.own() == {"$groups": "automatic"})
    project.wait()
    assert accounts("$groups.company") == 2


@integration
def test_each_project_has_its_own_slots(make_server):
    server = make_server("--slow-query-ms", "1")
    ours, theirs = Project(server), Project(server)
    for project in ours, theirs:
        project.capture(properties={"plan": "pro", "secret": "s", "seats": 3})
        project.wait()
    theirs.add("secret")
    theirs.outcome("SELECT " + ", ".join(f"JSONHas(properties, 'k{i}')" for i in range(10)) + " FROM events")
    wait_for(lambda: list(theirs.own().values()).count("automatic") == 8)
    for key in "abc":
        theirs.add(key)
    assert "remove one" in theirs.add("d", 409)["message"]
    assert "backslashes" in ours.add("a'b", 400)["message"]

    assert ours.values("plan") == ["pro"]
    wait_for(lambda: ours.own() == {"plan": "automatic"})
    ours.wait()
    for table in "tables", "columns", "databases":
        assert "secret" not in str(ours.outcome(f"SELECT * FROM system.{table}")[1])

    server.cli("column", "remove", ours.name, "plan", check=0)
    assert "no column" in server.cli("column", "remove", ours.name, "plan", check=1).stderr
    assert "built-in" in server.cli("column", "remove", ours.name, "$os", check=1).stderr
    server.cli("column", "add", ours.name, "seats", check=0)
    assert ours.values("seats") == ["3"]
    assert "seats" in server.cli("column", "list", ours.name, check=0).stdout
    for project, key, value in (ours, "seats", "3"), (theirs, "secret", "s"):
        project.wait()
        project.blank_properties()
        assert project.values(key) == [value]

    assert "secret" in ours.definition()
    server.cli("project", "delete", theirs.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    wait_for(lambda: "secret" not in ours.definition() and theirs.name not in ours.definition())
    assert ours.values("seats") == ["3"]


@integration
def test_verify_finds_a_wrong_value_in_a_column(make_server):
    server = make_server()
    ours, theirs = Project(server), Project(server)
    for project, key in (ours, "plan"), (theirs, "100% \"größe\""):
        project.capture(properties={"$os": "Linux", "plan": "pro", key: 1.5})
        project.settle()
        project.add(key)
        project.wait()

    server.cli("query-table", "verify", check=0)
    for column, right in ("_property_0", "1.5"), ("_property_18", '"Linux"'):
        overwrite(ours.sql, ours.name, **{column: "''"})
        assert "property column differs" in server.cli("query-table", "verify", check=1).stderr
        overwrite(ours.sql, ours.name, **{column: f"'{right}'"})
        server.cli("query-table", "verify", check=0)


@integration
@pytest.mark.slow
def test_columns_survive_a_crash_a_rebuild_and_a_restore(make_server, workdir):
    project = Project(make_server())
    project.capture(properties={"$os": "Linux", "plan": "pro"})
    project.wait()

    def check():
        project.wait()
        properties = project.rows("properties")[0]["properties"]
        project.blank_properties()
        assert (project.values("$os"), project.values("plan")) == (["Linux"], ["pro"])
        overwrite(project.sql, project.name, properties=f"'{properties}'")

    project.sql(f"SYSTEM STOP MERGES {TABLE}")
    project.add("plan")
    wait_for(lambda: "started" in (text := project.definition()) and "plan" in text)
    assert project.columns()[-1] == {"property": "plan", "origin": "manual", "state": "building"}
    assert project.values("plan") == ["pro"]
    project.server.kill()
    project.server = make_server()
    check()

    overwrite(project.sql, project.name, _property_0="'1'", _property_18="'1'")
    project.server.cli("query-table", "rebuild", check=0)
    check()

    project.server.cli("backup", str(workdir / "backup"), check=0)
    assert project.server.stop() == 0
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "new")).returncode == 0
    project.server = make_server(name="new")
    project.server.cli("sinks", "resume", check=0)
    check()


@integration
def test_a_timeline_fits_in_memory_while_many_days_have_corrections(make_server):
    server = make_server("--query-memory-bytes", "128MiB", "--slow-query-ms", "0")
    project, other = Project(server), Project(server)
    project.wait()
    project.sql(f"SYSTEM STOP MERGES {TABLE}")

    def insert(name, revision, user, condition, deleted=0):
        project.sql(f"INSERT INTO {TABLE} (project, uuid, revision, is_deleted, received_at, distinct_id, event_id, "
                    f"context) SELECT '{name}', reinterpretAsUUID(sipHash128(number)), {revision}, {deleted}, "
                    f"toDateTime('2025-01-01') + 864 * number, {user}, number, repeat('x', 100000) "
                    f"FROM numbers(2000) WHERE {condition} SETTINGS max_block_size = 500, "
                    "min_insert_block_size_bytes = 1")

    insert(project.name, 0, "if(number % 100 = 50, 'ann', 'bob')", "1")
    insert(project.name, 1, "'bob'", "number % 100 IN (1, 98) OR number = 50")
    insert(project.name, 1, "'ann'", "number = 7")
    insert(project.name, 1, "'ann'", "number = 150", deleted=1)
    insert(other.name, 2, "'ann'", "number IN (8, 250)")
    select = "SELECT event_id, context FROM events WHERE "
    rows = project.outcome(select + "revision < 9 AND distinct_id = 'ann' ORDER BY event_id")[1]
    assert [int(row["event_id"]) for row in rows] == [7, *range(250, 2000, 100)]
    assert project.outcome(select + "distinct_id = 'ann' AND revision < 9 OR event_id % 100 = 3 ORDER BY uuid") == 241
