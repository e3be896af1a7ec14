"""The model test's steps, and a run of them on the embedded engine.

Steps do not wait for deliveries unless they need them, so each meets the unfinished work of those before it.
"""
import contextlib
import copy
import functools
import json
import os
import random
import shutil
import signal
import string
import uuid

from both_engines import EAGER
from capture_world import Far, children, program
from clickhouse_faults import Snapshot, lose_parts
from conftest import batch, replay_all, tallyman, verify
from contract import Contract
from export_client import ENV, now, server_flags
from model_census import Census, read_database, stored
from model_mistakes import OLD_DAYS, Mistakes
from model_project import USERS, VIEW, Project, User, explained
from mutation_client import TABLE, edit_database
from person_client import Persons
from real_minio import S3Relay
from released_tables import add_released_tables
from shard_site import run_verify
from stored_text import holders
from waiting import HANG_SECONDS, wait_for

CANARY = "not-erased-" * 20  # Any compression hides it from a plain search.
# The tables that a run starts from, by the remainder of its seed divided by three.
TIME_ORDER, RELEASED, UUID_ORDER = range(3)


class Run(Mistakes):
    is_cluster = False
    has_query_table = True
    export_window = "5s"
    layouts = (RELEASED, UUID_ORDER)  # those that this kind of run supports, apart from TIME_ORDER

    def __init__(self, seed, make_server, workdir, minio, stack):
        super().__init__()
        self.rng, self.workdir, self.minio, self.stack = random.Random(seed), workdir, minio, stack
        held = self.rng.choice([[], ["--webhook-held-bytes-max", "0"]])
        self.layout = seed % 3 if seed % 3 in self.layouts else TIME_ORDER
        self.unsorted = [] if self.layout == TIME_ORDER else ["--query-table", "off"]
        self.server = make_server(*server_flags(workdir), *held, *self.unsorted,
                                  env=ENV | EAGER)
        self.contract, self.relay = Contract(self.server), stack.enter_context(S3Relay(minio))
        self.relay.intercept = lambda request: None if "bucket" in self.down else request.forward()
        self.down, self.saved = set(), None
        self.decisions = []  # since the backup, as functions that change the models
        self.history = {}  # record key: payload, or None once erased
        self.removed = set()  # markers that a physical erasure has covered
        self.projects = [Project(self, name) for name in ("shop", "blog")]
        self.census = Census(self)
        Persons(self.server).capture(properties={"canary": CANARY})

    def sql(self, statement):
        def attempt():
            with contextlib.suppress(OSError):  # the engine is starting
                return [Far(self.server).ask(statement)]

        return wait_for(attempt)[0]

    def alter_events_table(self, change):
        """ClickHouse refuses a change that meets the migration's exchange of tables, with one of two codes."""
        try:
            self.sql(f"ALTER TABLE {TABLE} {change}")
        except AssertionError as error:
            if not any(code in str(error) for code in ("(CANNOT_ASSIGN_ALTER)", "(UNKNOWN_TABLE)")):
                raise
            self.sql(f"ALTER TABLE {TABLE} {change}")

    def readers(self):
        """A function that runs a statement for each ClickHouse server, or None if that is known to be down."""
        return [each.sql for each in self.clickhouse_servers()] or [Far(self.server).ask]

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
        events = [self.new_event(project, user, self.rng.choice([VIEW, VIEW, "quiet"])) for _ in range(3)]
        unmarked = self.new_event(project, user, VIEW, user.name, **{"$pathname": "/"})
        project.unmarked.add(unmarked["uuid"])
        project.send(*events, unmarked)
        project.send(events[0])
        return unmarked["uuid"]

    def identify(self, project, user):
        values = {self.rng.choice("ab"): user.note + self.text()}
        properties = {"$anon_distinct_id": user.device, "$set": values}
        project.send(self.new_event(project, user, "$identify", user.name, **properties))
        user.profile = (user.profile or {}) | values

    def send_invalid(self, project, user):
        invalid = {"distinct_id": user.name, "properties": {"note": user.note}}
        project.request("POST", "/batch", {"api_key": project.token, "batch": [invalid]})

    def import_file(self, project, user):
        """The events are of the device, since an earlier erasure of the user's name would leave them out."""
        events = [self.new_event(project, user, "imported", user.device) | {"timestamp": f"2024-0{n}-09T12:00:00Z"}
                  for n in (1, 2)]
        path = self.workdir / "import.jsonl"
        path.write_text("".join(json.dumps(event) + "\n" for event in events))
        self.server.cli("import", "--project", project.name, str(path), "--yes", check=0)  # It has a webhook.

    def append_history(self, project, user):
        key = f"{project.name}-{len(self.history)}"
        event = {"stream": "users", "record_key": key, "kind": "upserted", "payload": {"note": user.note}}
        assert self.server.append(batch(key, event), unix=True).status == 200
        self.history[key] = event["payload"]

    def pick_event(self, project, user, among=None):
        self.capture(project, user)
        key = self.rng.choice([key for key in project.model.events if among is None or key in among])
        if self.detached and (project.name, key) in self.detached.events:
            self.attach_part()
        return key, project.get(key)["revision"]

    def correct(self, project, user):
        key, revision = self.pick_event(project, user)
        name, distinct_id, _ = project.model.events[key]
        project.rewrite(key, revision, VIEW if name == "bad" else name, distinct_id, self.text())

    def reassign(self, project, user):
        """Gives an event to another user. It has no marker, since `original` outlasts the first user's erasure."""
        key, revision = self.pick_event(project, user, among=project.unmarked)
        name, owner, _ = project.model.events[key]
        project.rewrite(key, revision, name, self.rng.choice([other for other in USERS if other != owner]), self.text())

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
        self.decide(functools.partial(project.remove_user, user, project.events_of(user)))
        if physical:
            self.decide(lambda: self.removed.update(markers))
            assert holders(self.server.data, markers) == set()

    def is_erased(self, erasure):
        return erasure["state"] == "done"

    def erase_physically(self, project, user):
        self.capture(project, user)
        self.erase(project, user, physical=True)

    def send_old(self, *projects):
        """Gives new projects the events that can expire, which must be their first. One is of a user who is never
        erased. The others are of devices, since an earlier erasure of a user's name would cover such a time."""
        with self.days_ago(OLD_DAYS):
            for project in projects:
                events = [self.new_event(project, user, "old", user.device, fill="")
                          for user in (*project.model.users.values(), self.new_user("visitor"))]
                project.send(*events)
                project.optional.update(event["uuid"] for event in events)  # They precede the export's start.

    @contextlib.contextmanager
    def days_ago(self, days):
        """Editing the queue takes one restart fewer than a wrong clock."""
        self.pause(None, None)
        self.server.cli("sinks", "wait", check=0)
        [(first,)] = read_database(self.server, "SELECT ifnull(max(id), 0) + 1 FROM events")
        yield
        self.halt()
        edit_database(self.server, f"UPDATE events SET checksum = NULL, received_ms = received_ms - {days} * 86400000 "
                                   f"WHERE id >= {first}")
        self.server.start()

    def with_old_events(self, project, user):
        """This project if it has events that can expire, or else the other or a new one, with its user of that name."""
        found = next(filter(Project.old_events, (project, *self.projects)), None)
        if not found:
            found = self.recreate(project, user)
            self.send_old(found)
        return found, found.model.users[user.name]

    def archive_and_trim(self, project, stalls):
        """Sets a retention before an export has the old events. The export then writes them, or is given up."""
        outage = {"bucket"} & self.down
        self.down.add("bucket")
        archive = project.start_archive(now(-OLD_DAYS - 1))
        project.set_retention(OLD_DAYS - 2, len(project.old_events()))
        project.wait_for_retention()
        self.down.remove("bucket")
        archive.resume()
        if stalls:
            archive.wait("waiting_for", "quarantined_events")
            self.census.check(wait=True)
        else:
            assert archive.wait_to_reach(now(-OLD_DAYS))
        assert archive.request("DELETE", archive.path).status == 204
        project.model.has_deleted_export = True
        missing = set(project.old_events()) - {row["uuid"] for row in archive.published()}
        assert stalls or not missing, f"the archive of {project.name} lacks {sorted(missing)}"
        self.down |= outage

    def wait_for_misdated_changes(self):
        """The embedded engine shares a wrong clock. Its changes from then reach the sessions through a comparison
        after the next start, which waits for the retentions."""
        if not self.clickhouse_servers() and any(project.misdated for project in self.projects):
            for project in self.projects:
                project.wait_for_retention()
            wait_for(lambda: run_verify(self.server).returncode == 0)

    def verify_query_table(self, exit_code=0):
        """A failure shows both tables, and whether the difference lasts."""
        def rows(columns, table):
            return self.sql(f"SELECT project, received_at, distinct_id, {columns} FROM {table} ORDER BY 1, 2")

        result = run_verify(self.server)
        if result.returncode != exit_code:
            print(rows("event, revision, is_deleted, inserted_at", TABLE))
            print(rows("names, is_state, version, checked_ms, part_count, stale_hours", "tallyman.sessions_v1"))
            raise AssertionError(f"{result}; a second attempt: {run_verify(self.server)}")

    def expire(self, project, user):
        project, user = self.with_old_events(project, user)
        if self.unsorted:
            self.sort_by_time(project, user)
        self.deliver()
        quarantined = project.settle()["quarantined"]  # With those, the server cannot settle.
        # The constraint of the step `quarantine` keeps a table in UUID order.
        state = wait_for(lambda: {project.request("GET", "/api/v1/query-table").json["state"]} & {"ready", "off"})
        if "ready" in state:
            self.wait_for_misdated_changes()
        self.archive_and_trim(project, stalls=quarantined > 0)
        project.remove_events(lambda key, name, *_: name == "old")

        def finished():
            self.verify_query_table(0 if "ready" in state else 1)
            left = stored(self.sql, f"{TABLE} FINAL WHERE is_deleted = 0 AND project = '{project.name}' "
                                    "AND event = 'old'")
            return not left and project.call("get-event-retention", "event-retention", 200)["state"] == "active"

        wait_for(finished)
        self.server.cli("event-retention", "clear", project.name, check=0)
        project.model.retention = 0

    def undo_retention(self, project, user):
        """A user who is erased in between has no old events at that time."""
        project, user = self.with_old_events(project, user)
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
        self.alter_events_table("ADD CONSTRAINT IF NOT EXISTS c_test CHECK event != 'bad'")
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
        # In an external ClickHouse, rows from before the project's creation could be another server's.
        predated = self.clickhouse_servers() and any(name in ("old", "behind") for _, name, *_ in project.versions)
        review = ["--reviewed"] if project.needs_review or predated else []
        self.server.cli("project", "delete", project.name, *review, "--yes", "--wait", str(HANG_SECONDS),
                        check=0)
        assert project.bucket.keys() == []
        project.optional.update(key for key, *_ in project.versions)
        self.forget_keys(project)
        self.projects[self.projects.index(project)] = created = Project(self, project.name)
        return created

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
            restored.needs_review = model.has_deleted_export
        for change in self.decisions if number else []:
            change()
        self.decisions = []
        self.server.start()
        self.down.add("sinks")
        self.deliver()
        for restored in self.projects:
            restored.check_keys()
            restored.finish_carried_erasures()
            restored.hook.do("resume", reviewed=True)
            restored.resume(reviewed=True, adopt=True)
        self.confirm_retentions()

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

    def upgrade(self, project, user, detach=False):
        """Starts the migration from the tables of release 0.3.0. Half the runs continue once it is copying."""
        self.deliver()
        self.server.settle()
        self.pause(project, user)
        self.install_release(project, user)
        if detach:
            self.detach(project)
        self.sort_by_time()
        assert self.event_tables() == {"events_v2", "events_by_time", "events_by_time_feed"}
        self.deliver()
        if detach:
            self.wait_for_migration()
        elif self.rng.random() < 0.5:
            wait_for(lambda: "events_v2_next_feed" in (tables := self.event_tables()) or tables == {"events_v2"})

    def recover(self, *_):
        self.deliver()
        self.down.clear()
        self.alter_events_table("DROP CONSTRAINT IF EXISTS c_test")
        for project in self.projects:
            project.settle()
            self.server.cli("quarantine", "retry", project.name, "--all", check=0)
        self.switch_pipelines("resume")
        self.confirm_retentions()

    def settle(self):
        self.server.settle()
        assert self.server.get("/api/v1/query-table", unix=True).json["state"] == (
            "ready" if self.has_query_table else "off")

    def clickhouse_servers(self):
        return []

    def logs(self):
        return self.server.log

    def lose_unsent_events(self, project, user):
        """The pipelines meet a loss that no command has looked for. The events then return with their IDs."""
        def deliver():
            self.capture(project, user)
            self.server.settle()

        self.settle()
        self.begin_absence()
        parts = lose_parts(self.clickhouse_servers() or [self], deliver, "DETACH")
        self.switch_pipelines("resume")
        project.wait_to_reach(now())
        for server, part in parts:
            server.sql(f"ALTER TABLE {TABLE} ATTACH PART '{part}'")
        self.end_absence()
        project.check_bucket(now())

    def lose_events(self, project, erased):
        """Only a mistake may have looked like a loss so far. A dropped part and a snapshot that is put back always do.

        The snapshot has an event of the erased user that a correction has since given to another."""
        user = self.rng.choice([user for user in project.model.users.values() if user is not erased])
        events = []

        def deliver():
            events[:] = (self.new_event(project, user, VIEW) for _ in range(3))
            project.send(*events)
            self.server.settle()

        def resend():
            assert "lacks 3 of the events" in self.server.cli("wait", "--timeout", str(HANG_SECONDS), check=1).stderr
            project.send(*events, *events)
            project.resent.update(event["uuid"] for event in events)
            self.census.check(wait=True)

        reassigned, content = self.capture(project, erased), (VIEW, user.name, self.text())
        self.settle()
        self.server.cli("status", check=0)
        self.check_alarms()
        lose_parts(self.clickhouse_servers() or [self], deliver)
        resend()
        self.server.settle()
        snapshot = Snapshot(self.server, self.clickhouse_servers(), self.workdir / "snapshot")
        revision = project.rewrite(reassigned, "0", *content)
        self.erase(project, erased)
        deliver()
        snapshot.put_back()
        resend()
        assert "lost events" in self.server.cli("wait", "--timeout", str(HANG_SECONDS),
                                                check=1).stderr  # now only the correction
        assert project.rewrite(reassigned, revision, *content)

    def check(self):
        until = now()
        self.settle()
        self.census.check(wait=True)
        assert self.event_tables() == {"events_v2"}
        for project in self.projects:
            project.check_keys()
            project.check_tables()
            if self.has_query_table and not self.is_cluster:  # a cluster's ClickHouse has no readers
                project.check_reports()
            project.check_receiver()
            project.check_bucket(until)
        if self.has_query_table:
            self.verify_query_table()
        assert {e["record_key"]: e["payload"] for e in replay_all(self.server, source="test")} == self.history
        assert self.server.stop() == 0
        assert verify(self.server.data)["ok"]
        self.check_files()

    def check_files(self):
        data = self.server.data
        assert holders(data, self.removed) == set() and not any(marker in self.server.log for marker in self.removed)
        hidden = holders(data, [CANARY]) - holders(data, [CANARY], expanded=False)
        assert any(name.startswith("engine/") for name, _ in hidden)
