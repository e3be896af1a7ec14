"""Private certificate authorities and the outbound proxy, for events, files and the CLI, with the sandbox on."""
import contextlib
import os
import socket
import socketserver
import subprocess
import threading

import pytest
from conftest import tallyman
from fake_archive import FakeArchive
from fake_clickhouse import FakeClickHouse
from tls_archive import ACCESS, SECRET, Tls, certificate, deliver_one, delivery, pump
from sink_world import World
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]

NO_AUTHORITIES = dict.fromkeys(["CURL_CA_BUNDLE", "SSL_CERT_FILE", "SSL_CERT_DIR"], "")


class Tunnel(socketserver.StreamRequestHandler):
    def handle(self):
        method, target, _ = self.rfile.readline().decode().split()
        while self.rfile.readline().strip():
            pass
        self.server.requests.add(f"{method} {target}")
        with socket.create_connection(("127.0.0.1", int(target.split(":")[1]))) as upstream:
            self.wfile.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            back = threading.Thread(target=pump, args=(upstream, self.request), daemon=True)
            back.start()
            pump(self.request, upstream)
            back.join(30)


@pytest.fixture
def proxy():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as server:
        server.daemon_threads, server.requests = True, set()
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(("variable", "tunnel"),
                         [("CURL_CA_BUNDLE", False), ("SSL_CERT_FILE", True), ("SSL_CERT_DIR", True)])
def test_private_authority_and_proxy(make_server, workdir, proxy, variable, tunnel):
    folder = workdir / "certificates"
    folder.mkdir()
    cert, key = certificate(folder, "private")
    subprocess.run(["openssl", "rehash", folder], check=True, capture_output=True)
    env = {**NO_AUTHORITIES, variable: str(folder if variable == "SSL_CERT_DIR" else cert)}
    with FakeClickHouse() as far, FakeArchive() as archive, contextlib.ExitStack() as stack:
        def secured(url):
            return stack.enter_context(contextlib.closing(Tls(url, cert, key))).url

        archive.account(ACCESS, SECRET, name="us@example.org")
        urls = [secured(url) for url in (far.url, archive.s3, archive.front)]
        server = make_server(
            "--clickhouse-url", urls[0], "--archive-s3-url", urls[1], "--archive-metadata-url", urls[2],
            "--public-url", "https://films.example.org", "--min-free-bytes", "1",
            "--outbound-proxy", f"http://127.0.0.1:{proxy.server_address[1]}",
            *(["--outbound-proxy-bypass", ""] if tunnel else []), env={**env, "TALLYMAN_DELIVERY_BACKOFF_MS": "100"})
        world = World(server, far)
        world.project("demo")
        world.put("demo", 5)
        object_id = deliver_one(server, workdir, b"content")
        world.drained()
        world.check()
        wait_for(lambda: delivery(server, object_id).get("state") == "verified", "verification")
        assert proxy.requests == {url.replace("https://", "CONNECT ") for url in urls if tunnel}
        command = "streams", "--url", secured(server.url)
        assert tallyman(*command, env={**os.environ, **env}).returncode == 0
        untrusted = tallyman(*command, "--retry", "0")
        assert untrusted.returncode == 1 and "cannot trust https://" in untrusted.stderr
        assert server.stop() == 0


@pytest.mark.parametrize("url", ["127.0.0.1:3128", "socks5://127.0.0.1:1080", "http://me:hunter2@127.0.0.1:3128"])
def test_an_unusable_proxy_url_is_refused(workdir, url):
    result = tallyman("serve", "--check-config", "--data", str(workdir), "--outbound-proxy", url)
    assert result.returncode == 2
    assert "outbound_proxy" in result.stderr
    assert "hunter2" not in result.stderr
