"""A webhook receiver on loopback, a server that may send to it, and a client for one pipeline."""
import contextlib
import http.server
import json
import threading

import pytest
from conftest import tallyman
from waiting import wait_for


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        document = json.loads(body)
        items = document.get("items", [document])
        status = self.server.respond(items)
        self.server.requests.append((self.headers, body, items))
        if status == 204:
            self.server.items += items
        if status:
            self.send_response_only(status)
            for name, value in self.server.response_headers.items():
                self.send_header(name, value)
            self.end_headers()


@contextlib.contextmanager
def receiving(tls=None):
    """`respond(items)` gives the status, or None to drop the connection."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests, server.items, server.respond = [], [], lambda items: 204
        server.response_headers = {}
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.url = f"http://127.0.0.1:{server.server_port}/hidden-path"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture
def receiver():
    with receiving() as server:
        yield server


@pytest.fixture
def start(make_server, workdir):
    key = str(workdir / "key")
    assert tallyman("pipeline", "keygen", key).returncode == 0
    return lambda *flags, allow="127.0.0.1:*", **kw: make_server(
        "--pipeline-key-file", key, "--pipeline-allow", allow, *flags, **kw)


class Hook:
    def __init__(self, client, url, key=None, **settings):
        created = client.call("create-pipeline", "pipelines", 201, {"url": url, **settings}, key)
        self.client, self.secret, self.path = client, created["secret"], f"pipelines/{created['id']}"

    def do(self, action, status=200, **body):
        return self.client.call(f"{action}-pipeline", f"{self.path}/{action}", status, body)

    def update(self, status=200, **body):
        return self.client.call("update-pipeline", self.path, status, body)

    def show(self):
        return self.client.call("get-pipeline", self.path, 200)

    def wait(self, **expected):
        wait_for(lambda: expected.items() <= self.show().items())

    def wait_for_error(self, text):
        wait_for(lambda: text in (self.show()["error"] or ""))


def wait_for_metrics(server, **expected):
    lines = {f"tallyman_{name} {value}" for name, value in expected.items()}
    wait_for(lambda: lines <= set(server.request("GET", "/metrics", unix=True).body.decode().splitlines()))
