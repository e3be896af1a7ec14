"""Seeded runs that mix the product's features with outages and crashes, and compare every destination with a model.

Steps do not wait for deliveries unless they need them, so each meets the unfinished work of those before it.
"""
import contextlib
import copy
import dataclasses
import functools
import itertools
import json
import os
import random
import shutil
import signal
import string
import sys
import uuid

import pytest
from both_engines import EAGER
from capture_cluster import CaptureInstance
from capture_world import Far, children, program
from clickhouse_faults import Snapshot, lose_parts
from conftest import batch, free_port, replay_all, tallyman, verify
from contract import Contract
from export_client import ENV, Export, now, server_flags
from mutation_client import TABLE, edit_database
from person_client import Persons
from real_minio import S3Relay
from real_postgres import Postgres
from real_shards import RealShards
from released_tables import add_released_tables
from session_checks import check_against_events, stored_events
from shard_site import BUILD_SECONDS, remove_old_parts_soon, retry_now
from stored_text import holders
from test_webhooks import Hook, receiving
from waiting import wait_for

USERS = ("ann", "bob", "cat")  # the same in all projects
VIEW = "$pageview"
SENT = [VIEW, "$identify", "imported", "old", "bad", "poison"]  # the webhooks' filter, which omits "quiet"
CANARY = "not-erased-" * 20  # Any compression hides it from a plain search.
# The tables that a run starts from, by the remainder of its seed divided by three.
TIME_ORDER, RELEASED, UUID_ORDER = range(3)


@dataclasses.dataclass
class User:
    name: str
    device: str  # The device and the note are markers: random text that belongs to this user alone.
    note: str
    profile: dict = None  # set by identify, which also links the device


@dataclasses.dataclass
class Model:
    """What a backup holds of one project."""
    users: dict
    events: dict = dataclasses.field(default_factory=dict)  # UUID: (event, distinct_id, version)
    gone: dict = dataclasses.field(default_factory=dict)  # erased UUID: the receiver's requests until then
    keys: dict = dataclasses.field(default_factory=dict)  # (ID, token): whether it is valid


class Project(Export, Persons):
    """One life of a project ID, with a receiver and a bucket of its own. A restore does not roll these back."""

    def __init__(self, run, name):
        self.run, self.name, self.sql, self.contract = run, name, run.sql, run.contract
        self.token = self.request("POST", "/api/v1/projects", {"id": name}).json["capture_token"]
        self.bucket = run.minio.bucket()
        self.settings = {"kind": "s3", "endpoint": run.relay.url, "region": run.minio.region, "format": "jsonl",
                         "bucket": self.bucket.name, "every": "5s", "start": now(),
                         "access_key_id": run.minio.access_key, "secret_access_key": run.minio.secret_key}
        self.create()
        self.receiver = run.stack.enter_context(receiving())
        self.receiver.respond = self.respond
        self.hook = Hook(self, self.receiver.url, names=SENT, batch_max=run.rng.choice([1, 20]))
        self.model = Model({user: run.new_user(user) for user in USERS})
        self.versions = set()  # every (UUID, event, distinct_id, version) that was acknowledged
        self.optional = set()  # UUIDs that may have been removed before a pipeline reached them
        self.resent = set()  # UUIDs that ClickHouse lost, and that may be exported twice
        self.needs_review = False  # it was restored, and its events are in an external ClickHouse
        self.add_key()

    def add_key(self):
        key = self.request("POST", "keys", {"kind": "service", "name": "k", "scopes": ["events:read"]}).json
        self.model.keys[key["id"], key["token"]] = True

    @property
    def server(self):
        return self.run.server

    def request(self, *args, **more):
        """Retries while the engine restarts."""
        return wait_for(lambda: (response := Persons.request(self, *args, **more)).status != 503 and response)

    def respond(self, items):
        if "receiver" in self.run.down:
            return 503
        return 422 if "poison" in self.run.down and any(i["data"]["event"] == "poison" for i in items) else 204

    def record(self, key, *content):
        self.model.events[key] = content
        self.versions.add((key, *content))

    def remove_events(self, chosen):
        keys = [key for key, content in self.model.events.items() if chosen(key, *content)]
        for key in keys:
            del self.model.events[key]
        self.optional.update(keys)
        return keys

    def remove_user(self, user):
        erased = self.remove_events(lambda key, name, distinct_id, _: distinct_id in (user.name, user.device))
        self.model.gone |= dict.fromkeys(erased, len(self.receiver.requests))
        self.model.users[user.name] = self.run.new_user(user.name)

    def check_keys(self):
        server = self.server.over_tcp() if isinstance(self.run, ClusterRun) else self.server
        for (_, token), valid in self.model.keys.items():
            response = server.get(f"/api/v1/projects/{self.name}/mutations",
                                  headers={"Authorization": f"Bearer {token}"})
            assert response.status == (200 if valid else 401)

    def check_tables(self):
        expected = {(key, *content) for key, content in self.model.events.items()}
        for rows in self.rows(), self.view("events"):
            assert sorted(map(version, rows)) == sorted(expected)
        assert self.profiles() == {" ".join(sorted([user.name, user.device])): user.profile
                                   for user in self.model.users.values() if user.profile}

    def check_reports(self):
        assert stored_events(self) == len(self.model.events)
        current = check_against_events(self, {"days": 2})["current"]
        assert current["views"] == sum(name == VIEW for name, *_ in self.model.events.values())

    def view(self, name):
        if isinstance(self.run, ClusterRun):  # its ClickHouse has no readers
            return Persons.view(self, name)
        return self.request("POST", "query", {"sql": f"SELECT * FROM {name}"}).json["data"]

    def check_receiver(self):
        required = {key for key, (name, *_) in self.model.events.items() if name in SENT} - self.optional

        def missing():
            self.request("POST", f"{self.hook.path}/dead-letters/retry", {})
            return required - {item["data"]["uuid"] for item in self.receiver.items}

        with explained(lambda: (missing(), self.hook.show())):
            wait_for(lambda: not missing())
        for number, (_, _, items) in enumerate(self.receiver.requests):
            for item in items:
                assert item["project"] == self.name and item["data"]["event"] in SENT
                assert version(item["data"]) in self.versions
                assert number < self.model.gone.get(item["data"]["uuid"], number + 1), "sent after its erasure"

    def check_bucket(self, until):
        cursor = ""
        while cursor <= until:
            cursor = self.wait_status(lambda status, last=cursor: (status["cursor"] or "") > last)["cursor"]
        rows = [version(row) for manifest in self.manifests().values() for file in manifest["files"]
                for row in self.read_file(manifest, file)]
        keys = {row[0] for row in rows}
        assert len(keys - self.resent) == sum(row[0] not in self.resent for row in rows)
        assert set(rows) <= self.versions
        assert self.model.events.keys() - self.optional <= keys


def version(row):
    properties = row["properties"]
    properties = json.loads(properties) if isinstance(properties, str) else properties
    return row["uuid"], row["event"], row["distinct_id"], properties["version"]


@contextlib.contextmanager
def explained(state):
    try:
        yield
    except AssertionError as error:
        raise AssertionError(state()) from error


class Run:
    has_query_table = True
    layouts = (RELEASED, UUID_ORDER)  # those that this kind of run supports, apart from TIME_ORDER

    def __init__(self, seed, make_server, workdir, minio, stack):
        self.rng, self.workdir, self.minio, self.stack = random.Random(seed), workdir, minio, stack
        held = self.rng.choice([[], ["--webhook-held-bytes-max", "0"]])
        self.layout = seed % 3 if seed % 3 in self.layouts else TIME_ORDER
        self.unsorted = [] if self.layout == TIME_ORDER else ["--query-table", "off"]
        self.server = make_server(*server_flags(workdir), *held, "--query-time-ms", "60s", *self.unsorted,
                                  env=ENV | EAGER)
        self.contract, self.relay = Contract(self.server), stack.enter_context(S3Relay(minio))
        self.relay.intercept = lambda request: None if "bucket" in self.down else request.forward()
        self.down, self.saved = set(), None
        self.decisions = []  # since the backup, as functions that change the models
        self.history = {}  # record key: payload, or None once erased
        self.removed = set()  # markers that a physical erasure has covered
        self.projects = [Project(self, name) for name in ("shop", "blog")]
        Persons(self.server).capture(properties={"canary": CANARY})

    def sql(self, statement):
        def attempt():
            with contextlib.suppress(OSError):  # the engine is starting
                return [Far(self.server).ask(statement)]

        return wait_for(attempt)[0]

    def text(self):
        return "".join(self.rng.choices(string.ascii_letters, k=24))

    def new_user(self, name):
        return User(name, self.text(), self.text())

    def new_event(self, project, user, name, distinct_id=None, **properties):
        key, text = str(uuid.UUID(int=self.rng.getrandbits(128), version=4)), self.text()
        distinct_id = distinct_id or self.rng.choice([user.name, user.device])
        project.record(key, name, distinct_id, text)
        fill = "x" * self.rng.choice([0, 900])  # The queue compresses long events.
        return {"uuid": key, "event": name, "distinct_id": distinct_id,
                "properties": {"version": text, "$pathname": user.note, "fill": fill, **properties}}

    def decide(self, change):
        change()
        self.decisions.append(change)

    def deliver(self):
        if "sinks" in self.down:
            self.server.cli("sinks", "resume", check=0)
            self.down.remove("sinks")

    # Steps. Each gets a random project and one of its users.

    def capture(self, project, user):
        events = [self.new_event(project, user, self.rng.choice([VIEW, VIEW, "quiet"])) for _ in range(4)]
        project.send(*events)
        project.send(events[0])

    def identify(self, project, user):
        values = {self.rng.choice("ab"): user.note + self.text()}
        properties = {"$anon_distinct_id": user.device, "$set": values}
        project.send(self.new_event(project, user, "$identify", user.name, **properties))
        user.profile = (user.profile or {}) | values

    def send_invalid(self, project, user):
        invalid = {"distinct_id": user.name, "properties": {"note": user.note}}
        project.request("POST", "/batch", {"api_key": project.token, "batch": [invalid]})

    def import_file(self, project, user):
        events = [self.new_event(project, user, "imported") | {"timestamp": f"2024-0{n}-09T12:00:00Z"} for n in (1, 2)]
        path = self.workdir / "import.jsonl"
        path.write_text("".join(json.dumps(event) + "\n" for event in events))
        self.server.cli("import", "--project", project.name, str(path), check=0)

    def append_history(self, project, user):
        key = f"{project.name}-{len(self.history)}"
        event = {"stream": "users", "record_key": key, "kind": "upserted", "payload": {"note": user.note}}
        assert self.server.append(batch(key, event), unix=True).status == 200
        self.history[key] = event["payload"]

    def pick_event(self, project, user):
        self.capture(project, user)
        key = self.rng.choice(list(project.model.events))
        return key, project.get(key)["revision"]

    def correct(self, project, user):
        key, revision = self.pick_event(project, user)
        (name, distinct_id, _), text = project.model.events[key], self.text()
        name = VIEW if name == "bad" else name
        content = {"event": name, "distinct_id": distinct_id, "properties": {"version": text}}
        response = project.request("PUT", f"events/{key}", {"expected_revision": revision, "event": content})
        if b"mutation_pending" not in response.body:
            assert response.status == 202, response.body
            project.record(key, name, distinct_id, text)

    def delete(self, project, user):
        key, revision = self.pick_event(project, user)
        project.delete(key, revision)
        self.decide(lambda: project.remove_events(lambda other, *_: other == key))

    def revoke(self, project, user):
        for key in [key for key, valid in project.model.keys.items() if valid]:
            assert project.request("DELETE", f"keys/{key[0]}").status in (200, 204)
        self.forget_keys(project)
        project.add_key()

    def forget_keys(self, project):
        self.decide(lambda: project.model.keys.update(dict.fromkeys(project.model.keys, False)))

    def erase(self, project, user, physical=False):
        ids, markers = [user.name, user.device], {user.device, user.note}
        for key, payload in self.history.items():
            if payload == {"note": user.note}:
                self.server.cli("erase", "--source", "test", "--record-key", key, "--yes", check=0)
                self.decide(lambda key=key: key in self.history and self.history.update({key: None}))
        # Without a link, the device is a user of its own. The rejected list is searched for the user's name.
        requests = [self.rng.choice(ids)] if user.profile else ids
        jobs = [project.call("erase-user", "user-erasures", 202, {"user": name, "physical": physical and last})
                for name, last in zip(requests, [False, True][-len(requests):])]
        if self.rng.random() < 0.3:
            self.crash(project, user)
        self.deliver()
        for job in jobs:
            path = f"user-erasures/{job['erasure_id']}"
            with explained(lambda: project.request("GET", path).json):
                wait_for(lambda: self.is_erased(project.request("GET", path).json))
        self.decide(lambda: project.remove_user(user))
        if physical:
            self.decide(lambda: self.removed.update(markers))
            assert holders(self.server.data, markers) == set()

    def is_erased(self, erasure):
        return erasure["state"] == "done"

    def erase_physically(self, project, user):
        self.capture(project, user)
        self.erase(project, user, physical=True)

    def send_old(self, project, *users):
        """No request sets a receipt time, so this edits the queue of a crashed server.

        The events are of devices, since an earlier erasure of a user's name would cover such a time."""
        self.pause(project, users[0])
        self.server.cli("sinks", "wait", check=0)
        events = [self.new_event(project, user, "old", user.device, fill="") for user in (users * 3)[:3]]
        project.send(*events)
        project.optional.update(event["uuid"] for event in events)  # They precede the export's start.
        self.server.kill()
        edit_database(self.server, "UPDATE events SET checksum = NULL, received_ms = received_ms - 100 * 86400000 "
                                   "WHERE id > (SELECT max(id) - 3 FROM events)")
        self.server.start()

    def expire(self, project, user):
        if all(name != "old" for name, *_ in project.model.events.values()):
            self.send_old(project, user)
        if self.unsorted:
            self.sort_by_time(project, user)
        self.deliver()
        project.settle()  # Quarantined events may remain, so the server cannot settle.
        # The constraint of the step `quarantine` keeps a table in UUID order.
        state = wait_for(lambda: {project.request("GET", "/api/v1/query-table").json["state"]} & {"ready", "off"})
        expired = project.remove_events(lambda key, name, *_: name == "old")
        assert project.call("set-event-retention", "event-retention", 200, {"days": 30})["events"] == len(expired)

        def finished():
            self.server.cli("query-table", "verify", check=0 if "ready" in state else 1)
            return project.call("get-event-retention", "event-retention", 200)["state"] == "active"

        wait_for(finished)
        self.server.cli("event-retention", "clear", project.name, check=0)

    def undo_retention(self, project, user):
        """A user who is erased in between has no old events at that time."""
        self.send_old(project, *project.model.users.values())
        self.deliver()
        project.settle()
        self.back_up(project, user)
        before = dict(project.model.events)
        self.expire(project, user)
        expired = {key: content for key, content in before.items() if key not in project.model.events}
        self.capture(project, user)
        self.erase(project, user)
        back = {key: content for key, content in expired.items() if content[1] not in (user.name, user.device)}
        self.sql("SELECT 1")
        result = self.server.cli("engine", "recover", str(self.workdir / "backup"), "--project", project.name,
                                 "--into", project.name, "--yes", check=0)
        assert f"recovered {len(back)} events" in result.stdout
        project.model.events |= back

    def quarantine(self, project, user):
        identities = "SELECT uuid FROM system.tables WHERE database = 'tallyman' AND name = 'events_v2'"
        altered = self.sql(identities)
        self.sql(f"ALTER TABLE {TABLE} ADD CONSTRAINT IF NOT EXISTS c_test CHECK event != 'bad'")
        project.send(*(self.new_event(project, user, name) for name in (VIEW, "bad", VIEW)))
        self.deliver()
        if project.settle()["quarantined"] == 0:
            assert self.sql(identities) != altered  # A migration had begun the exchange, and replaced the table.
            self.quarantine(project, user)

    def poison(self, project, user):
        self.down.add("poison")
        project.send(self.new_event(project, user, "poison"))

    def replay(self, project, user):
        response = project.request("POST", f"{project.hook.path}/replay", {})
        assert response.status in (202, 400, 409), response.body  # 400: nothing is sent yet; 409: one is running

    def recreate(self, project, user):
        self.deliver()
        self.down.discard("bucket")
        review = ["--reviewed"] if project.needs_review else []
        self.server.cli("project", "delete", project.name, *review, "--yes", "--wait", "90", check=0)
        assert project.bucket.keys() == []
        project.optional.update(key for key, *_ in project.versions)
        self.forget_keys(project)
        self.projects[self.projects.index(project)] = Project(self, project.name)

    def write_backup(self):
        self.sql("SELECT 1")
        result = self.server.cli("backup", "--replace", "--keep", "2", "--json", str(self.workdir / "backup"), check=0)
        return json.loads(result.stdout)["number"]

    def back_up(self, project, user):
        self.write_backup()
        self.decisions = []
        self.saved = list(self.projects), copy.deepcopy(([p.model for p in self.projects], self.history, self.removed))

    def roll_back(self, project, user):
        """Restores the older of two backups. Erasures, deletions and revocations in between must hold."""
        if not self.saved:
            self.back_up(project, user)
        self.erase(project, user, physical=self.rng.random() < 0.5)
        self.revoke(project, user)
        self.restore(project, user, number=self.write_backup() - 1)
        self.back_up(project, user)

    def restore(self, project, user, number=None):
        if not self.saved:
            self.back_up(project, user)
            self.capture(project, user)
        assert self.server.stop() == 0
        shutil.rmtree(self.server.data)
        result = tallyman("restore", str(self.workdir / "backup"), "--data", str(self.server.data),
                          *(["--number", str(number)] if number else []))
        assert result.returncode == 0, result.stderr
        self.projects = list(self.saved[0])
        models, self.history, self.removed = copy.deepcopy(self.saved[1])
        for restored, model in zip(self.projects, models):
            restored.model = model
        for change in self.decisions if number else []:
            change()
        self.decisions = []
        self.server.start()
        self.down.add("sinks")
        self.deliver()
        for restored in self.projects:
            restored.check_keys()
            wait_for(lambda: all(erasure["state"] == "done"
                                 for erasure in restored.request("GET", "user-erasures").json["erasures"]))
            restored.hook.do("resume", reviewed=True)
            restored.resume(reviewed=True, adopt=True)

    def pause(self, project, user):
        self.server.cli("sinks", "pause", check=0)
        self.down.add("sinks")

    def lose_receivers(self, project, user):
        self.down.add("receiver")

    def lose_bucket(self, project, user):
        self.down.add("bucket")

    def kill_engine(self, project, user):
        self.sql("SELECT 1")
        # After a crash, the previous server's engine may have answered that, and this one's waits for a restart.
        [engine] = wait_for(lambda: [pid for pid in children(self.server.process.pid)
                                     if program(pid) == "tallyman-engine"])
        with contextlib.suppress(ProcessLookupError):
            os.kill(engine, signal.SIGKILL)
        wait_for(lambda: engine not in children(self.server.process.pid))

    def crash(self, project, user):
        self.server.kill()
        self.server.start()

    def sort_by_time(self, *_):
        """The following steps meet the migration. It runs again after the restore of an earlier backup."""
        if self.unsorted:
            self.server.kill()
            self.server.args = self.sorting_flags()
            self.unsorted = []
            self.server.start()

    def sorting_flags(self):
        return self.server.args[:-len(self.unsorted)]

    def install_release(self, project, user):
        add_released_tables(self.sql, on_shard=False)
        self.back_up(project, user)

    def event_tables(self):
        return set(self.sql("SELECT name FROM system.tables WHERE database = 'tallyman' "
                            "AND name LIKE 'events%'").split())

    def upgrade(self, project, user):
        """Starts the migration from the tables of release 0.3.0. Half the runs continue once it is copying."""
        self.deliver()
        self.server.settle()
        self.pause(project, user)
        self.install_release(project, user)
        self.sort_by_time()
        assert self.event_tables() == {"events_v2", "events_by_time", "events_by_time_feed"}
        self.deliver()
        if self.rng.random() < 0.5:
            wait_for(lambda: "events_v2_next_feed" in (tables := self.event_tables()) or tables == {"events_v2"})

    def recover(self, *_):
        self.deliver()
        self.down.clear()
        self.sql(f"ALTER TABLE {TABLE} DROP CONSTRAINT IF EXISTS c_test")
        for project in self.projects:
            project.settle()
            self.server.cli("quarantine", "retry", project.name, "--all", check=0)
            project.hook.do("resume")
            project.resume()

    def settle(self):
        self.server.settle()
        assert self.server.get("/api/v1/query-table", unix=True).json["state"] == (
            "ready" if self.has_query_table else "off")

    def clickhouse_servers(self):
        return []

    def logs(self):
        return self.server.log

    def lose_events(self):
        """Nothing so far may have looked like a loss. A snapshot that is put back and a dropped part always do."""
        project = self.rng.choice(self.projects)
        erased, user = self.rng.sample(list(project.model.users.values()), 2)
        events = []

        def deliver():
            events[:] = (self.new_event(project, user, VIEW) for _ in range(3))
            project.send(*events)
            self.server.settle()

        def resend():
            assert "lacks 3 of the events" in self.server.cli("wait", "--timeout", "110", check=1).stderr
            project.send(*events, *events)
            project.resent.update(event["uuid"] for event in events)
            self.server.settle()

        self.capture(project, erased)
        self.settle()
        self.server.cli("status", check=0)
        assert "engine_events_lost" not in self.logs() and "events_removed" not in self.logs()
        lose_parts(self.clickhouse_servers() or [self], deliver)
        resend()
        snapshot = Snapshot(self.server, self.clickhouse_servers(), self.workdir / "snapshot")
        self.erase(project, erased)
        deliver()
        snapshot.put_back()
        resend()

    def check(self):
        self.recover()
        self.lose_events()
        until = now()
        self.settle()
        assert self.event_tables() == {"events_v2"}
        for project in self.projects:
            project.check_keys()
            project.check_tables()
            if self.has_query_table and not isinstance(self, ClusterRun):  # a cluster's ClickHouse has no readers
                project.check_reports()
            project.check_receiver()
            project.check_bucket(until)
        if self.has_query_table:
            self.server.cli("query-table", "verify", check=0)
        assert {e["record_key"]: e["payload"] for e in replay_all(self.server, source="test")} == self.history
        assert self.server.stop() == 0
        assert verify(self.server.data)["ok"]
        self.check_files()

    def check_files(self):
        data = self.server.data
        assert holders(data, self.removed) == set() and not any(marker in self.server.log for marker in self.removed)
        hidden = holders(data, [CANARY]) - holders(data, [CANARY], expanded=False)
        assert any(name.startswith("engine/") for name, _ in hidden)


class ClusterRun(Run):
    """Two nodes and an external ClickHouse. A crash is the loss of the active node."""
    layouts = ()

    def __init__(self, seed, instance, *more):
        def start_nodes(*flags, env):
            self.flags = *flags, "--query-table", "on"
            first = instance.first(*self.flags)
            self.standby = instance.node("b", *self.flags)
            return first

        self.instance = instance
        super().__init__(seed, start_nodes, *more)
        Persons(self.server).send({"event": "e", "distinct_id": "d", "properties": {"$set": {"a": 1}}})
        self.settle()
        remove_old_parts_soon(instance.clickhouse)

    def sql(self, statement):
        return self.instance.clickhouse.sql(statement)

    def clickhouse_servers(self):
        return [self.instance.clickhouse]

    def logs(self):
        return "".join(node.log for node in self.instance.nodes)

    def kill_engine(self, project, user):
        self.instance.clickhouse.kill()
        self.instance.clickhouse.start()

    def crash(self, project, user):
        lost = self.server
        self.instance.lose(lost)
        self.server = self.instance.active()
        self.standby = self.instance.node(lost.data.name, *self.flags)

    def recover(self, *_):
        super().recover()
        self.instance.compare(self.server, self.standby)

    def check_files(self):
        """A physical erasure has checked the node that was active then. The others replay the log."""
        assert not any(marker in node.log for node in self.instance.nodes for marker in self.removed)


def shorten_default_lifetime(shard):
    """Takes effect at the shard's next start."""
    (shard.path / "config.d").mkdir(exist_ok=True)
    (shard.path / "config.d/parts.xml").write_text(
        "<clickhouse><merge_tree><old_parts_lifetime>1</old_parts_lifetime></merge_tree></clickhouse>")


class ShardRun(Run):
    """Three shards, and later four. A lost shard stays down until a step needs it."""

    def __init__(self, seed, query_table, make_server, workdir, minio, stack):
        self.has_query_table = query_table == "on"
        self.layouts = (RELEASED,) if self.has_query_table else ()
        shards = RealShards(workdir / "engine", 3, free_port)
        for shard in shards:
            shorten_default_lifetime(shard)
        self.shards, self.lost = stack.enter_context(shards), None
        self.erased = set()  # (project ID, user's name), which outlasts the project
        self.polls = itertools.count()  # of erasures; listing the tables each time would be costly

        def start(*flags, env):
            common = *flags[:len(flags) - len(self.unsorted)], "--clickhouse-readers", "file"
            self.flags = *common, "--query-table", query_table
            self.move_to_shards(make_server("--query-table", "off"))
            server = make_server(*([*common, *self.unsorted] if self.unsorted else self.flags), *self.shards.flags,
                                 env=env)
            server.settle = functools.partial(server.settle, seconds=BUILD_SECONDS)  # Any wait can meet a migration.
            server.cli("sinks", "resume", check=0)
            return server

        super().__init__(seed, start, workdir, minio, stack)
        self.crowd = Persons(self.server, self.sql)
        self.prepare_shards()

    def move_to_shards(self, embedded):
        """Only a backup from before the move holds events. They are in a project of their own."""
        self.archive = Persons(embedded)
        self.archived = {str(uuid.UUID(int=self.rng.getrandbits(128), version=4)): ("quiet", name, self.text())
                         for name in (*USERS, *(self.text() for _ in range(20)))}
        self.archive.send(*({"uuid": key, "event": event, "distinct_id": name, "properties": {"version": text}}
                            for key, (event, name, text) in self.archived.items()))
        embedded.settle()
        embedded.cli("backup", str(self.workdir / "embedded"), check=0)
        embedded.cli("clickhouse", "copy", *self.shards.flags, "--final", check=0)
        assert embedded.stop() == 0
        shutil.rmtree(embedded.data / "engine")

    def prepare_shards(self):
        """The crowd gives every shard all tables, whichever shards the model's few users have."""
        self.shards.install_readers(self.server)
        retry_now(self.server)
        self.crowd.send(*({"event": "e", "distinct_id": self.text(), "properties": {"$set": {"a": 1}}}
                          for _ in range(80)))
        self.server.settle(self.crowd.name)
        assert all(self.shards.each(f"SELECT 1 FROM {TABLE} LIMIT 1"))

    def is_erased(self, erasure):
        """A physical erasure waits for replaced parts, and a migration can create a table at any time. It would not
        replace a table with another lifetime in its definition, so the tables use the server's default."""
        for shard in self.shards if erasure["physical"] and next(self.polls) % 20 == 0 else ():
            for table in shard.sql("SELECT name FROM system.tables WHERE database = 'tallyman' AND name != "
                                   "'events_v2_next' AND engine_full LIKE '%old_parts_lifetime%'").split():
                shard.sql(f"ALTER TABLE tallyman.{table} RESET SETTING old_parts_lifetime")
        return super().is_erased(erasure)

    def sorting_flags(self):
        return [*self.flags, *self.shards.flags]

    def install_release(self, project, user):
        for shard in self.shards:
            add_released_tables(shard.sql, on_shard=True)

    def sql(self, statement):
        self.revive()
        return self.shards.everywhere(statement)

    def clickhouse_servers(self):
        return self.shards

    def revive(self):
        if self.lost:
            self.lost()
            self.lost = None
            if "sinks" not in self.down:
                retry_now(self.server)

    def deliver(self):
        self.revive()
        super().deliver()

    def pick_event(self, project, user):
        self.revive()
        return super().pick_event(project, user)

    def pause(self, project, user):
        self.revive()  # A later step may wait for the inserts in progress.
        super().pause(project, user)

    def lose_shard(self, project, user, frozen):
        self.deliver()
        shard = self.rng.choice(self.shards)
        self.correct(project, user)
        (shard.freeze if frozen else shard.kill)()
        self.lost = self.rng.choice([shard.thaw, shard.restart]) if frozen else shard.start
        for each in project.model.users.values():
            self.capture(project, each)
        self.identify(project, user)

    def stop_shard(self, project, user):
        self.lose_shard(project, user, frozen=True)

    def kill_shard(self, project, user):
        self.lose_shard(project, user, frozen=False)

    def add_shard(self, project, user):
        """Some events that were accepted before the change are still queued."""
        self.pause(project, user)
        self.capture(project, user)
        self.server.kill()
        shorten_default_lifetime(self.shards.add())
        self.server.args = self.sorting_flags()
        self.server.start()
        self.deliver()
        self.prepare_shards()

    def erase(self, project, user, physical=False):
        super().erase(project, user, physical)
        self.erased.add((project.name, user.name))

    def recover_project(self, project, user):
        """Runs once. Each event must reach the shard to which the move sent its original."""
        self.deliver()
        back = {key: content for key, content in self.archived.items() if (project.name, content[1]) not in self.erased}
        result = self.server.cli("engine", "recover", str(self.workdir / "embedded"), "--project", self.archive.name,
                                 "--into", project.name, "--yes", check=0)
        assert f"recovered {len(back)} events" in result.stdout
        for shard in self.shards:
            moved, recovered = (back.keys() & shard.sql(f"SELECT uuid FROM {TABLE} WHERE project = '{name}'").split()
                                for name in (self.archive.name, project.name))
            assert recovered == moved
        for key, content in back.items():
            project.record(key, *content)
        project.optional.update(back)

    def restore(self, project, user, number=None):
        """The shards are not rolled back, so the backup must be new."""
        self.back_up(project, user)
        super().restore(project, user)
        for restored in self.projects:
            restored.needs_review = True

    def check_files(self):
        assert not any(marker in self.server.log for marker in self.removed)
        for folder in self.server.data, *(shard.path / "data" for shard in self.shards):
            assert holders(folder, self.removed) == set()
        assert holders(self.shards.path, [CANARY]) - holders(self.shards.path, [CANARY], expanded=False)


WRITES = [Run.capture, Run.identify, Run.send_invalid, Run.import_file, Run.append_history, Run.correct, Run.delete]
OTHERS = [Run.erase, Run.erase_physically, Run.send_old, Run.expire, Run.quarantine, Run.poison, Run.replay,
          Run.recreate, Run.back_up, Run.restore, Run.pause, Run.lose_receivers, Run.lose_bucket, Run.kill_engine,
          Run.crash, Run.recover, Run.revoke, Run.undo_retention, Run.roll_back, Run.sort_by_time]
# The other steps edit or replace the data directory, which no single node of a cluster may do.
IN_CLUSTER = [step for step in OTHERS if step not in (
    Run.send_old, Run.expire, Run.undo_retention, Run.back_up, Run.restore, Run.roll_back)]
# The other steps need the embedded engine, or a backup that holds the events.
ON_SHARDS = [step for step in OTHERS if step not in (Run.kill_engine, Run.back_up, Run.undo_retention, Run.roll_back)]
ON_SHARDS.append(ShardRun.recover_project)
OUTAGES = [ShardRun.stop_shard, ShardRun.kill_shard]
NEW_SEEDS = dict(zip(("embedded", "shards", "cluster"), map(int, os.environ.get("NEW_SEEDS", "18 3 3").split())))
# All pytest workers must draw the same seeds. They are consecutive, so each layout gets a third of them.
FIRST_NEW_SEED = random.Random(os.environ.get("PYTEST_XDIST_TESTRUNUID")).randrange(1000, 10**9)


def seeds(kind, *arguments, fixed=()):
    """The parameters of a test: the seeds in SEED, or else the fixed ones and, in the full tier, new ones."""
    chosen = [int(seed) for seed in os.environ.get("SEED", "").split()]
    return [pytest.param(seed, *arguments, id=str(seed), marks=() if seed in fixed and not chosen else pytest.mark.slow)
            for seed in chosen or [*fixed, *range(FIRST_NEW_SEED, FIRST_NEW_SEED + NEW_SEEDS.get(kind, 0))]]


@pytest.fixture
def repeatable(request, seed):
    """pytest shows this output if the test fails."""
    print(f"To repeat: SEED={seed} {sys.executable} -m pytest '{os.path.relpath(__file__)}::{request.node.name}'")


def play(run, steps, halfway=()):
    run.rng.shuffle(steps)
    steps[len(steps) // 2:len(steps) // 2] = halfway
    upgrade = [*WRITES, Run.send_old, Run.upgrade] if run.layout == RELEASED else []
    for step in [Run.identify, Run.capture] * 4 + upgrade + steps:
        project = run.rng.choice(run.projects)
        user = project.model.users[run.rng.choice(USERS)]
        print(now(), step.__name__, project.name, user)
        getattr(run, step.__name__)(project, user)
    print(now(), "check")
    run.check()


@pytest.mark.usefixtures("repeatable")
@pytest.mark.parametrize("seed", seeds("embedded", fixed=[1]))
def test_every_destination_agrees_with_the_model(seed, make_server, workdir, minio):
    """Every run has every kind of step, in an order of its own."""
    with contextlib.ExitStack() as stack:
        play(Run(seed, make_server, workdir, minio, stack), WRITES * 5 + OTHERS)


@pytest.mark.parametrize("seed, query_table, steps", [
    pytest.param(1, "off", WRITES + OUTAGES + [Run.erase, Run.quarantine, Run.replay, Run.crash, Run.restore,
                                               ShardRun.recover_project], id="short"),
    *seeds("shards", "on", WRITES * 5 + OUTAGES * 3 + ON_SHARDS)])
@pytest.mark.usefixtures("repeatable")
@pytest.mark.costly
def test_shards_agree_with_the_model_through_outages_and_growth(seed, query_table, steps, make_server, workdir,
                                                                minio):
    """The query table and the reports would be most of the short run's time."""
    with contextlib.ExitStack() as stack:
        play(ShardRun(seed, query_table, make_server, workdir, minio, stack), list(steps), halfway=[ShardRun.add_shard])


@pytest.mark.usefixtures("repeatable")
@pytest.mark.parametrize("seed", seeds("cluster"))
def test_a_cluster_agrees_with_the_model_through_takeovers(seed, workdir, minio, clickhouse, monkeypatch):
    for name, value in (ENV | EAGER).items():
        monkeypatch.setenv(name, value)
    with Postgres() as postgres, contextlib.ExitStack() as stack:
        instance = CaptureInstance(postgres, workdir, clickhouse)
        stack.callback(lambda: [node.kill() for node in instance.running()])
        play(ClusterRun(seed, instance, workdir, minio, stack), WRITES * 5 + IN_CLUSTER + [Run.crash] * 5)
