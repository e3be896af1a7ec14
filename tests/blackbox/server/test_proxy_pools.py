"""The sites of `tallyman setup` reuse connections: the pool sizes, and real Caddy and nginx, also across restarts."""
import contextlib
import gzip
import json
import os
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import setup_proxies
from conftest import free_port
from test_restart import Service
from setup_proxies import Files, Public, caddy, nginx, running_proxy
from waiting import wait_for

pytestmark = pytest.mark.no_engine
files, deployment = setup_proxies.files, setup_proxies.deployment
both_proxies = pytest.mark.parametrize("proxy", [caddy, nginx])


def pools(files, proxy, settings):
    files.settings.write_text(json.dumps(settings))
    files.certificate.touch()
    files.key.touch()
    files.setup("--proxy", proxy, *files.own_certificate)
    return [int(size) for size in re.findall(r"^\s*keepalive(?:_idle_conns_per_host)? (\d+);?$",
                                             files.proxy.read_text(), re.M)]


@pytest.mark.parametrize("main, settings, expected", [
    ("worker_processes 1;", {}, [256]),
    ("# worker_processes 1;\nuser www-data; worker_processes\t48 ; # all", {}, [5]),
    ("worker_processes 256;", {}, [1]),
    ("worker_processes 257;", {}, []),
    ("worker_processes 4;", {"connections_max": 10000}, [625]),
    ("worker_processes 1;", {"connections_max": 3}, []),
    ("worker_processes 1;", {"idle_timeout_ms": 800}, [256]),
    ("worker_processes 1;", {"idle_timeout_ms": "799ms"}, []),
    ("worker_processes auto;", {"connections_max": 40 * os.cpu_count()}, [10]),
    (None, {"connections_max": 40 * os.cpu_count()}, [10])])
def test_the_workers_of_nginx_share_a_quarter_of_the_connections(files, main, settings, expected):
    if main:
        (files.folder.parent / "nginx.conf").write_text(main)
    assert pools(files, "nginx", settings) == expected
    # From 1.29.7 on, nginx gives every such block a pool.
    assert len(re.findall(r"^upstream ", files.proxy.read_text(), re.M)) == len(expected)


@pytest.mark.parametrize("settings, expected", [({"connections_max": 64}, [2, 16]), ({"connections_max": 4}, [1]),
                                                ({"connections_max": 1}, []), ({"idle_timeout_ms": 100}, [])])
def test_caddy_keeps_a_pool_only_where_the_settings_allow_it(files, settings, expected):
    assert pools(files, "caddy", settings) == expected
    assert files.proxy.read_text().count("keepalive off") == 2 - len(expected)


def create_project(server):
    return json.loads(server.cli("project", "create", "shop", "--json", check=0).stdout)["capture_token"]


def send_event(connection, token):
    body = json.dumps({"api_key": token, "batch": [{"event": "$pageview", "distinct_id": "u1"}]})
    connection.request("POST", "/e/?compression=gzip-js", gzip.compress(body.encode()),
                       {"Content-Type": "text/plain", "Origin": "https://shop.example"})


def status_of(connection):
    response = connection.getresponse()
    response.read()
    return response.status


def sockets_of(server):
    """The peer and the number of unread bytes of each established connection."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return {row[2]: int(row[4].split(":")[1], 16) for row in rows
            if row[1].endswith(f":{server.port:04X}") and row[3] == "01"}


def at_once(server, connections, send):
    """Has a request of each client open at the server, as a slow commit does. Returns the proxy's connections."""
    server.process.send_signal(signal.SIGSTOP)
    try:
        for connection in connections:
            send(connection)
        wait_for(lambda: sum(map(bool, sockets_of(server).values())) >= len(connections))
        used = {peer for peer, unread in sockets_of(server).items() if unread}
    finally:
        server.process.send_signal(signal.SIGCONT)
    assert {status_of(connection) for connection in connections} == {200}
    return used


def reuses(server, public, count, send):
    """A busy machine can let a pool expire between two rounds, so there are several."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(public.connect()) for _ in range(count)]
        seen = set()
        for _ in range(20):
            used = at_once(server, connections, send)
            if used <= seen:
                return True
            seen = used
    return False


@pytest.mark.integration
@pytest.mark.costly
def test_the_proxy_reuses_connections_and_closes_idle_ones(deployment):
    server, public = deployment
    token = create_project(server)
    assert reuses(server, public, 100, lambda connection: send_event(connection, token))
    assert reuses(server, public, 1, lambda connection: connection.request("GET", f"/array/{token}/config.js"))
    peers = set(sockets_of(server))
    wait_for(lambda: not sockets_of(server))
    # The side that closes first stays in TIME_WAIT.
    assert not [peer for peer in peers if f":{server.port:04X} {peer} 06" in Path("/proc/net/tcp").read_text()]


def prepare(files, proxy, **settings):
    """Returns the command of the proxy, its site, and the port for the server."""
    port, upstream = free_port(), free_port()
    files.settings.write_text(json.dumps({"listen": f"127.0.0.1:{upstream}", **settings}))
    command, authority = proxy(files, port)
    return command, Public(port, authority), upstream


@pytest.mark.integration
@pytest.mark.costly
@both_proxies
def test_two_instances_share_a_proxy_and_only_one_has_a_pool(files, make_server, workdir, proxy):
    (workdir / "second").mkdir()
    second = Files(workdir / "second")
    command, pooled, port = prepare(files, proxy)
    _, unpooled, second_port = prepare(second, proxy, idle_timeout_ms=100)
    if proxy is caddy:
        second.proxy.write_text(second.proxy.read_text().split("\n}\n", 1)[1])  # without the global options
        files.proxy.write_text(f"{files.proxy.read_text()}import {second.proxy}\n")
        unpooled.authority = pooled.authority
    servers = [make_server("--config", str(files.settings), port=port),
               make_server("--config", str(second.settings), port=second_port, name="other")]
    tokens = [create_project(server) for server in servers]
    with running_proxy(files, command, pooled, unpooled):
        assert reuses(servers[0], pooled, 2, lambda connection: send_event(connection, tokens[0]))
        assert not reuses(servers[1], unpooled, 2, lambda connection: send_event(connection, tokens[1]))


@pytest.mark.integration
@pytest.mark.costly
@both_proxies
def test_restarts_with_a_kept_socket_fail_no_request(files, make_server, proxy):
    command, public, port = prepare(files, proxy)
    server = make_server("--config", str(files.settings), "--grace-ms", "1h", port=port, start=False)
    statuses, done = [], threading.Event()

    def visit(pause):
        with public.connect() as connection:
            # nginx closes a client's connection after 1,000 requests.
            for _ in range(900):
                send_event(connection, token)
                statuses.append(status_of(connection))
                if done.wait(pause):
                    return
        visit(pause)

    with contextlib.closing(Service(server)) as service, ThreadPoolExecutor(16) as pool:
        token = create_project(service.start())
        with running_proxy(files, command, public), contextlib.ExitStack() as stack:
            crowd = [stack.enter_context(public.connect()) for _ in range(100)]
            visitors = [pool.submit(visit, pause) for pause in (0.005, 0.02, 0.02, 0.1, 0.39, 0.4, 0.41, 0.8)]
            try:
                for _ in range(5):
                    # The crowd leaves more connections in the pool than the visitors use up during the stop.
                    at_once(server, crowd, lambda connection: send_event(connection, token))
                    assert server.stop() == 0
                    service.start()
                    target = len(statuses) + 20
                    wait_for(lambda target=target: len(statuses) > target or any(one.done() for one in visitors))
            finally:
                done.set()
            for visitor in visitors:
                visitor.result()
        assert set(statuses) == {200}
        queued = f"\ntallyman_queue_events {len(statuses) + 5 * len(crowd)}\n".encode()
        wait_for(lambda: queued in server.get("/metrics", unix=True).body)
