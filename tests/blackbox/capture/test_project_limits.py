"""One project or client cannot take the server: rate and size limits, and the shares of common resources."""
import contextlib
import json
import socket
import uuid

import pytest
from capture_kit import Door
from conftest import verify
from mutation_client import Client, edit_database
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
EVENT = {"event": "e", "distinct_id": "d"}


def problems(server):
    return {(p["code"], p["subject"]) for p in server.request("GET", "/api/v1/status", unix=True).json["problems"]
            if p["code"].startswith(("project_", "rejected_", "size_"))}


def limit(server, project, *flags):
    return json.loads(server.cli("limit", "set" if flags else "show", project.name, *flags, "--json", check=0).stdout)


def assert_refused(project, code, wait):
    for response, status in ((project.batch([EVENT]), 503), (project.native([EVENT]), 429),
                             (project.segment("/v1/track", {"event": "e", "userId": "d"}), 429)):
        assert (response.status, response.headers["retry-after"]) == (status, wait)
        assert b"its limit of" in response.body
    assert project.native([EVENT]).json["error"] == code


def test_the_rate_limit(server):
    door = Door(server)
    busy, quiet = door.project(), door.project()
    assert limit(server, busy) == {"events_per_minute": 0, "stored_bytes_max": 0}
    limit(server, busy, "--events-per-minute", "2")
    known = [{**EVENT, "uuid": str(uuid.uuid4())} for _ in range(100)]
    assert busy.batch(known[:1]).status == 200
    assert busy.batch(known).json["accepted"] == 99  # 98 events too many, which take 49 minutes
    assert_refused(busy, "rate_limited", "10")
    assert busy.batch(known).json["duplicates"] == 100
    assert quiet.batch([EVENT] * 100).status == 200
    assert problems(server) == {("project_rate_limited", busy.name)}
    assert "rate limit: 2 events per minute" in server.cli("project", "show", busy.name).stderr
    assert "tallyman_capture_limited_total 4" in server.request("GET", "/metrics", unix=True).body.decode()

    for minutes, status in ((20, 503), (40, 200)):
        server.stop()
        edit_database(server, f"UPDATE project_limits SET allowance_ms = allowance_ms - {minutes * 60000}")
        server.start()
        assert busy.batch([EVENT] * 100).status == status
    assert busy.batch([EVENT]).status == 503
    export = server.data.parent / "export.jsonl"
    export.write_text(json.dumps({**EVENT, "uuid": str(uuid.uuid4()), "timestamp": "2025-01-01T00:00:00Z"}) + "\n")
    server.cli("import", "--project", busy.name, str(export), check=0)
    limit(server, busy, "--events-per-minute", "0")
    assert (busy.batch([EVENT]).status, busy.delivery()["pending"], problems(server)) == (200, 202, set())


def test_every_project_sees_its_refusals_when_the_servers_list_is_full(make_server):
    server = make_server()
    door = Door(server)
    projects = [door.project() for _ in range(70)]
    for project in projects:
        limit(server, project, "--events-per-minute", "1")
        assert [project.batch([EVENT] * 5).status for _ in range(2)] == [200, 503]

    def own(name):
        listed = server.get(f"/api/v1/projects/{name}/status", unix=True).json["problems"]
        return [p["code"] for p in listed if p["code"] != "events_waiting"]

    assert [own(project.name) for project in projects] == [["project_rate_limited"]] * 70
    listed = server.get("/api/v1/status", unix=True).json["problems"]
    hidden = 70 - sum(p["code"] == "project_rate_limited" for p in listed)
    assert (len(listed), listed[-1]["code"]) == (64, "problems_left_out")
    assert listed[-1]["detail"] == f"{hidden} more problems are not shown"

    last = projects[-1].name
    shown = server.cli("project", "show", last, check=0)
    assert "over its rate limit" in shown.stderr and "rate limit" not in shown.stdout
    for project in projects[-10:]:
        server.cli("project", "delete", project.name, "--yes", "--wait", "0")
    assert problems(server) == {("project_rate_limited", project.name) for project in projects[:-10]}


def test_the_retention_of_files_points_to_that_of_events(server):
    project = Door(server).project()
    assert "event-retention" in server.cli("project", "set", project.name, "--retention", "30d", check=1).stderr


def test_the_size_limit(server):
    project = Door(server).project()
    large = {**EVENT, "properties": {"text": "x" * 4000}}
    assert project.batch([large]).status == 200
    queued = limit(server, project, "--stored-size", "10KB")["stored_bytes"]
    assert 4000 < queued < 4300
    assert project.batch([large, large]).status == 503
    assert limit(server, project, "--events-per-minute", "1000")["stored_bytes"] == queued
    full, near = ("project_storage_full", project.name), ("size_limit_near", project.name)
    assert problems(server) == {full} and project.batch([large]).status == 200
    assert problems(server) == {full, near}
    assert limit(server, project, "--stored-size", "8KB")["stored_bytes"] == 2 * queued
    assert_refused(project, "storage_limit", "30")
    assert problems(server) == {full, near}
    for flags in (["--stored-size", "much"], ["--events-per-minute", "-1"], []):
        assert server.cli("limit", "set", project.name, *flags).returncode != 0
    assert limit(server, project)["stored_bytes_max"] == 8000

    server.cli("project", "delete", project.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    wait_for(lambda: not problems(server))
    wait_for(lambda: project.door.call("DELETE", project.api).status == 204)
    assert project.door.project(project.name).batch([large] * 3).status == 200
    server.stop()
    assert verify(server.data)["ok"]


@pytest.mark.parametrize("flags, padding", [(("--queue-events-max", "1000"), 0), (("--queue-bytes-max", "2MiB"), 2000)])
def test_two_full_projects_leave_room_in_the_queue(make_server, flags, padding):
    server = make_server(*flags)
    door = Door(server)
    projects = [door.project() for _ in range(4)]
    event = {**EVENT, "properties": {"text": "x" * padding}}
    for project in projects[:3]:
        for size in (50, 1):
            while project.batch([event] * size).status == 200:
                pass
    assert projects[3].batch([event] * 5).status == 200
    first, second, third = (project.delivery()["pending"] for project in projects[:3])
    assert first > second > 350 and 9 < third < 13
    assert problems(server) == {("project_queue_full", project.name) for project in projects[:3]}
    assert f"project_queue_full: {projects[1].name}" in server.log_path.read_text().replace('"', "")


def test_a_full_outbox_leaves_room_for_other_projects(make_server):
    server = make_server("--queue-events-max", "20")
    clients = [Client(server) for _ in range(12)]

    def fill(client):
        accepted = 0
        while client.delete(client.capture(), status=None).get("error") != "outbox_full":
            accepted += 1
        return accepted

    assert [fill(client) for client in clients] == [20] + [2] * 10 + [0]
    assert ("project_outbox_full", clients[0].name) in problems(server)


def test_a_full_rejected_list_keeps_its_oldest_and_newest_entries(server):
    project = Door(server).project()
    assert project.batch([{"event": "first"}]).json["rejected"] == 1
    for _ in range(11):
        assert project.batch([{"event": "flood"}] * 1000).json["rejected"] == 1000
    assert project.batch([{"event": "last"}]).json["rejected"] == 1
    for query, name in (("", "first"), ("&newest_first=true", "last")):
        assert name in project.door.call("GET", f"{project.api}/rejected?limit=1{query}").json["rejected"][0]["text"]
    assert problems(server) == {("rejected_list_full", project.name)}
    assert verify(server.data)["ok"]
    assert project.door.call("DELETE", f"{project.api}/rejected").json["removed"] == 9501
    assert problems(server) == set()


HEALTH = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"
UNFINISHED = b"POST /batch/ HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n"


@pytest.mark.parametrize("sent, source", [(HEALTH, "127.0.0.1"), (UNFINISHED, "127.0.0.2")], ids=["idle", "unfinished"])
def test_one_client_cannot_hold_every_connection(make_server, sent, source):
    server = make_server("--connections-max", "8", "--body-stall-ms", "10m", "--idle-timeout-ms", "10m")
    with contextlib.ExitStack() as stack:
        def admitted(address, request):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", server.port), 30, (address, 0)))
            with contextlib.suppress(ConnectionError):
                client.sendall(request)
                return client.recv(4096).startswith((b"HTTP/1.1 100", b"HTTP/1.1 200"))
            return False

        for _ in range(8):
            wait_for(lambda: admitted(source, sent))
        assert sent == HEALTH or not admitted(source, HEALTH)
        wait_for(lambda: admitted("127.0.0.1", HEALTH))
        assert b"tallyman_http_evicted_total 0" not in server.request("GET", "/metrics", unix=True).body
