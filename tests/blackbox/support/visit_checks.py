"""A project whose approximate traffic reports are compared with the exact ones."""
import contextlib
import datetime as dt
import uuid

from both_engines import EAGER as SESSIONS_EAGER
from both_engines import EngineServer
from capture_kit import environment
from clickhouse_relay import Relay
from conftest import free_port
from mutation_client import Client
from real_clickhouse import RealClickHouse
from waiting import wait_for

EAGER = SESSIONS_EAGER | {"TALLYMAN_VISITS_EAGER": "1"}
VISITS = "tallyman.visits_v1"
PERIOD = {"from": "2025-03-24", "to": "2025-04-08", "limit": 100}


def figures(report):
    return {name: value for name, value in report.items() if name not in ("made_at", "delivery", "as_of")}


def compared(report, exact):
    """Returns `report` if it has the figures of `exact`."""
    ours, theirs = figures(report), figures(exact)
    assert ours == theirs, {name: (ours.get(name), theirs.get(name)) for name in ours | theirs
                            if ours.get(name) != theirs.get(name)}
    return report


def view(user, time, path="/", event="$pageview", **properties):
    return {"event": event, "distinct_id": user, "uuid": str(uuid.uuid4()), "timestamp": f"2025-{time}:00Z",
            "properties": {"$pathname": path, "$session_id": f"of {user}", **properties}}


class Site(Client):
    def __init__(self, server):
        super().__init__(server, lambda statement: server.sql(statement).strip())

    def send(self, *events, segment=()):
        assert self.request("POST", "/batch", {"api_key": self.token, "batch": events}).status == 200
        if segment:
            assert self.request("POST", "/v1/batch", {"writeKey": self.token, "batch": segment}).status == 200
        self.server.settle(self.name)

    def set(self, **settings):
        assert self.request("PATCH", f"/api/v1/projects/{self.name}", settings).status == 200

    def traffic(self, key=None, **request):
        return self.call("get-traffic", "traffic", 200, PERIOD | request, key)

    def approximate(self, **request):
        """Waits for a report from the table that counts all events so far."""
        began = dt.datetime.now(dt.UTC) - dt.timedelta(milliseconds=1)

        def fresh():
            report = self.traffic(approximate=True, lists=[])
            return "as_of" in report and dt.datetime.fromisoformat(report["as_of"]) >= began

        wait_for(fresh, lambda: self.server.log)
        return wait_for(lambda: "as_of" in (report := self.traffic(approximate=True, **request)) and report,
                        lambda: self.server.log)

    def check(self, **request):
        return compared(self.approximate(**request), self.traffic(**request))

    def check_at_once(self, **request):
        """Whichever table the report reads."""
        return compared(self.traffic(approximate=True, **request), self.traffic(**request))

    def parts(self):
        """The names of the ClickHouse parts by day, which change when a day is rebuilt."""
        rows = self.sql(f"SELECT DISTINCT day, _part FROM {VISITS} WHERE project = '{self.name}'")
        return dict(map(str.split, rows.splitlines()))


@contextlib.contextmanager
def relayed_sites(workdir, rewrite=lambda _, body: body, count=1, **options):
    """Projects on an external ClickHouse with these options, behind a relay with that `rewrite`."""
    with RealClickHouse(workdir / "clickhouse", free_port(), **options) as clickhouse, Relay(clickhouse) as relay:
        server = EngineServer(workdir / "data", "--clickhouse-url", relay.url, "--clickhouse-readers", "file",
                              "--query-table", "on", env=environment() | EAGER)
        server.clickhouse, relay.rewrite = clickhouse, rewrite
        try:
            server.start()
            sites = [Site(server) for _ in range(count)]
            server.allow_queries()
            yield sites
        finally:
            server.stop()
