"""Property: every value of an accepted event can be read back from its row in the view raw_events.

Generated values are unique, so finding one in a row shows that it was kept. SEED=n repeats a run.
"""
import contextlib
import datetime
import itertools
import json
import os
import random
import shutil
import sqlite3
import time
import uuid

import pytest
from capture_dialects import send
from capture_kit import Door, environment, rfc3339
from capture_world import Far

EVENTS = 250
NESTED_NAMES = ["a", "b", "$set", "$set_once", "$unset", "groupId", "previousId", "category", "traits", "$window_id",
                "$lib", "$session_id", "product_tour_id", "$product_tour_id", "event", "日本"]
OBJECTS = ["properties", "context", "traits", "$set", "$set_once", "options", "integrations"]
SCALARS = ["$unset", "window_id", "session_id", "category", "name", "channel", "groupId", "previousId", "anonymousId",
           "userId", "distinct_id", "$distinct_id", "library", "library_version", "messageId", "offset"]
TIMES = ["timestamp", "originalTimestamp", "sentAt", "sent_at", "receivedAt"]


class Generator:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.counter = itertools.count(1000)

    def text(self):
        return f"v{next(self.counter)}" + self.rng.choice([""] * 20 + [' "\\\n😀', " ", "\0", "\ud800", "x" * 300])

    def time(self):
        return rfc3339(self.rng.choice([1.6e9, 1.6e9, 2e10]) + next(self.counter) * 1.001)

    def object(self, depth=2):
        return {name: self.value(depth - 1) for name in self.rng.sample(NESTED_NAMES, self.rng.randrange(5))}

    def value(self, depth=2):
        kind = self.rng.randrange(7 if depth > 0 else 4)
        if kind < 2:
            return self.text()
        if kind < 4:
            return next(self.counter) + self.rng.choice([0] * 20 + [0.5, 2**63, 2**70, float("inf")])
        return self.object(depth) if kind < 6 else [self.value(depth - 1) for _ in range(self.rng.randrange(3))]

    def event(self, dialect):
        event = {"event": self.text(), "distinct_id": self.text(), "uuid": str(uuid.UUID(int=next(self.counter)))}
        if dialect == "native":
            return {"event": "e", "properties": self.object(), "context": self.object(), "type": self.rng.choice(
                ["native", "capture", "identify", "group", "alias"])}
        if dialect == "v1":
            event["timestamp"] = self.time()
        if dialect == "segment":
            kind, member = self.rng.choice([("track", "event"), ("page", "name"), ("identify", "anonymousId"),
                                            ("group", "groupId"), ("alias", "previousId"), ("alias", "anonymousId")])
            event = {"type": kind, "userId": self.text(), member: self.text()}
        for name in ["properties", *self.rng.sample(OBJECTS * 2 + SCALARS + TIMES, self.rng.randrange(3))]:
            usual = self.object if name in OBJECTS else self.time if name in TIMES else self.text
            # Message ids stay unique, or events would be duplicates of each other.
            event[name] = usual() if name == "messageId" or self.rng.random() < 0.85 else self.value()
        return event


def leaves(value):
    if isinstance(value, dict):
        value = list(value.values())
    return {leaf for item in value for leaf in leaves(item)} if isinstance(value, list) else {str(value)}


def values_in_columns(row):
    found = set()
    if row["time_note"] == "offset":
        received, happened = (datetime.datetime.fromisoformat(row[name]) for name in ("received_at", "timestamp"))
        found.add(str((received - happened) // datetime.timedelta(milliseconds=1)))
    for column, value in row.items():
        found |= leaves(value)
        if column in ("timestamp_sent", "sent_at") and value:
            found.add(value[:23].replace(" ", "T").rstrip("Z") + "Z")
        elif isinstance(value, str) and value.startswith(("{", "[")):
            found |= leaves(json.loads(value))
    return found


def refused_indexes(response):
    results = enumerate(response.get("results", {}).values())
    return {i for i, r in results if r["result"] == "drop"} | {error["index"] for error in response.get("errors", [])}


def check_read_back(instance, read_rows):
    seed = int(os.environ.get("SEED", time.time_ns() % 1000000))
    print(f"SEED={seed}")
    generator = Generator(seed)
    for dialect in ("posthog", "v1", "segment", "native"):
        project = instance.project()
        events = [generator.event(dialect) for _ in range(EVENTS)]
        response = send(project, dialect, events)
        assert response.status == 200, response.body
        refused = refused_indexes(response.json)
        assert {entry["index"] for entry in project.rejected()} == refused
        instance.server.settle(project.name)
        rows = read_rows(project)
        for event, row in zip([e for i, e in enumerate(events) if i not in refused], rows, strict=True):
            if row["raw"]:
                assert json.loads(row["raw"]) == event
            else:
                assert leaves(event) <= values_in_columns(row), (event, row)
        assert EVENTS / 10 < sum(not row["raw"] for row in rows) < len(rows), "both outcomes must occur"


def test_embedded_engine(make_server):
    instance = Door(make_server(env=environment()))

    def read_rows(project):
        result = instance.server.cli("query", "SELECT * FROM raw_events ORDER BY event_id", "--project", project.name,
                                     "--format", "ndjson", check=0)
        return [json.loads(line) for line in result.stdout.splitlines()]

    check_read_back(instance, read_rows)


@pytest.mark.integration
def test_external_clickhouse(make_server, clickhouse):
    def read_rows(project):
        sql = f"SELECT * FROM q.raw_events WHERE project = '{project.name}' ORDER BY event_id FORMAT JSONEachRow"
        return [json.loads(line) for line in clickhouse.sql(sql).splitlines()]

    check_read_back(Door(make_server("--clickhouse-url", clickhouse.url)), read_rows)


@pytest.mark.integration
@pytest.mark.parametrize("query_table", ["off", "on"])
def test_both_insert_formats_store_the_same_rows(make_server, clickhouse, workdir, query_table):
    """One queue goes to both kinds of engine. Only an external table in UUID order gets JSONEachRow."""
    generator = Generator(1)
    queue = make_server("--engine", "off", name="embedded")
    for dialect in ("posthog", "v1", "segment", "native"):
        assert send(Door(queue).project(), dialect, [generator.event(dialect) for _ in range(EVENTS)]).status == 200
    assert queue.stop() == 0
    with contextlib.closing(sqlite3.connect(workdir / "embedded/tallyman.sqlite")) as db, db:
        # Values that capture never stores: times out of range, and bytes that are not UTF-8.
        db.execute("UPDATE events SET checksum = NULL,"
                   " timestamp_us = 1 << 62, timestamp_sent_us = -1, sent_at_ms = -(1 << 62),"
                   " library = CAST(x'61ff62e2' AS TEXT), session_id = CAST(x'c3' AS TEXT) WHERE id % 100 = 0")
        (count,) = db.execute("SELECT count(*) FROM events").fetchone()
    shutil.copytree(workdir / "embedded", workdir / "external", ignore=shutil.ignore_patterns("*.sock"))
    embedded = make_server(name="embedded", env=environment())
    external = make_server("--clickhouse-url", clickhouse.url, "--query-table", query_table, name="external")
    embedded.settle()
    external.settle()
    rows = "SELECT hex(formatRow('RowBinary', *)) FROM tallyman.events_v2 FINAL ORDER BY event_id"
    groups = "SELECT count() AS n FROM tallyman.events_v2 FINAL GROUP BY project, type, event ORDER BY n"
    assert len(clickhouse.sql(rows).split()) == count > EVENTS
    for sql in (rows, groups):
        assert Far(embedded).ask(sql).split() == clickhouse.sql(sql).split()
