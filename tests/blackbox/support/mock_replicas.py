"""A load balancer that makes two real servers look like replicas. The engine library cannot replicate."""
import itertools
import re
import urllib.parse

from clickhouse_relay import forward
from conftest import tallyman
from fake_clickhouse import FakeClickHouse

WRITE = re.compile(rb"\s*(INSERT|ALTER|CREATE|DROP|TRUNCATE|OPTIMIZE|EXCHANGE|RENAME)")
TABLES = (b"FROM (SELECT * REPLACE (if(engine LIKE '%MergeTree', concat('Replicated', engine), engine) AS engine) "
          b"FROM system.tables)")


class MockReplicas(FakeClickHouse):
    """Requests alternate between the servers, unless `only` is one of them. Each write is repeated on the other."""

    def __init__(self, servers):
        super().__init__()
        self.servers, self.turns, self.only = servers, itertools.cycle(servers), None

    def create_tables(self):
        for statement in tallyman("clickhouse", "ddl").stdout.split(";\n"):
            if statement.strip():
                self.everywhere(statement)

    def everywhere(self, statement):
        return [server.sql(statement) for server in self.servers]

    def _answer(self, conn, line, headers, body):
        parameters = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(line.split()[1]).query, keep_blank_values=True))
        headers = {name: value for name, value in headers.items() if name.lower() != "content-length"}
        sql = parameters.get("query", "").encode() or body
        if sql.startswith(b"SYSTEM SYNC REPLICA"):
            sql = b"SELECT 1 WHERE 0 FORMAT Null"
        sql = sql.replace(b"FROM system.tables", TABLES)
        if "query" in parameters:
            parameters["query"] = sql
        else:
            body = sql
        server = self.only or next(self.turns)
        response = forward(server, "/?" + urllib.parse.urlencode(parameters), headers, body)
        if response[0] == 200 and WRITE.match(sql):
            target = "/?" + urllib.parse.urlencode({k: v for k, v in parameters.items() if not k.startswith("session")})
            [other] = set(self.servers) - {server}
            forward(other, target, headers, body)
        return self._send(conn, *response)
