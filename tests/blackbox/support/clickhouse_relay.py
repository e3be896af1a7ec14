"""A reverse proxy in front of real ClickHouse servers that injects the faults of FakeClickHouse."""
import http.client
import json
import re
import urllib.parse

from fake_clickhouse import Error, FakeClickHouse, Insert
from native_rows import native_rows
from waiting import HANG_SECONDS


class Relay(FakeClickHouse):
    """`route(sql)` chooses the server for each request. If it returns None, the response is an empty 200.
    `rewrite(parameters, body)` returns the body to forward."""

    def __init__(self, backend):
        super().__init__()
        self.backend, self.longest_target = backend, 0
        self.route = lambda sql: self.backend
        self.rewrite = lambda parameters, body: body

    def logical(self, project=None):
        return self.backend.logical(project)

    def _answer(self, conn, line, headers, body):
        target = line.split(" ")[1]
        parameters = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(target).query, keep_blank_values=True))
        self.longest_target = max(self.longest_target, len(target))
        sql, body = parameters.get("query", ""), self.rewrite(parameters, body)
        headers = {name: value for name, value in headers.items() if name.lower() != "content-length"}
        backend, insert, fault = self.route(sql), None, None
        if backend is None:
            return self._send(conn, 200)
        with self.lock:
            if sql.startswith("INSERT") and sql.endswith(("JSONEachRow", "Native")):
                rows = native_rows(body) if sql.endswith("Native") else [json.loads(row) for row in body.splitlines()]
                insert = Insert(body, rows)
                self.inserts.append(insert)
                fault = next(filter(None, (choose(insert) for choose in self.faults)), None)
            else:
                self.statements.append(sql)
        if isinstance(fault, Error):
            return self._send(conn, fault.status, f"Code: {fault.code}. DB::Exception: {fault.text}\n",
                              [("X-ClickHouse-Exception-Code", fault.code)])
        if fault is None or fault.committed:
            status, text, response_headers = forward(backend, target, headers, body)
            if insert and status == 200:
                insert.committed = True
                self.rows += insert.rows
            if fault is None:
                return self._send(conn, status, text, response_headers)
        conn.sendall(fault.data)
        return fault.keep


def refusal(code):
    """A statement that fails with this code."""
    return b"SELECT throwIf(1, '', toInt32(%d)) SETTINGS allow_custom_error_code_in_throwif = 1" % code


class OldVersion:
    """A `rewrite` that neither lists nor accepts the settings that ClickHouse has added since 24.8."""

    # The history does not tell a new setting from a new default, so a setting counts as new unless it is listed here.
    NEW_DEFAULTS = ("async_insert", "compile_expressions", "date_time_input_format", "optimize_syntax_fuse_functions",
                    "output_format_json_quote_64bit_integers", "join_algorithm", "enable_http_compression")

    def __init__(self, backend):
        self.refused = []
        self.newer = backend.sql(
            "SELECT change.name FROM system.settings_changes ARRAY JOIN changes AS change WHERE type = 'Session' "
            "GROUP BY 1 HAVING min(CAST(splitByChar('.', version), 'Array(UInt16)')) > [24, 8, 99] "
            f"AND change.name NOT IN {self.NEW_DEFAULTS}").split()

    def __call__(self, parameters, body):
        assigned = re.findall(r"(\w+) ?=", parameters.get("query", "") + body.decode(errors="replace"))
        if unknown := {*assigned, *parameters}.intersection(self.newer):
            self.refused += unknown
            return refusal(115)
        return body.replace(b"FROM system.settings",
                            f"FROM (SELECT * FROM system.settings WHERE name NOT IN {self.newer})".encode())


def forward(backend, target, headers, body):
    connection = http.client.HTTPConnection("127.0.0.1", backend.port, timeout=HANG_SECONDS)
    try:
        connection.request("POST", target, body, headers)
        response = connection.getresponse()
        return (response.status, response.read().decode(errors="replace"),
                [(name, value) for name, value in response.getheaders() if name.lower().startswith("x-")])
    finally:
        connection.close()
