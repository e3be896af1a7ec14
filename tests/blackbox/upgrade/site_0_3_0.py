"""Steps on the data of release 0.3.0."""
import site_0_2_0
from capture_world import Far
from session_checks import ask

PERIOD = {"from": "2026-01-05", "to": "2026-01-07"}


class Site(site_0_2_0.Site):
    def __init__(self, server, stored):
        super().__init__(server, stored)
        self.stored = stored

    def table(self, statement):
        """Runs a statement with all rights."""
        return Far(self.server).ask(statement).splitlines()

    def contents(self):
        """Adds the stored rows, the sessions, and the report that a viewer gets."""
        traffic = self.call("get-traffic", "traffic", 200, PERIOD, self.stored["viewer"])
        rows = self.table("SELECT uuid, event_id, received_at, revision, event, raw, original "
                          "FROM tallyman.events_v2 FINAL ORDER BY event_id")
        sessions = ask(self, "query", {"sql": "select * from sessions order by session_id"})["data"]
        return {**super().contents(), "rows": rows, "sessions": sessions,
                "traffic": {name: traffic[name] for name in ("current", "pages", "referrers", "hosts")}}
