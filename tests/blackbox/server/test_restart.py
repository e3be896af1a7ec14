"""Restarts under a service manager that keeps the listening socket. tests/packages uses the real systemd."""
import contextlib
import http.client
import json
import os
import socket
import time
from pathlib import Path

import cluster_kit
import pytest
from artifact_raw import usual
from conftest import batch, event, free_port
from service_manager import ServiceManager
from waiting import HANG_SECONDS, wait_for

without_engine = pytest.mark.no_engine
postgres = cluster_kit.postgres


class Service(ServiceManager):
    def __init__(self, server):
        super().__init__()
        self.server, self.clients = server, contextlib.ExitStack()

    def start(self, *flags):
        with open(self.server.log_path, "ab") as log:
            self.server.process = self.launch([*self.server.command(), *flags], self.server.env, stderr=log)
        self.wait_until_ready()
        return self.server

    def ports(self):
        return {stored.getsockname()[1] for stored in self.stored.values()}

    def send(self, data=b""):
        client = self.clients.enter_context(socket.create_connection(("127.0.0.1", self.server.port), 60))
        client.sendall(data)
        return client

    def beacon(self):
        project = json.loads(self.server.cli("project", "create", "shop", "--json", check=0).stdout)
        body = json.dumps({"api_key": project["capture_token"], "event": "visit", "distinct_id": "u1"})
        return f"POST /capture HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

    def begin_stop(self):
        self.server.get("/healthz")  # so every earlier connection has been accepted
        self.server.process.terminate()
        wait_for(lambda: "serve: stopping" in self.server.log)


@pytest.fixture
def service(make_server):
    with contextlib.closing(Service(make_server(start=False))) as made, made.clients:
        yield made


def status_of(client):
    with http.client.HTTPResponse(client) as response:
        response.begin()
        response.read()
        if response.will_close:
            client.close()
        return response.status


@without_engine
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_connections_wait_for_the_next_process(service, end):
    flags = "--clickhouse-listen", f"127.0.0.1:{free_port()}"
    server = service.start(*flags)
    beacon, names = service.beacon(), set(service.stored)
    getattr(server, end)()
    clients = [service.send(beacon) for _ in range(5)]
    service.start(*flags)
    assert [status_of(client) for client in clients] == [200] * 5
    wait_for(lambda: server.metric("tallyman_queue_events") == 5)
    assert len(names) == 2 and set(service.stored) == names


@without_engine
def test_more_connections_can_wait_than_can_be_open(service):
    server = service.start()
    beacon = service.beacon()
    server.stop()
    clients = [service.send(beacon) for _ in range(60)]
    service.start("--connections-max", "32")
    assert [status_of(client) for client in clients] == [200] * 60


@without_engine
def test_a_stopping_server_responds_on_every_accepted_connection(service):
    server = service.start()
    beacon = service.beacon()
    idle = service.send(beacon)
    assert status_of(idle) == 200
    clients = [(idle, 0), *((service.send(beacon[:sent]), sent) for sent in (0, 10, -10))]
    service.begin_stop()
    later = service.send(beacon)
    for client, sent in clients:
        client.sendall(beacon[sent:])
    assert [status_of(client) for client, _ in clients] == [200] * 4
    assert server.process.wait(HANG_SECONDS) == 0
    service.start()
    assert status_of(later) == 200
    wait_for(lambda: server.metric("tallyman_queue_events") == 6)


@without_engine
def test_a_stopping_server_leaves_a_proxy_time_to_close_its_idle_connection(service):
    server = service.start()
    beacon = service.beacon()
    sent = time.monotonic()
    idle = service.send(beacon)
    assert status_of(idle) == 200
    server.process.terminate()
    assert idle.recv(1) == b""
    assert time.monotonic() - sent >= 0.79  # the server counts whole milliseconds
    assert server.process.wait(HANG_SECONDS) == 0


@without_engine
def test_a_request_that_outlasts_the_grace_period_gets_503(service):
    service.start("--grace-ms", "600ms")
    beacon = service.beacon()
    clients = [service.send(beacon[:sent]) for sent in (10, -10)]
    service.begin_stop()
    assert [status_of(client) for client in clients] == [503] * 2


@pytest.mark.costly
def test_slow_clients_do_not_hold_up_the_stop(service, workdir):
    server = service.start("--grace-ms", "1h", "--query-time-ms", "100s")
    server.cli("project", "create", "shop", "--no-require-key", "--directory", str(workdir), check=0)
    key = json.loads(server.cli("key", "create", "--instance", "--json", check=0).stdout)["token"]
    for n in range(30):
        assert server.append(batch(f"b{n}", event(payload="x" * 500_000))).status == 200
    server.settle()

    def send(line, headers="", body=""):
        return service.send(f"{line} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n{body}".encode())

    sql = json.dumps({"sql": "SELECT sum(sipHash64(a, b, c)) FROM (SELECT arrayJoin(range(9999)) a) x, "
                             "(SELECT arrayJoin(range(9999)) b) y, (SELECT arrayJoin(range(9999)) c) z"})
    query = send("POST /api/v1/projects/shop/query", f"Authorization: Bearer {key}\r\n"
                 f"Content-Type: application/json\r\nContent-Length: {len(sql)}\r\n", sql)
    created = server.request("POST", "/files", headers={
        "Tus-Resumable": "1.0.0", "Upload-Length": "1000", "Upload-Metadata": usual(project="shop")})
    assert created.status == 201, created.body
    upload = send(f"PATCH {created.headers['location']}", "Tus-Resumable: 1.0.0\r\nUpload-Offset: 0\r\n"
                  "Content-Type: application/offset+octet-stream\r\nContent-Length: 1000\r\n", "x")
    for target in "/v1/events?follow=true", "/v1/events", "/healthz":
        assert send(f"GET {target}").recv(12) == b"HTTP/1.1 200"
    service.send()
    service.begin_stop()
    assert server.process.wait(20) == 0  # before any of those requests times out
    assert [status_of(query), status_of(upload)] == [503] * 2


@without_engine
def test_a_changed_address_replaces_the_stored_socket(service):
    server = service.start()
    server.stop()
    with service.stored[next(iter(service.stored))].dup() as old:
        server.port = free_port()
        service.start()
        assert not old.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
    assert service.ports() == {server.port} and server.get("/healthz").status == 200


@without_engine
def test_an_occupied_port_is_reported_and_leaves_the_old_one_open(service):
    server = service.start()
    beacon = service.beacon()
    server.stop()
    waiting = service.send(beacon)
    with socket.create_server(("127.0.0.1", 0)) as occupied:
        port, server.port = server.port, occupied.getsockname()[1]
        assert service.launch(server.command(), server.env).wait(HANG_SECONDS) == 1
    while not (state := service.notifications.recv(4096)).startswith(b"STATUS="):
        assert b"FDSTORE" not in state
    assert b"already in use" in state
    server.port = port
    service.start()
    assert status_of(waiting) == 200


@without_engine
def test_of_a_socket_unit_only_the_matching_socket_is_used(service):
    other = socket.create_server(("127.0.0.1", 0))
    service.stored = {"other": other, "api": socket.create_server(("127.0.0.1", service.server.port))}
    assert service.start().get("/healthz").status == 200
    assert set(service.stored) == {"other", "api"} and other.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)


@without_engine
@pytest.mark.parametrize("sandbox, count", [("on", 2), ("off", 1)])
def test_children_inherit_neither_sockets_nor_variables(service, sandbox, count):
    service.start().stop()
    pid = service.start("--sandbox", sandbox).process.pid
    children = Path(f"/proc/{pid}/task/{pid}/children")
    wait_for(lambda: len(children.read_text().split()) == count)
    held = {os.readlink(f"/proc/{pid}/fd/{fd}") for fd in (3, 4)}  # the listener and the notification socket
    assert all(name.startswith("socket:") for name in held)
    for child in children.read_text().split():
        environment = Path(f"/proc/{child}/environ").read_bytes()
        assert b"LISTEN_" not in environment and b"NOTIFY_SOCKET" not in environment
        for fd in Path(f"/proc/{child}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                assert os.readlink(fd) not in held


@without_engine
@pytest.mark.integration
@pytest.mark.costly
def test_a_standby_reports_readiness_and_stores_no_socket(postgres, workdir):
    instance = cluster_kit.Instance(postgres, workdir)
    try:
        instance.first()
        standby = instance.node("b")
        standby.stop()
        with contextlib.closing(Service(standby)) as service:
            assert not service.start().ready() and service.stored == {}
    finally:
        for node in instance.running():
            node.stop()


@without_engine
def test_variables_meant_for_another_process_are_ignored(make_server, workdir):
    server = make_server(env={"LISTEN_PID": "1", "LISTEN_FDS": "3", "NOTIFY_SOCKET": str(workdir / "missing")})
    assert "cannot connect to NOTIFY_SOCKET" in server.log and server.stop() == 0


@without_engine
@pytest.mark.parametrize("count", ["1", "many", "65"])
def test_a_wrong_count_of_descriptors_is_refused(make_server, count):
    server = make_server(start=False, wrapper=["sh", "-c", f'LISTEN_PID=$$ LISTEN_FDS={count} exec "$@"', "sh"])
    assert server.start(wait=False).process.wait(HANG_SECONDS) == 2 and "LISTEN_FDS" in server.log
