"""A server that delivers events to a mock of ClickHouse."""
import json
import uuid

from waiting import HANG_SECONDS, wait_for


class World:
    def __init__(self, server, far):
        self.server, self.far, self.sent = server, far, {}

    def project(self, name):
        answer = self.server.request("POST", "/api/v1/projects", json.dumps({"id": name}),
                                     {"Content-Type": "application/json"}, unix=True)
        assert answer.status == 201, answer.body
        self.sent.setdefault(name, {})
        return answer.json["capture_token"]

    def put(self, project, count, **properties):
        """Stores events and remembers what was acknowledged."""
        events = [{"event": "e", "distinct_id": "d", "uuid": str(uuid.uuid4()),
                   "properties": {"n": len(self.sent[project]) + i, **properties}} for i in range(count)]
        answer = self.server.request("POST", f"/api/v1/projects/{project}/events", json.dumps({"events": events}),
                                     {"Content-Type": "application/json"}, unix=True)
        assert answer.status == 200, answer.body
        assert answer.json["accepted"] == count
        for event in events:
            self.sent[project][event["uuid"]] = event["properties"]

    def delivery(self, project):
        return self.server.get(f"/api/v1/projects/{project}/status", unix=True).json["delivery"]

    def sink(self):
        return self.server.get("/api/v1/status", unix=True).json["sink"]

    def drained(self, *projects, seconds=HANG_SECONDS):
        names = projects or list(self.sent)
        wait_for(lambda: all(self.delivery(p)["pending"] == 0 for p in names), self.sink, seconds)

    def check(self, *projects):
        """One logical row an event, with its payload."""
        for project in projects or list(self.sent):
            rows = self.far.logical(project)
            got = {row["uuid"]: json.loads(row["properties"]) for row in rows}
            assert got == self.sent[project]
