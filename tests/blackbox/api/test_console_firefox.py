"""Opens every page that the console links to in Firefox, through geckodriver."""
import contextlib
import json
import os
import pathlib
import re
import signal
import subprocess
import urllib.error
import urllib.request

import pytest
from conftest import BINARY, ROOT, batch, event, free_port
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_asan, pytest.mark.slow]

WATCH = """
    window.errors = [];
    for (const type of ['error', 'unhandledrejection', 'securitypolicyviolation'])
      addEventListener(type, (e) => errors.push(`${type}: ${e.message ?? e.reason ?? e.violatedDirective}`));
"""
# A view replaces <main>, so the mark tells the old one from the new.
OPEN = """
    if (location.hash === arguments[0]) return;
    document.querySelector('main').dataset.old = '';
    location.hash = arguments[0];
"""
SHOWN = """
    const main = document.querySelector('main:not([data-old])'), all = (what) => [...document.querySelectorAll(what)];
    if (!main?.querySelector('h1') || main.querySelector('.loading')) return null;
    return {
      heading: main.querySelector('h1').textContent,
      problems: [...errors.splice(0), ...all('.failure').map((each) => each.textContent)],
      links: all('a[href^="#/"]').map((each) => each.getAttribute('href')),
    };
"""


@pytest.fixture
def firefox(workdir):
    subprocess.run([ROOT / "scripts/setup", "firefox"], check=True, timeout=HANG_SECONDS)
    tools = subprocess.check_output([ROOT / "scripts/conda-install", "geckodriver", "geckodriver"], text=True,
                                    timeout=HANG_SECONDS).strip()
    port = free_port()

    def call(path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=HANG_SECONDS) as response:
                return json.load(response)["value"]
        except urllib.error.HTTPError as error:
            pytest.fail(f"Firefox could not do {path}: {error.read().decode()}")

    def ready():
        with contextlib.suppress(OSError):
            return call("/status")

    env = {"PATH": os.environ["PATH"], "HOME": str(workdir), "TMPDIR": str(workdir)}
    with subprocess.Popen([f"{tools}/geckodriver", "--port", str(port), "--websocket-port", "0"], env=env,
                          start_new_session=True) as driver:
        try:
            wait_for(ready)
            options = {"binary": "/usr/lib/firefox-esr/firefox-esr", "args": ["-headless"],
                       "prefs": {"network.dns.disabled": True}}
            session = call("/session", {"capabilities": {"alwaysMatch": {"moz:firefoxOptions": options}}})["sessionId"]
            yield lambda command, **body: call(f"/session/{session}/{command}", body)
        finally:
            os.killpg(driver.pid, signal.SIGKILL)


def test_every_page_opens_in_firefox(make_server, firefox, workdir):
    def run(script, *args):
        return firefox("execute/sync", script=script, args=args)

    server = make_server()
    token = json.loads(server.cli("project", "create", "shop", "--json", check=0).stdout)["capture_token"]
    subprocess.run([pathlib.Path(BINARY).parent / "bench/traffic", "--events", "500", "--days", "7", "--identify", "2",
                    "--token", token, "--url", f"{server.url}/batch"], check=True, timeout=HANG_SECONDS)
    server.append(batch("first", event()))
    (workdir / "delivered").mkdir()
    server.cli("project", "create", "films", "--directory", str(workdir / "delivered"), check=0)
    server.cli("put", "films", str(ROOT / "LICENSE"), check=0)
    server.settle("shop")

    firefox("url", url=server.cli("console", check=0).stdout.strip())
    wait_for(lambda: run("return document.body.textContent.includes('Sign out')"))
    run(WATCH)
    waiting, seen = ["#/overview"], set()
    while waiting:
        link = waiting.pop()
        # One page of each kind: the same page with other filters, or for another person or file, is left out.
        page = re.sub(r"(?<=/)[^/]*\d[^/]*", "ID", link.split("?")[0])
        if page not in seen:
            seen.add(page)
            run(OPEN, link)
            shown = wait_for(lambda: run(SHOWN))
            assert shown["problems"] == [] and shown["heading"] != "Not available", link
            waiting += shown["links"]
    assert seen >= {"#/files", "#/history", "#/query", "#/projects/shop/events", "#/projects/shop/traffic"}
