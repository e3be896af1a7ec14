"""nginx or Caddy with the site that `tallyman setup` writes, but without TLS, which the load generator lacks."""

import contextlib
import os
import pathlib
import re
import socket
import subprocess
from collections.abc import Iterator

from tests.blackbox.support.ports import free_port
from tests.blackbox.support.waiting import wait_for

CADDY_OPTIONS = "{\n\tadmin off\n\tauto_https off\n\tdefault_bind 127.0.0.1\n}\n"
# Debian's defaults, except that one of the generator's connections stands for many visitors.
NGINX_OPTIONS = """daemon off; pid pid; error_log stderr; worker_processes auto;
events { worker_connections 768; }
http {
    access_log access.log;
    keepalive_requests 1000000000;
    client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    include site;
}
"""


class Proxy:
    """The server must be started with `flags`."""

    def __init__(self, name: str, program: str, folder: pathlib.Path, server_port: int) -> None:
        self.name, self.folder, self.port = name, folder, free_port()
        settings, site, certificate = folder / "settings.json", folder / "site", folder / "certificate"
        folder.mkdir()
        certificate.touch()
        settings.write_text(f'{{"listen": "127.0.0.1:{server_port}"}}\n')
        subprocess.run([program, "setup", "--public-url", f"https://127.0.0.1:{self.port}", "--config", settings,
                        "--proxy", name, "--proxy-config", site, "--certificate", certificate,
                        "--certificate-key", certificate], check=True, stdout=subprocess.DEVNULL)
        text = re.sub(r"(?m)^\s*(ssl_\w+|tls|listen \[::\]\S+) .*\n", "", site.read_text())
        text = re.sub(r"listen (\d+) ssl http2", r"listen 127.0.0.1:\1", text).replace("https://", "http://")
        site.write_text(CADDY_OPTIONS + text if name == "caddy" else text)
        self.flags = ["--config", str(settings)]

    def command(self) -> list[str]:
        if self.name == "caddy":
            return ["caddy", "run", "--adapter", "caddyfile", "--config", "site"]
        (self.folder / "nginx.conf").write_text(NGINX_OPTIONS)
        return ["/usr/sbin/nginx", "-p", str(self.folder), "-c", "nginx.conf"]

    @contextlib.contextmanager
    def running(self) -> Iterator[subprocess.Popen[bytes]]:
        def listens() -> bool:
            if process.poll() is not None:
                raise RuntimeError(log.read_text())
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        log = self.folder / "log"
        command = ["setpriv", "--pdeathsig", "TERM", *self.command()]
        env = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        with (log.open("wb") as output,
              subprocess.Popen(command, stdout=output, stderr=output, cwd=self.folder, env=env) as process):
            try:
                wait_for(listens, f"{self.name} to listen")
                yield process
            finally:
                process.terminate()
