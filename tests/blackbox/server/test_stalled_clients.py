"""One client's stalled requests keep out nobody else: without a proxy, and behind the Caddy and nginx of `setup`."""
import contextlib
import http.client
import json
import re
import resource
import socket
import ssl

import pytest
import setup_proxies
from conftest import Answer, batch, event, free_port
from setup_proxies import Public, caddy, nginx, running_proxy
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
files = setup_proxies.files
MIB = 1 << 20
FLOODER, OTHER = "127.0.0.2", "127.0.0.3"
PATIENT = ("--body-stall-ms", "10m", "--idle-timeout-ms", "10m")
# Caddy reads a body of under 1 MB before it connects, unless it is chunked.
CHUNKED = "Transfer-Encoding: chunked\r\n\r\n1\r\n{"


class Site:
    def __init__(self, server, stack, public=None):
        self.server, self.stack = server, stack
        self.port = public.port if public else server.port
        self.tls = public and ssl.create_default_context(cafile=public.authority)
        self.token = json.loads(server.cli("project", "create", "shop", "--json", check=0).stdout)["capture_token"]

    def connect(self, source):
        plain = socket.create_connection(("127.0.0.1", self.port), HANG_SECONDS, (source, 0))
        return self.stack.enter_context(self.tls.wrap_socket(plain, server_hostname="localhost") if self.tls else plain)

    def stall(self, count, rest, source=FLOODER):
        """`rest` is a body's length, or the request's last header and what follows it."""
        rest = rest if isinstance(rest, str) else f"Content-Length: {rest}\r\n\r\n{{"
        clients = []
        for _ in range(count):
            with contextlib.suppress(ConnectionError):
                clients.append(self.connect(source))
                clients[-1].sendall(f"POST /batch HTTP/1.1\r\nHost: localhost:{self.port}\r\n{rest}".encode())
        return clients

    def post(self, path, value, headers=()):
        connection = http.client.HTTPConnection("localhost", self.port)
        connection.sock = self.connect(OTHER)  # it stays open, so that the next one needs room too
        connection.request("POST", path, json.dumps(value), {"Content-Type": "application/json", **dict(headers)})
        return Answer(connection.getresponse()).status

    def body(self, events, size):
        one = {"event": "e", "distinct_id": "u", "properties": {"a": "x" * size}}
        return {"api_key": self.token, "batch": [one] * events}

    def others_get_in(self, name, headers=()):
        statuses = [self.post("/batch", self.body(*shape)) for shape in ((1, 10), (1, 100_000), (20, 500_000))]
        statuses.append(self.post("/v1/events", batch(name, event(payload={"a": "x" * 100_000})), headers))
        assert statuses == [200] * 4

    def held_mib(self):
        return self.server.metric("tallyman_http_body_bytes_in_flight") / MIB


@pytest.fixture
def stack():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], min(limits[1], 4096)), limits[1]))
    with contextlib.ExitStack() as opened:
        yield opened
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.fixture(params=[None, *(pytest.param(proxy, marks=[pytest.mark.integration, pytest.mark.costly])
                                for proxy in (caddy, nginx))], ids=["direct", "caddy", "nginx"])
def site(request, files, make_server, stack):
    if request.param is None:
        site = Site(make_server(*PATIENT), stack)
        site.credential = {}
        return site
    port, upstream = free_port(), free_port()
    files.settings.write_text(json.dumps({"listen": f"127.0.0.1:{upstream}"}))
    command, authority = request.param(files, port)
    server, public = make_server("--config", str(files.settings), *PATIENT, port=upstream), Public(port, authority)
    stack.enter_context(running_proxy(files, command, public))
    site = Site(server, stack, public)
    site.credential = {"Authorization": f"Bearer {files.token.read_text().strip()}"}
    return site


def test_stalled_bodies_leave_memory_for_others(site):
    site.stall(12, 20 * MIB)
    wait_for(lambda: site.held_mib() == 240)
    site.stall(240, CHUNKED)
    wait_for(lambda: site.held_mib() == 255)
    site.others_get_in("large", site.credential)
    site.stall(12, 20 * MIB)  # some of these wait for memory, ahead of the others
    site.others_get_in("waiting", site.credential)
    assert site.server.metric("tallyman_http_evicted_total") > 0


def test_stalled_connections_leave_room_for_others(site):
    site.stall(1100, CHUNKED)
    wait_for(lambda: site.held_mib() >= 16)
    site.others_get_in("b", site.credential)


def test_a_proxy_s_clients_are_told_apart_only_if_it_is_trusted(make_server, stack):
    for name, proxies, expected in (("trusted", OTHER, 200), ("untrusted", "127.0.0.1", 503)):
        server = make_server(*PATIENT, "--body-budget-bytes", "16MiB", "--trusted-proxies", proxies, name=name)
        site = Site(server, stack)
        site.stall(15, f"X-Forwarded-For: 192.0.2.1\r\nContent-Length: {MIB}\r\n\r\n{{", OTHER)
        wait_for(lambda site=site: site.held_mib() == 15)
        assert site.post("/batch", site.body(1, 100_000), {"X-Forwarded-For": "192.0.2.2"}) == expected


def test_many_stalled_clients_behind_a_proxy_leave_room_for_others(make_server, stack):
    site = Site(make_server(*PATIENT, "--connections-max", "100", "--trusted-proxies", OTHER), stack)
    for client in range(20):
        site.stall(6, f"X-Forwarded-For: 192.0.2.{client}\r\nContent-Length: {MIB}\r\n\r\n{{", OTHER)
    # Over TCP, this request would be refused while the stalled clients' headers are still unread.
    wait_for(lambda: int(re.search(rb"^tallyman_http_body_bytes_in_flight (\d+)",
                                   site.server.get("/metrics", unix=True).body, re.M)[1]) >= 95 * MIB)
    statuses = [site.post("/batch", site.body(1, 10), {"X-Forwarded-For": "198.51.100.1"}) for _ in range(24)]
    assert statuses == [200] * 24


def test_a_slow_sender_is_not_cut_off(make_server, stack):
    site = Site(make_server("--body-stall-ms", "1s"), stack)
    body = json.dumps(site.body(1, 2000)).encode()
    [slow] = site.stall(1, len(body))
    sent = 1
    for timeouts in (1, 2):  # each silent client measures one period, through which the slow one keeps sending
        site.stall(1, len(body), OTHER)

        def send_a_byte(timeouts=timeouts):
            nonlocal sent
            sent += slow.send(body[sent:sent + 1])
            return site.server.metric("tallyman_http_timeouts_total") >= timeouts

        wait_for(send_a_byte)
    slow.sendall(body[sent:])
    assert slow.recv(4096).startswith(b"HTTP/1.1 200")


def test_only_the_largest_holder_loses_a_body_and_only_when_memory_is_short(make_server, stack):
    site = Site(make_server(*PATIENT, "--body-budget-bytes", "16MiB"), stack)
    body = json.dumps(site.body(1, 10)).encode().ljust(3 * MIB)
    [slow] = site.stall(1, len(body), "127.0.0.4")
    wait_for(lambda: site.held_mib() == 3)
    assert site.post("/batch", site.body(1, 100_000)) == 200
    assert site.server.metric("tallyman_http_evicted_total") == 0
    first, last = site.stall(2, 6 * MIB)
    wait_for(lambda: site.held_mib() == 15)
    assert site.post("/batch", site.body(1, 100_000)) == 200
    refusal = last.recv(4096).lower()
    assert refusal.startswith(b"http/1.1 503") and b"retry-after" in refusal
    first.close()
    wait_for(lambda: site.held_mib() == 3)
    slow.sendall(body[1:])
    assert slow.recv(4096).startswith(b"HTTP/1.1 200")
    assert site.server.metric("tallyman_http_evicted_total") == 1


def test_a_stranger_cannot_end_an_append(make_server, stack):
    site = Site(make_server(*PATIENT, "--body-budget-bytes", "1MiB"), stack)
    site.connect("127.0.0.1").sendall(b"POST /v1/events HTTP/1.1\r\nHost: localhost\r\n"
                                      b"Content-Type: application/json\r\nContent-Length: 900000\r\n\r\n{")
    wait_for(lambda: site.held_mib() > 0.8)
    assert site.post("/batch", site.body(1, 100_000)) == 503
    assert site.server.metric("tallyman_http_evicted_total") == 0


def test_a_client_that_reads_no_responses_loses_a_connection(make_server, stack):
    site = Site(make_server(*PATIENT, "--connections-max", "4"), stack)
    for _ in range(4):
        client = site.connect(FLOODER)
        client.sendall(b"GET /console/explore.js HTTP/1.1\r\nHost: localhost\r\n\r\n" * 1000)
        assert client.recv(12) == b"HTTP/1.1 200"
    wait_for(lambda: site.server.get("/healthz").status == 200)
