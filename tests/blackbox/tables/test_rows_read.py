"""The cost of a question about one day must not depend on the length of the project's history."""
import datetime as dt
import functools
import re

import pytest
from both_engines import EAGER, engines, serving
from clickhouse_relay import Relay
from conftest import tallyman
from mutation_client import TABLE, Client
from rows_read import rows_read
from session_checks import STORED, ask
from waiting import wait_for

DAY_EVENTS, UNSTORED, OLD_EVENTS = 60, 12, 3000
AGES = (70, 100, 130)  # days; beyond every look-back
REPORTS = [("traffic", {}), ("traffic", {"filters": {"referrer": "news.example"}}),
           ("trend", {"event": "$pageview", "breakdown": "$browser"}),
           ("trend", {"event": "signup", "breakdown": "plan"}),
           ("funnel", {"steps": ["$pageview", "signup"]}), ("retention", {})]
QUERIES = ["SELECT uniqExact(distinct_id) FROM events WHERE toDate(timestamp) = '{day}'",
           "SELECT uniqExact(JSONExtractString(properties, '$browser')) FROM events WHERE timestamp >= '{day}'",
           "SELECT uniqExact(raw) FROM raw_events WHERE received_at >= '{day}'",
           "SELECT uniqExact(person_id) FROM person_events WHERE timestamp >= '{day}'",
           "SELECT uniqExact(sender) FROM q_columns.event_parts_v7 WHERE began >= '{day}'"]
REPLACED = "SELECT count() FROM system.tables WHERE position(as_select, 'assumeNotNull(strict)') > 0"


def insert(target, client, day, count, days_late=0):
    """Visits of three events. The rows are inserted directly, because capture cannot give them a past arrival."""
    target.sql(f"""INSERT INTO {TABLE} (project, uuid, event_id, timestamp, received_at, type, event, distinct_id,
            session_id, library, properties, context)
        SELECT '{client.name}', generateUUIDv4(), number, toDateTime('{day} 12:00:00', 'UTC') + number AS time,
            addDays(time, {days_late}), 'capture', if(number % 3 = 2, 'signup', '$pageview'),
            concat('user', toString(intDiv(number, 3))) AS user, concat(user, '{day}'), 'web',
            '{{"$pathname":"/","$browser":"Firefox","$referring_domain":"news.example","plan":"pro"}}', '{{}}'
        FROM numbers({count})""")


def questions(client, day):
    requests = [(kind, {"to": str(day), "days": 1, **request}) for kind, request in REPORTS]
    requests += [("query", {"sql": sql.format(day=day)}) for sql in QUERIES]
    return [functools.partial(ask, client, *request) for request in requests]


@pytest.mark.parametrize("engine", [*engines(pytest.mark.integration),
                                    pytest.param("shards", marks=pytest.mark.integration)])
@pytest.mark.costly
def test_older_months_add_no_rows_to_a_day(engine):
    """Two projects have the same events of a day, and one also has a history. Their days differ, so that they share
    no granule."""
    with serving(engine, "--query-table", "on", "--slow-query-ms", "0", env=EAGER) as server:
        young, old = Client(server), Client(server)
        days = {young: dt.date(2025, 6, 10), old: dt.date(2025, 6, 20)}
        targets = server.clickhouse if engine == "shards" else [server]
        server.allow_queries()
        server.settle()
        for target in targets:
            for age in reversed(AGES):
                insert(target, old, days[old] - dt.timedelta(age), OLD_EVENTS)
            for client, day in days.items():
                insert(target, client, day, DAY_EVENTS)

        def all_are_stored():
            return all(int(target.sql(f"EXISTS {STORED}")) and int(target.sql(f"SELECT sum(part_size) FROM {STORED}"))
                       == len(AGES) * OLD_EVENTS + 2 * DAY_EVENTS for target in targets)

        wait_for(lambda: server.settle() or all_are_stored())
        server.stop()
        del server.env["TALLYMAN_SESSIONS_EAGER"]
        server.start().settle()
        if engine == "embedded":  # a report on a working set would read neither table
            server.sql("DROP DATABASE working_sets")
        for client, day in days.items():
            for target in targets:
                insert(target, client, day, UNSTORED, days_late=1)
            trend = ask(client, "trend", {"to": str(day), "days": 1})
            assert trend["totals"][0]["events"] == (DAY_EVENTS + UNSTORED) * len(targets)

        for of_young, of_old in zip(questions(young, days[young]), questions(old, days[old]), strict=True):
            expected, found = rows_read(young, of_young), rows_read(old, of_old)
            if found != expected:  # once a minute, a reader's self-test also reads system.settings
                expected = list(map(min, expected, rows_read(young, of_young)))
                found = list(map(min, found, rows_read(old, of_old)))
            assert all(DAY_EVENTS / 3 <= rows <= limit for rows, limit in zip(found, expected, strict=True)), (
                of_old.args[1:], found, expected)
        everything = rows_read(old, lambda: ask(old, "query", {"sql": "SELECT uniqExact(uuid) FROM events"}))
        assert min(everything) > len(AGES) * OLD_EVENTS
        assert all_are_stored() and "a report failed" not in server.log


@pytest.mark.integration
@pytest.mark.costly
def test_shards_skip_older_months_of_a_project_without_stored_sessions():
    with serving("shards", "--query-table", "on") as server:
        client, day = Client(server), dt.date(2025, 6, 10)
        server.allow_queries()
        server.settle()
        for shard in server.clickhouse:
            insert(shard, client, day - dt.timedelta(AGES[0]), OLD_EVENTS)
            insert(shard, client, day, DAY_EVENTS)
        for question in questions(client, day):
            question()  # the first self-test also reads system.settings
            counts = list(map(min, rows_read(client, question), rows_read(client, question)))
            assert all(DAY_EVENTS <= rows < OLD_EVENTS for rows in counts), (question.args[1:], counts)
        assert server.clickhouse.each(f"SELECT sum(part_size) FROM {STORED}") == ["0", "0"]
        assert "a report failed" not in server.log


@pytest.mark.integration
@pytest.mark.costly
def test_a_shard_keeps_its_earlier_views_until_they_can_be_replaced():
    def reject(parameters, body):
        return body.replace(b"tupleElement(tuple(", b"no_such_function(tuple(")

    def count_day():
        sql = "SELECT uniqExact(uuid) AS n FROM events WHERE timestamp >= '2025-06-01'"
        assert ask(client, "query", {"sql": sql})["data"] == [{"n": DAY_EVENTS}]

    def restart(users, url):
        server.stop()
        (second.path / "users.xml").write_text(users)
        second.restart()
        server.args = [argument.replace(second.url, url) for argument in arguments]
        server.start().settle()
        count_day()
        return int(second.sql(REPLACED))

    with serving("shards", "--query-table", "on") as server, Relay(server.clickhouse[1]) as relay:
        client, second, arguments, relay.rewrite = Client(server), server.clickhouse[1], server.args, reject
        server.allow_queries()
        server.settle()
        insert(second, client, "2025-01-01", OLD_EVENTS)
        insert(second, client, "2025-06-01", DAY_EVENTS)
        server.stop()
        views = second.sql(REPLACED.replace("count()", "create_table_query") + " FORMAT TSVRaw").split("\n")
        assert len(views) == 6
        for view in views:  # as release 0.7.0 created them
            second.sql(re.sub(r"tupleElement\(tuple\((\w+)\), assumeNotNull\(strict\)\)", r"\1",
                              view.replace("CREATE", "CREATE OR REPLACE", 1)))

        users = (second.path / "users.xml").read_text()
        assert restart(users.replace(", DROP TABLE, DROP VIEW ON q_local", " ON q_local"), second.url) == 0
        assert restart(users, relay.url) == 0
        assert server.log.count("cannot replace the view") == 2, server.log
        assert rows_read(client, count_day)[1] > OLD_EVENTS
        [advised] = re.findall("database needs (.*)", server.log)
        users = re.sub("GRANT [A-Z, ]+ ON q_local", f"GRANT {advised.replace(' and', ',')} ON q_local", users)
        assert restart(users, second.url) == len(views)
        assert rows_read(client, count_day)[1] < OLD_EVENTS


def test_the_statements_for_replicas_end_by_replacing_the_views_of_a_shard():
    lines = tallyman("clickhouse", "ddl", "--cluster", "c", "--shard", "2", "--clickhouse-cluster", "all").stdout
    assert ("CREATE OR REPLACE TABLE q_columns.event_parts_v7 ON CLUSTER 'c' "
            "ENGINE = Distributed('all', 'q_local_columns', 'event_parts_v7');") in lines.splitlines()
    probe, *replacements = [line for line in lines.splitlines() if "assumeNotNull(strict)" in line]
    assert [probe, *replacements] == lines.splitlines()[-7:]
    assert all(re.match(r"CREATE OR REPLACE VIEW `q_local\w*`\.\w+ ON CLUSTER 'c' AS ", line) for line in replacements)


@pytest.mark.integration
def test_readers_keep_the_order_of_joins_unless_their_file_is_older():
    def setting():
        sql = "SELECT toString(getSetting('query_plan_join_swap_table')) AS value, count() FROM person_events"
        return ask(client, "query", {"sql": sql})["data"][0]["value"]

    with serving("external") as server:
        client = Client(server)
        server.allow_queries(lambda xml: re.sub(r".*query_plan_join_swap_table.*", "", xml))
        assert setting() == "auto"
        server.allow_queries()
        assert setting() in ("0", "false")
