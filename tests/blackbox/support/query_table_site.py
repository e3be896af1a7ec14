"""A site with a query table."""
from capture_world import Far
from mutation_client import TABLE, Client

COLUMNS = ("project, uuid, event_id, revision, received_at, timestamp, timestamp_sent, sent_at, time_note, type, "
           "event, distinct_id, anonymous_id, session_id, source, message_id, library, library_version, properties, "
           "context, corrected_at")
SUMMARY = f"SELECT toString((count(), sum(cityHash64(toString(({COLUMNS})))))) AS summary"
# The conditions use the skip indexes, which must not bring back a replaced row.
CONDITIONS = ["1", "distinct_id = 'ann'", "timestamp < '2021-01-01'", "timestamp > '2021-01-01'"]
OLD = {"distinct_id": "ann", "timestamp": "2020-01-01T00:00:00Z"}


class Site(Client):
    """A server with one project. `clickhouse` is None for the embedded engine."""

    def __init__(self, make_server, clickhouse=None, url=None, mode=None):
        self.make_server, self.clickhouse = make_server, clickhouse
        self.flags = ["--clickhouse-url", url or clickhouse.url] if clickhouse else []
        self.start(mode)
        super().__init__(self.server, lambda sql: (clickhouse.sql if clickhouse else Far(self.server).ask)(sql).strip())
        self.wait("off" if mode in ("auto", "off") else "ready")

    def start(self, mode=None, name="data"):
        mode = mode or ("on" if self.clickhouse else "auto")
        self.server = self.make_server(*self.flags, "--query-table", mode, name=name)

    def restart(self, mode=None):
        assert self.server.stop() == 0
        self.start(mode)

    def state(self):
        return self.call("get-query-table", "/api/v1/query-table", 200)

    def wait(self, state="ready"):
        self.server.settle(self.name)
        assert self.state() == {"state": state}

    def is_sorted(self):
        return "ORDER BY (project, received_at, uuid)" in self.sql(f"SHOW CREATE {TABLE}")

    def query(self, select, condition="1"):
        if self.clickhouse:
            return self.sql(f"{select} FROM q.events WHERE project = '{self.name}' AND {condition}")
        response = self.request("POST", "query", {"sql": f"{select} FROM events WHERE {condition}"})
        assert response.status == 200, response.body
        return str(*response.json["data"][0].values())

    def check(self, count, is_sorted=True):
        self.settle()
        assert self.is_sorted() == is_sorted
        for condition in CONDITIONS:
            expected = self.sql(f"{SUMMARY} FROM {TABLE} FINAL WHERE project = '{self.name}' AND {condition} "
                                "SETTINGS use_skip_indexes = 0")
            assert self.query(SUMMARY, condition) == expected, condition
        assert self.query("SELECT count()") == str(count)

    def generate(self, count, day, revision=0, deleted=0, project=None):
        """Inserts events directly. Their UUIDs depend only on their position."""
        self.sql(f"INSERT INTO {TABLE} (project, uuid, revision, is_deleted, received_at, event) "
                 f"SELECT '{project or self.name}', reinterpretAsUUID(sipHash128(number)), {revision}, {deleted}, "
                 f"toDateTime('{day}', 'UTC') + number % 100000, '{day}' FROM numbers({count})")


def problems(server):
    return {p["code"]: p["detail"] for p in server.get("/api/v1/status", unix=True).json["problems"]}
