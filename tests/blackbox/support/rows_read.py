"""Counts the rows that statements read. A project's count leaves out background jobs and a report's plan."""
import contextlib
import json
import os
import re
import select
import socket
import socketserver
import threading

from capture_world import ShortUnix
from waiting import HANG_SECONDS

BY_READERS = "SELECT sum(ProfileEvents['SelectedRows']) FROM system.user_processes WHERE startsWith(user, 'tallyman_')"


class EngineRelay(socketserver.ThreadingUnixStreamServer):
    """Takes the place of the embedded engine's socket, and records what each connection sends."""

    daemon_threads = True  # jobs keep their connections

    def __init__(self, server):
        self.folder = os.open(server.data / "engine", os.O_PATH)
        self.public, self.engine, relay = (f"/proc/self/fd/{self.folder}/{name}.sock"
                                           for name in ("engine", "real", "relay"))
        self.sent = []
        super().__init__(relay, None)

    def __enter__(self):
        os.link(self.public, self.engine)
        os.rename(self.server_address, self.public)
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        os.rename(self.engine, self.public)
        self.shutdown()
        self.server_close()
        os.close(self.folder)

    def finish_request(self, client, _):
        self.sent.append(sent := bytearray())
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as engine:
            engine.connect(self.engine)
            while message := (source := select.select([client, engine], [], [])[0][0]).recv(1 << 16):
                if source is client:
                    sent += message
                (engine if source is client else client).sendall(message)

    def statements_of(self, project):
        requests = (sent.decode(errors="replace").partition("\r\n\r\n") for sent in self.sent)
        return [body for headers, _, body in requests if re.search(f"(?i)-project: {project}\r", headers)]

    def statements_with(self, text):
        """Also those of jobs, which send many on one connection."""
        requests = (request for sent in self.sent for request in sent.decode(errors="replace").split("POST /"))
        return [request.partition("\r\n\r\n")[2] for request in requests if text in request]


def read_by_owner(server, sql, target="/"):
    with contextlib.closing(ShortUnix(str(server.data / "engine/engine.sock"), HANG_SECONDS)) as engine:
        engine.request("POST", target, sql.encode())
        response = engine.getresponse()
        assert response.status == 200, response.read()
        return int(json.loads(response.headers["X-ClickHouse-Summary"])["read_rows"])


def on_embedded_engine(client, action):
    """The engine hides the count from a project, so its owner repeats the project's statements."""
    with EngineRelay(client.server) as relay:
        action()
    settings = f"SETTINGS log_comment = '{client.name}', use_query_condition_cache = 0"
    return sum(read_by_owner(client.server, f"{sql} {settings}", "/?database=q")
               for sql in relay.statements_of(client.name))


def rows_read(client, action):
    """Returns a count for each ClickHouse server. On an external one, it includes the reader's self-test."""
    clickhouse = client.server.clickhouse
    if clickhouse is None:
        return [on_embedded_engine(client, action)]
    servers = clickhouse if isinstance(clickhouse, list) else [clickhouse]
    before = [int(server.sql(BY_READERS)) for server in servers]
    action()
    return [int(server.sql(BY_READERS)) - rows for server, rows in zip(servers, before, strict=True)]
