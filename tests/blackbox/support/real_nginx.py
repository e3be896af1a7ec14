"""Debian's nginx on loopback, in front of a server."""
import contextlib
import http.client
import re
import socket
import subprocess

from conftest import ROOT, Answer, free_port
from waiting import HANG_SECONDS, wait_for

EXAMPLE_UPSTREAM = re.search(r"^upstream .*?^}\n", (ROOT / "examples/nginx.conf").read_text(), re.M | re.S)[0]


class Nginx:
    """`location` holds the directives of the server block. It names the example's upstream, or 127.0.0.1:8080."""

    def __init__(self, server, location, upstream=None, port=None):
        self.host, self.port = "127.0.0.1", port or free_port()
        self.folder = server.data.parent / f"nginx-{self.port}"
        self.folder.mkdir()
        site = f"{EXAMPLE_UPSTREAM}server {{\nlisten {self.host}:{self.port};\n{location}}}\n"
        site = re.sub(r"127\.0\.0\.1:8080\b", upstream or server.url.removeprefix("http://"), site)
        temp = "".join(f"{name}_temp_path {self.folder}/{name};\n"
                       for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (self.folder / "conf").write_text(
            f"daemon off; master_process off; pid {self.folder}/pid; error_log stderr notice;\nevents {{}}\n"
            f"http {{\naccess_log off;\n{temp}{site}}}\n")

    def __enter__(self):
        with open(self.folder / "log", "wb") as log:
            self.process = subprocess.Popen(["/usr/sbin/nginx", "-p", self.folder, "-c", self.folder / "conf"],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for(self.listens, "nginx")
        return self

    def listens(self):
        assert self.process.poll() is None, (self.folder / "log").read_text()
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection((self.host, self.port), 5):
            return True

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(HANG_SECONDS)

    def request(self, method, target, body=None, headers=None):
        with contextlib.closing(http.client.HTTPConnection(self.host, self.port, 30)) as connection:
            connection.request(method, target, body, headers or {})
            return Answer(connection.getresponse())
