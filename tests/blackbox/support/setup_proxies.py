"""The files of `tallyman setup`, and real proxies that run them."""
import contextlib
import getpass
import http.client
import json
import os
import re
import signal
import socket
import ssl
import subprocess

import pytest
from conftest import Answer, free_port, tallyman
from waiting import HANG_SECONDS, wait_for

URL = "https://tally.example"
WORKERS = "worker_processes 2;\n"


class Files:
    def __init__(self, folder):
        self.folder, self.settings, self.proxy = folder, folder / "tallyman.json", folder / "proxy.conf"
        self.token, self.certificate, self.key = folder / "token", folder / "cert.pem", folder / "key.pem"
        self.settings.write_text('// mine\n{\n  "log_level": "info" // too\n}\n')
        self.own_certificate = ("--certificate", str(self.certificate), "--certificate-key", str(self.key))

    def setup(self, *options, url=URL, code=0):
        result = tallyman("setup", "--public-url", url, "--config", str(self.settings),
                          "--proxy-config", str(self.proxy), *options)
        assert result.returncode == code, result.stderr
        return result.stderr if code else result.stdout

    def effective(self):
        result = tallyman("serve", "--config", str(self.settings), "--print-config")
        assert result.returncode == 0, result.stderr
        return {name: entry["value"] for name, entry in json.loads(result.stdout).items()}

    def snapshot(self):
        return {path.name: (path.read_bytes(), path.stat().st_ino) for path in self.folder.iterdir()}

    def refused(self, *options, **keywords):
        before = self.snapshot()
        message = self.setup(*options, **{"code": 1, **keywords})
        assert self.snapshot() == before
        return message


@pytest.fixture
def files(workdir):
    (workdir / "etc").mkdir()
    return Files(workdir / "etc")


def caddy(files, port):
    files.proxy.write_text("{\n\tadmin off\n\tlocal_certs\n\tskip_install_trust\n\tauto_https disable_redirects\n"
                           "\tdefault_bind 127.0.0.1\n"
                           f"\tlog {{\n\t\tlevel debug\n\t\toutput file {files.folder}/caddy.log\n\t}}\n}}\n")
    files.setup(url=f"https://localhost:{port}")
    return (["caddy", "run", "--adapter", "caddyfile", "--config", files.proxy],
            files.folder / ".local/share/caddy/pki/authorities/local/root.crt")


def nginx(files, port):
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost", "-out", files.certificate,
                    "-keyout", files.key], check=True, capture_output=True, timeout=HANG_SECONDS)
    (files.folder.parent / "nginx.conf").write_text(WORKERS)  # where setup looks
    files.setup("--proxy", "nginx", *files.own_certificate, url=f"https://localhost:{port}")
    (files.folder / "site.conf").write_text(re.sub(r"listen (.*\n).*listen .*\n", r"listen 127.0.0.1:\1",
                                                   files.proxy.read_text()))
    temp = "".join(f"{name}_temp_path {name};\n" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (files.folder / "nginx.conf").write_text(
        f"daemon off; user {getpass.getuser()}; pid pid; error_log stderr;\n"
        "events { worker_connections 768; }\n"  # as in Debian's nginx.conf
        f"http {{\naccess_log off;\n{temp}include {files.folder.parent}/*/site.conf;\n}}\n{WORKERS}")
    return ["/usr/sbin/nginx", "-p", files.folder, "-c", "nginx.conf"], files.certificate


class Public:
    def __init__(self, port, authority):
        self.port, self.authority, self.url = port, authority, f"https://localhost:{port}"

    def connect(self):
        context = ssl.create_default_context(cafile=self.authority)
        connection = http.client.HTTPConnection("localhost", self.port)
        connection.sock = context.wrap_socket(socket.create_connection(("127.0.0.1", self.port), 60),
                                              server_hostname="localhost")
        return contextlib.closing(connection)

    def ready(self):
        with contextlib.suppress(OSError):
            return self.request("GET", "/readyz").status == 200

    def request(self, method, target, body=None, headers=()):
        with self.connect() as connection:
            connection.request(method, target, body and json.dumps(body),
                               {"Content-Type": "application/json", **dict(headers)})
            return Answer(connection.getresponse())


@contextlib.contextmanager
def running_proxy(files, command, *sites):
    env = {"HOME": str(files.folder), "PATH": os.environ["PATH"], "LD_PRELOAD": os.environ.get("LD_PRELOAD", "")}
    with subprocess.Popen(command, env=env) as proxy:
        try:
            for public in sites:
                wait_for(public.ready, "the proxy")
            yield
        finally:
            proxy.send_signal(signal.SIGTERM if "nginx" in command[0] else signal.SIGKILL)  # nginx ends its workers


@pytest.fixture(params=[caddy, nginx])
def deployment(request, files, make_server):
    port, upstream = free_port(), free_port()
    files.settings.write_text(json.dumps({"listen": f"127.0.0.1:{upstream}"}))
    command, authority = request.param(files, port)
    server = make_server("--config", str(files.settings), port=upstream)
    public = Public(port, authority)
    with running_proxy(files, command, public):
        yield server, public
