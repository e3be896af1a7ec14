"""Debian's nginx on loopback, in front of a server."""
import contextlib
import http.client
import re
import socket
import subprocess

from conftest import Answer, free_port
from waiting import HANG_SECONDS, wait_for


class Nginx:
    """`location` holds the directives of the server block. Its http://127.0.0.1:8080 stands for the server."""

    def __init__(self, server, location, upstream=None):
        self.host, self.port = "127.0.0.1", free_port()
        self.folder = server.data.parent / f"nginx-{self.port}"
        self.folder.mkdir()
        location, count = re.subn(r"http://127\.0\.0\.1:8080\b", upstream or server.url, location)
        assert count >= 1
        temp = "".join(f"{name}_temp_path {self.folder}/{name};\n"
                       for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (self.folder / "conf").write_text(
            f"daemon off; master_process off; pid {self.folder}/pid; error_log stderr notice;\nevents {{}}\n"
            f"http {{\naccess_log off;\n{temp}server {{\nlisten {self.host}:{self.port};\n{location}}}\n}}\n")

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
