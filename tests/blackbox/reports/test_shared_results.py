"""Viewers who send max_age_seconds share one run of a report, and nobody else gets its response."""
import contextlib
import datetime as dt
import http.client
import json
import os
import select
import signal
import socket
import time

import pytest
from both_engines import engines, serving
from capture_world import children, program
from mutation_client import Client
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.costly
DAY = {"from": "2025-03-03", "to": "2025-03-03"}
SHARED = DAY | {"max_age_seconds": 30}
REPORTS = {"traffic": {}, "trend": {}, "funnel": {"steps": ["$pageview", "$pageview"]}, "retention": {}}
TWO_SLOTS = ("--engine-memory-bytes", "2GiB")
SLOW = {"sql": "SELECT sum(number) FROM numbers(1000000000000)"}


class Site(Client):
    def __init__(self, server, pages=("/", "/orders/1")):
        super().__init__(server)
        self.viewer, self.analyst = self.key("reports:read"), self.key("query:read")
        batch = [{"event": "$pageview", "distinct_id": f"u{n}", "timestamp": "2025-03-03T12:00:00Z",
                  "properties": {"$pathname": page}} for n, page in enumerate(pages)]
        assert self.request("POST", "/batch", {"api_key": self.token, "batch": batch}).status == 200
        server.settle(self.name)

    def view(self, body=SHARED, kind="trend", key=None, status=200):
        return self.call(f"get-{kind}", kind, status, body, key or self.viewer)

    def send(self, stack, body=SHARED, path="trend", key=None):
        """Returns the connection, without reading the response."""
        connection = http.client.HTTPConnection("127.0.0.1", self.server.port, timeout=HANG_SECONDS)
        stack.callback(connection.close)
        connection.request("POST", f"/api/v1/projects/{self.name}/{path}", json.dumps(body),
                           {"Authorization": f"Bearer {key or self.viewer}", "Content-Type": "application/json"})
        return connection

    def crowd(self, stack, count, *request):
        """Returns once the server has read the requests: it reads in order, and has responded to two later ones."""
        connections = [self.send(stack, *request) for _ in range(count)]
        for _ in range(2):
            assert self.request("GET", "/api/v1/session", key=self.viewer).status == 200
        return connections

    def revoke_viewer(self):
        key = next(key for key in self.request("GET", "keys").json["keys"] if key.get("scopes") == ["reports:read"])
        assert self.request("DELETE", f"keys/{key['id']}").status in (200, 204)


def responses(connections):
    return [(response.status, response.read()) for response in (each.getresponse() for each in connections)]


def statuses(connections):
    return [status for status, _ in responses(connections)]


def leave(connection):
    """The server sees a close, and the test sees the response."""
    connection.sock.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def frozen(server):
    """No statement ends meanwhile."""
    if server.clickhouse is None:
        pid = next(pid for pid in children(server.process.pid) if program(pid) == "tallyman-engine")
    else:
        pid = (server.clickhouse[0] if isinstance(server.clickhouse, list) else server.clickhouse).process.pid
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


@pytest.fixture(scope="module")
def server():
    with serving("embedded", *TWO_SLOTS, "--query-time-ms", "1h", "--connections-max", "256") as running:
        yield running


@pytest.fixture
def stack():
    with contextlib.ExitStack() as connections:
        yield connections


@pytest.mark.parametrize("engine", [*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def test_a_crowd_shares_one_run_without_places_or_rate(engine, stack):
    with serving(engine) as server:
        site = Site(server)
        server.allow_queries()
        for kind, request in REPORTS.items():
            own = site.view(DAY | request, kind)
            with frozen(server):
                crowd = site.crowd(stack, 100, SHARED | request, kind)
            distinct = set(responses(crowd))
            assert len(distinct) == 1, [(status, body[:200], body[-60:]) for status, body in distinct]
            (status, body), = distinct
            assert status == 200 and site.view(SHARED | request, kind) == json.loads(body)
            assert json.loads(body)["made_at"] > own["made_at"]
            assert json.loads(body) | {"made_at": None} == own | {"made_at": None}
        shared = site.view(SHARED | REPORTS["funnel"], "funnel")
        second = int(time.time())
        wait_for(lambda: int(time.time()) > second)  # a funnel reads until today, which must not make each request new
        assert site.view(SHARED | REPORTS["funnel"], "funnel") == shared
        assert len({site.view(SHARED, "retention")["made_at"] for _ in range(100)}) == 1
        site.view(DAY)


def test_a_request_chooses_how_old_its_result_may_be(server):
    def made(seconds):
        return dt.datetime.fromisoformat(site.view(DAY | {"max_age_seconds": seconds})["made_at"])

    site = Site(server)
    first = made(30)
    assert abs(first - dt.datetime.now(dt.UTC)) < dt.timedelta(seconds=HANG_SECONDS)
    assert made(29) == first
    second = wait_for(lambda: (time := made(1)) != first and time)
    assert second - first >= dt.timedelta(seconds=1)
    assert second < made(0) == made(30)
    assert "from 0 to 30" in site.view(DAY | {"max_age_seconds": 31}, status=400)["message"]


def test_only_the_same_request_of_the_same_key_is_shared(server):
    site, other = Site(server), Site(server, pages=["/"])
    first = site.view()
    others = [site.view(key=site.key("reports:read")), site.view(DAY), site.view(DAY),
              site.view(key=site.analyst), site.view(key=site.analyst), site.view(SHARED | {"limit": 9}),
              site.view(SHARED | {"timezone": "Asia/Tokyo"}), site.view(kind="retention"), other.view()]
    assert len({response["made_at"] for response in (first, *others)}) == 1 + len(others)
    assert (first["totals"][0]["events"], others[-1]["totals"][0]["events"]) == (2, 1)
    shared = site.view()
    assert shared["sql"] == "" and shared["made_at"] not in [response["made_at"] for response in others]
    site.view(key=other.viewer, status=403)
    assert site.server.request("POST", f"/api/v1/projects/{site.name}/trend", json.dumps(SHARED),
                               {"Content-Type": "application/json"}).status == 401


def test_a_change_of_the_project_applies_at_once(server):
    def pages(**settings):
        assert site.request("PATCH", f"/api/v1/projects/{site.name}", settings).status == 200
        return sorted(row["value"] for row in site.view(SHARED | {"breakdown": "$page"})["totals"])

    site = Site(server)
    assert pages(name="Shop") == ["/", "/orders/1"]
    assert pages(page_groups=["/orders/:id"]) == ["/", "/orders/:id"]
    assert pages(exclude={"paths": "/"}) == ["/orders/:id"]
    assert pages(timezone="Europe/Berlin") == ["/orders/:id"]
    assert pages(timezone="Pacific/Auckland") == []


def test_a_revoked_key_gets_no_shared_response(server, stack):
    site = Site(server)
    site.view()
    with frozen(server):
        crowd = site.crowd(stack, 3, SHARED | {"limit": 1})
        site.revoke_viewer()
        site.view(status=401)
    assert statuses(crowd) == [401] * 3


def test_a_deleted_project_leaves_no_response(server, stack):
    site = Site(server)
    site.view()
    with frozen(server):
        crowd = site.crowd(stack, 3, SHARED | {"limit": 1})
        assert site.request("DELETE", f"/api/v1/projects/{site.name}").status == 202
        site.view(status=401)
    assert statuses(crowd) == [404] * 3
    site.delete_project()


def test_a_run_ends_only_when_its_last_viewer_leaves(server, stack):
    def let_the_server_cancel():
        """It cancels this query no earlier than those that began before it."""
        control = site.send(stack, SLOW, "query", site.analyst)
        leave(control)
        assert statuses([control]) == [429]

    site = Site(server)
    with frozen(server):
        running, waiting = site.crowd(stack, 3), site.crowd(stack, 3, SHARED | {"limit": 1})
        deserted = site.crowd(stack, 2, SHARED | {"limit": 2})
        for connection in running[:2] + waiting[:2] + deserted:
            leave(connection)
        let_the_server_cancel()
        assert statuses([running[1], waiting[1], *deserted]) == [429] * 4
    assert statuses([running[2], waiting[2]]) == [200] * 2
    with frozen(server):
        deserted = site.crowd(stack, 2, SHARED | {"limit": 3})
        for connection in deserted:
            leave(connection)
        let_the_server_cancel()
        late = site.crowd(stack, 1, SHARED | {"limit": 3})
    assert statuses(deserted + late) == [429, 429, 200]


def test_an_error_reaches_all_who_wait_and_is_not_kept(server, stack):
    site = Site(server)
    with frozen(server):
        crowd = site.crowd(stack, 20, SHARED | {"timezone": "No/Where"})
    (status, body), = set(responses(crowd))
    assert status == 400 and b"check the time zone" in body
    # Each of these runs again, and so uses up the rate. The statement is too long to be planned.
    failing = SHARED | {"filters": {"referrer": ["'" * 550 + str(n) for n in range(100)]}}
    assert any(site.request("POST", "traffic", failing, site.viewer).status == 429 for _ in range(600))


def test_a_crowd_leaves_half_of_the_connections_to_others(server, stack):
    site = Site(server)
    with frozen(server):
        crowd = site.crowd(stack, 140)
        site.capture()
    assert sorted(statuses(crowd)) == [200] * 129 + [429] * 11
    site.view()


def test_the_memory_for_responses_is_bounded(server, stack):
    def years(limit, days=1000):
        return {"to": DAY["to"], "days": days, "breakdown": "$page", "limit": limit, "max_age_seconds": 30}

    site = Site(server, pages=[f"/{n}" for n in range(20)])
    first = site.view(DAY | {"max_age_seconds": 30})
    large = [site.request("POST", "trend", years(9, 1000 - n), site.viewer) for n in range(18)]
    assert max(len(response.body) for response in large) <= 1 << 20
    assert sum(len(response.body) for response in large) > 16 << 20
    assert site.request("POST", "trend", years(9, 983), site.viewer).body == large[-1].body
    assert site.view()["made_at"] > first["made_at"]
    # Each viewer of a response that is too large to share gets a run of their own.
    with frozen(server):
        crowd = site.crowd(stack, 3, years(20))
    bodies = [json.loads(body) for _, body in responses(crowd + [site.send(stack, years(20))])]
    assert [len(body["points"]) for body in bodies] == [20_000] * 4
    assert len({body["made_at"] for body in bodies}) == 4


def test_a_stop_ends_the_wait_of_every_viewer(stack):
    with serving("embedded") as server:
        site = Site(server)
        site.view(SHARED | {"limit": 2})
        with frozen(server):
            running, waiting = site.crowd(stack, 3), site.crowd(stack, 3, SHARED | {"limit": 1})
            assert not select.select([each.sock for each in running + waiting], [], [], 0)[0]
            server.process.terminate()
            outcomes = responses(waiting + running)
        assert [(status, b"the server is stopping" in body) for status, body in outcomes] == [(503, True)] * 6
        assert server.process.wait(HANG_SECONDS) == 0
