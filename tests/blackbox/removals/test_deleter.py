"""A physical erasure needs the same proof from an external ClickHouse as a project's deletion."""
import pytest
from clickhouse_relay import Relay, refusal
from mutation_client import TABLE
from person_client import Persons, event
from simulated_replica import replica  # noqa: F401 (a fixture)
from waiting import wait_for

pytestmark = pytest.mark.integration


class Outside:
    """Answers for ClickHouse about running inserts, replicas and replaced parts, which would stay for eight minutes."""

    def __init__(self):
        self.inserts, self.lagging, self.asked, self.confirmed = b"SELECT 0 AS n", False, 0, []

    def __call__(self, parameters, body):
        if b"system.processes" in body:
            self.asked += 1
            return self.inserts
        if body.startswith((b"SYSTEM SYNC REPLICA", b"OPTIMIZE")):
            return b"SELECT 1 FORMAT Null"
        if b"system.parts" in body:
            return b"SELECT 0 AS n"
        if body.endswith(b"mutations_sync = 2"):
            if self.lagging:
                return refusal(341)
            self.confirmed.append(body.split()[2])
        return body


def erase(client):
    client.send(event("ann"), event("bob"))
    client.server.settle()
    erasure = client.call("erase-user", "user-erasures", 202, {"user": "ann", "physical": True})["erasure_id"]
    return lambda: client.request("GET", f"user-erasures/{erasure}").json


def users(client):
    return sorted(row["distinct_id"] for row in client.rows("distinct_id", TABLE) if row["distinct_id"])


def test_it_waits_for_running_inserts_unless_it_may_not_list_them(make_server, clickhouse):
    with Relay(clickhouse) as relay:
        relay.rewrite = outside = Outside()
        outside.inserts = b"SELECT 1 AS n"
        client = Persons(make_server("--clickhouse-url", relay.url), clickhouse.sql)
        erasure = erase(client)
        wait_for(lambda: outside.asked >= 2)
        assert erasure()["state"] != "done"
        assert clickhouse.sql("SELECT count() FROM system.mutations") == "0"
        outside.inserts = refusal(497)  # as for a user with the rights that 0.2.0 asked for
        wait_for(lambda: erasure()["state"] == "done")
        assert users(client) == ["bob"]


def test_it_waits_for_a_part_whose_files_are_being_removed(make_server, clickhouse):
    """ClickHouse lists such a part only for a query that names `_state`."""
    outside, listings, parts = Outside(), [], 1

    def rewrite(parameters, body):
        if b"system.parts" not in body:
            return outside(parameters, body)
        listings.append(body)
        return body.replace(b"system.parts", b"(SELECT 'tallyman' AS database, 'persons_v1' AS table, 0 AS active, "
                            b"'Deleting' AS _state, toDateTime(1) AS remove_time FROM numbers(%d))"
                            % (parts if b"_state" in body else 0))

    with Relay(clickhouse) as relay:
        relay.rewrite = rewrite
        erasure = erase(Persons(make_server("--clickhouse-url", relay.url), clickhouse.sql))
        wait_for(lambda: len(listings) >= 3 or erasure()["state"] == "done")
        assert erasure()["state"] != "done"
        parts = 0
        wait_for(lambda: erasure()["state"] == "done")


def test_it_ends_only_once_every_replica_confirms(make_server, replica, clickhouse):  # noqa: F811
    plain = Persons(make_server("--clickhouse-url", clickhouse.url, name="plain"))
    plain.send(event("x", set={"a": 1}))
    plain.server.settle()
    plain.server.stop()
    with Relay(clickhouse) as relay:
        relay.route = lambda sql: replica if "system.tables" in sql else clickhouse
        relay.rewrite = outside = Outside()
        outside.lagging = True
        # The table's job would see that the real table is unreplicated, and try to sort it.
        client = Persons(make_server("--clickhouse-url", relay.url, "--query-table", "off"), clickhouse.sql)
        erasure = erase(client)
        wait_for(lambda: any("not every replica" in problem["detail"]
                             for problem in client.request("GET", "/api/v1/status").json["problems"]))
        assert erasure()["state"] != "done" and users(client) == ["bob"]
        outside.lagging = False
        wait_for(lambda: erasure()["state"] == "done")
        assert b"tallyman.events_v2" in outside.confirmed
