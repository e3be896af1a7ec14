"""The console rewrites some of the server's phrases with patterns. Each must match what the server really sends."""
import json
import subprocess

import pytest
from both_engines import EAGER, serving
from conftest import ROOT, tallyman
from mutation_client import Client
from session_checks import STORED, too_many_events
from waiting import HANG_SECONDS

pytestmark = [pytest.mark.integration, pytest.mark.costly]
ARCHIVE = {"sink": "internet_archive", "credentials_file": "/keys"}
PERIOD = {"from": "2025-03-01", "to": "2025-03-02"}
# The method, the path within a project, the body, and a part of what the console shows.
REQUESTS = [
    ("PATCH", "", {"artifacts": ARCHIVE | {"identifier": "same"}}, "Folder or item: it must contain {{OBJECT_ID}}"),
    ("PATCH", "", {"artifacts": ARCHIVE}, "Folder or item: the Internet Archive requires it"),
    ("PATCH", "", {"artifacts": {"sink": "directory", "directory": "/files", "retention": "long"}},
     "; leave it empty to keep them"),
    ("PATCH", "", {"page_groups": ["orders"]}, "Pattern 1 must begin with /"),
    ("PATCH", "", {"exclude": {"hosts": "*.example.com"}}, "For all subdomains, choose “contains”"),
    ("PATCH", "", {"exclude": {"paths": "/admin/*"}}, "For everything below a path, choose “starts with”"),
    ("POST", "/saved-queries", {"name": "taken", "sql": "SELECT 2"},
     "A saved query has this name. Choose another name, or tick “Replace”"),
    ("POST", "/pipelines", {"url": "https://a.example/", "source": "history", "names": ["crm/*"]},
     "enter them under “History sources”"),
    ("POST", "/trend", PERIOD | {"breakdown": "tier"}, "break down by “Profile value…”"),
    ("POST", "/trend", PERIOD | {"breakdown": "event"}, "break down by “Event name”"),
    ("POST", "/trend", PERIOD | {"filters": {"tier": "pro"}}, "filter by “Profile value…”"),
    ("POST", "/trend", PERIOD | {"event": "Paid"}, "names must be exactly as they were sent")]
REWRITE = """
import { PHRASES, inWords } from './src/console/web/messages.js';
const messages = JSON.parse(process.argv[1]);
const unused = PHRASES.filter(([phrase]) => !messages.some((message) => phrase.test(message)));
console.log(JSON.stringify([messages.map(inWords), unused.map(([phrase]) => phrase.source)]));
"""


def message_of(client, method, path, body):
    response = client.request(method, f"/api/v1/projects/{client.name}{path}", body).json
    return response.get("message") or response["hint"]


def hint_of_an_empty_sample(client):
    """The size of a project is the sum of part_size. A pause keeps the job from rebuilding the table."""
    size = 2 * too_many_events(client.sql("SELECT getSetting('max_threads')"))
    with client.paused():
        client.sql(f"ALTER TABLE {STORED} UPDATE part_size = {size} WHERE is_state = 0 SETTINGS mutations_sync = 1")
        return message_of(client, "POST", "/traffic", PERIOD | {"filters": {"page": "/missing"}})


def test_every_pattern_matches_a_message_of_the_server(workdir):
    key_file = str(workdir / "pipeline.key")
    assert tallyman("pipeline", "keygen", key_file).returncode == 0
    with serving("embedded", "--query-table", "on", "--pipeline-key-file", key_file, env=EAGER) as server:
        client = Client(server, server.sql)
        client.capture("paid", distinct_id="ann", timestamp="2025-03-01T12:00:00Z")
        assert client.request("POST", "saved-queries", {"name": "taken", "sql": "SELECT 1"}).status < 300
        server.settle()
        messages = [*(message_of(client, *request[:3]) for request in REQUESTS), hint_of_an_empty_sample(client)]
    shown, unused = json.loads(subprocess.check_output(
        ["node", "--input-type=module", "--eval", REWRITE, json.dumps(messages)], cwd=ROOT, timeout=HANG_SECONDS))
    parts = [*(request[3] for request in REQUESTS), "“Count exactly” counts everyone"]
    assert [text for text, part in zip(shown, parts, strict=True) if part not in text] == []
    assert unused == []
