"""The current build opens and restores the data of the first build of 0.1.0."""
import json

import pytest

import upgrade_support as support
from upgrade_support import PARTIAL_CONTENT, PARTIAL_OFFSET, TUS, assert_contains, send
from waiting import HANG_SECONDS, wait_for

RELEASED = support.recording("first_build")


@pytest.fixture
def upgraded(workdir, request):
    """A server, not yet started, on the released data directory or on its restored backup."""
    support.unpack("first_build", workdir)
    name = getattr(request, "param", "data")
    server = support.FixtureServer(workdir, name)
    if name == "restored":
        server.cli("restore", "backup", "--verify", check=0)
    yield server
    server.stop()
    print(server.log[-8000:])


def verify(server):
    directory = server.data.parent
    server.cli("verify", "--chain", "--head", directory / "head.json", "--public-key", directory / "head.pem", check=0)


def check_stored_data(server):
    for path, expected in RELEASED["reads"].items():
        assert_contains(send(server, "GET", path).json, expected, path)
    for request, status in RELEASED["rights"]:
        # The server's status needs an instance key, and this release had only projects' keys.
        expected = 403 if request[1] == "/api/v1/status" and status == 200 else status
        assert send(server, *request).status == expected, request
    assert server.cli("head", "--public-key", check=0).stdout == (server.data.parent / "head.pem").read_text()
    assert [row["event"] for row in support.delivered_events(server)] == ["delivered posthog", "delivered segment"]
    assert server.metric("tallyman_queue_events") == 2


def check_retries_are_duplicates(server):
    for body, receipt in RELEASED["batches"]:
        assert_contains(server.append(body).json, {**receipt, "status": "duplicate"}, body["batch_id"])
        assert (server.append({**body, "batch_id": "new"}).status == 200) == (body["source"] != "retired")
    for request in RELEASED["captures"]:
        assert send(server, *request).status == 200
    assert server.metric("tallyman_queue_events") == 2


def check_delivery_resumes(server):
    assert "pending\n" not in support.delivered_files(server.data.parent).values()
    server.cli("sinks", "resume", check=0)
    support.wait_for_delivery(server, RELEASED["receipts"])
    assert_contains(support.delivered_events(server), RELEASED["events"], "events")
    assert support.delivered_files(server.data.parent) == RELEASED["files"]


def check_upload_resumes(server):
    path = RELEASED["upload"]
    assert send(server, "HEAD", path, None, TUS).headers["upload-offset"] == str(PARTIAL_OFFSET)
    response = send(server, "PATCH", path, PARTIAL_CONTENT[PARTIAL_OFFSET:], {**TUS, "Upload-Offset": PARTIAL_OFFSET})
    assert response.status == 204
    file_id = path.split("/")[-1]
    server.cli("artifact", file_id, "--wait", str(HANG_SECONDS), check=0)
    assert support.delivered_files(server.data.parent)[f"{file_id}/partial.txt"] == PARTIAL_CONTENT


@pytest.mark.parametrize("upgraded", ["data", "restored"], indirect=True)
def test_released_data_is_complete_and_unfinished_work_resumes(upgraded, workdir):
    verify(upgraded)
    support.wait_for_engine(upgraded.start())
    check_stored_data(upgraded)
    check_retries_are_duplicates(upgraded)
    check_delivery_resumes(upgraded)
    check_upload_resumes(upgraded)
    upgraded.cli("seal", check=0)
    assert upgraded.stop() == 0
    upgraded.cli("reindex", check=0)
    verify(upgraded)
    upgraded.cli("backup", "backup", check=0)


@pytest.mark.integration
def test_files_purged_by_the_release_can_be_archived(upgraded):
    proofs = [json.loads(path.read_text()) for path in (upgraded.data / "proofs").iterdir()]
    assert proofs
    upgraded.args += ["--engine", "off"]
    upgraded.start().cli("sinks", "resume", check=0)
    for proof in proofs:
        project = proof["plan"]["project"]
        upgraded.cli("project", "set", project, "--metadata-retention=1s", "--release-grace=1s", check=0)
        for name in (member["object_id"] for member in proof["members"]):
            upgraded.cli("release", name, check=0)
    for name in (member["object_id"] for proof in proofs for member in proof["members"]):
        wait_for(lambda: send(upgraded, "GET", f"/api/v1/receipts/{name}").status == 410)
    verify(upgraded)
