"""`replay` continues after a broken connection, and prints what an undisturbed run does."""
import contextlib
import http.server
import itertools
import random
import shutil
import subprocess
import threading

import pytest
from conftest import BINARY, batch, event, tallyman
from proof_kit import Auditor, fill
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


@contextlib.contextmanager
def breaking_proxy(server, cut):
    """Ends each page of events after cut(body) bytes. Yields the options that lead to it."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            response = server.get(self.path, headers={"Accept": self.headers["Accept"]})
            sent = cut(response.body) if "ndjson" in self.headers["Accept"] else None
            with contextlib.suppress(OSError):
                self.send_response(response.status)
                for name, value in response.headers.items():
                    if name.startswith("tallyman-"):
                        self.send_header(name, value)
                self.send_header("Content-Length", str(len(response.body)))
                self.end_headers()
                self.wfile.write(response.body[:sent])

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
        try:
            yield "--url", f"http://127.0.0.1:{proxy.server_port}"
        finally:
            proxy.shutdown()


@pytest.mark.parametrize("options", [[], ["--limit", "17"], ["--last", "12"], ["--record-key", "k3"], ["--proof"],
                                     ["--proof", "--last", "12"], ["--proof", "--limit", "17"]], ids=" ".join)
def test_breaks_and_appends_do_not_change_the_output(server, options):
    for n in range(3):
        fill(server, 10, f"first{n}-")
    expected = server.cli("replay", *options, check=0).stdout
    chance, numbers = random.Random(1), itertools.count()

    def cut(body):
        if next(numbers) > 0 or "--proof" not in options:  # an export's checkpoint is from after its first page
            fill(server, 4, f"later{next(numbers)}-")
        return body.index(b"\n") + 1 + chance.randrange(1500)

    with breaking_proxy(server, cut) as proxy:
        result = tallyman("replay", *proxy, *options)
    assert (result.returncode, result.stdout) == (0, expected), result.stderr
    assert next(numbers) > 3


def test_breaks_without_progress_end_after_the_retry_time(server):
    fill(server, 3)
    with breaking_proxy(server, lambda body: 10) as proxy:
        result = tallyman("replay", *proxy, "--retry", "1")
    assert (result.returncode, result.stdout) == (1, "") and result.stderr


def test_a_rollback_during_a_break_fails_even_if_the_cursor_survives(server, workdir):
    fill(server, 5)
    server.stop()
    shutil.copytree(server.data, workdir / "older")
    server.start()
    fill(server, 5, "lost")
    calls = itertools.count()

    def cut(body):
        if next(calls) > 0:
            return None
        server.stop()
        shutil.rmtree(server.data)
        (workdir / "older").rename(server.data)
        server.start()
        fill(server, 9, "new")
        return body.index(b"\n") + 1

    with breaking_proxy(server, cut) as proxy:
        result = tallyman("replay", *proxy)
    assert result.returncode == 1 and "rolled back" in result.stderr and len(result.stdout.splitlines()) == 5


@pytest.mark.parametrize("fault", ["stall", "kill"])
def test_an_export_outlasts_a_paused_reader_and_a_restart(make_server, workdir, fault):
    server = make_server("--no-deliver", *(["--write-stall-ms", "100"] if fault == "stall" else []))
    auditor = Auditor(server, workdir)
    assert server.append(batch("b", *(event(n, payload="x" * 8000) for n in range(500)))).status == 200
    command = [BINARY, "replay", "--proof", "--data", server.data]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as replay:
        begun = b"".join(replay.stdout.readline() for _ in range(3))
        if fault == "kill":
            server.kill()
            server.start()
        else:
            wait_for(lambda: server.metric("tallyman_http_connections") == 1)
        rest, errors = replay.communicate(timeout=HANG_SECONDS)
    assert replay.returncode == 0, errors
    assert "export of 500 " in auditor.check(begun + rest)
