"""A seeded model of captures, duplicates, corrections and deletions, checked against real ClickHouse.

A CHECK constraint rejects events and corrections named "bad". A relay loses acknowledgements and holds an insert
while the server is killed. The first events are received on both sides of a past month boundary.
SEED=n chooses another sequence.
"""
import collections
import dataclasses
import json
import os
import random
import threading
import uuid

import pytest
from clickhouse_relay import Relay
from conftest import verify
from fake_clickhouse import DROP_AFTER_COMMIT
from mutation_client import MONTH_START_MS, Client, edit_database
from waiting import HANG_SECONDS


@dataclasses.dataclass
class Event:
    uuid: str
    event_id: str
    versions: list  # (revision, content) pairs, oldest first; a deletion's content is None

    @property
    def revision(self):
        return self.versions[-1][0]

    @property
    def content(self):
        return self.versions[-1][1]


class Model:
    def __init__(self, client, seed):
        self.client, self.random = client, random.Random(seed)
        self.events, self.counts = [], collections.Counter()
        self.lose_next, self.kill_next, self.inserting, self.killed = (threading.Event() for _ in range(4))

    def fault(self, insert):
        if self.kill_next.is_set() and insert.rows[0]["revision"]:
            self.kill_next.clear()
            self.inserting.set()
            self.killed.wait(HANG_SECONDS)
            return DROP_AFTER_COMMIT
        if self.lose_next.is_set():
            self.lose_next.clear()
            self.counts["lost"] += 1
            return DROP_AFTER_COMMIT
        return None

    def new_content(self):
        return {"event": "bad" if self.random.random() < 0.15 else "good", "properties": {"n": self.random.random()}}

    def pick(self):
        return self.random.choice(self.random.choice([self.events, self.events[-3:]]))

    def capture(self):
        name, content = str(uuid.UUID(int=self.random.getrandbits(128))), self.new_content()
        [receipt] = self.client.capture_all([{**content, "uuid": name}])
        self.events.append(Event(name, receipt["event_id"], [("0", content)]))

    def duplicate(self):
        event = self.pick()
        [receipt] = self.client.capture_all([{**self.new_content(), "uuid": event.uuid}])
        assert (receipt["status"], receipt["event_id"]) == ("duplicate", event.event_id)

    def record(self, event, content, response):
        if event.content is None:
            assert response["error"] == "event_deleted"
        elif "error" in response:
            assert response["error"] == "mutation_pending" and content and event.revision != "0"
        else:
            assert int(response["revision"]) > int(event.revision)
            event.versions.append((response["revision"], content))

    def correct(self):
        event, content = self.pick(), self.new_content()
        self.record(event, content, self.client.correct(event.uuid, content, event.revision, None))

    def delete(self):
        event = self.pick()
        self.record(event, None, self.client.delete(event.uuid, event.revision, None))

    def read(self):
        event = self.pick()
        shown = self.client.get(event.uuid)
        assert (shown["revision"], shown["state"] == "deleted") == (event.revision, event.content is None)
        assert event.content is None or event.content.items() <= shown["event"].items()

    def crash(self):
        self.client.server.kill()
        self.client.server.start()

    def crash_during_an_insert(self):
        self.client.server.cli("sinks", "pause", check=0)
        self.capture()
        self.correct()
        self.capture()
        self.record(self.events[-1], None, self.client.delete(self.events[-1].uuid))
        self.client.server.kill()
        (self.client.server.data / "paused").unlink()
        self.killed.clear()
        self.inserting.clear()
        self.kill_next.set()
        self.client.server.start()
        assert self.inserting.wait(HANG_SECONDS)
        self.client.server.kill()
        self.killed.set()
        self.client.server.start()

    def check(self):
        """Cancels the rejected corrections and compares what a query returns."""
        self.counts["quarantined"] += self.client.settle()["quarantined"]
        doomed = [e for e in self.events if e.revision != "0" and e.content and e.content["event"] == "bad"]
        assert {m["revision"] for m in self.client.mutations("state=rejected")} == {e.revision for e in doomed}
        for event in doomed:
            self.client.resolve("cancel", event.versions.pop()[0])
            self.counts["cancelled"] += 1
        live = [e for e in self.events if e.content]
        assert self.client.delivery()["quarantined"] == sum(e.content["event"] == "bad" for e in live)
        assert [(r["uuid"], r["event_id"], r["revision"], json.loads(r["properties"]))
                for r in self.client.rows(source="q.events")] == [
            (e.uuid, e.event_id, e.revision, e.content["properties"]) for e in live if e.content["event"] == "good"]

    def run_round(self):
        steps = [self.capture, self.correct] * 20 + [self.duplicate, self.delete, self.read] * 8
        steps += [self.lose_next.set, self.lose_next.set, self.crash, self.crash_during_an_insert]
        self.random.shuffle(steps)
        for step in steps:
            step()
        self.check()


@pytest.mark.parametrize("rounds", [3, pytest.param(40, marks=pytest.mark.slow)])
def test_queries_equal_the_model(make_server, clickhouse, rounds):
    seed = int(os.environ.get("SEED", rounds))
    print(f"SEED={seed}")
    with Relay(clickhouse) as relay:
        server = make_server("--clickhouse-url", relay.url)
        client = Client(server, clickhouse.sql)
        model = Model(client, seed)
        relay.faults.append(model.fault)
        with client.constraint("event != 'bad'"):
            with client.paused():
                for _ in range(30):
                    model.capture()
                server.stop()
                edit_database(server, f"UPDATE events SET checksum = NULL, received_ms = {MONTH_START_MS} + id - 15")
                server.start()
            for _ in range(rounds):
                model.run_round()
        assert server.stop() == 0
    assert all(model.counts[name] for name in ("lost", "quarantined", "cancelled")), model.counts
    assert verify(server.data)["ok"]

    # Every insert arrives once more, newest first, as if the network had delayed it.
    late = "\n".join(json.dumps(row) for row in reversed(relay.rows))
    clickhouse.sql(f"INSERT INTO tallyman.events_v2 FORMAT JSONEachRow\n{late}")
    rows = client.merged_rows()
    stored = [e for e in model.events if e.content is None or e.content["event"] == "good"]
    assert [(r["uuid"], r["revision"], r["is_deleted"]) for r in rows] == [
        (e.uuid, e.revision, e.content is None) for e in stored]
    assert {"2025-05", "2025-06"} < {row["received_at"][:7] for row in rows if row["revision"] != "0"}
    for row, event in zip(rows, stored, strict=True):
        if event.content and event.revision != "0":
            assert json.loads(json.loads(row["original"])["properties"]) == event.versions[0][1]["properties"]
        else:
            assert row["original"] == ""
    assert len({(row["uuid"], row["received_at"]) for row in relay.rows}) == len(rows)
