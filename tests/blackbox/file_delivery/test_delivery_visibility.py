"""What the operator learns about file delivery: warnings, gauges, and lookups by receipt id."""

import json
import os
import time

import pytest
from archive_world import ENV
from fake_archive import Fault
from file_delivery import running
from waiting import HANG_SECONDS, wait_for


@pytest.fixture
def world(workdir):
    with running(workdir) as started:
        yield started


def wait_for_gauges(world, **expected):
    wanted = {f"tallyman_{name}": value for name, value in expected.items()}
    wait_for(lambda: wanted.items() <= world.metrics().items(), wanted)


def test_gauges_follow_the_backlog(world):
    started = time.time()
    wait_for_gauges(world, files_waiting=0, sinks_paused=0, queue_oldest_age_seconds=0, journal_clock_ahead_seconds=0)
    gone = world.directory_project()
    gone.rmdir()
    world.archive.faults.append(Fault(code="InvalidArgument"))
    stuck = world.accept(gone, b"12345", "a.txt")
    world.wait_state(stuck, "retry_wait")
    world.wait_state(world.accept(world.archive_project()), "parked")
    world.cli("sinks", "pause")
    waiting = world.accept(gone, b"67")
    assert "deliveries are paused" in world.cli("artifact", waiting.id).stderr
    result = world.server.cli("artifact", waiting.id, "--wait", "1", check=1)
    assert (result.stdout + result.stderr).count("paused") == 1, result
    assert "Files cannot be delivered" in world.cli("project", "show", gone.name).stderr
    token = world.server.get(f"/api/v1/projects/{gone.name}", unix=True).json["capture_token"]
    event = json.dumps({"api_key": token, "event": "e", "distinct_id": "u"})
    assert world.server.request("POST", "/capture/", event, {"Content-Type": "application/json"}).status == 200

    wait_for_gauges(world, files_waiting=2, files_waiting_bytes=7, files_retrying=1, files_parked=1, sinks_paused=1)
    wait_for(lambda: world.metrics()["tallyman_queue_oldest_age_seconds"] >= 1)
    gauges = world.metrics()
    assert 1 <= gauges["tallyman_files_oldest_age_seconds"] <= time.time() - started + 1
    assert gauges["tallyman_queue_oldest_age_seconds"] <= time.time() - started
    assert gauges["tallyman_backlog_sampled_timestamp_seconds"] >= started

    good = world.new_directory()
    world.cli("project", "set", gone.name, "--directory", good)
    world.cli("park", "retry", "--all", "--waiting")
    world.cli("sinks", "resume")
    wait_for_gauges(world, files_waiting=0, files_parked=0, files_oldest_age_seconds=0, sinks_paused=0)
    world.check_delivered(stuck, good)
    world.cli("sinks", "pause")
    assert world.cli("artifact", stuck.id).stderr == ""
    world.cli("sinks", "resume")


@pytest.mark.no_engine
def test_a_held_file_shows_the_hold(make_server, workdir):
    server, out = make_server(), workdir / "out"
    out.mkdir()
    server.cli("project", "create", "p", "--no-require-key", "--directory", out, check=0)
    out.rmdir()

    def put_until(text):
        receipt = server.cli("put", "-", "--project", "p", "--session", workdir / "state", input="a", check=0).stdout
        object_id = json.loads(receipt)["object_id"]
        wait_for(lambda: text in server.cli("artifact", object_id, check=0).stdout)
        return object_id

    put_until("retry_wait")
    held = put_until(f"after a failure (scope: project): the directory {out} does not exist")
    public = server.get(f"/api/v1/artifacts/{held}").json["delivery"]
    assert "location" not in public and list(public["hold"]) == ["scope", "until"]


def test_a_receipt_id_works_wherever_an_object_id_does(world):
    file = world.accept(world.directory_project())
    receipt_id = json.loads(file.receipt)["id"]
    assert "verified" in world.cli("artifact", receipt_id, "--wait", str(HANG_SECONDS)).stdout
    assert json.loads(world.cli("receipt", receipt_id).stdout) == json.loads(file.receipt)
    world.cli("park", "retry", receipt_id)
    for endpoint in ("artifacts", "receipts"):
        assert world.server.get(f"/api/v1/{endpoint}/{receipt_id}").json["object_id"] == file.id
        assert world.server.get(f"/api/v1/{endpoint}/receipt:").status == 404


def test_a_destination_that_cannot_work_gives_a_warning(make_server, workdir):
    drop_root_powers = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    server = make_server(env=ENV, wrapper=drop_root_powers)
    out = workdir / "out"
    out.mkdir(mode=0o555)
    for action in ("create", "set"):
        result = server.cli("project", action, "p", "--directory", str(out), check=0)
        assert f"warning: the server cannot write to {out}: Permission denied" in result.stderr
    out.chmod(0o755)
    assert server.cli("project", "set", "p", "--directory", str(out), check=0).stderr == ""

    archive = ["--credentials-file", str(workdir / "ia.ini"), "--identifier", "a-{{OBJECT_ID}}"]
    assert "ia.ini: No such file" in server.cli("project", "create", "a", *archive, check=0).stderr

    (workdir / "ia.ini").write_text("AWS_ACCESS_KEY_ID=AKID\nAWS_SECRET_ACCESS_KEY=hidden\n")
    warning = server.cli("project", "set", "a", *archive[:2], "--json", check=0).stderr
    assert "ia.ini must hold two lines" in warning and "hidden" not in warning
    s3 = ["--endpoint", "http://127.0.0.1:9000", "--region", "r", "--bucket", "files"]
    assert server.cli("project", "create", "b", *archive, *s3, check=0).stderr == ""
    assert server.cli("project", "set", "b", *archive[:2], check=0).stderr == ""
