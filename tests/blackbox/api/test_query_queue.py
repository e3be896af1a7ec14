"""The queue of queries: projects take turns, and a query that nobody waits for does not run."""
import base64
import contextlib
import http.client
import json
import select
import socket

import pytest
from access_kit import tool_call
from both_engines import serving
from conftest import free_port
from mutation_client import Client
from waiting import HANG_SECONDS

SLOW = "SELECT sum(number) FROM numbers(1000000000000)"


@pytest.fixture(scope="module")
def server():
    port = free_port()
    with serving("embedded", "--engine-memory-bytes", "2GiB", "--query-time-ms", "500ms",  # two slots
                 "--clickhouse-listen", f"127.0.0.1:{port}") as server:
        server.listener = port
        server.settle()
        yield server


class Project(Client):
    def __init__(self, server):
        super().__init__(server)
        self.secret, self.viewer = self.key("query:read"), self.key("reports:read")

    def send(self, stack, sql, protocol="api", report="trend"):
        """Returns the connection, without reading the response. A viewer sends a report's input as `sql`."""
        port, headers = self.server.port, {"Authorization": f"Bearer {self.secret}", "Content-Type": "application/json"}
        if protocol == "api":
            path, body = f"/api/v1/projects/{self.name}/query", json.dumps({"sql": sql})
        elif protocol == "viewer":
            path, body = f"/api/v1/projects/{self.name}/{report}", json.dumps(sql)
            headers["Authorization"] = f"Bearer {self.viewer}"
        elif protocol == "mcp":
            path, body = "/mcp", json.dumps(tool_call("sql", project=self.name, sql=sql))
        else:
            port, path, body = self.server.listener, "/?cancel_http_readonly_queries_on_client_close=1", sql
            headers = {"Authorization": "Basic " + base64.b64encode(f"{self.name}:{self.secret}".encode()).decode()}
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=HANG_SECONDS)
        stack.callback(connection.close)
        connection.request("POST", path, body, headers)
        return connection


def responded(connections, timeout=0):
    return select.select([connection.sock for connection in connections], [], [], timeout)[0]


@pytest.mark.parametrize("protocol", ["api", "mcp", "clickhouse"])
def test_abandoned_queries_do_not_run(server, protocol):
    project = Project(server)
    with contextlib.ExitStack() as stack:
        connections = []
        for _ in range(20):
            connections.append(project.send(stack, SLOW, protocol))
            connections[-1].sock.shutdown(socket.SHUT_WR)  # the server sees a close, and the test sees the response
        bodies = [connection.getresponse().read() for connection in connections]
        # One that finds the slot free starts at once.
        assert sum(b"the client closed the connection" in body for body in bodies) >= 15, bodies
        assert project.send(stack, "SELECT 1").getresponse().status == 200


def test_two_busy_projects_do_not_shut_out_a_third(server):
    a, b, c = (Project(server) for _ in range(3))
    with contextlib.ExitStack() as stack:
        busy = [project.send(stack, SLOW) for _ in range(20) for project in (a, b)]
        assert responded(busy[-2:], 60)  # the queue is full
        panels = [c.send(stack, "SELECT 1") for _ in range(4)]
        before = len(responded(busy))
        assert panels[0].getresponse().status == 200
        assert len(responded(busy)) - before <= 8  # refusals on their way, and the two that were running
        assert [panel.getresponse().status for panel in panels[1:]] == [200] * 3


def test_viewers_leave_the_owner_its_places(server):
    project, other = Project(server), Project(server)
    with contextlib.ExitStack() as stack:
        for busy in [project, other] * 4:
            busy.send(stack, SLOW)
        viewers = [project.send(stack, {}, "viewer") for _ in range(30)]
        assert responded(viewers, 60)  # their queue is full
        owners = [project.send(stack, "SELECT 1") for _ in range(16)]
        assert [owner.getresponse().status for owner in owners] == [200] * 16
        refused = [response for response in (viewer.getresponse() for viewer in viewers) if response.status == 429]
        assert 0 < len(refused) <= 22
        assert refused[0].headers["Retry-After"] and b"too many viewers" in refused[0].read()


@pytest.mark.costly
def test_viewers_have_a_rate_limit_of_their_own(patient_server):
    project = Project(patient_server)
    for n in range(63):  # their IDs are 64 apart, which would collide in a small table
        assert project.request("POST", "/api/v1/projects", {"id": f"between{n}"}).status == 201
    other = Project(patient_server)

    def status(sender, *request):
        with contextlib.ExitStack() as stack:
            return sender.send(stack, *request).getresponse().status

    # The statement is too long, so it counts, but is refused before it is planned.
    quick = {"filters": {"referrer": ["'" * 550 + str(n) for n in range(100)]}}, "viewer", "traffic"
    assert next(n for n in range(600) if status(project, *quick) == 429) >= 60
    assert (status(project, "SELECT 1"), status(other, *quick)) == (200, 400)
    assert [status(other, *quick) for _ in range(10)] == [400] * 10


@pytest.fixture
def patient_server():
    """Its slow queries end only when their clients leave."""
    with serving("embedded", "--engine-memory-bytes", "2GiB", "--query-time-ms", "1h") as server:
        server.settle()
        yield server


@pytest.mark.costly
def test_viewers_of_busy_projects_do_not_shut_out_another(patient_server):
    *busy, other = (Project(patient_server) for _ in range(5))
    with contextlib.ExitStack() as outer:
        with contextlib.ExitStack() as stack:
            for project in busy * 4:
                project.send(stack, SLOW)
            viewers = [project.send(stack, {}, "viewer") for project in busy * 10]
            assert responded(viewers[-1:], 60)  # their queue is full
            admitted = other.send(outer, {"timezone": "No/Where"}, "viewer")
            assert responded([busy[0].send(stack, {}, "viewer")], 60)
        assert admitted.getresponse().status == 400
