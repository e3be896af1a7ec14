"""A site with a session table."""
import contextlib
import datetime as dt
import uuid

from mutation_client import Client
from session_checks import STORED

PERIOD = {"from": "2025-03-03", "to": "2025-03-04", "timezone": "Asia/Kathmandu"}
START = dt.datetime(2025, 3, 2, 17, tzinfo=dt.UTC)  # the period begins 75 minutes later


def view(user, minutes, path="/", session="s", event="$pageview", **properties):
    return {"event": event, "distinct_id": user, "uuid": str(uuid.uuid4()),
            "timestamp": (START + dt.timedelta(minutes=minutes)).isoformat(),
            "properties": {"$pathname": path, **({"$session_id": session} if session else {}), **properties}}


class Site(Client):
    def __init__(self, server):
        super().__init__(server, lambda statement: server.sql(statement).strip())

    def send(self, *events, segment=()):
        assert self.request("POST", "/batch", {"api_key": self.token, "batch": events}).status == 200
        if segment:
            assert self.request("POST", "/v1/batch", {"writeKey": self.token, "batch": segment}).status == 200
        self.server.settle(self.name)

    def report(self, kind="traffic", **request):
        return self.call(f"get-{kind}", kind, 200, PERIOD | request)

    def totals(self):
        current = self.report()["current"]
        return current["visitors"], current["views"], current["sessions"]

    def query(self, sql):
        return [tuple(row.values()) for row in self.call("query-events", "query", 200, {"sql": sql})["data"]]

    def tamper(self, change):
        self.sql(f"ALTER TABLE {STORED} UPDATE {change} WHERE project = '{self.name}' AND is_state = 0 "
                 "SETTINGS mutations_sync = 1")

    @contextlib.contextmanager
    def inflated(self, size):
        """A project's size is the sum of part_size. Unless it is paused, the job may notice, and rebuild the table."""
        with self.paused():
            self.tamper(f"part_size = {size}")
            try:
                yield
            finally:
                self.tamper("part_size = length(offsets)")

    def insert(self, count, received, first=1):
        """Views of `count` visitors that bypass the server, as many as no test could send."""
        self.sql("INSERT INTO tallyman.events_v2 (project, uuid, event_id, received_at, timestamp, type, event, "
                 f"distinct_id, session_id, properties, context) SELECT '{self.name}', generateUUIDv4(), number, "
                 f"{received}, toDateTime('2025-03-03 12:00:00', 'UTC'), 'capture', '$pageview', toString(number), "
                 f"toString(number), '{{\"$pathname\":\"/\"}}', '{{}}' FROM numbers({first}, {count})")
