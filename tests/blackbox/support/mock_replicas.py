"""A load balancer that makes two real servers look like replicas. The engine library cannot replicate."""
import itertools
import re
import threading
import urllib.parse

from clickhouse_relay import forward
from fake_clickhouse import FakeClickHouse
from real_replicas import printed_statements

WRITE = re.compile(rb"\s*(INSERT|ALTER|CREATE|DROP|TRUNCATE|OPTIMIZE|EXCHANGE|RENAME)")
TABLES = (b"FROM (SELECT * REPLACE (if(engine LIKE '%MergeTree', concat('Replicated', engine), engine) AS engine) "
          b"FROM system.tables)")
WAITS_FOR_ALL = re.compile(rb"(mutations|alter)_sync = 2")
# A replicated table numbers the blocks and mutations of each partition from 0.
RENUMBERED = rb"""FROM (
  WITH splitByChar('_', original) AS fields
  SELECT rows_in_granule, arrayStringConcat(arrayMap(
    (field, i) -> if(i IN (1, 4), field, toString(toInt64(field) - base)),
    fields, arrayEnumerate(fields)), '_') AS part_name
  FROM (SELECT part_name AS original, rows_in_granule,
    min(toInt64(splitByChar('_', part_name)[2])) OVER (PARTITION BY splitByChar('_', part_name)[1]) AS base \g<0>))"""


class MockReplicas(FakeClickHouse):
    """Requests alternate between the servers, unless `only` is one of them. Each write is repeated on the other.

    `reader` serves the projects' queries. The inserts for `lagging` are queued until it is synchronized or gets another
    kind of write. `lost` gets no requests, and statements that wait for it fail. Each is a server or None."""

    def __init__(self, servers):
        super().__init__()
        self.servers, self.turns, self.only = servers, itertools.cycle(servers), None
        self.reader = self.lagging = self.lost = None
        self.queues = {server: [] for server in servers}
        self.applying = {server: threading.Lock() for server in servers}

    def catch_up(self, server):
        with self.applying[server]:
            while self.queues[server]:
                forward(server, *self.queues[server].pop(0))

    def other(self, server):
        return self.servers[server is self.servers[0]]

    def create_tables(self):
        for statement in printed_statements():
            if "system.zookeeper" in statement:  # these servers have neither Keeper nor a replica's name
                continue
            self.everywhere(re.sub(r"Replicated(\w+\()'[^']*', '[^']*'(, )?", r"\1", statement))

    def everywhere(self, statement):
        return [server.sql(statement) for server in self.servers]

    def _answer(self, conn, line, headers, body):
        parameters = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(line.split()[1]).query, keep_blank_values=True))
        headers = {name: value for name, value in headers.items() if name.lower() != "content-length"}
        sql = parameters.get("query", "").encode() or body
        is_reader = headers.get("x-clickhouse-user", "default") != "default"
        server = (is_reader and self.reader) or self.only or next(self.turns)
        if server is self.lost:
            server = self.other(server)
        if sql.startswith(b"SYSTEM SYNC REPLICA"):
            self.catch_up(server)
            sql = b"SELECT 1 WHERE 0 FORMAT Null"
        sql = sql.replace(b"FROM system.tables", TABLES)
        sql = re.sub(rb"FROM mergeTreeIndex\(.*?\)", RENUMBERED, sql)
        if "query" in parameters:
            parameters["query"] = sql
        else:
            body = sql
        response = forward(server, "/?" + urllib.parse.urlencode(parameters), headers, body)
        if response[0] == 200 and WRITE.match(sql):
            target = "/?" + urllib.parse.urlencode({k: v for k, v in parameters.items() if not k.startswith("session")})
            other = self.other(server)
            if other is self.lost or (other is self.lagging and sql.startswith(b"INSERT")):
                self.queues[other].append((target, headers, body))
            else:
                self.catch_up(other)
                forward(other, target, headers, body)
            if self.lost and WAITS_FOR_ALL.search(sql):
                response = 500, "Code: 341. DB::Exception: a replica is inactive\n", [
                    ("X-ClickHouse-Exception-Code", 341)]
        return self._send(conn, *response)
