"""Retrying, correcting and deleting the entries of the rejected list."""
import concurrent.futures
import time
import uuid

import pytest
from capture_kit import serving
from contract import Contract
from mutation_client import Client, edit_database
from waiting import wait_for

pytestmark = pytest.mark.no_engine
VALID = {"event": "e", "distinct_id": "d"}


@pytest.fixture(scope="module")
def api():
    with serving() as running:
        running.contract = Contract(running.server)
        yield running


def only_entry(project):
    wait_for(project.rejected, "the entry")
    entry, = project.rejected()
    return entry["id"]


def retry(project, entry, status=200, **body):
    response = project.door.call("POST", f"{project.api}/rejected/{entry}/retry", body)
    assert status in (None, response.status), response.body
    return project.door.contract.check("retry-rejected-event", response).json


def test_an_entry_stays_until_all_its_content_is_accepted(api):
    project = api.project()
    project.batch([{"event": "e"}])
    entry, before = only_entry(project), project.rejected()
    for body, message in [({}, "distinct_id is missing"),
                          ({"content": {"batch": [VALID, {"event": "e"}]}}, "event 1: distinct_id is missing"),
                          ({"content": {"batch": [], "api_key": project.token}}, "no events"),
                          ({"content": api.project().event()}, "another project"),
                          ({"content": {"batch": [project.event(), {**VALID, "token": "x"}]}}, "different tokens"),
                          ({"content": VALID, "source": "a b"}, "source must be")]:
        assert message in retry(project, entry, 400, **body)["message"]
    assert project.rejected() == before and project.empty(rejected=1)
    assert retry(project, entry, content={**VALID, "properties": {"n": 2**53 + 1}}) == {"accepted": 1, "duplicates": 0}
    assert str(2**53 + 1) in project.row()["properties"] and project.rejected() == []


def test_concurrent_retries_store_one_event(api):
    project = api.project()
    project.batch([{"event": "e"}])
    entry = only_entry(project)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        results = list(pool.map(lambda _: retry(project, entry, None, content=VALID), range(8)))
    assert sorted(result.get("error", "") for result in results) == [""] + ["not_found"] * 7
    assert len(project.rows()) == 1


def test_a_segment_event_keeps_the_identity_of_its_source(api):
    project = api.project()
    project.key("segment", "android")
    key = project.key("segment", "ios")
    event = {"type": "track", "event": "e", "userId": "u", "messageId": "m"}
    project.segment("/v1/batch", {"batch": [{"event": "e"}, event]}, key)
    entry = only_entry(project)
    assert retry(project, entry, 400)["message"] == "type is missing"
    assert "android and ios" in retry(project, entry, 400, content=event)["message"]
    assert retry(project, entry, content=event, source="ios") == {"accepted": 0, "duplicates": 1}
    assert project.rejected() == []


def test_a_refused_request_is_corrected_as_a_whole(api):
    project = api.project()
    assert api.post(project.api + "/events", b'{"events":[\xff', unix=True).status == 400
    entry = only_entry(project)
    assert retry(project, entry, 400)["error"] == "invalid_json"
    assert retry(project, entry, content={"source": "billing", "events": [VALID, VALID]})["accepted"] == 2
    assert [row["source"] for row in project.rows()] == ["billing"] * 2


def test_an_entry_is_reached_only_through_its_project(api):
    project, other = api.project(), api.project()
    project.batch([1, 2])
    first, second = project.rejected()
    retry(other, first["id"], 404)
    assert api.call("DELETE", f"{other.api}/rejected/{first['id']}").status == 404
    api.server.cli("rejected", "delete", project.name, first["id"], "--yes", check=0)
    assert project.rejected() == [second]


def test_a_retry_after_a_limit_was_raised_keeps_the_event_time(make_server):
    server = make_server("--queue-events-max", "1", "--capture-event-bytes-max", "1024")
    client, ids = Client(server), [str(uuid.uuid4()) for _ in range(2)]
    events = [{**VALID, "uuid": each, "properties": {"text": "x" * 2000}} for each in ids]
    assert client.request("POST", "/batch", {"api_key": client.token, "batch": events}).json["rejected"] == 2
    client.call("retry-rejected-event", "rejected/1/retry", 413, {})
    server.stop()
    edit_database(server, "UPDATE rejected SET received_ms = 1000000000000")
    server.args[server.args.index("1024")] = "4096"
    server.start()
    today = time.strftime("%Y-%m-%d", time.gmtime())
    client.call("retry-rejected-event", "rejected/1/retry", 200, {})
    assert client.call("retry-rejected-event", "rejected/2/retry", None, {})["error"] == "queue_full"
    server.kill()
    server.start()
    assert [entry["id"] for entry in client.request("GET", "rejected").json["rejected"]] == ["2"]
    assert client.get(ids[0])["event"]["timestamp"].startswith("2001-09-09T01:46:40")
    assert client.delivery()["oldest_pending_received_at"] >= today
