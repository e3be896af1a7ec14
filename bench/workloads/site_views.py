"""The server's CPU time for a view of the site script, in a burst, and the memory that it keeps afterwards.

    [BASELINE=PROGRAM] python3 -m bench.workloads.site_views BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import datetime as dt
import json
import os
import pathlib
import re
import socket
import statistics
import sys
import time
import uuid
from typing import NamedTuple

from bench.peers.engine_server import Server, data_directory, serve

SMOKE = os.environ.get("SMOKE", "0") != "0"
VIEWS = int(os.environ.get("VIEWS", 1280 if SMOKE else 12_800))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
CONNECTIONS = 128
AGENT = "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{}.0.0.0 Safari/537.36"


class Site(NamedTuple):
    server: Server
    port: int
    token: str


def view(token: str, number: int) -> bytes:
    """The request of a visitor's first page, from behind a proxy."""
    now, agent, path = dt.datetime.now(dt.UTC), AGENT.format(130 + number % 20), f"/blog/{number % 300}"
    at = now.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    digits = uuid.uuid4().hex
    event = {"event": "$pageview", "timestamp": at, "distinct_id": "$posthog_cookieless",
             "uuid": str(uuid.UUID(f"{int(now.timestamp() * 1000):012x}7{digits[13:]}")),
             "properties": {"$lib": "tallyman.js", "$cookieless_mode": "device", "$is_identified": False,
                            "$host": "example.com", "$current_url": f"https://example.com{path}", "$pathname": path,
                            "$raw_user_agent": agent, "$os": "Windows", "$device_type": "Desktop", "$browser": "Chrome",
                            "$timezone_offset": -60, "$timezone": "Europe/Berlin",
                            "$referrer": "https://www.google.com/", "$referring_domain": "www.google.com"}}
    body = json.dumps({"api_key": token, "sent_at": at, "batch": [event]}, separators=(",", ":"))
    return (f"POST /e/ HTTP/1.1\r\nHost: localhost\r\nUser-Agent: {agent}\r\nAccept: */*\r\n"
            "Content-Type: text/plain;charset=UTF-8\r\nOrigin: https://example.com\r\nReferer: https://example.com/\r\n"
            f"X-Forwarded-For: 203.0.113.{number % 250}\r\nContent-Length: {len(body)}\r\n\r\n{body}").encode()


def read_response(connection: socket.socket) -> None:
    response = b""
    while not response.rstrip().endswith(b"}"):
        piece = connection.recv(4096)
        if not piece:
            break
        response += piece
    if not response.startswith(b"HTTP/1.1 200"):
        raise RuntimeError(f"a view was refused: {response!r}")


def burst(site: Site) -> float:
    """Microseconds for each view, until all are delivered. The engine's are not counted."""
    requests = [view(site.token, number) for number in range(VIEWS)]
    clock = ~site.server.process.pid << 3 | 2  # as clock_getcpuclockid(3) computes it
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection(("127.0.0.1", site.port)))
                       for _ in range(CONNECTIONS)]
        before = time.clock_gettime(clock)
        for number in range(VIEWS + CONNECTIONS):
            connection = connections[number % CONNECTIONS]
            if number >= CONNECTIONS:
                read_response(connection)
            if number < VIEWS:
                connection.sendall(requests[number])
    site.server.wait_until_delivered()
    return (time.clock_gettime(clock) - before) * 1e6 / VIEWS


def start(stack: contextlib.ExitStack, build: pathlib.Path, program: str) -> Site:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    data = stack.enter_context(data_directory(build))
    server = stack.enter_context(serve(build, data, "--listen", f"127.0.0.1:{port}", "--trusted-proxies", "127.0.0.1",
                                       program=program))
    server.api("projects", {"id": "bench"})
    return Site(server, port, server.api("projects/bench")["capture_token"])


def own_memory_mib(server: Server) -> float:
    status = pathlib.Path(f"/proc/{server.process.pid}/status").read_text()
    return int(re.findall(r"RssAnon:\s*(\d+)", status)[0]) / 1024


def main() -> None:
    build = pathlib.Path(sys.argv[1]).resolve()
    programs = {"this": "", **({"baseline": os.environ["BASELINE"]} if "BASELINE" in os.environ else {})}
    with contextlib.ExitStack() as stack:
        sites = {name: start(stack, build, program) for name, program in programs.items()}
        for site in sites.values():
            burst(site)  # grows the WAL and the caches
        rounds = [{name: burst(sites[name]) for name in sorted(sites, reverse=number % 2 == 1)}
                  for number in range(ROUNDS)]
        time.sleep(3)
        for name, site in sites.items():
            print(f"{name} server_us={statistics.median(r[name] for r in rounds):.0f} "
                  f"idle_mib={own_memory_mib(site.server):.0f}")
            site.server.check_count((ROUNDS + 1) * VIEWS)
        if "baseline" in sites:
            ratios = sorted(r["this"] / r["baseline"] for r in rounds)
            print(f"ratio server_us={statistics.median(ratios):.2f} [{ratios[0]:.2f}..{ratios[-1]:.2f}]")


if __name__ == "__main__":
    main()
