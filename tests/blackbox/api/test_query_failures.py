"""A query that is abandoned or too long leaves nothing behind."""
import contextlib
import json

import pytest
from both_engines import EAGER, serving
from mutation_client import Client
from waiting import wait_for

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module", params=["embedded", "external", pytest.param("shards", marks=pytest.mark.slow)])
def shop(request):
    with serving(request.param, "--query-time-ms", "1h", "--engine-memory-bytes", "4GiB", env=EAGER) as server:
        shop = Client(server)
        shop.capture_all([{"event": "$pageview", "distinct_id": f"u{n}"} for n in range(20)])
        server.settle()
        server.allow_queries()
        yield shop


def test_a_running_query_stops_when_its_client_leaves(shop):
    def running(name):
        return int(shop.server.sql(f"SELECT count() FROM system.processes WHERE query LIKE 'SELECT%AS ' || '{name} %'"))

    with contextlib.ExitStack() as stack:
        clients = {}
        for name in ("one", "two"):
            sql = f"SELECT sum(number) AS {name} FROM numbers(100000000000000)"
            clients[name] = stack.enter_context(contextlib.closing(shop.server.connection(unix=True)))
            clients[name].request("POST", f"/api/v1/projects/{shop.name}/query", json.dumps({"sql": sql}),
                                  {"Content-Type": "application/json"})
            wait_for(lambda: running(name))
        for source in ("system.processes", "merge('system', 'processes')", "system.merges"):
            refused = shop.request("POST", "query", {"sql": f"SELECT query FROM {source}"})
            assert refused.json["code"] == 497
        for name, client in clients.items():
            assert running(name)
            client.close()
            wait_for(lambda: not running(name), lambda: shop.server.log)
    assert shop.request("POST", "query", {"sql": "SELECT count() AS n FROM events"}).json["data"] == [{"n": 20}]


def test_a_long_filter_is_named_and_raises_no_problem(shop):
    filters = {"country": "DE", "referrer": ["'" * 550 + str(n) for n in range(100)]}
    for key in (None, shop.key("reports:read")):
        response = shop.request("POST", "traffic", {"filters": filters}, key)
        assert response.status == 400 and b"filters.referrer is too long" in response.body, response.body
        assert b"204800 bytes" in response.body
    assert b"query_table_unused" not in shop.request("GET", "/api/v1/status").body


@pytest.mark.parametrize("sql, wrong", [
    ("SELECT event FROM events WHER x y", "x y"),
    ("  SELECT event,\n  count() FROM q.events\nGROUP BY event ORDER BY 2 DESK", "DESK"),
    ("SELECT event FROM events WHERE event IN (SELECT event FROM events) AND 1 2", "2"),
    ("SELECT JSONExtractString(properties, '$browser') AS b c FROM sessions", "c FROM"),
    ("SELEC event FROM events", "SELEC"),
    ("SELECT event FROM events\nWHERE event = 'signup", "'signup"),
    ("SELECT 1 /* and", "/* and"),
])
def test_a_syntax_error_has_the_position_in_the_users_text(shop, sql, wrong):
    error, offset = shop.request("POST", "query", {"sql": sql}).json, sql.rindex(wrong)
    assert error["code"] == 62 and error["message"].endswith("(SYNTAX_ERROR)"), error
    assert f"failed at position {offset + 1} (" in error["message"] and "EXPLAIN" not in error["message"]
    line, column = sql.count("\n", 0, offset) + 1, offset - sql.rfind("\n", 0, offset)
    assert "(line " not in error["message"] and line == 1 or f"(line {line}, col {column})" in error["message"]


def test_a_text_in_double_quotes_gets_a_hint(shop):
    def message(condition):
        return shop.request("POST", "query", {"sql": f"SELECT count() FROM events WHERE {condition}"}).json["message"]

    for condition in ('event = "signup"', 'event != "$pageview"', 'event IN ("$pageview", "b")', 'event LIKE "sign%"',
                      'distinct_id = "ann@example.com"', 'event = "Signed up"',
                      "JSONExtractString(properties, \"plan\") = 'pro'"):
        assert "Hint: double quotes name a column" in message(condition), condition
    assert "Hint: person_id is a column of person_events" in message("\"person_id\" = 'a'")
    assert "Hint" not in message('"event" = signup')
    assert shop.request("POST", "query", {"sql": "DROP TABLE events"}).json["code"] == 497
