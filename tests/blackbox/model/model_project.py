"""The model test's projects: what each should hold, and the comparison with its tables, reports and destinations."""
import contextlib
import copy
import dataclasses
import json
import re

from export_client import Export, now
from person_client import Persons
from session_checks import STORED, check_against_events
from waiting import wait_for
from webhook_kit import Hook, receiving

USERS = ("ann", "bob", "cat")  # the same in all projects
VIEW = "$pageview"
SENT = [VIEW, "$identify", "imported", "old", "behind", "ahead", "bad", "poison"]  # the webhooks omit "quiet"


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
    retention: int = 0  # days of a retention that stays set, and covers no event
    has_deleted_export: bool = False


class Project(Export, Persons):
    """One life of a project ID, with a receiver and a bucket of its own. A restore does not roll these back."""

    def __init__(self, run, name):
        self.run, self.name, self.sql, self.contract = run, name, run.sql, run.contract
        self.token = self.request("POST", "/api/v1/projects", {"id": name}).json["capture_token"]
        self.bucket = run.minio.bucket()
        self.settings = {"kind": "s3", "endpoint": run.relay.url, "region": run.minio.region, "format": "jsonl",
                         "bucket": self.bucket.name, "every": run.export_window, "start": now(),
                         "access_key_id": run.minio.access_key, "secret_access_key": run.minio.secret_key}
        self.create()
        self.receiver = run.stack.enter_context(receiving())
        self.receiver.respond = self.respond
        self.hook = Hook(self, self.receiver.url, names=SENT, batch_max=run.rng.choice([1, 20]))
        self.model = Model({user: run.new_user(user) for user in USERS})
        self.versions = set()  # every (UUID, event, distinct_id, version) that was acknowledged
        self.optional = set()  # UUIDs that may have been removed before a pipeline reached them
        self.resent = set()  # UUIDs that ClickHouse lost, and that may be exported twice
        self.unmarked = set()  # UUIDs whose first version holds no marker
        self.misdated = set()  # UUIDs whose receipt times lie outside the exported windows
        self.erased_names = set()
        self.needs_review = False  # it was restored with a deleted export, or with an external ClickHouse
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

    def events_of(self, user):
        return [key for key, (_, owner, _) in self.model.events.items() if owner in (user.name, user.device)]

    def old_events(self):
        return [key for key, (name, *_) in self.model.events.items() if name == "old"]

    def remove_user(self, user, erased):
        """A restore may have undone the corrections that gave the user some of the events in `erased`.

        It may also have undone those that gave unmarked events to others. These events must stay."""
        erased = {*erased, *set(self.events_of(user)) - self.unmarked}
        self.model.gone |= dict.fromkeys(self.remove_events(lambda key, *_: key in erased), len(self.receiver.requests))
        self.model.users[user.name] = self.run.new_user(user.name)
        self.erased_names.add(user.name)

    def rewrite(self, key, revision, name, distinct_id, text):
        """Returns the correction's revision, or None if an earlier one is pending."""
        content = {"event": name, "distinct_id": distinct_id, "properties": {"version": text}}
        response = self.request("PUT", f"events/{key}", {"expected_revision": revision, "event": content})
        if b"mutation_pending" in response.body:
            return None
        assert response.status == 202, response.body
        self.record(key, name, distinct_id, text)
        return response.json["revision"]

    def finish_carried_erasures(self):
        """They wait for a decision on each event whose correction the restore has undone."""
        decided = set()

        def finished():
            erasures = self.request("GET", "user-erasures").json["erasures"]
            for key in set(re.findall(r"undid a correction of event ([-0-9a-f]+)", str(erasures))) - decided:
                revision = self.get(key)["revision"]
                if key not in self.model.events:
                    self.delete(key, revision)
                elif not self.rewrite(key, revision, VIEW, "dan", self.model.events[key][2]):
                    continue
                decided.add(key)
            return all(erasure["state"] == "done" for erasure in erasures)

        wait_for(finished)

    def start_archive(self, start):
        """Returns a client of a second export, with daily windows and a bucket of its own."""
        archive = copy.copy(self)
        archive.bucket = self.run.minio.bucket()
        archive.create(bucket=archive.bucket.name, every="1d", start=start)
        return archive

    def set_retention(self, days, expiring=0):
        assert self.call("set-event-retention", "event-retention", 200, {"days": days})["events"] == expiring

    def wait_for_retention(self):
        wait_for(lambda: self.request("GET", "event-retention").json["state"] != "deleting")

    def check_keys(self):
        server = self.server.over_tcp() if self.run.is_cluster else self.server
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
        """Sessions are stored only up to ClickHouse's present time."""
        sizes = self.sql(f"SELECT part_size FROM {STORED} WHERE project = '{self.name}' AND received_at <= now64(3)")
        assert sum(map(int, sizes.split())) == sum(name != "ahead" for name, *_ in self.model.events.values())
        current = check_against_events(self, {"days": 2})["current"]
        assert current["views"] == sum(name == VIEW for name, *_ in self.model.events.values())

    def view(self, name):
        if self.run.is_cluster:  # its ClickHouse has no readers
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
        rows = [version(row) for row in self.published()]
        keys = {row[0] for row in rows}
        assert len(keys - self.resent) == sum(row[0] not in self.resent for row in rows)
        assert set(rows) <= self.versions
        missing = self.model.events.keys() - self.optional - self.misdated - keys
        assert not missing, f"the export of {self.name} lacks {sorted(missing)}"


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
