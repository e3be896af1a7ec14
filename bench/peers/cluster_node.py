"""Nodes of an instance on PostgreSQL, for the benchmark and `make run-cluster`."""
import contextlib
import http.client
import json
import pathlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

from bench.peers.engine_server import request
from tests.blackbox.support.waiting import wait_for


class Node:
    def __init__(self, program: str, data: pathlib.Path, flags: list[str]) -> None:
        self.program, self.data, self.flags = program, data, flags
        self.port = 0

    def cli(self, *args: str) -> str:
        return subprocess.check_output([self.program, *args, "--data", self.data], text=True).strip()

    def adopt(self) -> str:
        return self.cli("cluster", "adopt", *self.flags)

    def adopt_with_project(self, project: str, *clickhouse_flags: str) -> str:
        """Creates a project on a single server and makes that the first node. Returns the capture token."""
        single = Node(self.program, self.data, list(clickhouse_flags))
        with single.running():
            token = single.create_project(project)
        self.flags = [*self.flags, *single.flags]
        self.cli("cluster", "adopt", "--capture", *self.flags)
        return token

    def create_project(self, project: str) -> str:
        self.wait_until_active()
        return str(json.loads(self.cli("project", "create", project, "--json"))["capture_token"])

    def status(self) -> dict[str, Any]:
        return dict(json.loads(request(self.data / "tallyman.sock", "GET", "/api/v1/status", None)))

    def pending(self) -> int:
        return int(self.status()["queue"]["pending"])

    def wait_until_delivered(self) -> None:
        wait_for(lambda: not self.pending(), "delivery", seconds=600)

    def standby(self, name: str) -> "Node":
        """Another node, with an empty directory and this node's key."""
        node = Node(self.program, self.data.with_name(name), self.flags)
        node.data.mkdir(0o700)
        shutil.copy(self.data / "head.key", node.data)
        return node

    @contextlib.contextmanager
    def running(self) -> Iterator[subprocess.Popen[bytes]]:
        def port() -> int:
            if process.poll() is not None:
                raise RuntimeError(log.read_text())
            match = re.search(r"\(port (\d+)\)", log.read_text())
            return int(match[1]) if match else 0

        log = self.data.with_suffix(".log")
        command = [self.program, "serve", "--data", str(self.data), "--listen", "127.0.0.1:0", *self.flags]
        with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
            try:
                self.port = wait_for(port, "the node to listen")
                yield process
            finally:
                process.terminate()

    def request(self, path: str, body: object = None) -> tuple[int, Any]:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request("POST" if body else "GET", path, json.dumps(body) if body else None)
            response = connection.getresponse()
            text = response.read()
            return response.status, json.loads(text) if text.startswith(b"{") else text

    def wait_until_active(self) -> None:
        wait_for(lambda: self.request("/readyz")[0] == 200, "the node to become active")

    def frontier(self) -> object:
        return json.loads(self.cli("status", "--json"))["frontier"]

    def catch_up_with(self, other: "Node") -> None:
        frontier = other.frontier()
        wait_for(lambda: self.frontier() == frontier, "the standby", seconds=600)
