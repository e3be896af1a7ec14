"""One project of a running server, with the requests that the mutation tests make."""
import contextlib
import json
import sqlite3
import uuid

from contract import Contract
from waiting import wait_for

TABLE = "tallyman.events_v2"
MONTH_START_MS = 1_748_736_000_000  # 2025-06-01 00:00 UTC

UNDO_SCHEMA_37 = ("ALTER TABLE person_ids DROP expires; ALTER TABLE project_deletions DROP files_after;"
                  "ALTER TABLE user_erasures DROP in_pass; ALTER TABLE user_erasures DROP replaced_s;")


def edit_database(server, sql):
    """Changes tallyman.sqlite of a stopped server."""
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db:
        db.executescript(sql)


def delete_as_in_earlier_releases(server, project):
    """Finishes a deletion that a release before 0.12.0 began, which deletes no files."""
    assert server.stop() == 0
    edit_database(server, "REPLACE INTO project_deletions(project, name, step, error, requested_ms)"
                          f" SELECT id, name, 'uploads', '', 1 FROM projects WHERE name = '{project}';"
                          " DELETE FROM keys WHERE project IN (SELECT project FROM project_deletions)")
    server.start()
    wait_for(lambda: server.request("DELETE", f"/api/v1/projects/{project}", unix=True).status == 204)


class Client:
    def __init__(self, server, sql=None):
        """`sql` runs a statement on ClickHouse with all rights."""
        self.server, self.sql, self.contract = server, sql, Contract(server)
        self.name = "p" + uuid.uuid4().hex[:8]
        self.token = self.request("POST", "/api/v1/projects", {"id": self.name}).json["capture_token"]

    def request(self, method, path, body=None, key=None, **options):
        headers = {} if body is None else {"Content-Type": "application/json"}
        if key:
            headers["Authorization"] = f"Bearer {key}"
        target = path if path.startswith("/") else f"/api/v1/projects/{self.name}/{path}"
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        return self.server.request(method, target, data, headers, unix=not key, **options)

    def call(self, operation, path, status, body=None, key=None):
        response = self.request(self.contract.operations[operation]["method"], path, body, key)
        assert status in (None, response.status), (response.status, response.body)
        return self.contract.check(operation, response).json

    def key(self, *scopes):
        return self.request("POST", "keys", {"kind": "service", "name": "support", "scopes": scopes}).json["token"]

    def capture_all(self, events):
        response = self.request("POST", "events", {"source": "web", "events": events})
        assert response.status == 200, response.body
        return response.json["events"]

    def capture(self, event="original", **members):
        return self.capture_all([{"event": event, **members}])[0]["uuid"]

    def get(self, event, status=200, key=None):
        return self.call("get-event", f"events/{event}", status, key=key)

    def correct(self, event, content, revision="0", status=202, key=None, **more):
        body = {"expected_revision": revision, "event": content, **more}
        return self.call("correct-event", f"events/{event}", status, body, key)

    def delete(self, event, revision="0", status=202):
        return self.call("delete-event", f"events/{event}?expected_revision={revision}", status)

    def resolve(self, action, revision, status=202):
        return self.call(f"{action}-mutation", f"mutations/{revision}/{action}", status, {})

    def mutations(self, query="limit=1000"):
        return self.call("list-mutations", f"mutations?{query}", 200)["mutations"]

    def erase(self, user, *flags, check=0):
        return self.server.cli("event", "erase", self.name, "--distinct-id", user, "--yes", "--json",
                               "--no-physical", *flags, check=check)

    def delete_project(self):
        """Returns once the deletion is complete."""
        path = f"/api/v1/projects/{self.name}"
        if self.request("DELETE", path).status != 204:
            self.server.settle(self.name)
            assert self.request("DELETE", path).status == 204

    def delivery(self):
        return self.request("GET", "status").json["delivery"]

    def settle(self):
        """Waits until everything is delivered or set aside."""
        def settled():
            state = self.delivery()
            waiting = state["pending"] + state["pending_mutations"]
            return waiting == state["quarantined"] + state.get("rejected_mutations", 0) and state

        return wait_for(settled)

    def rows(self, columns="*", source=f"{TABLE} FINAL"):
        text = self.sql(f"SELECT {columns} FROM {source} WHERE project = '{self.name}' ORDER BY event_id, revision "
                        "SETTINGS output_format_json_quote_64bit_integers = 1 FORMAT JSONEachRow")
        return [json.loads(line) for line in text.split("\n") if line]

    def merged_rows(self):
        """What stays on disk after all merges. Only rows of one partition replace each other."""
        self.sql(f"OPTIMIZE TABLE {TABLE} FINAL")
        return self.rows(source=TABLE)

    @contextlib.contextmanager
    def paused(self):
        self.server.cli("sinks", "pause", check=0)
        try:
            yield
        finally:
            self.server.cli("sinks", "resume", check=0)

    @contextlib.contextmanager
    def constraint(self, condition):
        self.server.settle(self.name)
        self.sql(f"ALTER TABLE {TABLE} ADD CONSTRAINT c_test CHECK {condition}")
        try:
            yield
        finally:
            self.sql(f"ALTER TABLE {TABLE} DROP CONSTRAINT c_test")
